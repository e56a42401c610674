// Names a missing method of the shell's objects. The engine only says "not a function".
//
// For `mongosh`, the rewriter turns `a.b()` into `a[$shell.called="b"]()`. So an object knows whether a member is about to be called, and
// `typeof a.b` still tells a script that there is no such method. In `psdb shell`, every member of a database or a collection is callable.

import { extend, shell } from "./host.js";
import { quiet } from "./regexp.js";

shell.called = null;

/** @type {(name: string | symbol) => boolean} Whether the member that is being read is called. Ask once. */
export function isCalled(name) {
  const { called } = shell;
  shell.called = null;
  return called === name;
}

/** @type {(fail: () => unknown) => () => never} A method that throws the message of `fail`, with the type that JavaScript has for it. */
export const missingMethod = (fail) => () => {
  try {
    fail();
  } catch (cause) {
    throw new TypeError(cause.message, { cause });
  }
};

/** @type {(noun: string) => object} A prototype for objects whose methods are in no table of `method/`. */
export function namingMissing(noun) {
  const missing = (name) => () => {
    throw new TypeError(`${name}: there is no such method of ${noun}`);
  };
  const get = (base, name, receiver) => Reflect.get(base, name, receiver) ?? (isCalled(name) ? missing(name) : undefined);
  return new Proxy({}, { get });
}

const { toString } = Function.prototype;
const ANNOUNCED = quiet(/(\?\.)?\[\$shell\.called="([^"]+)"\]/g);

extend(Function.prototype, {
  /** A script may print or store its functions. */
  toString() {
    return toString.call(this).replace(ANNOUNCED, (_, optional, name) => `${optional ?? "."}${name}`);
  },
});
