// BSON values in the browser, without loss.
//
// A value is its canonical Extended JSON, with two changes. Every object is a Map, because a JavaScript object
// reorders names that look like integers. An int32 is a JavaScript number. All other numbers keep their text.

const isText = (value) => typeof value === "string";
const matches = (pattern) => (value) => isText(value) && pattern.test(value);
const hasFields =
  (check, ...names) =>
  (value) =>
    value instanceof Map && value.size === names.length && names.every((name) => check(value.get(name)));
const isInteger = matches(/^-?\d+$/);
const isNumeral = matches(/^-?(\d+(\.\d+)?(e[-+]?\d+)?|Infinity|NaN)$/i);

/** The type that each wrapper stands for. Its content is checked: stored documents may have such names, too. */
const WRAPPERS = new Map([
  ["$numberLong", ["long", isInteger]],
  ["$numberDouble", ["double", isNumeral]],
  ["$numberDecimal", ["decimal", isNumeral]],
  ["$oid", ["objectId", isText]],
  ["$date", ["date", hasFields(isInteger, "$numberLong")]],
  ["$binary", ["binData", hasFields(isText, "base64", "subType")]],
  ["$regularExpression", ["regex", hasFields(isText, "pattern", "options")]],
  ["$timestamp", ["timestamp", hasFields(Number.isInteger, "t", "i")]],
  ["$code", ["javascript", isText]],
  ["$symbol", ["symbol", isText]],
  ["$minKey", ["minKey", (value) => value === 1]],
  ["$maxKey", ["maxKey", (value) => value === 1]],
]);

/** The name of a value's type, as `$type` has it. */
export function typeOf(value) {
  if (value === undefined) return "missing";
  if (value === null) return "null";
  if (Array.isArray(value)) return "array";
  if (typeof value !== "object") return { string: "string", number: "int", boolean: "bool" }[typeof value];
  const [type, fits] = (value.size === 1 && WRAPPERS.get(value.keys().next().value)) || [];
  return fits?.(unwrap(value)) ? type : "object";
}

/** Whether the value is a document. */
export const isDocument = (value) => typeOf(value) === "object";

/** A document with the fields of a JavaScript object. */
export const doc = (fields = {}) => new Map(Object.entries(fields));

/** The content of a wrapper: "5" of `{$numberLong: "5"}`. */
export const unwrap = (value) => value.values().next().value;

/** The nearest JavaScript number, or undefined if the value is not a number. */
export function toNumber(value) {
  if (typeof value === "number") return value;
  return ["long", "double", "decimal"].includes(typeOf(value)) ? Number(unwrap(value)) : undefined;
}

/** The names and values of a document. Commands may be written as objects, whose undefined fields are left out. */
export const fieldsOf = (value) =>
  value instanceof Map ? [...value] : Object.entries(value).filter(([, field]) => field !== undefined);

/** The value of a text in canonical Extended JSON. */
export function decode(text) {
  // A prefix makes `JSON.parse` keep the order of all names.
  const prefixed = text.replace(/"([^"\\]*(?:\\[^][^"\\]*)*)"(\s*:)?/g, (all, name, colon) =>
    colon ? `"_${name}":` : all,
  );
  return withMaps(JSON.parse(prefixed));
}

function withMaps(value) {
  if (value === null || typeof value !== "object") return value;
  if (Array.isArray(value)) return value.map(withMaps);
  const names = Object.keys(value);
  if (names.length === 1 && isInteger(value._$numberInt)) return Number(value._$numberInt);
  return new Map(names.map((name) => [name.slice(1), withMaps(value[name])]));
}

/** A part of a command that is sent as the JSON text which it is. */
export class RawJson {
  /** @param {string} text */
  constructor(text) {
    this.text = text;
  }
}

/** The Extended JSON of a value. */
export function encode(value) {
  if (value instanceof RawJson) return value.text;
  if (value === null || typeof value !== "object") return JSON.stringify(value);
  if (Array.isArray(value)) return `[${value.map(encode)}]`;
  return `{${fieldsOf(value).map(([name, field]) => `${JSON.stringify(name)}:${encode(field)}`)}}`;
}

/**
 * A value as ordinary JavaScript, for replies that are only shown: numbers are rounded, and dates are milliseconds.
 * Fields whose names are in `exact` stay BSON values.
 */
export function toPlain(value, exact = []) {
  switch (typeOf(value)) {
    case "array":
      return value.map((element) => toPlain(element, exact));
    case "object":
      return Object.fromEntries(
        [...value].map(([name, field]) => [name, exact.includes(name) ? field : toPlain(field, exact)]),
      );
    case "date":
      return toNumber(unwrap(value));
    default:
      return toNumber(value) ?? value;
  }
}
