// The main module under the name `mongosh`: the arguments and results of its methods, and its output.

import { ObjectId } from "./bson.js";
import { Cursor } from "./cursor.js";
import { EJSON } from "./ejson.js";
import { installCommands, loadedPlace, run, settings, showTopic, state } from "./globals.js";
import { exhaustion, extend, global, host, isObject, say, shell, view } from "./host.js";
import { inspect, unabridged } from "./inspect.js";
import { quiet } from "./regexp.js";

/** @type {(given: any) => unknown} The driver of mongosh takes an `_id` that is null or undefined for a missing one. */
function withIds(given) {
  if (Array.isArray(given)) return given.map(withIds);
  return isObject(given) && "_id" in given && given._id == null ? { ...given, _id: new ObjectId() } : given;
}

/** @type {(operation: any) => unknown} */
const operationWithId = (operation) =>
  operation?.insertOne?.document ? { insertOne: { document: withIds(operation.insertOne.document) } } : operation;

/** @type {(names: string[]) => Record<string, 1>} */
const ones = (names) => Object.fromEntries(names.map((name) => [name, 1]));

const DIRECTIONS = new Map(Object.entries({ asc: 1, ascending: 1, desc: -1, descending: -1 }));

/** @type {(given: unknown) => unknown} A sort may also be one name or a list of pairs, and may have words as directions. */
function sortOrder(given) {
  if (typeof given === "string") return ones([given]);
  if (!isObject(given) || (Array.isArray(given) && !given.every(Array.isArray))) return given;
  const pairs = Symbol.iterator in given ? [...given] : Object.entries(given);
  return new Map(pairs.map(([name, value]) => [name, DIRECTIONS.get(value?.toLowerCase?.()) ?? value]));
}

/** @type {(method: string, args: any[]) => unknown[]} Brings the arguments to the form that the tables of methods know. */
function argumentsOf(method, args) {
  const [first, second, third] = args;
  if (method.startsWith("insert") && args.length) return args.with(0, withIds(first));
  if (method === "bulkWrite" && Array.isArray(first)) return args.with(0, first.map(operationWithId));
  if (method === "find" || method === "findOne") {
    if (Array.isArray(second)) args = args.with(1, ones(second.length ? second : ["_id"]));
    if (third?.sort) args = args.with(2, { ...third, sort: sortOrder(third.sort) });
    return first instanceof ObjectId ? args.with(0, { _id: first }) : args;
  }
  // mongosh ignores a direction in the second argument.
  if (method === "sort" && args.length) return [sortOrder(first)];
  if (method === "limit" && first < 0) return [-first];
  if (isObject(second) && quiet(/^(create|ensure)Index/).test(method)) {
    return args.with(1, Object.fromEntries(Object.entries(second).filter(([, value]) => value !== undefined)));
  }
  if (third?.returnOriginal === undefined) return args;
  const { returnOriginal, ...options } = third;
  return args.with(2, { returnDocument: returnOriginal ? "before" : "after", ...options });
}

/** @type {Record<string, (value: any, target: {database: string}, args: any[]) => unknown>} What differs from `psdb shell`. */
const RESULTS = {
  __proto__: null,
  insertOne: ({ acknowledged, insertedId }, _, [{ _id }]) => ({ acknowledged, insertedId: _id ?? insertedId }),
  bulkWrite: ({ acknowledged, insertedCount, insertedIds, ...rest }) => ({ acknowledged, insertedCount, insertedIds, ...rest }),
  ensureIndex: (name) => [name],
  dropDatabase: ({ ok }, { database }) => ({ ok, dropped: database }),
};

/** The value of the last text. */
let last;

const LAST_RESULT = {
  get _() {
    return last;
  },
  set _(value) {
    extend(global, { _: value });
  },
};

