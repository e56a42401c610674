// The global functions that MongoDB gives to scripts, beside the types.

import { bridge, define } from "./host.js";
import { PARTS } from "./types.js";

function format(value, indent, isOneLine) {
  if (typeof value === "string") return JSON.stringify(value);
  if (typeof value?.tojson === "function") return value.tojson();
  if (value instanceof Date) return `ISODate("${value.toISOString().replace(".000", "")}")`;
  if (typeof value !== "object" || value === null || value instanceof RegExp || value[PARTS]) return String(value);
  const inner = (part) => format(part, `${indent}\t`, isOneLine);
  const [open, close] = Array.isArray(value) ? "[]" : "{}";
  const parts = Array.isArray(value) ? Array.from(value, inner) : Object.keys(value).map((name) => `"${name}" : ${inner(value[name])}`);
  if (parts.length === 0 && (isOneLine || Array.isArray(value))) return `${open} ${close}`;
  return isOneLine ? `${open} ${parts.join(", ")} ${close}` : `${open}\n${indent}\t${parts.join(`,\n${indent}\t`)}\n${indent}${close}`;
}

function tojson(value, indent, isOneLine) {
  const lines = format(value, indent ?? "", isOneLine);
  return lines.length < 80 && !indent ? format(value, "", true) : lines;
}

function assert(condition, message = "") {
  if (!condition) throw new Error(`assert failed: ${message}`);
}
assert.eq = (left, right, message = "") => assert(tojson(left) === tojson(right), `${tojson(left)} != ${tojson(right)} ${message}`);

define(Array, {
  sum: (values) => (values.length ? values.reduce((sum, value) => sum + value) : null),
  avg: (values) => (values.length ? Array.sum(values) / values.length : null),
  stdDev(values) {
    const mean = Array.avg(values);
    return Math.sqrt(Array.sum(values.map((value) => (value - mean) ** 2)) / values.length);
  },
  // eslint-disable-next-line eqeqeq -- as in MongoDB, a NumberLong equals its number
  contains: (values, wanted) => values.some((value) => value == wanted),
  unique: (values) => values.filter((value, index) => !Array.contains(values.slice(0, index), value)),
});

define(Object, {
  bsonsize: (document) => bridge.size(bridge, document),
  keySet: Object.keys,
  extend: (target, source, isDeep) => Object.assign(target, isDeep ? bridge.copy(bridge, source) : source),
  merge: (first, second, isDeep) => Object.extend(Object.extend({}, first, isDeep), second, isDeep),
});

const dateText = Date.prototype.toString;
define(Date.prototype, { toString() { return dateText.call(this).replace("GMT+0000", "GMT+0000 (UTC)"); } });
define(String.prototype, { ltrim: String.prototype.trimStart, rtrim: String.prototype.trimEnd });

/** The node's log never has values of documents. */
function discard() {}

Object.assign(globalThis, {
  assert,
  tojson,
  tojsononeline: (value) => format(value, "", true),
  print: discard,
  printjson: discard,
  printjsononeline: discard,
  isNumber: (value) => typeof value === "number",
  isObject: (value) => typeof value === "object",
  isString: (value) => typeof value === "string",
  bsonWoCompare: (left, right) => bridge.compare(bridge, left, right),
  hex_md5: (text) => bridge.md5(text),
  sleep: (ms) => bridge.sleep(Number(ms)),
});
