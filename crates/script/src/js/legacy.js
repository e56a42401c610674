// Behaviour of MongoDB's engine that the standard leaves open, and on which scripts rely.

import { define } from "./host.js";

/** Shorter ranges are sorted by insertion. */
const MERGED_MIN = 10;
const { sort } = Array.prototype;
const { isArray } = Array;
const { exec, [Symbol.replace]: replace } = RegExp.prototype;

/** It only asks whether an earlier value is greater, so `(a, b) => a > b` sorts, and `a > b ? 1 : -1` is stable. */
function mergeSort(values, start, end, compare) {
  if (end - start < MERGED_MIN) {
    for (let next = start + 1; next < end; next++) {
      const value = values[next];
      let place = next;
      for (; place > start && compare(values[place - 1], value) > 0; place--) values[place] = values[place - 1];
      values[place] = value;
    }
    return values;
  }
  let right = (start + end) >>> 1;
  const earlier = mergeSort(values, start, right, compare).slice(start, right);
  mergeSort(values, right, end, compare);
  for (let left = 0, place = start; left < earlier.length; place++) {
    values[place] = right < end && compare(earlier[left], values[right]) > 0 ? values[right++] : earlier[left++];
  }
  return values;
}

const DIFFERENCE = /^[\w\s]*\([^()]*\)[\s=>{]*(return\s+)?[\w.]+\s*-\s*[\w.]+[\s;}]*$/;
let lastSource;
let wasDifference;

/** Whether a comparison is like `(a, b) => a.n - b.n`. That follows the standard, so the engine's faster sort has the same result. */
function isDifference(compare) {
  const source = compare.toString();
  if (source !== lastSource) [lastSource, wasDifference] = [source, exec.call(DIFFERENCE, source) !== null];
  return wasDifference;
}

define(Array.prototype, {
  sort(compare) {
    if (typeof compare !== "function" || isDifference(compare) || !isArray(this) || this.includes(undefined)) return sort.call(this, compare);
    // A comparison may read the array, or throw.
    const sorted = mergeSort(this.slice(), 0, this.length, compare);
    for (let index = 0; index < sorted.length; index++) this[index] = sorted[index];
    return this;
  },
});

/** Adds `RegExp.$1` to `$9` and `lastMatch`. That slows all matches down, so it is only for scripts that name them. */
export function keepLastMatch() {
  if ("$1" in RegExp) return;
  let groups = [];
  // The engine finds all matches before it replaces the first.
  const inTurn = (replacer) => (...found) => {
    groups = found.slice(0, found.findIndex((part) => typeof part === "number"));
    return replacer(...found);
  };
  define(RegExp.prototype, {
    exec(text) {
      const match = exec.call(this, text);
      groups = match?.slice() ?? groups;
      return match;
    },
    [Symbol.replace](text, replacer) { return replace.call(this, text, typeof replacer === "function" ? inTurn(replacer) : replacer); },
  });
  for (let number = 0; number <= 9; number++) Object.defineProperty(RegExp, number ? `$${number}` : "lastMatch", { get: () => groups[number] ?? "" });
}
