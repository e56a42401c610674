// Values as mongosh prints them, which is the layout of Node's `util.inspect`. Scripts compare and search this text.

import { INSPECT, isObject } from "./host.js";
import { quiet } from "./regexp.js";

const WIDTH = 80;
const ESCAPES = { "\n": "\\n", "\t": "\\t", "\r": "\\r", "\b": "\\b", "\f": "\\f", "\\": "\\\\" };

/** @type {WeakSet<object>} Results of the server, which are printed without limits of depth and length. */
export const unabridged = new WeakSet();

/**
 * `compact` is the number of innermost levels that may share a line.
 * @typedef {{depth: number, maxArrayLength: number, compact: number}} Limits
 */

/** @type {(text: string) => string} */
function quoted(text) {
  const mark = ["'", '"', "`"].find((candidate) => !text.includes(candidate)) ?? "'";
  const escape = (c) => ESCAPES[c] ?? `\\x${c.charCodeAt(0).toString(16).toUpperCase().padStart(2, "0")}`;
  return mark + text.replace(quiet(/[\p{Cc}\\]/gu), escape).replaceAll(mark, `\\${mark}`) + mark;
}

/** @type {(name: string) => string} */
const label = (name) => (name === "__proto__" ? "['__proto__']" : quiet(/^[a-z_]\w*$/i).test(name) ? name : quoted(name));

/** @type {(value: any, indent: number) => string | undefined} The text of a value that has no parts. */
function scalar(value, indent) {
  if (typeof value === "string") {
    const isLong = value.length > Math.max(16, WIDTH - indent - 4) && value.includes("\n");
    return (isLong ? value.split(quiet(/(?<=\n)/)) : [value]).map(quoted).join(` +\n${" ".repeat(indent + 2)}`);
  }
  if (typeof value?.[INSPECT] === "function") return String(value[INSPECT](0, {}, inspect));
  if (typeof value === "function") return value.name ? `[Function: ${value.name}]` : "[Function (anonymous)]";
  if (typeof value === "bigint") return `${value}n`;
  if (value instanceof Date) return isNaN(value) ? "Invalid Date" : `ISODate('${value.toISOString()}')`;
  if (Object.is(value, -0)) return "-0";
  return !isObject(value) || value instanceof RegExp ? String(value) : undefined;
}

/** @type {(value: object) => string} What stands before the bracket. */
function title(value) {
  if (value instanceof Error) return `${value.name}: ${value.message} `;
  const name = Object.getPrototypeOf(value)?.constructor?.name ?? "Object";
  if (value instanceof Map || value instanceof Set || ArrayBuffer.isView(value)) return `${name}(${value.size ?? value.length}) `;
  return name === "Object" || name === "Array" ? "" : `${name} `;
}

/** @type {(cells: string[], indent: number, alignsRight: boolean) => string[]} Rows of short elements, in about a square. */
function grid(cells, indent, alignsRight) {
  const widest = cells.reduce((most, cell) => Math.max(most, cell.length), 0) + 2;
  const total = cells.reduce((sum, cell) => sum + cell.length + 2, 0);
  if (3 * widest + indent >= WIDTH || (total <= 5 * widest && widest > 8)) return cells;
  const typical = Math.max(1, widest - 3 - Math.sqrt(widest - total / cells.length));
  const count = Math.min(12, Math.round(Math.sqrt((2.5 * cells.length) / typical)), Math.floor((WIDTH - indent) / widest));
  if (count < 2) return cells;
  const widths = new Array(count).fill(0);
  cells.forEach((cell, index) => (widths[index % count] = Math.max(widths[index % count], cell.length)));
  const pad = (cell, column) => (alignsRight ? `${cell.padStart(widths[column])}, ` : `${cell}, `.padEnd(widths[column] + 2));
  const row = (_, index) => cells.slice(index * count, (index + 1) * count).map(pad);
  return Array.from({ length: Math.ceil(cells.length / count) }, row).map((padded) => padded.join("").trimEnd().slice(0, -1));
}

class Printer {
  /** @type {object[]} */
  ancestors = [];
  /** @type {object[]} The objects that contain themselves. */
  cyclic = [];
  /** The level of the container that was opened last. */
  lastLevel = 0;

  /** @param {any} value @param {Limits} limits @returns {string} */
  text(value, limits) {
    const level = this.ancestors.length;
    const simple = scalar(value, 2 * level);
    if (simple !== undefined) return simple;
    if (this.ancestors.includes(value)) return `[Circular *${this.cyclic.indexOf(value) + 1 || this.cyclic.push(value)}]`;
    if (unabridged.has(value)) limits = { ...limits, depth: Infinity, maxArrayLength: Infinity };
    const isList = Array.isArray(value) || ArrayBuffer.isView(value);
    const size = isList ? value.length : value instanceof Map || value instanceof Set ? value.size : Object.keys(value).length;
    const [open, close] = isList ? "[]" : "{}";
    if (size === 0) return value instanceof Error ? title(value).trimEnd() : title(value) + open + close;
    if (level > limits.depth) return `[${title(value).trim() || (isList ? "Array" : "Object")}]`;

    this.lastLevel = level;
    this.ancestors.push(value);
    const parts = this.parts(value, isList, limits);
    this.ancestors.pop();
    const isGrid = isList && size > 6 && limits.compact > 0;
    const rows = isGrid ? grid(parts, 2 * level, value.every((part) => typeof part === "number")) : parts;
    const omitted = size - parts.length;
    if (omitted) rows.push(`... ${omitted} more item${omitted > 1 ? "s" : ""}`);

    const start = (this.cyclic.includes(value) ? `<ref *${this.cyclic.indexOf(value) + 1}> ` : "") + title(value) + open;
    const line = rows.join(", ");
    const fits = 2 * level + start.length + line.length + 12 <= WIDTH && !line.includes("\n");
    if (fits && rows === parts && this.lastLevel - level < limits.compact) return `${start} ${line} ${close}`;
    const margin = `\n${"  ".repeat(level)}`;
    return `${start}${margin}  ${rows.join(`,${margin}  `)}${margin}${close}`;
  }

  /** @param {any} value @param {boolean} isList @param {Limits} limits @returns {string[]} */
  parts(value, isList, limits) {
    const text = (part) => this.text(part, limits);
    if (isList) return Array.from(value.slice(0, limits.maxArrayLength), text);
    if (value instanceof Set) return Array.from(value, text);
    if (value instanceof Map) return Array.from(value, ([key, part]) => `${text(key)} => ${text(part)}`);
    return Object.keys(value).map((name) => `${label(name)}: ${text(value[name])}`);
  }
}

/** @param {unknown} value @param {Partial<Limits>} [limits] Null is no limit. @returns {string} */
export function inspect(value, limits) {
  const { depth = 6, maxArrayLength = 100, compact = 3 } = limits ?? {};
  return new Printer().text(value, { depth: depth ?? Infinity, maxArrayLength: maxArrayLength ?? Infinity, compact });
}
