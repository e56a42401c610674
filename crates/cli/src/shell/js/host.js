// The way out of the engine (see host.rs), and `$shell`, through which Rust and rewritten code call these modules.

/**
 * @type {{
 *   isPsdb: boolean, memoryMiB: number, runJobs(): void, evaluate(code: string, name: string, awaits: boolean): any,
 *   call(name: string, ...args: unknown[]): any, method(name: string, ...argsAndTarget: unknown[]): any,
 * }}
 */
export const native = globalThis.$native;
delete globalThis.$native;
export const { call: host, isPsdb } = native;

/** A script may assign to the name `globalThis`. */
export const global = globalThis;

/** The modules add their entries. Each dialect adds `run`, `showLast`, `describe`, `text`, `argumentsOf`, `result` and `commands`. */
export const shell = {};
Object.defineProperty(globalThis, "$shell", { value: shell });

/** @type {{json: ?string, isInteractive: boolean, bareStrings: boolean, isSilent: boolean}} See `View` in session.rs. */
export const view = {};

/** The method with which an object says how `mongosh` prints it. */
export const INSPECT = Symbol.for("nodejs.util.inspect.custom");
/** Marks objects that are no data, like a collection. Its value says what to do instead. */
export const NO_DATA = Symbol("no data");

/** @type {WeakMap<Error, {message: string, exitCode: number}>} How `psdb shell` reports the error of a request. */
export const reports = new WeakMap();

Error.stackTraceLimit = 30;

/** @type {(text: string) => void} */
export const say = (text) => void host("write", `${text}\n`);

/** @type {(value: unknown) => value is object} */
export const isObject = (value) => typeof value === "object" && value !== null;

/** @type {(value: any) => boolean} Whether it is a class that stands for its only value, like `MinKey`. */
export const isValueClass = (value) => typeof value === "function" && typeof value.toBSON === "function";

/** @type {<T>(target: T, members: object) => T} Adds members that, like built-in ones, are not enumerable. */
export function extend(target, members) {
  for (const key of Reflect.ownKeys(members)) {
    Object.defineProperty(target, key, { ...Object.getOwnPropertyDescriptor(members, key), enumerable: false });
  }
  return target;
}

/** The errors that `psdb shell` does not tell apart from others. */
const PSDB_NAMES = { BSONError: "TypeError", MongoshInvalidInputError: "TypeError", MongoBulkWriteError: "MongoServerError" };

/** @type {(name: string, message: string) => Error} */
export const namedError = (name, message) => extend(new Error(message), { name: (isPsdb && PSDB_NAMES[name]) || name });
/** @type {(message: string) => Error} */
export const invalid = (message) => namedError("MongoshInvalidInputError", message);
/** @type {(message: string) => Error} */
export const bsonError = (message) => namedError("BSONError", message);

/** @type {<T extends Function>(type: T) => T} Lets a class be called without `new`. */
export function callable(type) {
  type.prototype.constructor = new Proxy(type, { apply: (_type, _this, args) => new type(...args) });
  return type.prototype.constructor;
}

/** @type {(fields: object) => Error} The error of a host function, with the fields that the drivers give it. */
function error({ name, message, report, reply, errorLabels, ...fields }) {
  const made = namedError(name, message);
  // `psdb shell` prints and stores only the name, the message and the code.
  const addDetails = isPsdb ? extend : Object.assign;
  if (report) reports.set(made, report);
  if (reply) {
    const errorResponse = reply.writeErrors?.[0] ?? reply.writeConcernError ?? reply;
    const hasErrorLabel = (label) => errorLabels.includes(label);
    extend(addDetails(made, errorResponse), { ...fields.result, errmsg: message, errorResponse, errorLabels, hasErrorLabel, reply });
  }
  addDetails(made, fields);
  for (const key of ["code", "codeName"]) if (key in made) Object.defineProperty(made, key, { enumerable: true });
  return made;
}

/** @type {(thrown: unknown) => string | undefined} The message for an exhausted budget. The engine may throw null for it. */
export function exhaustion(thrown) {
  const memory = `out of memory: a script may use ${native.memoryMiB} MiB, which PSDB_SHELL_MEMORY_MIB changes`;
  if (thrown === null) return `null was thrown, or ${memory}`;
  return thrown?.name === "InternalError" && thrown.message === "out of memory" ? memory : undefined;
}

Object.assign(shell, { error, bsonError, identity: (value) => value });
