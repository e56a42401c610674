// The BSON types that JavaScript lacks, as MongoDB's server has them. They differ from the classes of mongosh.

import { bridge, define, fail } from "./host.js";

/** The property with the name of a value's type and its parts, as `encode.rs` takes them. */
export const PARTS = Symbol("parts");
const prototypes = Object.create(null);

/** A value of these parts, which are not checked. */
export function make(...parts) {
  const value = Object.create(prototypes[parts[0]]);
  value[PARTS] = parts;
  return value;
}

/** Defines a global constructor, which also works without `new`. */
function type(kind, constructor, methods) {
  define(constructor.prototype, methods);
  prototypes[kind] = constructor.prototype;
  globalThis[constructor.name] = constructor;
}

function NumberInt(value = 0) {
  return make("int", value | 0);
}
type("int", NumberInt, {
  valueOf() { return this[PARTS][1]; },
  toNumber() { return +this; },
  toJSON() { return +this; },
  toString() { return `NumberInt(${+this})`; },
});

function NumberLong(value = 0) {
  if (value instanceof NumberLong) return value;
  const isWhole = typeof value === "string" ? /^[-+]?\d+$/.test(value) : Number.isInteger(Number(value));
  if (!isWhole || BigInt.asIntN(64, BigInt(value)) !== BigInt(value)) fail(2, `NumberLong needs an integer of 64 bits, not ${value}`);
  return make("long", BigInt(value));
}
type("long", NumberLong, {
  valueOf() { return Number(this[PARTS][1]); },
  toNumber() { return +this; },
  get floatApprox() { return +this; },
  get top() { return Number(BigInt.asUintN(32, this[PARTS][1] >> 32n)); },
  get bottom() { return Number(BigInt.asUintN(32, this[PARTS][1])); },
  get exactValueString() { return String(this[PARTS][1]); },
  compare(other) { return Math.sign(Number(this[PARTS][1] - other[PARTS][1])); },
  toJSON() { return { $numberLong: this.exactValueString }; },
  toString() { return Math.abs(this) < 2 ** 31 ? `NumberLong(${+this})` : `NumberLong("${this.exactValueString}")`; },
});

function NumberDecimal(value = "0") {
  const text = typeof value === "number" && value !== 0 ? value.toPrecision(15) : String(value[PARTS]?.[1] ?? value);
  return make("decimal", bridge.decimal(text) ?? fail(2, `${text} is not a valid Decimal128`));
}
type("decimal", NumberDecimal, {
  toJSON() { return { $numberDecimal: this[PARTS][1] }; },
  toString() { return `NumberDecimal("${this[PARTS][1]}")`; },
});

function ObjectId(hex = bridge.newId()) {
  if (!/^[\da-f]{24}$/i.test(hex.valueOf())) fail(2, "an ObjectId needs 24 hexadecimal digits");
  return make("objectId", hex.valueOf().toLowerCase());
}
ObjectId.fromDate = (date) => ObjectId(Math.floor(date / 1000).toString(16).padStart(8, "0").padEnd(24, "0"));
type("objectId", ObjectId, {
  isObjectId: true,
  get str() { return this[PARTS][1]; },
  valueOf() { return this.str; },
  equals(other) { return this.str === other.str; },
  getTimestamp() { return new Date(1000 * parseInt(this.str.slice(0, 8), 16)); },
  toJSON() { return { $oid: this.str }; },
  toString() { return `ObjectId("${this.str}")`; },
});

export function Timestamp(t = 0, i = 0) {
  if (![t, i].every((part) => typeof part === "number" && part >= 0 && part < 2 ** 32)) fail(2, "a Timestamp needs two numbers of 32 bits");
  return Object.assign(Object.create(Timestamp.prototype), { t, i });
}
type("timestamp", Timestamp, {
  get [PARTS]() { return ["timestamp", this.t, this.i]; },
  getTime() { return this.t; },
  getInc() { return this.i; },
  toJSON() { return { $timestamp: { t: this.t, i: this.i } }; },
  toString() { return `Timestamp(${this.t}, ${this.i})`; },
});

const hexOf = (byte) => byte.toString(16).padStart(2, "0");

function BinData(subtype, base64) {
  if (!(subtype >= 0 && subtype <= 255 && bridge.fromBase64(String(base64)))) fail(2, "BinData needs a subtype and Base64");
  return make("binData", Number(subtype), String(base64));
}
type("binData", BinData, {
  get type() { return this[PARTS][1]; },
  get len() { return Math.floor(this.base64().replaceAll("=", "").length * 0.75); },
  subtype() { return this.type; },
  length() { return this.len; },
  base64() { return this[PARTS][2]; },
  hex() { return bridge.fromBase64(this.base64()).map(hexOf).join(""); },
  toJSON() { return { $binary: this.base64(), $type: hexOf(this.type) }; },
  toString() {
    if (this.type !== 4 || this.len !== 16) return `BinData(${this.type},"${this.base64()}")`;
    return `UUID("${this.hex().replace(/(.{8})(.{4})(.{4})(.{4})/, "$1-$2-$3-$4-")}")`;
  },
});

function HexData(subtype, hex, digits = hex.length) {
  if (hex.length !== digits || digits % 2 || /[^\da-f]/i.test(hex)) fail(2, `${hex} has the wrong length, or is not hexadecimal`);
  return BinData(subtype, bridge.toBase64(Array.from(hex.match(/../g) ?? [], (pair) => parseInt(pair, 16))));
}

/** `MinKey`, `MinKey()` and `new MinKey()` are one value. */
function bound(kind, name) {
  const value = function () { return value; };
  define(value, {
    [PARTS]: [kind],
    [Symbol.hasInstance]: (other) => other === value,
    toJSON: () => ({ [`$${kind}`]: 1 }),
    tojson: () => `{ "$${kind}" : 1 }`,
    toString: () => `[object ${name}]`,
  });
  return value;
}
export const MinKey = bound("minKey", "MinKey");
export const MaxKey = bound("maxKey", "MaxKey");

function ISODate(text) {
  if (!text) return new Date();
  const parts = /^(\d{4})-?(\d\d)-?(\d\d)(?:[T ](\d\d)(?::?(\d\d)(?::?(\d\d(?:\.\d+)?))?)?(?:Z|([-+]\d\d):?(\d\d)?)?)?$/.exec(text) ?? [];
  const [, year, month, day, hour = "00", minute = "00", second = 0, zone = "+00", zoneMinute = "00"] = parts;
  const ms = year && Date.parse(`${year}-${month}-${day}T${hour}:${minute}:00${zone}:${zoneMinute}`) + Math.round(1000 * second);
  if (!Number.isFinite(ms)) throw new Error(`invalid ISO date: ${text}`);
  return new Date(ms);
}

define(RegExp.prototype, { toJSON() { return { $regex: this.source, $options: this.flags }; } });
Object.assign(globalThis, {
  HexData,
  ISODate,
  MinKey,
  MaxKey,
  MD5: function (hex) { return HexData(5, hex, 32); },
  UUID: function (text = bridge.newUuid()) { return HexData(4, text.replaceAll("-", ""), 32); },
  DBRef: function ($ref, $id, $db) { return $db === undefined ? { $ref, $id } : { $ref, $id, $db }; },
});
