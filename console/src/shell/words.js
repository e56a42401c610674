// Statements in plain words, the same as in `crates/cli/src/shell/words.rs`: `find users {age: 30} limit 5`.

import { tokenizer } from "acorn";
import { doc, isDocument } from "../bson/value.js";
import { parseValue, SYNTAX } from "./literal.js";
import { COLLECTION_METHODS, CURSOR_METHODS } from "./methods.js";

const call = (method, ...values) => COLLECTION_METHODS.get(method)(...values);

/** The end of the document, array or string with which a text starts. */
function endOfValue(text) {
  let depth = 0;
  for (const { type, end } of tokenizer(text, SYNTAX)) {
    if (["{", "["].includes(type.label)) depth += 1;
    if (["}", "]"].includes(type.label)) depth -= 1;
    if (depth === 0) return end;
  }
  throw new Error("A bracket is not closed.");
}

/** The words of a text as strings, and its documents and arrays as values. */
export function splitWords(text) {
  const parts = [];
  let rest = text;
  while ((rest = rest.replace(/^([\s,;]|\/\/.*|\/\*[^]*?\*\/)+/, ""))) {
    const word = /^[^\s,;{["']+/.exec(rest)?.[0];
    const end = word?.length ?? endOfValue(rest);
    parts.push(word ?? parseValue(rest.slice(0, end)));
    rest = rest.slice(end);
  }
  return parts;
}

function flags(given, ...known) {
  if (!given.every((word) => known.includes(word))) {
    throw new Error(known.length ? `Only ${known.join(" and ")} can follow.` : "There is more text after the end.");
  }
  return Object.fromEntries(given.map((word) => [word, true]));
}

function find(name, ...rest) {
  let request = call("find", name, isDocument(rest[0]) ? rest.shift() : doc());
  while (rest.length) {
    const option = rest.shift();
    const method = CURSOR_METHODS.get(option === "fields" ? "projection" : option);
    if (!method) throw new Error("The options of find are sort, limit, skip, projection, hint and table.");
    const value = option === "table" ? undefined : rest.shift();
    request = method(request, /^-?\d+$/.test(value) ? Number(value) : value);
  }
  return request;
}

function update(name, filter, change, ...rest) {
  const { multi, upsert } = flags(rest, "multi", "upsert");
  return { command: doc({ update: name, updates: [{ q: filter, u: change, multi, upsert }] }) };
}

/** The words that start a statement. The first parameter is the name of the collection. */
export const WORDS = doc({
  aggregate: (name, pipeline = [], ...rest) => call("aggregate", name, [pipeline].flat(), flags(rest)),
  count: (name, filter, ...rest) => call("count", name, filter, flags(rest)),
  delete: (name, filter, ...rest) => call(flags(rest, "multi").multi ? "deleteMany" : "deleteOne", name, filter),
  distinct: (name, field, filter, ...rest) => call("distinct", name, field, filter, flags(rest)),
  drop: (name, ...rest) => call("drop", name, ...rest),
  find,
  index: (name, keys, ...rest) => call("createIndex", name, keys, flags(rest, "unique")),
  insert: (name, ...documents) => call("insert", name, documents.flat()),
  update,
});
