// Changes JavaScript's own objects, so that values mean in `psdb shell` what they mean in the other commands.

import { isLong, isScalar, whole } from "./arithmetic.js";
import { Binary, Double, Long, factory } from "./bson.js";
import { fieldNames, isOrdered, regex } from "./convert.js";
import { Cursor } from "./cursor.js";
import { position } from "./data.js";
import { hasZone } from "./dates.js";
import { EJSON } from "./ejson.js";
import { extend, host, isObject, isValueClass, shell } from "./host.js";
import { inspect } from "./inspect.js";
import { quiet } from "./regexp.js";

// Constructors refuse what they cannot hold, and a date without a zone is in UTC.

/** @type {(name: string, ...args: unknown[]) => any} */
const construct = (name, ...args) => host("construct", name, ...args);
const NativeDate = Date;

/** @type {(...parts: any[]) => Date} */
function date(...parts) {
  const [first] = parts;
  if (parts.length === 1 && typeof first === "string") {
    if (quiet(/^\s*\d{4}-\d\d-\d\d/).test(first)) return construct("Date", first);
    if (!hasZone(first)) parts = [`${first} UTC`];
  }
  const made = new NativeDate(...parts);
  if (!isNaN(made)) return made;
  if (parts.length === 1 && (isLong(first) || Number.isSafeInteger(first))) return construct("Date", first);
  throw new TypeError(`${parts.length === 1 ? inspect(first) : parts.join(", ")} is not a date`);
}

/** @type {(name: string, convert?: Function) => Function} With `new`, the result must be an object. */
function numeric(name, convert = (value) => shell.multiply(value, 1)) {
  const type = globalThis[name];
  // `toFixed` and `String` make the text "NaN" of a computed NaN.
  const argument = (value) => (typeof value === "number" || value instanceof Double ? convert(value) : value === "NaN" ? NaN : value);
  const make = (args) => construct(name, ...args.map(argument));
  // As a text, an explicit NaN would lose its mark.
  const box = (value) => new type(Number.isNaN(value) ? value : String(value));
  return new Proxy(type, {
    apply: (_type, _this, args) => make(args),
    construct: (_type, args) => (args.length === 1 ? box(make(args)) : new type(...args)),
  });
}

/** What the rewriter puts in place of `NaN`. The host marks it (see convert.rs). */
Object.defineProperty(shell, "explicitNaN", { value: host("parse", "NaN") });

NativeDate.parse = (written) => date(String(written)).getTime();
extend(globalThis, {
  ...Object.fromEntries(["NumberInt", "Int32", "NumberLong", "Long"].map((name) => [name, numeric(name)])),
  ...Object.fromEntries(["BinData", "HexData"].map((name) => [name, factory(Binary, (...args) => construct(name, ...args))])),
  Double: numeric("Double", Number),
  Date: factory(NativeDate, date),
  ISODate: factory(NativeDate, (...args) => (args[0] instanceof Date ? date(...args) : construct("ISODate", ...args))),
  RegExp: factory(RegExp, (pattern = "", flags = pattern.flags ?? "") => regex(pattern.source ?? String(pattern), flags)),
});

// Values are compared by their contents, and keep their types and the order of their fields in JSON.

const { indexOf, includes } = Array.prototype;
const { parse, stringify } = JSON;

extend(Object, {
  keys: fieldNames,
  values: (document) => fieldNames(document).map((name) => document[name]),
  entries: (document) => fieldNames(document).map((name) => [name, document[name]]),
});
extend(Array.prototype, {
  toArray() {
    return shell.result("toArray", { value: this });
  },
  indexOf(wanted, from) {
    return isScalar(wanted) || typeof wanted === "number" ? position(this, wanted, from) : indexOf.call(this, wanted, from);
  },
  includes(wanted, from) {
    return includes.call(this, wanted, from) || Array.prototype.indexOf.call(this, wanted, from) >= 0;
  },
});
extend(NativeDate.prototype, { constructor: globalThis.Date, toString: NativeDate.prototype.toISOString });
for (const [owner, name] of [[NativeDate.prototype, "getTime"], [NativeDate.prototype, "valueOf"], [NativeDate, "UTC"]]) {
  const milliseconds = owner[name];
  owner[name] = function (...args) {
    return whole(milliseconds.apply(this, args));
  };
}
for (const { prototype } of [Number, Double]) extend(prototype, { toNumber: prototype.valueOf });
for (const { prototype } of [Long, Double]) {
  for (const name of ["toFixed", "toLocaleString"]) {
    extend(prototype, {
      [name](...args) {
        return this.valueOf()[name](...args);
      },
    });
  }
}

/** @type {(json?: string) => string | undefined} Indented JSON has `1e+21` where a line has `1e21`. */
const signExponents = (json) => json?.replace(quiet(/(\de)(\d+,?)(?=\n|$)/g), "$1+$2");

/** @type {(line: string, indent?: number | string) => string} Indents JSON, and keeps its number types and its order. */
function indented(line, indent) {
  const unit = typeof indent === "number" ? " ".repeat(indent) : indent;
  let level = 0;
  const margin = (change) => `\n${unit.repeat((level += change))}`;
  const spaced = (token) => {
    if (token.length > 1) return token;
    return token === ":" ? ": " : "]}".includes(token) ? margin(-1) + token : token + margin(token === "," ? 0 : 1);
  };
  return unit ? signExponents(line.replace(quiet(/"(?:[^"\\]+|\\.)*"|\[\]|\{\}|[[\]{},:]/g), spaced)) : line;
}

/** @type {(this: object, name: string, value: any) => unknown} */
function exactly(name, value) {
  const own = isValueClass(value) ? (value = value.toBSON()) : this[name];
  if (own instanceof Error && own === value) return Object.fromEntries(Object.entries(own));
  if (typeof own === "number" && Math.abs(own) > 2 ** 53 && isFinite(own)) return JSON.rawJSON(host("json", own));
  if (isLong(own)) return JSON.rawJSON(String(own));
  if (own instanceof RegExp || (isScalar(own) && isObject(value))) return parse(host("json", own));
  return isOrdered(value) ? new Proxy(value, { ownKeys: fieldNames }) : (value ?? null);
}

extend(JSON, {
  parse: (written, reviver) => (reviver ? parse(written, reviver) : host("parse", String(written))),
  stringify(value, replacer, indent) {
    const json = stringify(value, replacer ?? exactly, indent);
    return indent ? signExponents(json) : json;
  },
});
Object.assign(EJSON, {
  parse: (written) => JSON.parse(written),
  serialize: (value, options) => parse(EJSON.stringify(value, options)),
  stringify(value, ...rest) {
    const form = rest.some((argument) => argument?.relaxed === false) ? "canonicalJson" : "json";
    const [line, [replacer, indent]] = [host(form, value instanceof Cursor ? value.toArray() : value), rest];
    if (typeof replacer === "function" || Array.isArray(replacer)) return stringify(parse(line), replacer, indent);
    return indented(line, isObject(indent) ? 0 : indent);
  },
});
