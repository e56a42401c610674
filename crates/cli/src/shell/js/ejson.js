// `EJSON` of mongosh. The host reads and writes the forms of single values, and this module has the rules for numbers and containers.

import { BSONRegExp, BSONValue, Binary, DBRef, Double, Int32, Long } from "./bson.js";
import { NO_DATA, bsonError, host, isObject } from "./host.js";
import { quiet } from "./regexp.js";

/** @typedef {{relaxed?: boolean}} Options */

const WRAPPER = quiet(/^\$(oid|date|numberDecimal|uuid|binary|timestamp|symbol|code|minKey|maxKey)$/);

/** @type {(document: object, change: (value: unknown) => unknown) => object} */
const mapFields = (document, change) => Object.fromEntries(Object.entries(document).map(([name, value]) => [name, change(value)]));

/** @type {(number: number) => Int32 | Long | Double} */
function typed(number) {
  if (Object.is(number | 0, number)) return new Int32(number);
  return number !== 0 && Number.isInteger(number) && Math.abs(number) <= 2 ** 63 ? Long.fromNumber(number) : new Double(number);
}

/** @type {(value: any, relaxed: boolean, ancestors: object[]) => unknown} */
function write(value, relaxed, ancestors) {
  if (typeof value === "number") value = relaxed && isFinite(value) ? value : typed(value);
  if (typeof value === "bigint") value = new Long(value);
  if (!isObject(value)) return value ?? null;
  if (value[NO_DATA]) throw bsonError(value[NO_DATA]);
  if (value instanceof RegExp) value = new BSONRegExp(value.source, value.flags);
  // The relaxed form of the host has `$uuid`.
  if (value instanceof Binary) relaxed = false;
  if (value instanceof BSONValue || value instanceof Date) return JSON.parse(host(relaxed ? "json" : "canonicalJson", value));
  if (ancestors.includes(value)) throw bsonError("Cannot convert circular structure to EJSON");
  const path = [...ancestors, value];
  const inner = (part) => write(part, relaxed, path);
  return Array.isArray(value) ? value.map(inner) : mapFields(value instanceof Map ? Object.fromEntries(value) : value, inner);
}

/** @type {(value: any, relaxed: boolean) => unknown} */
function read(value, relaxed) {
  if (typeof value === "number") return relaxed ? value : typed(value);
  if (!isObject(value)) return value;
  if (Array.isArray(value)) return value.map((part) => read(part, relaxed));
  const [name] = Object.keys(value);
  const type = name?.startsWith("$") && { $numberInt: Int32, $numberLong: Long, $numberDouble: Double }[name];
  if (type) return relaxed ? Number(value[name]) : new type(String(value[name]));
  if (name === "$regularExpression") return new BSONRegExp(value[name].pattern, value[name].options);
  if (typeof value.$regex === "string") return new BSONRegExp(value.$regex, value.$options);
  if (typeof value.$date === "string") return new Date(value.$date);
  if (name === "$undefined") return null;
  if (WRAPPER.test(name)) return host("parse", JSON.stringify(value));
  const document = mapFields(value, (part) => read(part, relaxed));
  if (name !== "$ref" || !("$id" in document)) return document;
  const { $ref, $id, $db, ...fields } = document;
  return new DBRef($ref, $id, $db, fields);
}

export const EJSON = {
  /** @type {(value: unknown, options?: Options) => unknown} */
  serialize: (value, options) => write(value, options?.relaxed ?? true, []),
  /** @type {(value: unknown, options?: Options) => unknown} */
  deserialize: (value, options) => EJSON.parse(JSON.stringify(value), options),
  /** @type {(text: string, options?: Options) => unknown} */
  parse: (text, options) => read(JSON.parse(text), options?.relaxed ?? true),
  /** @type {(value: unknown, ...rest: unknown[]) => string} The options may follow the value, the replacer or the indentation. */
  stringify(value, ...rest) {
    const options = rest.find((argument) => isObject(argument) && !Array.isArray(argument));
    return JSON.stringify(EJSON.serialize(value, options), rest[0], rest[1]);
  },
};
