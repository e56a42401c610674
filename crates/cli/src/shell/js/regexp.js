// `RegExp.$1` and the other properties of the last match, which older scripts use and the engine lacks.
//
// Always holds: only the matches of scripts count. So these modules pass each of their own patterns through `quiet`.

import { extend } from "./host.js";

const { exec, [Symbol.replace]: replace } = RegExp.prototype;

class QuietRegExp extends RegExp {}
extend(QuietRegExp.prototype, { exec, [Symbol.replace]: replace });

/** @type {(pattern: RegExp) => RegExp} */
export const quiet = (pattern) => Object.setPrototypeOf(pattern, QuietRegExp.prototype);

/** @type {(string | undefined)[]} The last match and its groups. A copy, because a script may change the result of `exec`. */
let groups = [""];
let index = 0;
let subject = "";
/** The same as `subject`, until a script assigns to it. */
let input = "";

extend(RegExp.prototype, {
  /** The engine's other methods call this one. @param {string} text */
  exec(text) {
    const match = exec.call(this, text);
    if (match) {
      groups = match.slice();
      index = match.index;
      input = subject = match.input;
    }
    return match;
  },
  /** The engine finds all matches first, and a function expects each in turn. @param {string} text @param {unknown} replacement */
  [Symbol.replace](text, replacement) {
    if (typeof replacement !== "function") return replace.call(this, text, replacement);
    return replace.call(this, text, (...args) => {
      const end = args.findIndex((arg) => typeof arg === "number");
      groups = args.slice(0, end);
      index = args[end];
      input = subject = args[end + 1];
      return replacement(...args);
    });
  },
});

/** @type {(names: string[], get: () => string, set?: (value: unknown) => void) => void} */
function define(names, get, set = () => {}) {
  for (const name of names) Object.defineProperty(RegExp, name, { get, set, configurable: true });
}

for (let number = 1; number <= 9; number++) define([`$${number}`], () => groups[number] ?? "");
define(["input", "$_"], () => input, (value) => void (input = String(value)));
define(["lastMatch", "$&"], () => groups[0]);
define(["lastParen", "$+"], () => (groups.length > 1 && groups.at(-1)) || "");
define(["leftContext", "$`"], () => subject.slice(0, index));
define(["rightContext", "$'"], () => subject.slice(index + groups[0].length));
