// Reads a file of JSON or JSON lines for an import.
//
// Always holds: the whole file is checked before a document is returned, and a file that could be misread is refused.
// Documents keep their text, so the server reads their numbers and the order of their fields, and JavaScript does not.

/** The largest file, and the largest document: a request to the node has at most 8 MiB. */
export const FILE_BYTES_MAX = 64 * 2 ** 20;
const DOCUMENT_BYTES_MAX = 7 * 2 ** 20;

/** @typedef {{text: string, line: number}} Source The text of a document, and the line on which it begins. */

/** A number, or a word such as true. */
const WORD = /[-+.\w]+/y;
/** The first names of forms of Extended JSON that the server would store as ordinary documents. */
const OLD_FORM = /"\$(?:(?:binary|timestamp)"\s*:\s*[^\s{]|regex"|dbPointer")/y;

/** @type {(bytes: Uint8Array) => string} */
function decode(bytes) {
  const encoding = { "255,254": "utf-16le", "254,255": "utf-16be" }[bytes.subarray(0, 2).join()] ?? "utf-8";
  try {
    return new TextDecoder(encoding, { fatal: true }).decode(bytes);
  } catch {
    throw new Error("This file is not text in UTF-8 or UTF-16.");
  }
}

/**
 * The position after the string that begins at `start`. A regular expression would overflow its stack on a long one.
 * @type {(text: string, start: number) => number}
 */
function endOfString(text, start) {
  for (let end = text.indexOf('"', start + 1); end >= 0; end = text.indexOf('"', end + 1)) {
    let backslashes = 0;
    while (text[end - backslashes - 1] === "\\") backslashes++;
    if (backslashes % 2 === 0) return end + 1;
  }
  return text.length;
}

/** @type {(token: string) => boolean} */
const losesDigits = (token) =>
  /^-?\d+$/.test(token)
    ? token.length > 18 && BigInt.asIntN(64, BigInt(token)) !== BigInt(token)
    : Math.abs(Number(token)) === Infinity;

/** Finds the documents of a text from its beginning to its end. */
class Scanner {
  position = 0;
  line = 1;

  /** @param {string} text */
  constructor(text) {
    this.text = text;
  }

  /** The next token, or "" at the end. */
  next() {
    const { text } = this;
    let start = this.position;
    for (; text[start] === " " || text[start] === "\n" || text[start] === "\r" || text[start] === "\t"; start++) {
      if (text[start] === "\n") this.line++;
    }
    WORD.lastIndex = start;
    if (text[start] === '"') this.position = endOfString(text, start);
    else this.position = WORD.test(text) ? WORD.lastIndex : start + 1;
    return text.slice(start, this.position);
  }

  /** @param {string} sentence */
  mistake(sentence, line = this.line) {
    return new Error(`Line ${line}: ${sentence}`);
  }

  /**
   * The document whose brace was the last token.
   * @returns {Source}
   */
  document() {
    const [start, line] = [this.position - 1, this.line];
    /** The names so far of each open document. */
    const open = [new Set()];
    for (let previous = ""; open.length;) {
      const token = this.next();
      if (!token) throw this.mistake("this document does not end.", line);
      if (token === "{") open.push(new Set());
      else if (token === "}") open.pop();
      else if (token === ":") this.addName(open[open.length - 1], previous);
      else if (token.length > 1 && token[0] !== '"' && losesDigits(token))
        throw this.mistake(`the number ${token.slice(0, 40)} is too large.`);
      previous = token;
    }
    const text = this.text.slice(start, this.position);
    try {
      JSON.parse(text);
    } catch {
      throw this.mistake("this document is not valid JSON.", line);
    }
    if (3 * text.length > DOCUMENT_BYTES_MAX && new Blob([text]).size > DOCUMENT_BYTES_MAX)
      throw this.mistake("this document has more than 7 MiB.", line);
    return { text, line };
  }

  /**
   * @param {Set<string>} names
   * @param {string} name with its quotes, before the colon that was the last token
   */
  addName(names, name) {
    if (names.has(name)) throw this.mistake(`the field ${name.slice(0, 40)} is given twice.`);
    names.add(name);
    if (name[1] !== "$") return;
    OLD_FORM.lastIndex = this.text.lastIndexOf(name, this.position);
    if (OLD_FORM.test(this.text)) throw this.mistake(`${name} is an old form of Extended JSON.`);
  }
}

/**
 * The documents of a file: an array, or one after the other. A mistake throws an error whose message is for the user.
 * @param {Uint8Array} bytes
 * @returns {Source[]}
 */
export function readDocuments(bytes) {
  const scanner = new Scanner(decode(bytes));
  const documents = [];
  let token = scanner.next();
  const isArray = token === "[";
  if (isArray) token = scanner.next();
  else if (token && token !== "{") throw new Error("This file is neither JSON nor JSON lines.");
  while (token === "{") {
    documents.push(scanner.document());
    token = scanner.next();
    if (!isArray) continue;
    if (token !== ",") break;
    token = scanner.next();
  }
  if (isArray && !token) throw scanner.mistake("the array does not end.");
  const rest = isArray && token === "]" ? scanner.next() : token;
  if (rest) throw scanner.mistake(`${rest.slice(0, 40)} was not expected. The file must have only documents: {...}.`);
  if (!documents.length) throw new Error("This file has no documents.");
  return documents;
}
