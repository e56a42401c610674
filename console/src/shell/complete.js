// Completion in the query box: collections, methods, operators, and the fields of a sample of the collection.

import { syntaxTree } from "@codemirror/language";
import { collectionPath, isIdentifier } from "../bson/print.js";
import { CONSTRUCTORS } from "./literal.js";
import { COLLECTION_METHODS, CURSOR_METHODS, DATABASE_METHODS } from "./methods.js";
import { ACCUMULATORS, EXPRESSIONS, FILTER, STAGES, UPDATE } from "./operators.js";
import { WORDS } from "./words.js";

/** Short names come first: `$gt` before `$geoIntersects`. */
const offer = (names, detail) => [...names].map((label) => ({ label, detail, boost: -label.length }));
const quoted = (name) => (isIdentifier(name) ? name : JSON.stringify(name));

/** The names of the fields whose values contain the position, the innermost first. */
function enclosingFields({ state, pos }) {
  const names = [];
  for (let node = syntaxTree(state).resolveInner(pos, -1); node; node = node.parent) {
    const name = node.name === "Property" && node.firstChild;
    if (name && name.to < pos) names.push(state.sliceDoc(name.from, name.to).replace(/["']/g, ""));
  }
  return names;
}

function operators(before, around) {
  if (around.includes("$expr")) return offer(EXPRESSIONS, "expression");
  if (!/\baggregate\b/.test(before) || around.includes("$match")) {
    return [...offer(FILTER, "filter"), ...offer(/update/i.test(before) ? UPDATE : [], "update")];
  }
  if (!around.length || around[0] === "pipeline" || around[1] === "$facet") return offer(STAGES, "stage");
  return around[1] === "$group" && around[0] !== "_id"
    ? offer(ACCUMULATORS, "accumulator")
    : offer(EXPRESSIONS, "expression");
}

function afterDot(before, collections) {
  if (/\bdb\.$/.test(before)) {
    const names = collections.map((label) => ({
      label,
      apply: collectionPath(label).slice(1),
      detail: "collection",
      boost: 1,
    }));
    return [...names, ...offer([...DATABASE_METHODS.keys(), "getCollection", "getSiblingDB"])];
  }
  return offer(/\.(find|aggregate)\(/.test(before) ? CURSOR_METHODS.keys() : [...COLLECTION_METHODS.keys(), "explain"]);
}

function choices(context, word, { collections, fields }) {
  const before = context.state.sliceDoc(0, word.from);
  if (!before.trim()) return offer(["db", "explain", "help", "show", "use", ...WORDS.keys()]);
  if (/["']$/.test(before) && word.text.startsWith("$"))
    return offer(
      fields.map((path) => `$${path}`),
      "field",
    );
  if (/[{,]\s*["']$/.test(before)) return offer(fields, "field");
  if (/String|Comment|RegExp|Number/.test(syntaxTree(context.state).resolveInner(context.pos, -1).name)) return [];
  if (before.endsWith(".")) return afterDot(before, collections);
  if (/^\s*(explain\s+)?\w+\s+$/.test(before)) return collections.map((label) => ({ label, apply: quoted(label) }));
  if (word.text.startsWith("$")) return operators(before, enclosingFields(context));
  if (/:\s*$/.test(before)) return offer([...CONSTRUCTORS.keys(), "true", "false", "null"]);
  return fields.map((label) => ({ label, apply: quoted(label), detail: "field" }));
}

/** The completions for CodeMirror. `names` has the arrays `collections` and `fields`. */
export function complete(context, names) {
  const word = context.matchBefore(/[\w$]*/);
  if (!word.text && !context.explicit && !context.matchBefore(/\./)) return null;
  return { from: word.from, options: choices(context, word, names) };
}
