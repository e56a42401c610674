// What all modules share: the object through which they and Rust call each other, and errors with MongoDB's codes.

/** `engine.rs` adds the native functions, and `bridge.js` the functions that Rust calls. */
export const bridge = Object.create(null);

const codes = new WeakMap();

export function fail(code, message) {
  const error = new Error(message);
  codes.set(error, code);
  throw error;
}

/** The code and the message for what a script has thrown. Nothing if memory is exhausted: the engine may then throw null. */
export function describe(thrown) {
  if (thrown === null || (thrown?.name === "InternalError" && thrown.message === "out of memory")) return undefined;
  if (thrown instanceof Error) return [codes.get(thrown) ?? 139, String(thrown)];
  if (typeof thrown !== "object") return [8, `uncaught exception: ${String(thrown)}`];
  return [139, `uncaught exception: ${thrown.message ?? "[object Object]"}`];
}

/** Adds properties that `for ... in` does not list. */
export function define(owner, properties) {
  for (const name of Reflect.ownKeys(properties)) {
    Object.defineProperty(owner, name, { ...Object.getOwnPropertyDescriptor(properties, name), enumerable: false });
  }
}
