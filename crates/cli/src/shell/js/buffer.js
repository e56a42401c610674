// The part of Node's `Buffer` that converts between bytes and text.

import { INSPECT, host } from "./host.js";
import { quiet } from "./regexp.js";

/** @typedef {{encode(text: string): ArrayLike<number>, decode(bytes: Uint8Array): string}} Encoding */

/** @type {(text: string) => Uint8Array} As in Node, both alphabets are read, and other characters are skipped. */
const fromBase64 = (text) => Uint8Array.fromBase64(text.replaceAll("-", "+").replaceAll("_", "/").replace(quiet(/[^\w+/]/g), ""));

/** @type {Encoding} */
const latin1 = {
  encode: (text) => text.split("").map((unit) => unit.charCodeAt(0)),
  decode: (bytes) => Array.from(bytes, (byte) => String.fromCharCode(byte)).join(""),
};

/** @type {Record<string, Encoding>} */
const ENCODINGS = {
  utf8: { encode: (text) => host("encode", text).buffer, decode: (bytes) => host("decode", bytes) },
  hex: { encode: (text) => Uint8Array.fromHex(text), decode: (bytes) => bytes.toHex() },
  base64: { encode: fromBase64, decode: (bytes) => bytes.toBase64() },
  base64url: { encode: fromBase64, decode: (bytes) => bytes.toBase64({ alphabet: "base64url", omitPadding: true }) },
  latin1,
  binary: latin1,
  ascii: latin1,
};

/** @type {(name?: string) => Encoding} */
function encodingOf(name) {
  const found = ENCODINGS[(name ?? "utf8").toLowerCase().replace("-", "")];
  if (!found) throw new TypeError(`there is no encoding ${name}; the encodings are ${Object.keys(ENCODINGS).join(", ")}`);
  return found;
}

export class Buffer extends Uint8Array {
  /** @param {string | ArrayLike<number> | ArrayBuffer} data @param {string} [encoding] */
  static from(data, encoding) {
    if (typeof data === "string") return new Buffer(encodingOf(encoding).encode(data));
    if (data?.length === undefined && !(data instanceof ArrayBuffer)) throw new TypeError("expected a string or bytes");
    return new Buffer(data);
  }
  /** @param {number} size @param {number | string} filler */
  static alloc(size, filler = 0) {
    if (typeof filler === "number") return new Buffer(size).fill(filler);
    const pattern = Buffer.from(filler);
    return new Buffer(size).map((_, index) => pattern[index % pattern.length]);
  }
  /** @param {Uint8Array[]} parts */
  static concat(parts) {
    const whole = new Buffer(parts.reduce((sum, part) => sum + part.length, 0));
    let offset = 0;
    for (const part of parts) {
      whole.set(part, offset);
      offset += part.length;
    }
    return whole;
  }
  /** @type {(value: unknown) => boolean} */
  static isBuffer = (value) => value instanceof Buffer;
  /** @type {(data: string, encoding?: string) => number} */
  static byteLength = (data, encoding) => Buffer.from(data, encoding).length;

  /** @param {Uint8Array} other */
  equals(other) {
    return this.toHex() === other.toHex();
  }
  /** @param {string} [encoding] @param {number} [start] @param {number} [end] */
  toString(encoding, start, end) {
    return encodingOf(encoding).decode(this.subarray(start, end));
  }
  toJSON() {
    return { type: "Buffer", data: [...this] };
  }
  [INSPECT]() {
    return `<Buffer${this.toHex().replace(quiet(/../g), " $&")}>`;
  }
}
