// Runs scripts, with their promises and timers.
//
// Requests block, so only timers make a promise wait. Timers fire while a script sleeps or while its result is awaited. As in mongosh,
// they do not keep the shell from ending. A rejection that nobody handles is an error of the script.

import { global, host, native, shell } from "./host.js";
import { quiet } from "./regexp.js";

/** @type {Map<number, {due: number, period?: number, fire(): void}>} */
const pending = new Map();
/** @type {Map<Promise<unknown>, unknown>} */
const unhandled = new Map();
let lastTimer = 0;
const now = performance.now.bind(performance);

/** @type {(repeats: boolean) => (action: Function, ms?: number, ...args: unknown[]) => number} */
const scheduler = (repeats) => (action, ms, ...args) => {
  const delay = Math.max(Number(ms) || 0, 1);
  pending.set(++lastTimer, { due: now() + delay, period: repeats ? delay : undefined, fire: () => action(...args) });
  return lastTimer;
};

/** @type {(id: number) => void} */
const clear = (id) => void pending.delete(id);

/** @type {(deadline: number) => boolean} Fires the next timer, unless none is due before the deadline. */
function fireNext(deadline) {
  let [id, timer] = [0, { due: deadline }];
  for (const entry of pending) if (entry[1].due < timer.due) [id, timer] = entry;
  if (!id) return false;
  host("sleep", Math.ceil(timer.due - now()));
  if (timer.period) timer.due = now() + timer.period;
  else pending.delete(id);
  timer.fire();
  native.runJobs();
  return true;
}

export const timers = {
  setTimeout: scheduler(false),
  setInterval: scheduler(true),
  /** @type {(action: Function, ...args: unknown[]) => number} */
  setImmediate: (action, ...args) => timers.setTimeout(action, 0, ...args),
  clearTimeout: clear,
  clearInterval: clear,
  /** @param {number} ms */
  sleep(ms) {
    const deadline = now() + (Number(ms) || 0);
    while (fireNext(deadline));
    host("sleep", Math.ceil(deadline - now()));
  },
};

/** @type {(value: unknown) => any} The value of a promise, or any other value itself. */
export function awaited(value) {
  if (!(value instanceof Promise)) return value;
  let outcome;
  value.then(
    (result) => (outcome = { result }),
    (error) => (outcome = { error }),
  );
  native.runJobs();
  while (!outcome) if (!fireNext(Infinity)) throw new Error("the script waits for a promise that nothing will resolve");
  if ("error" in outcome) throw outcome.error;
  return outcome.result;
}

/** @typedef {{code: string, awaits: boolean, name: string, path?: string}} Script `path` is absolute, and only files have it. */

/** @type {(script: Script) => unknown} Returns the value of its last statement. */
export function evaluate({ code, awaits, name, path }) {
  const { __filename, __dirname } = global;
  if (path) Object.assign(global, { __filename: path, __dirname: path.replace(quiet(/\/[^/]*$/), "") || "/" });
  try {
    const result = native.evaluate(code, name, awaits);
    return awaited(awaits ? awaited(result).value : result);
  } finally {
    if (path) Object.assign(global, { __filename, __dirname });
  }
}

/** @type {(script: Script) => unknown} The same for a script that no other one has loaded. */
export function complete(script) {
  unhandled.clear();
  const result = evaluate(script);
  native.runJobs();
  if (unhandled.size) throw unhandled.values().next().value;
  return result;
}

/** @type {(promise: Promise<unknown>, reason: unknown, isHandled: boolean) => void} */
shell.rejected = (promise, reason, isHandled) => void (isHandled ? unhandled.delete(promise) : unhandled.set(promise, reason));

/** @type {<T>(value: T) => T} No call of the host returns to a script that must end. */
shell.unlessEnding = (value) => (host("copy", null), value);
