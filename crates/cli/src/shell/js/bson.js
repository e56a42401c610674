// The classes of the BSON types that JavaScript lacks, with the constructors and methods that they have in mongosh.

import { Buffer } from "./buffer.js";
import "./dates.js";
import { INSPECT, bsonError, callable, extend, host, invalid, isObject, isPsdb } from "./host.js";
import { quiet } from "./regexp.js";

/** The method that gives the name of a constructor of `protocol::literal`, and its arguments (see convert.rs). */
export const LOWER = Symbol("lower");
/** A second argument of a constructor: the first one comes from BSON, and needs no check. */
export const CHECKED = Symbol("checked");

export class BSONValue {
  get _bsontype() {
    return this.constructor.name;
  }
  /** @param {unknown} other */
  equals(other) {
    return host("line", this) === host("line", other);
  }
  /** @param {(value: unknown) => string} inspect */
  describe(inspect) {
    return `${this.constructor.name}(${this[LOWER]().slice(1).map(inspect).join(", ")})`;
  }
  /** @param {number} _depth @param {object} _options @param {(value: unknown) => string} inspect */
  [INSPECT](_depth, _options, inspect) {
    return this.describe((part) => inspect(part));
  }
}

export class ObjectId extends BSONValue {
  #hex;
  /** @param {string | number | Uint8Array | ObjectId} [id] @param {symbol} [mark] */
  constructor(id, mark) {
    super();
    if (mark === CHECKED) this.#hex = id;
    else if (id == null) this.#hex = host("construct", "ObjectId").#hex;
    else if (typeof id === "number") this.#hex = ObjectId.createFromTime(id).#hex.slice(0, 8) + new ObjectId().#hex.slice(8);
    else if (ObjectId.isValid(id)) this.#hex = id instanceof Uint8Array ? id.toHex() : String(id).toLowerCase();
    else throw bsonError(`ObjectId: ${JSON.stringify(id)} is not 24 hexadecimal digits`);
  }
  /** @type {(id: unknown) => boolean} */
  static isValid = (id) => (id instanceof Uint8Array ? id.length === 12 : quiet(/^[\da-f]{24}$/i).test(id));
  /** @type {(seconds: number) => ObjectId} */
  static createFromTime = (seconds) => new ObjectId((seconds >>> 0).toString(16).padStart(8, "0").padEnd(24, "0"));
  /** @type {(hex: string) => ObjectId} */
  static createFromHexString = (hex) => new ObjectId(String(hex));
  /** @type {(text: string) => ObjectId} */
  static createFromBase64 = (text) => new ObjectId(Buffer.from(text, "base64"));

