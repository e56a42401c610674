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
let call = 0;
/** A script may catch an error, so the batch fails with this one too. */
let refusal;

function refuse(what) {
  refusal ??= `the script ${what}. Its calls run on several shards and workers, and share no state. ` +
    "Declare variables and helper functions within the function. To count or number documents, use reduce, $group or $setWindowFields";
  fail(139, refusal);
}

const isObject = (value) => value === Object(value);

/** The values of an array, or the keys and values of another object, in turn. */
function contents(object) {
  if (object instanceof Array) return Object.values(object).concat(object.length);
  const items = object instanceof Date ? ["time", object.getTime()] : [];
  if (object[STATE]) load(object[STATE]).forEach((value, key) => items.push(key, value));
  else for (const key of Reflect.ownKeys(object)) items.push(key, Reflect.getOwnPropertyDescriptor(object, key).value);
  return items;
}

/** From now on, an object must not change. Nor may the objects within it: all of them, or those whose keys are among some `words`. */
export function guard(what, root, words) {
  if (!isObject(root)) return;
  const reached = new Set([root]);
  for (const object of reached) {
    if (object === globalThis) continue;
    const items = contents(object);
    if (!guarded.has(object)) guarded.set(object, [what, items]);
    items.forEach((item, index) => isObject(item) && (!words || words.has(items[index - 1])) && reached.add(item));
  }
}

/** Tells that the engine itself has changed an object. */
export function acceptChange(object) {
  if (guarded.has(object)) guarded.get(object)[1] = contents(object);
}

/** Guards the built-ins that a source names. A comparison of all built-ins would take longer than most batches. */
export function guardBuiltIns(source) {
  const words = new Set(source.match(/[\w$]+/g));
  if (words.has("getPrototypeOf")) words.add("__proto__");
  for (const word of words) {
    if (unnamed.delete(word)) builtIns.set(word, globalThis[word]);
    guard(`the built-in '${word}'`, builtIns.get(word), words);
    for (const sample of SAMPLES) if (word in Object(sample)) guard(`the built-in '${word}'`, sample[word], words);
  }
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
  for (const [object, [what, before]] of guarded) {
    const now = contents(object);
    if (now.length !== before.length || now.some((item, index) => !Object.is(item, before[index]))) refuse(`changes ${what}`);
  }
  for (const name of Object.getOwnPropertyNames(globalThis)) {
    if (unnamed.has(name) || GIVEN.includes(name)) continue;
    const { get, value } = Reflect.getOwnPropertyDescriptor(globalThis, name);
    if (builtIns.has(name) ? get || Object.is(value, builtIns.get(name)) : get && get === watched.get(name)) continue;
    watch(name, temporary(name, value, call));
  }
  const hasNew = temporaries.size > checked;
  checked = temporaries.size;
  return hasNew;
}
