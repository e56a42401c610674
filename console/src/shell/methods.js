// The common methods of the shell, which has all of them in `crates/cli/src/shell`. Each one returns a request:
// `{command, db, field, format}`. `db` replaces the current database, `field` is the part of the reply to show, and
// `format` says how. Options are passed on to the server, which refuses those that it does not know.

import { print } from "../bson/print.js";
import { doc, fieldsOf, isDocument, toNumber } from "../bson/value.js";

function required(value, what) {
  if (!isDocument(value)) throw new Error(`${what} must be a document: {...}.`);
  return value;
}

const options = (given = doc()) => Object.fromEntries(fieldsOf(required(given, "The options")));
const request = (command, more) => ({ command: new Map(fieldsOf(command)), ...more });
const find = (name, filter = doc(), projection, more) => request({ find: name, filter, projection, ...options(more) });
const count = (name, query, more) => request({ count: name, query, ...options(more) }, { field: "n" });
const insert = (name, documents, more) =>
  request({ insert: name, documents: [documents ?? []].flat(), ...options(more) });

/** Refuses an update without operators, which would replace the document, and a replacement with operators. */
function change(value, replaces) {
  const hasOperators = Array.isArray(value) || /^\$/.test([...required(value, "The change").keys()][0]);
  if (replaces && hasOperators) throw new Error("A replacement is a whole document. Use updateOne for operators.");
  if (!replaces && !hasOperators)
    throw new Error("An update takes operators such as $set. Use replaceOne for a whole document.");
  return value;
}

const update =
  ({ multi, replaces }) =>
  (name, filter, value, more) =>
    request({
      update: name,
      updates: [{ q: required(filter, "The filter"), u: change(value, replaces), ...options(more), multi }],
    });

const remove = (limit) => (name, filter, more) =>
  request({ delete: name, deletes: [{ q: required(filter, "The filter"), ...options(more), limit }] });

function findAndModify(name, filter, action, more) {
  const { projection: fields, returnDocument, returnNewDocument, ...rest } = options(more);
  const after = returnDocument === "after" || returnNewDocument;
  const query = required(filter, "The filter");
  return request({ findAndModify: name, query, ...action, fields, new: after, ...rest }, { field: "value" });
}

function aggregate(name, ...values) {
  const [pipeline, more] = Array.isArray(values[0]) ? values : [values];
  return request({ aggregate: name, pipeline, cursor: doc(), ...options(more) });
}

function createIndex(collection, key, more) {
  const name = [...required(key, "The keys")].map(([field, kind]) => `${field}_${toNumber(kind) ?? kind}`).join("_");
  return request({ createIndexes: collection, indexes: [{ key, name, ...options(more) }] });
}

/** The name and the type are optional. One document may have all three. */
function createSearchIndex(collection, ...values) {
  const [definition, [name, type]] = [required(values.at(-1), "The definition"), values.slice(0, -1)];
  const index = values.length === 1 && definition.has("definition") ? definition : { name, type, definition };
  return request({ createSearchIndexes: collection, indexes: [index] });
}

/** An argument shows that the user means to drop something else. */
function drop(command, rest) {
  if (rest.length) throw new Error("drop and dropDatabase take no arguments.");
  return request(command);
}

/** `db.collection.METHOD(...)`. The first parameter is the name of the collection. */
export const COLLECTION_METHODS = doc({
  aggregate,
  count,
  countDocuments: count,
  createIndex,
  createSearchIndex,
  deleteMany: remove(0),
  deleteOne: remove(1),
  distinct: (name, key, query) => request({ distinct: name, key, query }, { field: "values" }),
  drop: (name, ...rest) => drop({ drop: name }, rest),
  dropIndex: (name, index) => request({ dropIndexes: name, index }),
  dropSearchIndex: (collection, name) => request({ dropSearchIndex: collection, name }),
  estimatedDocumentCount: (name) => count(name),
  find,
  findOne: (...values) => set("limit")(find(...values), 1),
  findOneAndDelete: (name, filter, more) => findAndModify(name, filter, { remove: true }, more),
  findOneAndReplace: (name, filter, value, more) => findAndModify(name, filter, { update: change(value, true) }, more),
  findOneAndUpdate: (name, filter, value, more) => findAndModify(name, filter, { update: change(value, false) }, more),
  getIndexes: (name) => request({ listIndexes: name }),
  getSearchIndexes: (collection, name) => request({ listSearchIndexes: collection, name }),
  insert,
  insertMany: insert,
  insertOne: (name, document, more) => insert(name, required(document, "The argument"), more),
  remove: remove(0),
  replaceOne: update({ replaces: true }),
  stats: (name) => request({ collStats: name }),
  updateMany: update({ multi: true }),
  updateOne: update({}),
  updateSearchIndex: (collection, name, definition) => request({ updateSearchIndex: collection, name, definition }),
  validate: (name) => request({ validate: name }),
});

const commandOf = (value) => (typeof value === "string" ? { [value]: 1 } : required(value, "The command"));

/** `db.METHOD(...)`. */
export const DATABASE_METHODS = doc({
  adminCommand: (command) => request(commandOf(command), { db: "admin" }),
  createCollection: (name = "", more) => request({ create: name, ...options(more) }),
  dropDatabase: (...rest) => drop({ dropDatabase: 1 }, rest),
  getCollectionNames: () => request({ listCollections: 1, nameOnly: true, authorizedCollections: true }),
  runCommand: (command) => request(commandOf(command)),
  serverStatus: () => request({ serverStatus: 1 }, { db: "admin" }),
  stats: () => request({ dbStats: 1 }),
  version: () => request({ buildInfo: 1 }, { db: "admin", field: "version" }),
});

function set(field, otherwise) {
  return (before, value = otherwise) => {
    if (value === undefined) throw new Error(`${field} needs a value.`);
    return { ...before, command: new Map(before.command).set(field, value) };
  };
}

/** The request that explains another one. */
export function explained({ command, db }, verbosity = "queryPlanner") {
  const explain = command.get("explain") instanceof Map ? command.get("explain") : command;
  return request({ explain, verbosity: verbosity === true ? "allPlansExecution" : verbosity }, { db });
}

function counted({ command }) {
  if (!command.has("find")) throw new Error(`count() can only follow find(), not ${print(command)}.`);
  return count(command.get("find"), command.get("filter"), { collation: command.get("collation") });
}

/** `db.collection.find().METHOD(...)`. The first parameter is the request so far. */
export const CURSOR_METHODS = doc({
  allowDiskUse: set("allowDiskUse", true),
  batchSize: (before, batchSize) =>
    before.command.has("find") ? set("batchSize")(before, batchSize) : set("cursor")(before, { batchSize }),
  collation: set("collation"),
  comment: set("comment"),
  count: counted,
  explain: explained,
  hint: set("hint"),
  limit: set("limit"),
  maxTimeMS: set("maxTimeMS"),
  pretty: (before) => before,
  project: set("projection"),
  projection: set("projection"),
  skip: set("skip"),
  sort: set("sort"),
  table: (before) => ({ ...before, format: "Table" }),
  toArray: (before) => before,
});
