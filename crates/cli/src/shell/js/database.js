// Databases, collections, `sh` and `rs`. Most of their methods come from the tables in `method/`, and any other name is a collection.

import { Bulk } from "./bulk.js";
import { isCalled, missingMethod } from "./calls.js";
import { Cursor } from "./cursor.js";
import { INSPECT, NO_DATA, extend, host, invalid, isObject, isPsdb, native, shell } from "./host.js";

/**
 * What an object stands for. The link of a session changes with its transactions.
 * @typedef {{link: number, mongo: {_link: number}}} Route
 * @typedef {{owner: string, route: Route, database: string, name?: string, verbosity?: string, method?: string}} Target
 */
export const TARGET = Symbol("target");

/** `await` and serializers call these members of any object, so a collection of such a name must not be a function. */
const PROBED = new Set(["then", "toJSON", "toBSON"]);

/** @type {(target: Target, method: string, args: unknown[], isDeferred?: boolean) => unknown} */
function invoke(target, method, args, isDeferred) {
  const { route, ...names } = target;
  while (args.length && args.at(-1) === undefined) args.pop();
  args = shell.argumentsOf(method, args);
  let result;
  try {
    result = native.method(method, ...args, { ...names, link: route.link });
  } catch (error) {
    // To mongosh, the errors of single writes are a part of a command's reply.
    if (isPsdb || !method.endsWith("Command") || !error?.reply?.writeErrors) throw error;
    result = { value: error.reply };
  }
  if (result.handle) return isDeferred ? new Cursor(result) : Cursor.settle(new Cursor(result), method === "watch");
  if ("value" in result) return shell.result(method, result, target, args);
  return "name" in result ? handle({ ...result, owner: "Collection", route }) : database(route, result.database);
}

const COMMON = {
  help() {
    return shell.result("help", { value: host("helpOn", this[TARGET].owner) });
  },
  getMongo() {
    return this[TARGET].route.mongo;
  },
  toString() {
    const { owner, database, name } = this[TARGET];
    return { Sharding: "sh", ReplicaSet: "rs", Database: database }[owner] ?? `${database}.${name}`;
  },
  [Symbol.toPrimitive]() {
    return this.toString();
  },
  [INSPECT]() {
    return this.toString();
  },
  get [NO_DATA]() {
    return `${this} is not a value; call one of its methods`;
  },
};

/** @type {(owner: string, scripted?: object) => object} */
function methodsOf(owner, scripted = {}) {
  const methods = { __proto__: null };
  for (const name of host("methods", owner)) {
    methods[name] = {
      [name](...args) {
        return invoke(this[TARGET], name, args);
      },
    }[name];
  }
  return extend(extend(methods, COMMON), scripted);
}

export const METHODS = {
  Database: methodsOf("Database", {
    /** @param {string | {user: string, pwd?: string}} user @param {string} [pwd] */
    auth(user, pwd) {
      const isAsked = isObject(user) ? !("pwd" in user) : arguments.length < 2;
      if (isObject(user)) ({ user, pwd } = user);
      if (isAsked) pwd = host("password");
      if (typeof user !== "string" || typeof pwd !== "string") throw invalid("auth needs a user and a password as strings");
      host("link", this.getMongo()._link, "auth", this[TARGET].database, user, pwd);
      return { ok: 1 };
    },
  }),
  Collection: methodsOf("Collection", {
    initializeOrderedBulkOp() {
      return new Bulk(this, true);
    },
    initializeUnorderedBulkOp() {
      return new Bulk(this, false);
    },
  }),
  Sharding: methodsOf("Sharding"),
  ReplicaSet: methodsOf("ReplicaSet", {
    secondaryOk() {
      this.getMongo().setSecondaryOk();
    },
  }),
};

/** @type {(target: Target, name: string, method?: Function) => unknown} In `psdb shell`, `db.stats` is a method and a collection. */
function member(target, name, method) {
  // Calling a collection gives an error that suggests a method. In mongosh, its `typeof` must be "object".
  const fail = () => invoke(target, name, []);
  const missing = !isPsdb && isCalled(name) ? missingMethod(fail) : undefined;
  if (name.startsWith("_") && !isPsdb) return name === "_name" ? (target.name ?? target.database) : missing;
  const call = missing ?? (PROBED.has(name) ? undefined : (method ?? fail));
  if (target.owner !== "Database" && target.owner !== "Collection") return call;
  const path = target.name === undefined ? name : `${target.name}.${name}`;
  return handle({ ...target, owner: "Collection", name: path, method: method && name }, isPsdb ? call : missing);
}

/** @type {(target: Target, base?: object) => any} */
export function handle(target, base = {}) {
  const methods = METHODS[target.owner];
  return new Proxy(base, {
    get(own, name, receiver) {
      if (name === TARGET) return target;
      if (Object.prototype.propertyIsEnumerable.call(own, name)) return own[name];
      if (target.method && ["apply", "bind", "call"].includes(name)) return member(target, name, own[name]);
      const method = Reflect.get(methods, name, receiver);
      return typeof name === "symbol" || (method && !isPsdb) ? method : member(target, name, method);
    },
  });
}

/** @type {(route: Route, name: string) => any} */
export function database(route, name) {
  if (typeof name !== "string" || !name) throw invalid("a database needs a name, as in: use shop");
  return handle({ owner: "Database", route, database: name });
}

/** @type {(owner: any) => {aggregate: Function}} See `property` in rewrite/expression.rs. */
shell.defer = (owner) => (owner?.[TARGET] ? { aggregate: (...args) => invoke(owner[TARGET], "aggregate", args, true) } : owner);
