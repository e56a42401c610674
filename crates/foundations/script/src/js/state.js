// Refuses scripts that carry state from one call to the next.
//
// Shards run their calls side by side, and an operation gets a new engine whenever it changes its worker. So such a script would have a
// wrong result. Two rules prevent that. A call may read a global variable of the script only after it has set that variable itself. And no
// call may change an object that outlives it: a value of `scope`, the script's function, or a built-in. `roles.js` refuses closures.
//
// Frozen objects would not do: outside of strict mode, an assignment to one fails silently.

import { fail } from "./host.js";
import { STATE, load } from "./documents.js";

// Scripts may use these global names for their own variables.
const { Array, Date, Map, Object, Reflect, Set } = globalThis;

/** The global built-ins that no source names. */
const unnamed = new Set(Object.getOwnPropertyNames(globalThis));
/** The others, with their original values. A script that sets one makes it a variable of its own. */
const builtIns = new Map();
/** The roles set these for each call. */
const GIVEN = ["emit", "fullObject", "obj"];
/** A script reaches built-ins through global names, and through the properties of its own values. */
const SAMPLES = [[], "", 0, /(?:)/, new Date(0), {}, new Function()];
/** The getter of each watched variable. */
const watched = new Map();
/** The objects that must not change, each with a description and its `contents`. */
const guarded = new Map();
/** The names of all temporary variables, and how many the last check has seen. */
const temporaries = new Set();
let checked = 0;
/** The global names at the last check. */
let listed;
let call = 0;
/** A script may catch an error, so the batch fails with this one too. */
let refusal;

function refuse(what) {
  refusal ??= `the script ${what}. Its calls run on several shards and workers, and share no state. ` +
    "Declare variables and helper functions within the function. To count or number documents, use reduce, $group or $setWindowFields";
  fail(139, refusal);
}

const isObject = (value) => value === Object(value);
const ownValue = (object, key) => Reflect.getOwnPropertyDescriptor(object, key)?.value;

/** What a check compares of an object. With `keys`, those are only their values, and the number of all keys. */
function contents(object, keys) {
  if (keys) return [Reflect.ownKeys(object).length, ...keys.map((key) => ownValue(object, key))];
  if (object instanceof Array) return Object.values(object).concat(object.length);
  const items = object instanceof Date ? [object.getTime()] : [];
  if (object[STATE]) load(object[STATE]).forEach((value, key) => items.push(key, value));
  else for (const key of Reflect.ownKeys(object)) items.push(key, ownValue(object, key));
  return items;
}

/** From now on, a value must not change, nor may anything within it. */
export function guard(what, value) {
  for (const waiting = [value]; waiting.length; ) {
    const object = waiting.pop();
    if (!isObject(object) || guarded.has(object)) continue;
    const before = contents(object);
    guarded.set(object, { what, before });
    before.forEach((item) => isObject(item) && waiting.push(item));
  }
}

/** Guards the built-ins that a source names, and their properties that it names. A comparison of all would take longer than most batches. */
export function guardBuiltIns(source) {
  const words = new Set(source.match(/[\w$]+/g));
  if (words.has("getPrototypeOf")) words.add("__proto__");
  const reached = new Map();
  const reach = (word, value) => isObject(value) && value !== globalThis && !reached.has(value) && reached.set(value, word);
  for (const word of words) {
    if (unnamed.delete(word)) builtIns.set(word, globalThis[word]);
    reach(word, builtIns.get(word));
    for (const sample of SAMPLES) reach(word, sample[word]);
  }
  for (const [object, word] of reached) {
    if (!guarded.has(object)) guarded.set(object, { what: `the built-in '${word}'`, keys: [], before: contents(object, []) });
    const { keys, before } = guarded.get(object);
    for (const key of Reflect.ownKeys(object).filter((own) => words.has(own))) {
      reach(word, ownValue(object, key));
      if (!keys || keys.includes(key)) continue;
      keys.push(key);
      before.push(ownValue(object, key));
    }
  }
}

/** Tells that the engine itself has changed an object. */
export function acceptChange(object) {
  const entry = guarded.get(object);
  if (entry) entry.before = contents(object, entry.keys);
}

/** The accessors of a variable that only the call which has set it may read. */
export function temporary(name, value, setIn) {
  temporaries.add(name);
  return {
    get: () => (setIn === undefined || setIn === call ? value : refuse(`reads '${name}', which an earlier call has set`)),
    set(next) { [value, setIn] = [next, call]; },
  };
}

function watch(name, accessors) {
  unnamed.delete(name);
  builtIns.delete(name);
  watched.set(name, accessors.get);
  if (!Reflect.defineProperty(globalThis, name, { __proto__: null, configurable: true, enumerable: true, ...accessors })) refuse(`defines '${name}'`);
}

/** Makes the fields of a program's `scope` global constants. */
export function defineScope(scope) {
  for (const name of Object.keys(scope ?? {})) {
    const value = scope[name];
    let isGuarded = false;
    watch(name, {
      get() {
        if (!isGuarded) guard(`'${name}'`, value);
        isGuarded = true;
        return value;
      },
      set(next) { if (!Object.is(next, value)) refuse(`changes '${name}'`); },
    });
  }
}

/** Tells that the next call begins. It is needed only after `checkState` has returned true. */
export function beginCall() {
  call++;
}

/**
 * Fails if a guarded object has changed. Returns whether the script has made global variables since the last check. They are watched from
 * now on, so a repetition of the calls shows whether one reads what another has set.
 */
export function checkState() {
  if (refusal) refuse();
  for (const [object, { what, keys, before }] of guarded) {
    const now = contents(object, keys);
    if (now.length !== before.length || now.some((item, index) => !Object.is(item, before[index]))) refuse(`changes ${what}`);
  }
  const names = Object.getOwnPropertyNames(globalThis);
  const list = names.join("\0");
  for (const name of list === listed ? [...builtIns.keys(), ...watched.keys()] : names) {
    if (unnamed.has(name) || GIVEN.includes(name)) continue;
    const descriptor = Reflect.getOwnPropertyDescriptor(globalThis, name);
    if (!descriptor) continue;
    const { get, value } = descriptor;
    if (builtIns.has(name) ? get || Object.is(value, builtIns.get(name)) : get && get === watched.get(name)) continue;
    watch(name, temporary(name, value, call));
  }
  listed = list;
  const hasNew = temporaries.size > checked;
  checked = temporaries.size;
  return hasNew;
}
