// Writes documents as the text of a file, for an export.
//
// Always holds: JSON keeps every type. In CSV, no text of a document becomes a formula of a spreadsheet.

import { printJsonLine } from "../bson/print.js";
import { isDocument, toNumber, typeOf, unwrap } from "../bson/value.js";

/**
 * @typedef {Map<string, any>} Document
 * @typedef {object} Writer
 * @property {(document: Document) => number} add returns about how many characters the file has so far
 * @property {() => Iterable<string>} finish the parts of the file
 */

/**
 * Spreadsheets run a cell that begins with one of these signs, also in their wide forms. An apostrophe before it keeps
 * the cell text. Text that has apostrophes there already gets one more, so that a reader can undo it.
 */
const FORMULA = /^'*(?:[\t\r\n]|\s*[-=+@－＝＋＠])/;
/** A spreadsheet that splits at semicolons or tabs overlooks the quotes, and begins a cell there and at each line end. */
const BEFORE_FORMULA = /[;\t\r\n](?='*(?:"|[^\S;\t\r\n])*[-=+@－＝＋＠])/g;

/** @type {(text: string) => string} */
function textCell(text) {
  const safe = (FORMULA.test(text) ? `'${text}` : text).replace(BEFORE_FORMULA, "$&'");
  return /[",;\t\r\n]|^\s|\s$/.test(safe) ? `"${safe.replaceAll('"', '""')}"` : safe;
}

/** @type {(value: any) => string} */
function cellOf(value) {
  if (value === null) return "";
  if (typeof value === "string") return textCell(value);
  if (typeOf(value) === "objectId") return unwrap(value);
  if (toNumber(value) !== undefined) return typeof value === "number" ? String(value) : unwrap(value);
  const date = typeOf(value) === "date" && new Date(Number(unwrap(unwrap(value)))).toJSON();
  return textCell(date || printJsonLine(value));
}

/** @type {(name: string) => boolean} Whether an import would nest it. Prose such as `No.`, `PM2.5` or `Area[1]` stays a name. */
function isTakenForPath(name) {
  const parts = name.split(".");
  const isDotted =
    parts.length > 1 && parts.every((part) => /^[\p{L}\p{N} _$@-]+$/u.test(part) && part.trim() === part);
  return !name || name.endsWith("[0]") || (isDotted && !/\d\.\d/.test(name));
}

/** @returns {Writer} */
function csvWriter() {
  /** @type {Map<string, number>} The position of each dotted path. */
  const columns = new Map();
  /** @type {Map<number, string>[]} */
  const rows = [];
  /** @type {(row: Map<number, string>, document: Document, prefix: string) => void} */
  function fill(row, document, prefix) {
    for (const [name, value] of document) {
      const path = prefix + name;
      if (isTakenForPath(name)) throw new Error(`CSV cannot keep the name of the field "${path}". Export it as JSON.`);
      if (isDocument(value) && value.size) {
        fill(row, value, `${path}.`);
        continue;
      }
      const column = columns.get(path) ?? columns.size;
      if (row.has(column)) throw new Error(`A document has two fields for the column ${path}. Export it as JSON.`);
      columns.set(path, column);
      row.set(column, cellOf(value));
    }
  }
  let cellCharacters = 0;
  return {
    add(document) {
      const row = new Map();
      fill(row, document, "");
      rows.push(row);
      for (const cell of row.values()) cellCharacters += cell.length;
      return cellCharacters + rows.length * columns.size;
    },
    *finish() {
      if (!rows.length) return;
      yield `${[...columns.keys()].map(textCell).join()}\n`;
      // An empty line would be no row.
      for (const row of rows) yield `${Array.from(columns.values(), (column) => row.get(column)).join() || '""'}\n`;
    },
  };
}

/** @type {(isArray: boolean) => Writer} */
function jsonWriter(isArray) {
  /** @type {string[]} */
  const lines = [];
  let characters = 0;
  return {
    add: (document) => (characters += lines[lines.push(printJsonLine(document)) - 1].length),
    finish: () => (isArray ? ["[\n", lines.join(",\n"), "\n]\n"] : lines.map((line) => `${line}\n`)),
  };
}

/** @type {Record<string, {extension: string, writer: () => Writer}>} The formats by their names. */
export const FORMATS = {
  "JSON lines": { extension: "jsonl", writer: () => jsonWriter(false) },
  JSON: { extension: "json", writer: () => jsonWriter(true) },
  CSV: { extension: "csv", writer: csvWriter },
};
