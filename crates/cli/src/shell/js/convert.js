// The half of convert.rs that knows classes: `raise` makes the object for a BSON value, and `lower` takes an object apart.
//
// In `psdb shell`, a value that is read and written again stays exactly what it was. `mongosh` has the losses of its driver.

import * as bson from "./bson.js";
import { NO_DATA, bsonError, host, isPsdb, shell } from "./host.js";
import { quiet } from "./regexp.js";

/** @type {WeakMap<Date | RegExp, string[]>} What JavaScript cannot hold of these values. */
const originals = new WeakMap();
/** @type {WeakMap<object, string[]>} The names of documents whose fields JavaScript reorders. */
const orders = new WeakMap();
/** The prototype of these documents, which makes convert.rs ask for their fields. */
const ORDERED = {};

/** @type {(document: object, names: string[]) => object} */
function ordered(document, names) {
  orders.set(document, names);
  return Object.setPrototypeOf(document, ORDERED);
}

/** @type {WeakMap<object, Set<string>>} The fields and elements whose `undefined` is that of BSON. */
const undefinedParts = new WeakMap();

/** @type {<T extends object>(owner: T, names: string[]) => T} */
function withUndefined(owner, names) {
  if (!undefinedParts.has(owner)) undefinedParts.set(owner, new Set());
  for (const name of names) undefinedParts.get(owner).add(name);
  return owner;
}

/** @type {(value: unknown) => boolean} */
export const isOrdered = (value) => orders.has(value);

// `psdb shell` replaces these.
const [ownKeys, NativeDate, NativeRegExp] = [Object.keys, Date, RegExp];

/** @type {(document: object) => string[]} */
export function fieldNames(document) {
  if (isPsdb && document instanceof Error) return [...new Set(["name", "message", ...ownKeys(document)])];
  const order = orders.get(document)?.filter((name) => Object.hasOwn(document, name));
  return order ? [...new Set([...order, ...ownKeys(document)])] : ownKeys(document);
}

/** @type {(value: number) => number | bson.Double} A whole number that `psdb shell` stores as a double. */
function double(value) {
  if (Object.is(value, -0) || Math.abs(value) > 2 ** 53) return value;
  // The engine does not turn the sum of two floats into an integer.
  return (value | 0) === value ? value + 0.5 - 0.5 : new bson.Double(value);
}

/** @type {(value: bigint) => number | bson.Long} In `psdb shell`, a long is a plain number if that is stored as the same long. */
function long(value) {
  const number = Number(value);
  return isPsdb && Number.isSafeInteger(number) && (number | 0) !== number ? number : new bson.Long(value);
}

/** @type {(pattern: string, flags: string, stored?: string) => RegExp | bson.BSONRegExp} */
export function regex(pattern, flags, stored = pattern) {
  try {
    const made = new NativeRegExp(pattern, flags);
    if (isPsdb) originals.set(made, ["RegExp", stored, flags]);
    return made;
  } catch {
    return new bson.BSONRegExp(stored, flags);
  }
}

/** @type {Record<string, (...parts: any[]) => unknown>} */
const RAISERS = {
  ObjectId: (hex) => new bson.ObjectId(hex, bson.CHECKED),
  Decimal128: (text) => new bson.Decimal128(text, bson.CHECKED),
  Long: (text) => long(BigInt(text)),
  Date(ms) {
    const date = new NativeDate(Number(ms));
    if (isNaN(date)) originals.set(date, ["Date", ms]);
    return date;
  },
  // The driver of mongosh takes BSON's `s` for JavaScript's `g`, in both directions.
  RegExp: (pattern, flags) => regex(pattern, isPsdb ? flags : flags.replace(quiet(/[^ims]/g), "").replace("s", "g")),
  Symbol: (name) => (isPsdb ? new bson.BSONSymbol(name) : name),
  DBRef: ({ $ref, $id, $db, ...fields }) => new bson.DBRef($ref, $id, $db, fields),
};

/** @type {(value: any) => [string, ...unknown[]]} */
function lower(value) {
  if (value[NO_DATA]) throw bsonError(value[NO_DATA]);
  if (value[bson.LOWER]) return value[bson.LOWER]();
  if (typeof value.toBSON === "function") return ["Value", value.toBSON()];
  if (typeof value === "bigint") return ["Long", String(value)];
  if (typeof value === "symbol") return ["Symbol", value.description];
  if (typeof value === "function") {
    if (isPsdb) throw bsonError('a function is not a value; call it, or write Code("..") for its text');
    return ["Code", String(value)];
  }
  if (value instanceof Date && !isNaN(value)) return ["Date", String(value.getTime())];
  // mongosh stores an invalid date as the start of 1970.
  if (value instanceof Date) return originals.get(value) ?? ["Date", isPsdb ? "invalid" : "0"];
  if (value instanceof RegExp) {
    const flags = isPsdb ? value.flags : value.flags.replace(quiet(/[^gim]/g), "").replace("g", "s");
    return originals.get(value) ?? ["RegExp", value.source, flags];
  }
  if (isPsdb && (value instanceof String || value instanceof Number)) return ["Value", value.valueOf()];
  if (value instanceof Uint8Array) return ["BinData", 0, value.toBase64()];
  if (value instanceof Promise) throw bsonError("a promise is not a value; await it");
  if (Array.isArray(value) || (isPsdb && value instanceof Set)) return ["Value", [...value]];
  if (value instanceof Map) return ["Document", Array.from(value, ([name, field]) => [String(name), field])];
  return ["Document", fieldNames(value).map((name) => [name, value[name]])];
}

Object.assign(shell, {
  raise: (type, parts) => (RAISERS[type] ? RAISERS[type](...parts) : new bson[type](...parts)),
  binary: (bytes, subtype) => (subtype === 4 && bytes.length === 16 ? new bson.UUID(bytes) : new bson.Binary(bytes, subtype)),
  regex: (pattern, flags) => regex(pattern, flags, pattern.replaceAll("\\/", "/")),
  extended: (document) => host("copy", document),
  extendedNumber: (document) => host("copy", Object.values(document).includes("NaN") ? { number: NaN } : document),
  isUndefined: (owner, name) => undefinedParts.get(owner)?.has(name) ?? false,
  wellFormed: (text) => text.toWellFormed(),
  withUndefined,
  lower,
  ordered,
  double,
  long,
});