  get id() {
    return Buffer.from(this.#hex, "hex");
  }
  getTimestamp() {
    return new Date(parseInt(this.#hex.slice(0, 8), 16) * 1000);
  }
  /** @param {unknown} other */
  equals(other) {
    return String(other).toLowerCase() === this.#hex;
  }
  /** @param {string} [encoding] */
  toString(encoding) {
    return encoding === "base64" ? this.id.toBase64() : this.#hex;
  }
  toHexString() {
    return this.#hex;
  }
  toJSON() {
    return this.#hex;
  }
  [LOWER]() {
    return ["ObjectId", this.#hex];
  }
}

/** @typedef {Long | number | string | bigint} Whole */

const LONG_MAX = 2n ** 63n - 1n;

/** @type {(value: Whole) => bigint} A number is truncated, and ends at the limits of 64 bits. */
function big(value) {
  if (typeof value === "string" && !quiet(/^[+-]?\d+$/).test(value)) throw bsonError(`${JSON.stringify(value)} is not a 64-bit integer`);
  if (typeof value === "string" || typeof value === "bigint") return BigInt(value);
  if (value?.high !== undefined) return (BigInt(value.high) << 32n) + BigInt(value.low >>> 0);
  return value >= 2 ** 63 ? LONG_MAX : BigInt(Math.max(Math.trunc(value) || 0, -(2 ** 63)));
}

export class Long extends BSONValue {
  /** @param {Whole} low The whole value, unless it is a number. @param {number} [high] */
  constructor(low = 0, high) {
    super();
    const whole = typeof low === "number" ? big({ low, high: high | 0 }) : big(low);
    this.high = Number(BigInt.asIntN(32, whole >> 32n)) | 0;
    this.low = Number(BigInt.asIntN(32, whole)) | 0;
    this.unsigned = false;
  }
  /** @type {(value: Whole) => Long} */
  static fromValue = (value) => new Long(big(value));
  static fromNumber = Long.fromValue;
  static fromInt = Long.fromValue;
  static fromBigInt = Long.fromValue;
  /** @param {string} text @param {...(boolean | number)} options */
  static fromString(text, ...options) {
    if (options.some((option) => option && option !== 10)) throw invalid("Long.fromString reads only signed decimal numbers");
    return new Long(text);
  }
  /** @type {(low: number, high: number) => Long} */
  static fromBits = (low, high) => new Long(low, high);
  /** @type {(value: unknown) => boolean} */
  static isLong = (value) => value instanceof Long;
  static MAX_VALUE = new Long(LONG_MAX);
  static MIN_VALUE = new Long(-LONG_MAX - 1n);
  static ZERO = new Long(0);
  static ONE = new Long(1);

  /** @param {number} [radix] */
  toString(radix) {
    return big(this).toString(radix);
  }
  [LOWER]() {
    return ["Long", this.toString()];
  }
}

/** @type {Record<string, (own: bigint, other: bigint) => unknown>} Each key lists the names of one method. */
const LONG_METHODS = {
  add: (a, b) => new Long(a + b),
  "subtract sub": (a, b) => new Long(a - b),
  "multiply mul": (a, b) => new Long(a * b),
  "divide div": (a, b) => new Long(a / b),
  "modulo mod rem": (a, b) => new Long(a % b),
  "negate neg": (a) => new Long(-a),
  and: (a, b) => new Long(a & b),
  or: (a, b) => new Long(a | b),
  xor: (a, b) => new Long(a ^ b),
  not: (a) => new Long(~a),
  "shiftLeft shl": (a, b) => new Long(a << (b & 63n)),
  "shiftRight shr": (a, b) => new Long(a >> (b & 63n)),
  "compare comp": (a, b) => (a > b) - (a < b),
  "equals eq": (a, b) => a === b,
  "notEquals neq ne": (a, b) => a !== b,
  "lessThan lt": (a, b) => a < b,
  "lessThanOrEqual lte le": (a, b) => a <= b,
  "greaterThan gt": (a, b) => a > b,
  "greaterThanOrEqual gte ge": (a, b) => a >= b,
  isZero: (a) => a === 0n,
  isNegative: (a) => a < 0n,
  isPositive: (a) => a >= 0n,
  isEven: (a) => a % 2n === 0n,
  isOdd: (a) => a % 2n !== 0n,
  "toInt getLowBits": (a) => new Long(a).low,
  getHighBits: (a) => new Long(a).high,
  // Without `valueOf`, `+` joins the digits of a long as text. That is what mongosh stores.
  [isPsdb ? "toNumber valueOf" : "toNumber"]: (a) => Math.trunc(Number(a)),
  toBigInt: (a) => a,
};
for (const [names, compute] of Object.entries(LONG_METHODS)) {
  const value = function (other = 0n) {
    return compute(big(this), big(other));
  };
  for (const name of names.split(" ")) Object.defineProperty(Long.prototype, name, { value, writable: true, configurable: true });
}

export class Timestamp extends Long {
  /** @param {number | Long | {t: number, i: number}} t Seconds. @param {number} i */
  constructor(t = 0, i = 0) {
    if (t instanceof Long) [t, i] = [t.high >>> 0, t.low >>> 0];
    else if (isObject(t)) ({ t, i } = t);
    if (![t, i].every((part) => part >= 0 && part < 2 ** 32)) throw bsonError("Timestamp: both parts are 32-bit numbers");
    super(Number(i), Number(t));
  }
  get t() {
    return this.high >>> 0;
  }
  get i() {
    return this.low >>> 0;
  }
  /** @param {number} [radix] */
  toString(radix) {
    return isPsdb ? host("line", this) : super.toString(radix);
  }
  toJSON() {
    return { $timestamp: BigInt.asUintN(64, big(this)).toString() };
  }
  describe() {
    return `Timestamp({ t: ${this.t}, i: ${this.i} })`;
  }
  [LOWER]() {
    return ["Timestamp", String(this.t), String(this.i)];
  }
}

/** A primitive with another BSON type than it would have alone. */
class Boxed extends BSONValue {
  /** @param {number | string} value */
  constructor(value) {
    super();
    this.value = value;
  }
  valueOf() {
    return this.value;
  }
  toJSON() {
    return this.value;
  }
  /** @param {number} [radix] */
  toString(radix) {
    return this.value.toString(radix);
  }
  [LOWER]() {
    return [this._bsontype.replace("BSON", ""), this.value];
  }
}

export class Double extends Boxed {
  /** @param {number | string} value */
  constructor(value) {
    super(Number(value));
  }
}

export class Int32 extends Boxed {
  /** @param {number | string} value */
  constructor(value) {
    super(value | 0);
  }
}

export class BSONSymbol extends Boxed {}

export class Decimal128 extends BSONValue {
  #text;
  /** @param {string | number} text @param {symbol} [mark] */
  constructor(text, mark) {
    super();
    // In `psdb shell`, a missing value is no 0.
    if (text === undefined && !(isPsdb && arguments.length)) text = "0";
    if (!isPsdb || typeof text !== "number") text = String(text);
    // `toFixed` and `String` make this text of a computed NaN.
    if (isPsdb && mark !== CHECKED && text === "NaN") text = NaN;
    this.#text = mark === CHECKED ? text : host("construct", "NumberDecimal", text).#text;
  }
  /** @type {(...text: string[]) => Decimal128} */
  static fromString = (...text) => new Decimal128(...text.slice(0, 1));

  toString() {
    return this.#text;
  }
  toJSON() {
    return { $numberDecimal: this.#text };
  }
  [LOWER]() {
    return ["Decimal128", this.#text];
  }
}

export class Binary extends BSONValue {
  /** @param {ArrayLike<number>} bytes @param {number} subtype */
  constructor(bytes = [], subtype = 0) {
    super();
    this.buffer = Buffer.from(bytes);
    this.sub_type = subtype;
  }
  /** @type {(text: string, subtype?: number) => Binary} */
  static createFromBase64 = (text, subtype) => new Binary(Buffer.from(text, "base64"), subtype);
  /** @type {(hex: string, subtype?: number) => Binary} */
  static createFromHexString = (hex, subtype) => new Binary(Buffer.from(hex, "hex"), subtype);
  /** @type {(numbers: Float32Array) => Binary} A vector begins with its type and its padding. */
  static fromFloat32Array = (numbers) => new Binary([0x27, 0, ...new Uint8Array(Float32Array.from(numbers).buffer)], 9);
  /** @type {(numbers: Int8Array) => Binary} */
  static fromInt8Array = (numbers) => new Binary([0x03, 0, ...numbers], 9);

  get _bsontype() {
    return "Binary";
  }
  length() {
    return this.buffer.length;
  }
  value() {
    return this.buffer;
  }
  toUUID() {
    return new UUID(this.buffer);
  }
  /** @param {string} encoding */
  toString(encoding = isPsdb ? "base64" : "utf8") {
    return this.buffer.toString(encoding);
  }
  toJSON() {
    return this.buffer.toBase64();
  }
  describe() {
    if (this.sub_type === 4 && this.length() === 16) return `UUID('${this.toUUID()}')`;
    return this.sub_type === 5 ? `MD5('${this.buffer.toHex()}')` : `Binary.createFromBase64('${this.toJSON()}', ${this.sub_type})`;
  }
  [LOWER]() {
    return ["BinData", this.sub_type, this.buffer.toBase64()];
  }
}

export class UUID extends Binary {
  /** @param {string | Uint8Array | UUID} [id] */
  constructor(id) {
    super(id instanceof Uint8Array ? id : host("construct", "UUID", ...(id === undefined ? [] : [String(id)])).buffer, 4);
  }
  /** @param {boolean} withDashes */
  toHexString(withDashes = true) {
    return this.buffer.toHex().replace(quiet(/(.{8})(.{4})(.{4})(.{4})/), withDashes ? "$1-$2-$3-$4-" : "$&");
  }
  /** @param {string} [encoding] */
  toString(encoding) {
    return encoding ? super.toString(encoding) : this.toHexString();
  }
  toJSON() {
    return this.toHexString();
  }
}

export class BSONRegExp extends BSONValue {
  /** @param {string} pattern @param {string} options */
  constructor(pattern, options = "") {
    super();
    this.pattern = pattern;
    this.options = [...options].sort().join("");
  }
  [LOWER]() {
    return ["RegExp", this.pattern, this.options];
  }
}

export class Code extends BSONValue {
  /** @param {string | Function} code @param {?object} scope */
  constructor(code = "", scope = null) {
    super();
    this.code = String(code);
    this.scope = scope;
  }
  [LOWER]() {
    return this.scope ? ["Code", this.code, this.scope] : ["Code", this.code];
  }
}

export class DBRef extends BSONValue {
  /** @param {string} collection @param {unknown} oid @param {string} [db] @param {object} fields */
  constructor(collection, oid, db, fields = {}) {
    super();
    Object.assign(this, { collection, oid, db, fields });
  }
  toJSON() {
    return { $ref: this.collection, $id: this.oid, ...(this.db && { $db: this.db }), ...this.fields };
  }
  /** @param {(value: unknown) => string} inspect */
  describe(inspect) {
    const count = Object.keys(this.fields).length ? 4 : this.db ? 3 : 2;
    return `DBRef(${[this.collection, this.oid, this.db, this.fields].slice(0, count).map(inspect).join(", ")})`;
  }
  [LOWER]() {
    return ["Value", this.toJSON()];
  }
}

class Extreme extends BSONValue {
  /** The class stands for its value, as in `{$gt: MinKey}`. */
  static toBSON() {
    return new this();
  }
  [LOWER]() {
    return [this._bsontype];
  }
}
export class MinKey extends Extreme {}
export class MaxKey extends Extreme {}

/** A value of a deprecated type, which a script can only pass on. */
export class Encoded extends BSONValue {
  /** @param {Uint8Array} bytes */
  constructor(bytes) {
    super();
    extend(this, { [LOWER]: () => ["Encoded", bytes], describe: () => host("line", this) });
  }
}

const ISO_DATE = quiet(/^(\d{4})-?(\d\d)-?(\d\d)(?:[T ](\d\d)(?::?(\d\d)(?::?(\d\d)(\.\d+)?)?)?(?:Z|([+-]\d\d):?(\d\d)?)?)?$/);

/** @param {string | number | Date} [text] Without a zone, it is in UTC. @returns {Date} */
function ISODate(text = Date.now()) {
  if (typeof text !== "string") return new Date(text);
  const [, year, month, day, hour = "00", minute = "00", second = "00", fraction = "", zone = "+00", zoneMinute = "00"] =
    ISO_DATE.exec(text) ?? [];
  const date = new Date(`${year}-${month}-${day}T${hour}:${minute}:${second}${fraction}${zone}:${zoneMinute}`);
  if (!year || isNaN(date)) throw invalid(`${JSON.stringify(text)} is not a valid ISODate`);
  return date;
}

const CLASSES = { ObjectId, Long, Timestamp, Double, Int32, BSONSymbol, Decimal128, Binary, UUID, BSONRegExp, Code, DBRef, MinKey, MaxKey };

/** @type {(type: Function, make: Function) => Function} Another constructor of a class. It works with and without `new`. */
export function factory(type, make) {
  return new Proxy(type, { apply: (_type, _this, args) => make(...args), construct: (_type, args) => make(...args) });
}

/** @type {Record<string, Function>} The global names. */
export const constructors = {
  ...Object.fromEntries(Object.entries(CLASSES).map(([name, type]) => [name, callable(type)])),
  ISODate: factory(Date, ISODate),
  NumberInt: factory(Int32, (value = 0) => new Int32(parseInt(value, 10))),
  NumberLong: factory(Long, (value = 0) => Long.fromValue(value)),
  NumberDecimal: factory(Decimal128, Decimal128.fromString),
  BinData: factory(Binary, (subtype, text) => Binary.createFromBase64(text, subtype)),
  HexData: factory(Binary, (subtype, hex) => Binary.createFromHexString(hex, subtype)),
  MD5: factory(Binary, (hex) => Binary.createFromHexString(hex, 5)),
};
