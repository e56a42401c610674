// Converts a statement of the shell to a request (see `methods.js`). Three statements need no command: they give
// `{use: database}`, `{more: true}` and `{help: true}`. A mistake throws an error whose message is for the user.

import { doc } from "../bson/value.js";
import { parseExpression, valueOf } from "./literal.js";
import { COLLECTION_METHODS, CURSOR_METHODS, DATABASE_METHODS, explained } from "./methods.js";
import { splitWords, WORDS } from "./words.js";

/** The steps after `db`: `db.a.find(1)` has `{name: "a"}` and `{name: "find", values: [1]}`. */
function stepsOf(node) {
  if (node.name === "db") return [];
  const member = node.type === "CallExpression" ? node.callee : node;
  if (member.type !== "MemberExpression") throw new Error("Write a statement such as db.users.find().");
  const name = member.computed ? valueOf(member.property) : member.property.name;
  return [...stepsOf(member.object), { name, values: node.arguments?.map(valueOf) }];
}

function apply(methods, step, ...first) {
  if (!step?.values) throw new Error("The statement must end with a call, such as .find().");
  if (!methods.has(step.name)) {
    throw new Error(`There is no method ${step.name} here. Use one of: ${[...methods.keys()].join(", ")}.`);
  }
  return methods.get(step.name)(...first, ...step.values);
}

function fromMethods(steps) {
  const take = (name) => (steps[0]?.name === name && steps[0].values ? steps.shift().values : undefined);
  const sibling = take("getSiblingDB");
  if (sibling && typeof sibling[0] !== "string") throw new Error("getSiblingDB needs the name of a database.");
  const path = take("getCollection") ?? [];
  while (steps.length && !steps[0].values) path.push(steps.shift().name);
  const explain = take("explain");
  let request = path.length
    ? apply(COLLECTION_METHODS, steps.shift(), path.join("."))
    : apply(DATABASE_METHODS, steps.shift());
  for (const step of steps) request = apply(CURSOR_METHODS, step, request);
  if (explain) request = explained(request, ...explain);
  return { ...request, db: request.db ?? sibling?.[0] };
}

function show(what, collection) {
  if (what === "dbs" || what === "databases")
    return { command: doc({ listDatabases: 1 }), db: "admin", field: "databases" };
  if (what === "collections" || what === "tables") return DATABASE_METHODS.get("getCollectionNames")();
  if (what === "indexes" && collection) return COLLECTION_METHODS.get("getIndexes")(collection);
  throw new Error("Write show dbs, show collections or show indexes COLLECTION.");
}

function fromWords([word = "help", ...rest]) {
  if (word === "help") return { help: true };
  if (word === "it") return { more: true };
  if (word === "show") return show(...rest);
  if (word === "explain" && WORDS.has(rest[0])) return explained(fromWords(rest), "executionStats");
  if (word !== "use" && !WORDS.has(word)) throw new Error("This is not a statement. Run help for examples.");
  if (typeof rest[0] !== "string") throw new Error(`A name must follow ${word}.`);
  return word === "use" ? { use: rest[0] } : WORDS.get(word)(...rest);
}

/** A filter alone is a `find` on the open collection, and an array of stages an `aggregate`. */
function fromValue(parts, collection) {
  if (!collection) throw new Error("Open a collection to run a filter on it, or name one: db.users.find({...}).");
  return WORDS.get(Array.isArray(parts[0]) ? "aggregate" : "find")(collection, ...parts);
}

/**
 * The request of a statement.
 * @param {string} text
 * @param {string} [collection] the one that is open
 */
export function parseStatement(text, collection) {
  const start = text.replace(/^(\s|\/\/.*|\/\*[^]*?\*\/)+/, "");
  if (/^[{[]/.test(start)) return fromValue(splitWords(text), collection);
  return /^db\b/.test(start) ? fromMethods(stepsOf(parseExpression(text))) : fromWords(splitWords(text));
}
