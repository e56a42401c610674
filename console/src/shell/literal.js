// Values in the shell's syntax. Acorn parses the text, and only literals and BSON constructors are accepted from its
// tree. Nothing is ever evaluated.

import { parseExpressionAt, tokenizer, tokTypes } from "acorn";
import { doc, isDocument, toNumber, unwrap } from "../bson/value.js";

/** The options of Acorn. */
export const SYNTAX = { ecmaVersion: 2022 };

function check(condition, message) {
  if (!condition) throw new Error(message);
}

const digits = (value) => String(value instanceof Map ? unwrap(value) : value);
const fits = (text, bits) => /^-?\d+$/.test(text) && BigInt.asIntN(bits, BigInt(text)) === BigInt(text);
const hexByte = (byte) => byte.toString(16).padStart(2, "0");
const randomHex = (bytes) => Array.from(crypto.getRandomValues(new Uint8Array(bytes)), hexByte).join("");

function long(value) {
  check(fits(digits(value), 64), `${digits(value)} is not a 64-bit integer.`);
  return doc({ $numberLong: digits(value) });
}

function int(value) {
  check(fits(digits(value), 32), `${digits(value)} is not a 32-bit integer.`);
  return Number(digits(value));
}

/** As in `psdb shell`, a time without a zone is in UTC. */
function date(value = doc({ $numberLong: String(Date.now()) })) {
  if (typeof value !== "string") return doc({ $date: long(value) });
  const [, day, time = "00:00", zone = "Z"] = /^(\d{4}-\d\d-\d\d)(?:[T ]([\d:.]+)(Z|[-+][\d:]+)?)?$/.exec(value) ?? [];
  const milliseconds = Date.parse(`${day}T${time}${zone}`);
  // JavaScript takes February 30 for a day in March.
  const exists = !Number.isNaN(milliseconds) && new Date(day).toJSON()?.startsWith(day);
  check(exists, `"${value}" is not a date such as "2024-05-01T12:30:00Z".`);
  return doc({ $date: long(milliseconds) });
}

function objectId(hex = Math.floor(Date.now() / 1000).toString(16) + randomHex(8)) {
  check(/^[\da-f]{24}$/i.test(hex), "An ObjectId has 24 hexadecimal digits.");
  return doc({ $oid: hex.toLowerCase() });
}

function binary(subtype, base64) {
  check(Number.isInteger(subtype) && typeof base64 === "string", 'Write binary data as BinData(0, "aGk=").');
  return doc({ $binary: doc({ base64, subType: hexByte(subtype) }) });
}

function hexBinary(subtype, hex) {
  check(typeof hex === "string" && /^([\da-f]{2})*$/i.test(hex), "Each byte needs two hexadecimal digits.");
  return binary(subtype, btoa(hex.replace(/../g, (byte) => String.fromCharCode(parseInt(byte, 16)))));
}

function uuid(text = randomHex(16).replace(/(.{12}).(...)./, (_, start, middle) => `${start}4${middle}8`)) {
  const hex = String(text).replaceAll("-", "");
  check(hex.length === 32, "A UUID has 32 hexadecimal digits.");
  return hexBinary(4, hex);
}

function timestamp(time, increment) {
  const [t, i] = (isDocument(time) ? [time.get("t"), time.get("i")] : [time, increment]).map(toNumber);
  check(Number.isInteger(t) && Number.isInteger(i), "Write a timestamp as Timestamp(1714566600, 1).");
  return doc({ $timestamp: doc({ t, i }) });
}

const double = (value) => doc({ $numberDouble: digits(value) });
const decimal = (value) => doc({ $numberDecimal: digits(value) });
const regex = (pattern = "", flags = "") =>
  doc({ $regularExpression: doc({ pattern, options: [...flags].sort().join("") }) });

/** The functions that a value may call, by name. */
export const CONSTRUCTORS = doc({
  BinData: binary,
  Code: ($code = "", $scope) => doc($scope ? { $code, $scope } : { $code }),
  Date: date,
  Decimal128: decimal,
  Double: double,
  HexData: hexBinary,
  Int32: int,
  ISODate: date,
  Long: long,
  MaxKey: () => doc({ $maxKey: 1 }),
  MinKey: () => doc({ $minKey: 1 }),
  NumberDecimal: decimal,
  NumberInt: int,
  NumberLong: long,
  ObjectId: objectId,
  RegExp: regex,
  Symbol: ($symbol = "") => doc({ $symbol }),
  Timestamp: timestamp,
  UUID: uuid,
});

/** An integer gets the smallest type that holds it. A point or an exponent makes a double. */
function number(node, sign = "") {
  if (node.name === "Infinity" || node.name === "NaN") return double(sign + node.name);
  check(typeof node.value === "number", "Only a number can have a sign.");
  const raw = node.raw.replaceAll("_", "");
  if (!/^(\d+|0[xob].*)$/i.test(raw)) return double(sign + raw.replace(/^\./, "0.").replace(/\.(?!\d)/, ".0"));
  const text = sign + BigInt(raw);
  if (fits(text, 32)) return int(text);
  return fits(text, 64) ? long(text) : double(text);
}

function documentOf(node) {
  const fields = new Map();
  for (const { type, computed, key, value } of node.properties) {
    check(type === "Property" && !computed, "Write each field as name: value.");
    const name = key.name ?? String(key.value);
    check(!fields.has(name), `The field "${name}" is given twice.`);
    fields.set(name, valueOf(value));
  }
  return fields;
}

function construct({ callee: { name }, arguments: values }) {
  check(CONSTRUCTORS.has(name), `There is no function ${name ?? "like this"}: the console does not run JavaScript.`);
  const most = /Data|Code|RegExp|Timestamp/.test(name) ? 2 : 1;
  check(values.length <= most, `${name} has too many arguments.`);
  return CONSTRUCTORS.get(name)(...values.map(valueOf));
}

/** The BSON value of a node of Acorn's tree. */
export function valueOf(node) {
  switch (node?.type) {
    case "ObjectExpression":
      return documentOf(node);
    case "ArrayExpression":
      return node.elements.map(valueOf);
    case "Literal":
      if (node.regex) return regex(node.regex.pattern, node.regex.flags);
      if (node.bigint) return long(node.bigint);
      return typeof node.value === "number" ? number(node) : node.value;
    case "UnaryExpression":
      check("+-".includes(node.operator), `A value cannot have the operator ${node.operator}.`);
      return number(node.argument, node.operator.replace("+", ""));
    case "Identifier":
      if (/^M(in|ax)Key$/.test(node.name)) return CONSTRUCTORS.get(node.name)();
      check(/^(Infinity|NaN)$/.test(node.name), `${node.name} is not a value. Put strings in quotes.`);
      return number(node);
    case "CallExpression":
    case "NewExpression":
      return construct(node);
    default:
      throw new Error("A value was expected: the console does not run JavaScript.");
  }
}

function parseStart(text) {
  try {
    return parseExpressionAt(text, 0, SYNTAX);
  } catch (error) {
    check(text.slice(error.pos).trim(), "The text ends too early. Is a bracket not closed?");
    throw new Error(`${error.message} at: ${text.slice(error.pos, error.pos + 30)}`);
  }
}

/** The tree of a text that is one expression. */
export function parseExpression(text) {
  const node = parseStart(text);
  const rest = text.slice(node.end);
  const ended = [...tokenizer(rest, SYNTAX)].every((token) => token.type === tokTypes.semi);
  check(ended, `There is more text after the end: ${rest.trim().slice(0, 40)}`);
  return node;
}

/** The BSON value of a text. */
export const parseValue = (text) => valueOf(parseExpression(text));