/** @type {(cursor: Cursor, isExpanded?: boolean) => string} The next page. */
function page(cursor, isExpanded) {
  if (Cursor.form(cursor) === "plan") return text(cursor.finish(), isExpanded);
  if (Cursor.form(cursor) === "stream") return "ChangeStreamCursor";
  const documents = [];
  while (documents.length < settings.displayBatchSize && cursor.hasNext()) documents.push(cursor.next());
  state.cursor = cursor;
  unabridged.add(documents);
  return documents.length ? text(documents, isExpanded) + (cursor.hasNext() ? '\nType "it" for more' : "") : "";
}

/** @type {(value: unknown, isExpanded?: boolean) => string} `printjson` expands: it gives each field a line, and omits nothing. */
function text(value, isExpanded) {
  if (value instanceof Cursor) return page(value, isExpanded);
  const { inspectDepth: depth, inspectCompact: compact } = settings;
  const limits = isExpanded ? { depth: null, maxArrayLength: null, compact: 0 } : { depth, compact };
  return value === undefined ? "" : host("harmless", typeof value === "string" ? value : inspect(value, limits));
}

/** @type {(value: unknown) => void} */
const sayJson = (value) => say(EJSON.stringify(value, null, 2, { relaxed: view.json === "relaxed" }));

/** @type {(error: any) => {message: string, stack?: string, caret?: boolean}} */
function describe(error) {
  if (view.json) {
    sayJson(error instanceof Error ? { ...error, message: error.message, name: error.name } : error);
    return { message: "" };
  }
  if (!(error instanceof Error)) return { message: exhaustion(error) ?? inspect(error) };
  const codeName = view.isInteractive && error.errorResponse?.codeName ? `[${error.codeName}]` : "";
  const details = error.errInfo ? `\nAdditional information: ${inspect(error.errInfo, { depth: null })}` : "";
  const stack = String(error.stack);
  // The engine does not say what is "not a function".
  const caret = error instanceof SyntaxError || error.message === "not a function";
  return { message: `${error.name}${codeName}: ${exhaustion(error) ?? error.message}${details}${loadedPlace(stack)}`, stack, caret };
}

Object.assign(shell, {
  run(script) {
    // At the prompt, `_` is the last result, until a script assigns to it.
    if (view.isInteractive && !("_" in global)) extend(global, LAST_RESULT);
    last = run(script);
    if (!view.isSilent) say(text(last));
  },
  showLast() {
    if (view.json) sayJson(last);
    else if (last !== undefined) say(text(last));
  },
  result(method, { value }, target, args) {
    if (isObject(value)) unabridged.add(value);
    return RESULTS[method] && !target.verbosity ? RESULTS[method](value, target, args) : value;
  },
  argumentsOf,
  describe,
  text,
});

/** @type {(bytes: number) => string} */
function size(bytes) {
  const power = Math.min(Math.floor(Math.log2(Math.max(bytes, 1)) / 10), 4);
  return `${(bytes / 1024 ** power).toFixed(2)} ${["B", "KiB", "MiB", "GiB", "TiB"][power]}`;
}

/** @type {(rows: [string, string][]) => string} */
function columns(rows) {
  const [left, right] = [0, 1].map((column) => rows.reduce((most, row) => Math.max(most, row[column].length), 0));
  return rows.map(([name, note]) => `${name.padEnd(left)}  ${note.padStart(right)}`.trimEnd()).join("\n");
}

installCommands({
  use(name) {
    const isSame = state.db.getName() === name;
    state.db = state.db.getMongo().getDB(name);
    return `${isSame ? "already on" : "switched to"} db ${name}`;
  },
  it: () => (state.cursor?.hasNext() ? state.cursor : "no cursor"),
  show(topic, collection) {
    if (topic === "dbs" || topic === "databases") {
      return columns(state.db.getMongo().getDBs().databases.map(({ name, sizeOnDisk }) => [name, size(Number(sizeOnDisk))]));
    }
    if (topic !== "collections" && topic !== "tables") return showTopic(topic, collection);
    const all = state.db.getCollectionInfos({}, true, true).sort((a, b) => a.name.localeCompare(b.name));
    return columns(all.map(({ name, type }) => [name, { view: "[view]", timeseries: "[time-series]" }[type] ?? ""]));
  },
});
