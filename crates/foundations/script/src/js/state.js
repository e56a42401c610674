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
const { is, keys: enumerableKeys, getOwnPropertyNames } = Object;
const { ownKeys } = Reflect;

/** The global built-ins that no source names. */
const unnamed = new Set(Object.getOwnPropertyNames(globalThis));
/** The others, with their original values. A script that sets one makes it a variable of its own. */
const builtIns = new Map();
/** The variables that the roles of this engine set for each call. */
export const given = new Set();
/** A script reaches built-ins through global names, and through the properties of its own values. */
const SAMPLES = [[], "", 0, /(?:)/, new Date(0), {}, new Function()];
/** The getter of each watched variable. */
const watched = new Map();
/** The objects that must not change, each with its `snapshot`. */
const guarded = new Map();
/** The names of all temporary variables, and how many the last check has seen. */
const temporaries = new Set();
let checked = 0;
/** The global names at the last check. */
let listed;
/** Whether a source can make properties that `Object.keys` omits. A list with those takes much longer, because it has all built-ins. */
let hidesProperties = false;
let call = 0;
/** A script may catch an error, so the batch fails with this one too. */
let refusal;

function refuse(what) {
  refusal ??= `the script ${what}. Its calls run on several shards and workers, and share no state. ` +
    "Declare variables and helper functions within the function. To count or number documents, use reduce, $group or $setWindowFields";
  fail(139, refusal);
}

const isObject = (value) => value === Object(value);

/** All that an array, a date or a stored document contains. */
function contents(object) {
  if (object instanceof Array) return Object.values(object).concat(object.length);
  if (object instanceof Date) return [object.getTime(), ...Object.values(object)];
  const items = [];
  load(object[STATE]).forEach((value, key) => items.push(key, value));
  return items;
}

/** What a check compares of an object: the length of its `list`, and the values of some `keys`. Without those, the items of the list. */
function snapshot(what, object, list, keys) {
  const items = list(object);
  // A getter could throw.
  const compared = keys?.filter((key) => "value" in Reflect.getOwnPropertyDescriptor(object, key));
  return { what, list, count: items.length, keys: compared, values: compared?.map((key) => object[key]) ?? items };
}

function compare({ what, list, count, keys, values }, object) {
  const items = list(object);
  let isSame = items.length === count;
  for (let index = 0; isSame && index < values.length; index++) isSame = is(keys ? object[keys[index]] : items[index], values[index]);
  if (!isSame) refuse(`changes ${what}`);
}

/** From now on, a value must not change, nor may anything within it. */
export function guard(what, value) {
  for (const waiting = [value]; waiting.length; ) {
    const object = waiting.pop();
    if (!isObject(object) || guarded.has(object)) continue;
    const isContainer = object instanceof Array || object instanceof Date || object[STATE];
    const entry = isContainer ? snapshot(what, object, contents) : snapshot(what, object, ownKeys, ownKeys(object));
    guarded.set(object, entry);
    entry.values.forEach((item) => isObject(item) && waiting.push(item));
  }
}

/** Guards the built-ins that a source names, and their properties that it names. A comparison of all would take longer than most batches. */
export function guardBuiltIns(source) {
  const words = new Set(source.match(/[\w$]+/g));
  if (words.has("getPrototypeOf")) words.add("__proto__");
  // These reach any built-in by a computed name.
  if (words.has("globalThis") || words.has("eval")) unnamed.forEach((name) => words.add(name));
  hidesProperties ||= ["defineProperty", "defineProperties", "Symbol"].some((word) => words.has(word));
  const reached = new Map();
  const reach = (word, value) => isObject(value) && value !== globalThis && !reached.has(value) && reached.set(value, word);
  for (const word of words) {
    if (unnamed.delete(word)) builtIns.set(word, globalThis[word]);
    reach(word, builtIns.get(word));
    for (const sample of SAMPLES) reach(word, sample[word]);
  }
  for (const [object, word] of reached) {
    const known = guarded.get(object);
    // A new snapshot must not accept what earlier calls have changed.
    if (known) compare(known, object);
    if (known && !known.keys) continue;
    const keys = ownKeys(object).filter((key) => words.has(key) || known?.keys.includes(key));
    const entry = snapshot(known?.what ?? `the built-in '${word}'`, object, hidesProperties ? ownKeys : known?.list ?? enumerableKeys, keys);
    guarded.set(object, entry);
    entry.values.forEach((value) => reach(word, value));
  }
}

/** Tells that the engine itself has changed an object. */
export function acceptChange(object) {
  const entry = guarded.get(object);
  if (entry) guarded.set(object, snapshot(entry.what, object, entry.list, entry.keys));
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
      set(next) { if (!is(next, value)) refuse(`changes '${name}'`); },
    });
  }
}

/** Tells that the next call begins. It is needed only after `checkState` has returned true. */
export function beginCall() {
  call++;
}

function watchIfNew(_, name) {
  if (unnamed.has(name) || given.has(name)) return;
  const descriptor = Reflect.getOwnPropertyDescriptor(globalThis, name);
  if (!descriptor) return;
  const { get, value } = descriptor;
  if (builtIns.has(name) ? get || is(value, builtIns.get(name)) : get && get === watched.get(name)) return;
  watch(name, temporary(name, value, call));
}

/**
 * Fails if a guarded object has changed. Returns whether the script has made global variables since the last check. They are watched from
 * now on, so a repetition of the calls shows whether one reads what another has set.
 */
export function checkState() {
  if (refusal) refuse();
  guarded.forEach(compare);
  builtIns.forEach(watchIfNew);
  watched.forEach(watchIfNew);
  const names = (hidesProperties ? getOwnPropertyNames : enumerableKeys)(globalThis);
  const list = names.join("\0");
  if (list !== listed) new Set(names).forEach(watchIfNew);
  listed = list;
  const hasNew = temporaries.size > checked;
  checked = temporaries.size;
  return hasNew;
}
