// Behaviour of MongoDB's engine that the standard leaves open, and on which scripts rely.

import { bridge, define } from "./host.js";
import { acceptChange, temporary } from "./state.js";

/** Shorter ranges are sorted by insertion. */
const MERGED_MIN = 10;
const { sort } = Array.prototype;
const { isArray } = Array;
const { toString: sourceOf } = Function.prototype;
const { exec, [Symbol.replace]: replace } = RegExp.prototype;

/** It only asks whether an earlier value is greater, so `(a, b) => a > b` sorts, and `a > b ? 1 : -1` is stable. */
function mergeSort(values, start, end, compare) {
  if (end - start < MERGED_MIN) {
    bridge.sortRange(bridge, values, start, end, compare);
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

/** A comparison like `(a, b) => a.n - b.n`. That follows the standard, so the engine's faster sort has the same result. */
const DIFFERENCE = /^[\w\s]*\([^()]*\)[\s=>{]*(return\s+)?[\w.]+\s*-\s*[\w.]+[\s;}]*$/;
const PLAIN_DIFFERENCE = /^(?:function[\w\s]*)?\(\s*(\w+)\s*,\s*(\w+)\s*\)\s*(?:=>\s*|(?:=>\s*)?\{\s*return +)(\w+)\s*-\s*(\w+)[\s;}]*$/;
let last = {};

/** The `sign` is 1 for `(a, b) => a - b`, -1 for `(a, b) => b - a`, and otherwise 0. */
function analyse(source) {
  const [, first, second, left, right] = exec.call(PLAIN_DIFFERENCE, source) ?? [];
  const sign = (left === first && right === second) - (left === second && right === first);
  return { source, sign, isDifference: exec.call(DIFFERENCE, source) !== null };
}

define(Array.prototype, {
  sort(compare) {
    if (typeof compare !== "function" || !isArray(this)) return sort.call(this, compare);
    const source = sourceOf.call(compare);
    const { sign, isDifference } = source === last.source ? last : (last = analyse(source));
    if (sign && bridge.sortNumbers(this, this.length, sign)) return this;
    if (isDifference || this.includes(undefined)) return sort.call(this, compare);
    if (this.length < MERGED_MIN && bridge.sortRange(bridge, this, 0, this.length, compare)) return this;
    // A comparison may read the array, or throw.
    const sorted = mergeSort(this.slice(), 0, this.length, compare);
    for (let index = 0; index < sorted.length; index++) this[index] = sorted[index];
    return this;
  },
});

/** Adds `RegExp.$1` to `$9` and `lastMatch`. That slows all matches down, so it is only for scripts that name them. */
export function keepLastMatch() {
  if ("$1" in RegExp) return;
  const groups = temporary("RegExp.$1", []);
  // The engine finds all matches before it replaces the first.
  const inTurn = (replacer) => (...found) => {
    groups.set(found.slice(0, found.findIndex((part) => typeof part === "number")));
    return replacer(...found);
  };
  define(RegExp.prototype, {
    exec(text) {
      const match = exec.call(this, text);
      if (match) groups.set(match.slice());
      return match;
    },
    [Symbol.replace](text, replacer) { return replace.call(this, text, typeof replacer === "function" ? inTurn(replacer) : replacer); },
  });
  for (let number = 0; number <= 9; number++) Object.defineProperty(RegExp, number ? `$${number}` : "lastMatch", { get: () => groups.get()[number] ?? "" });
  [RegExp, RegExp.prototype].forEach(acceptChange);
}
