// The global names that both dialects have. Scripts may use any of them for their own variables.

import { BSONValue, constructors } from "./bson.js";
import { Buffer } from "./buffer.js";
import { Mongo, connect } from "./connection.js";
import "./convert.js";
import { TARGET, handle } from "./database.js";
import { EJSON } from "./ejson.js";
import { callable, extend, global, host, invalid, isObject, isPsdb, say, shell, view } from "./host.js";
import "./locale.js";
import { load, modules, path, requireFrom } from "./node.js";
import { quiet } from "./regexp.js";
import { complete, timers } from "./tasks.js";

/** The version of mongosh that `tests/shell` compares with. */
const MONGOSH_VERSION = "2.12.0";

/** The current database, and the cursor that `it` continues. */
export const state = { db: connect(0), cursor: null };
export const settings = { displayBatchSize: 20, inspectDepth: 6, inspectCompact: 3, enableTelemetry: false };

/** @type {(...values: unknown[]) => void} */
const print = (...values) => say(values.map((value) => shell.text(value)).join(" "));

/** @type {Map<string, number>} */
const stopwatches = new Map();

const console = {
  ...Object.fromEntries(["log", "info", "warn", "error", "debug"].map((name) => [name, print])),
  dir: (value) => print(value),
  table: (rows) => say(host("table", Object.values(rows))),
  assert: (holds, ...values) => void (holds || print("Assertion failed:", ...values)),
  time: (label = "default") => void stopwatches.set(label, Date.now()),
  timeEnd: (label = "default") => print(`${label}: ${Date.now() - stopwatches.get(label)}ms`),
};

const config = {
  /** @type {(name: string) => unknown} */
  get: (name) => settings[name],
  /** @type {(name: string, value: unknown) => string} */
  set(name, value) {
    if (!Object.hasOwn(settings, name)) throw invalid(`there is no setting ${name}; the settings are ${Object.keys(settings).join(", ")}`);
    settings[name] = value;
    return `Setting "${name}" has been changed`;
  },
};

/** @type {(value: any, copies: Map<object, object>) => unknown} */
function copy(value, copies) {
  if (!isObject(value) || value instanceof BSONValue || value instanceof RegExp) return value;
  if (copies.has(value)) return copies.get(value);
  if (value instanceof Date || ArrayBuffer.isView(value)) return new value.constructor(value);
  if (value instanceof Map || value instanceof Set) return new value.constructor(copy([...value], copies));
  const made = Array.isArray(value) ? [...value] : { ...value };
  copies.set(value, made);
  for (const name of Object.keys(made)) made[name] = copy(made[name], copies);
  return made;
}

/** @type {import("./database.js").Route} `sh` and `rs` follow `db` to another connection. */
const currentRoute = {
  get mongo() {
    return state.db.getMongo();
  },
  get link() {
    return this.mongo._link;
  },
};

extend(globalThis, { ...constructors, ...modules, ...timers, Buffer, EJSON, config, connect, console, load, print });
extend(globalThis, {
  get db() {
    return state.db;
  },
  set db(value) {
    if (value?.[TARGET]?.owner !== "Database") throw invalid("db must be a database, as from db.getSiblingDB");
    state.db = value;
  },
  sh: handle({ owner: "Sharding", route: currentRoute, database: "admin" }),
  rs: handle({ owner: "ReplicaSet", route: currentRoute, database: "admin" }),
  global,
  __filename: undefined,
  __dirname: undefined,
  Mongo: callable(Mongo),
  printjson: (...values) => say(values.map((value) => shell.text(value, true)).join(" ")),
  require: (name) => requireFrom(name, global.__dirname ?? "."),
  structuredClone: (value) => copy(value, new Map()),
  passwordPrompt: () => host("password"),
  bsonsize: (document) => host("bsonsize", document),
  version: () => MONGOSH_VERSION,
  isInteractive: () => view.isInteractive,
  disableTelemetry: () => "This shell has no telemetry.",
  // Init scripts for the shell before mongosh have these.
  DBQuery: {
    get shellBatchSize() {
      return settings.displayBatchSize;
    },
    set shellBatchSize(count) {
      settings.displayBatchSize = count;
    },
  },
  _getEnv: (name) => modules.process.env[name] ?? "",
  cat: (file) => host("file", "readText", file),
});

/** @param {Record<"use" | "show" | "it", Function>} own Installs the statements that need no parentheses. */
export function installCommands(own) {
  const { exit } = modules.process;
  const help = (topic) => shell.result("help", { value: host("help", topic) });
  shell.commands = { ...own, help, exit, quit: exit, cls: () => void host("write", "\x1b[H\x1b[2J") };
  // A variable may have taken the name.
  shell.command = (value) => (Object.values(shell.commands).includes(value) ? value() : value);
  extend(globalThis, shell.commands);
}

/** @type {(topic: string, collection?: string) => unknown} The topics of `show` that are the result of a method. */
export function showTopic(topic, collection) {
  const { db } = state;
  if (topic === "users") return db.getUsers()?.users;
  if (topic === "roles") return db.getRoles({ showBuiltinRoles: true })?.roles;
  if (topic === "profile") return [...db.system.profile.find().sort({ ts: -1 }).limit(5)];
  if (topic === "indexes" && collection) return db.getCollection(collection).getIndexes();
  throw invalid("use: show dbs, collections, users, roles, profile, or indexes COLLECTION");
}

/** @type {(script: {code: string, awaits: boolean, name: string, file: ?string, view: object}) => unknown} */
export function run(script) {
  Object.assign(view, script.view);
  return complete({ ...script, path: script.file && path.resolve(script.file) });
}

/** @type {(stack: string) => string} Names the line of an error in a file of `load` or `require`. The session knows only its own text. */
export function loadedPlace(stack) {
  const [, file, line] = quiet(/[ (](?:<script \d+>|(\/.*?)):(\d+)/).exec(stack) ?? [];
  return !file ? "" : isPsdb ? `, in ${file}, line ${line}` : `\n    at ${file}:${line}`;
}

shell.current = () => ({ link: currentRoute.link, database: state.db[TARGET].database });
