// BSON values as text. Parsing the text (`shell/literal.js`) gives the same value, with the same types and order.

import { fieldsOf, toNumber, typeOf, unwrap } from "./value.js";

const LINE_WIDTH = 72;
const quote = JSON.stringify;

/** Whether a name can be written without quotes. */
export const isIdentifier = (name) => /^[A-Za-z_$][\w$]*$/.test(name);

const double = (text) => (/^-?\d+$/.test(text) ? `${text}.0` : text);

/** The ISO 8601 text of a date, if its year has four digits. */
function isoDate(milliseconds) {
  const date = new Date(toNumber(milliseconds));
  return date.getUTCFullYear() >= 0 && date.getUTCFullYear() <= 9999 ? date.toISOString() : undefined;
}

function binary(fields) {
  const [base64, subtype] = [fields.get("base64"), parseInt(fields.get("subType"), 16)];
  if (subtype !== 4 || !/^[A-Za-z\d+/]{22}==$/.test(base64)) return `BinData(${subtype}, ${quote(base64)})`;
  const hex = [...atob(base64)].map((byte) => byte.charCodeAt(0).toString(16).padStart(2, "0")).join("");
  return `UUID("${hex.replace(/(.{8})(.{4})(.{4})(.{4})/, "$1-$2-$3-$4-")}")`;
}

const SHELL = {
  name: (name) => (isIdentifier(name) ? name : quote(name)),
  double,
  long: (text) => `NumberLong("${text}")`,
  decimal: (text) => `NumberDecimal("${text}")`,
  objectId: (hex) => `ObjectId(${quote(hex)})`,
  date: (time) => `ISODate(${quote(isoDate(time)) ?? unwrap(time)})`,
  binData: binary,
  regex: (fields) => `RegExp(${quote(fields.get("pattern"))}, ${quote(fields.get("options"))})`,
  timestamp: (fields) => `Timestamp(${fields.get("t")}, ${fields.get("i")})`,
  javascript: (code) => `Code(${quote(code)})`,
  symbol: (name) => `Symbol(${quote(name)})`,
  minKey: () => "MinKey()",
  maxKey: () => "MaxKey()",
};

const JSON_SYNTAX = {
  name: quote,
  double: (text) => (Number.isFinite(Number(text)) ? double(text) : undefined),
  date: (time) => isoDate(time) && `{"$date": "${isoDate(time)}"}`,
};

/** Without an indentation, the text is one line. */
function write(value, syntax, indent) {
  if (value === null || typeof value !== "object") return quote(value);
  const scalar = syntax[typeOf(value)]?.(unwrap(value));
  if (scalar) return scalar;
  const inner = indent === undefined ? undefined : `${indent}  `;
  const [open, close] = Array.isArray(value) ? "[]" : "{}";
  const parts = Array.isArray(value)
    ? value.map((element) => write(element, syntax, inner))
    : fieldsOf(value).map(([name, field]) => `${syntax.name(name)}: ${write(field, syntax, inner)}`);
  const line = open + parts.join(", ") + close;
  if (indent === undefined || !parts.length || (indent && line.length <= LINE_WIDTH)) return line;
  return `${open}\n${inner}${parts.join(`,\n${inner}`)}\n${indent}${close}`;
}

/** A value in the shell's syntax, on one line. */
export const print = (value) => write(value, SHELL);

/** A value in the shell's syntax, with a line for each field. */
export const printLines = (value) => write(value, SHELL, "");

/** A value in Extended JSON, which is relaxed where that keeps the type. */
export const printJson = (value) => write(value, JSON_SYNTAX, "");

/** The same on one line. */
export const printJsonLine = (value) => write(value, JSON_SYNTAX);

/** The start of a value's text, for places with little room. */
export function preview(value, length = 120) {
  const text = print(value) ?? "";
  return text.length > length ? `${text.slice(0, length)}…` : text;
}

/** How a statement names a collection after `db`. */
export const collectionPath = (name) => (/^[A-Za-z]\w*$/.test(name) ? `.${name}` : `.getCollection(${quote(name)})`);
