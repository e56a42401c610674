// Refuses scripts that carry state from one call to the next in a global variable.
//
// Shards run their calls side by side, and an operation gets a new engine whenever it changes its worker. So such a script would have a
// wrong result. A variable is *shared* if it is in `scope`, or once a call has read what an earlier call has left in it. A shared variable
// must not change, nor may anything within its value. Variables that each call sets before it reads them are free.

import { fail } from "./host.js";
import { STATE, load } from "./documents.js";

// Scripts may use these global names for their own variables.
const { Date, Map, Object, Set } = globalThis;

/** The names that are watched, or belong to the engine. */
const known = new Set([...Object.keys(globalThis), "emit", "fullObject", "obj"]);
/** The shared variables that have been read, each with its value and the `contents` of that. */
const shared = new Map();
let call = 0;
let isWatching = false;
/** A script may catch the error of an assignment, so the batch fails for this name too. */
let changed;

/** Everything that can be reached from a value, as a flat list. */
function contents(root) {
  const items = [root];
  const seen = new Set();
  for (let index = 0; index < items.length; index++) {
    const value = items[index];
    if (value !== Object(value) || seen.has(value)) continue;
    seen.add(value);
    const container = value[STATE] ? load(value[STATE]) : value;
    if (container instanceof Map || container instanceof Set) container.forEach((item, key) => items.push(key, item));
    else if (container instanceof Date) items.push(container.getTime());
    // A match changes the `lastIndex` of a regular expression, which is not enumerable.
    else for (const key of Object.keys(container)) items.push(key, container[key]);
  }
  return items;
}

function refuse(name) {
  changed ??= name;
  fail(139, `the script changes the global variable '${changed}' between calls, which run on several shards and workers and share no state. ` +
    "Declare a temporary variable with var or let. To count or number documents, use reduce, $group or $setWindowFields");
}

/** `setIn` is the call that has set the variable, and `undefined` for one of `scope`. */
function watch(name, value, setIn) {
  let isShared = false;
  known.add(name);
  Object.defineProperty(globalThis, name, {
    __proto__: null,
    configurable: true,
    enumerable: true,
    get() {
      if (!isShared && setIn !== call) {
        isShared = true;
        shared.set(name, [value, contents(value)]);
      }
      return value;
    },
    set(next) {
      if ((isShared || setIn === undefined) && !Object.is(next, value)) refuse(name);
      value = next;
      if (setIn !== undefined) setIn = call;
    },
  });
}

/** Makes the fields of a program's `scope` global variables. */
export function defineScope(scope) {
  for (const name of Object.keys(scope ?? {})) watch(name, scope[name]);
}

/** Tells that the next call begins. It is needed only after `checkGlobals` has returned true. */
export function beginCall() {
  call++;
}

/** Fails if a shared variable has changed, and watches the new variables from now on. Returns whether it watches any of those. */
export function checkGlobals() {
  for (const [name, [value, before]] of shared) {
    const now = contents(value);
    if (now.length !== before.length || now.some((item, index) => !Object.is(item, before[index]))) refuse(name);
  }
  if (changed !== undefined) refuse(changed);
  for (const name of Object.keys(globalThis)) {
    if (known.has(name) || !Object.getOwnPropertyDescriptor(globalThis, name).configurable) continue;
    watch(name, globalThis[name], call);
    isWatching = true;
  }
  return isWatching;
}
