// Connections, and their sessions with transactions.
//
// Every transaction reads a snapshot and commits on a majority, which satisfies any read or write concern that a script asks for.

import { namingMissing } from "./calls.js";
import { database } from "./database.js";
import { INSPECT, NO_DATA, host, invalid, namedError } from "./host.js";
import { quiet } from "./regexp.js";
import { awaited } from "./tasks.js";

/** How long `withTransaction` retries, as in the drivers. */
const RETRY_MS = 120_000;
const BACKOFF_MS_MAX = 500;

/** @type {(message: string) => Error} */
const misuse = (message) => namedError("MongoTransactionError", message);

class Session {
  #mongo;
  /** @type {?number} The link of the open transaction. */
  #transaction = null;
  /** @type {?{error?: Error}} The outcome of the last commit, which a repeated one reports again. */
  #commit = null;
  #hasEnded = false;

  /** @param {Mongo} mongo */
  constructor(mongo) {
    this.#mongo = mongo;
  }
  get mongo() {
    return this.#mongo;
  }
  get link() {
    if (this.#hasEnded) throw namedError("MongoExpiredSessionError", "the session has ended");
    return this.#transaction ?? this.#mongo._link;
  }

  /** @param {string} name */
  getDatabase(name) {
    return database(this, name);
  }
  startTransaction() {
    this.#begin(false);
  }
  /** @param {boolean} isRepeated Whether a transient error leads to another attempt. */
  #begin(isRepeated) {
    if (this.#transaction) throw misuse("the session already has a transaction");
    [this.#transaction, this.#commit] = [host("link", this.link, "begin", isRepeated), null];
  }
  commitTransaction() {
    if (!this.#commit) {
      const transaction = this.#take();
      this.#commit = { error: misuse("the commit was cancelled, and may or may not have happened") };
      try {
        host("link", transaction, "commit");
        this.#commit = {};
      } catch (error) {
        this.#commit = { error };
      }
    }
    if (this.#commit.error) throw this.#commit.error;
  }
  abortTransaction() {
    host("link", this.#take(), "abort");
  }
  #take() {
    const transaction = this.#transaction;
    if (!transaction) throw misuse("the session has no open transaction");
    this.#transaction = null;
    return transaction;
  }

  /** @param {(session: Session) => unknown} work It runs again after a conflict. */
  withTransaction(work) {
    const deadline = Date.now() + RETRY_MS;
    for (let backoff = 5; ; backoff = Math.min(2 * backoff, BACKOFF_MS_MAX)) {
      this.#begin(true);
      try {
        const result = awaited(work(this));
        if (this.#transaction) this.commitTransaction();
        return result;
      } catch (error) {
        if (this.#transaction) this.abortTransaction();
        if (!error?.errorLabels?.includes("TransientTransactionError") || Date.now() > deadline) throw error;
      }
      host("sleep", Math.random() * backoff);
    }
  }

  endSession() {
    if (this.#transaction) this.abortTransaction();
    this.#hasEnded = true;
  }
  hasEnded() {
    return this.#hasEnded;
  }
  get [NO_DATA]() {
    return "a session is no option; use the collections of session.getDatabase(NAME)";
  }
  [INSPECT]() {
    return `a session on ${this.#mongo}`;
  }
}

export class Mongo {
  /** @param {string | number} address A connection string, or the link of an existing connection. @param {object} [options] */
  constructor(address = "127.0.0.1", options) {
    if (options) throw invalid("Mongo takes its options in the connection string, and does not encrypt fields");
    this._link = typeof address === "number" ? address : host("connect", address);
  }

  /** @param {string} name */
  getDB(name) {
    return database({ link: this._link, mongo: this }, name);
  }
  /** @param {string} namespace */
  getCollection(namespace) {
    const [name, ...rest] = namespace.split(".");
    return this.getDB(name).getCollection(rest.join("."));
  }
  /** @param {object} [options] */
  getDBs(options) {
    return this.getDB("admin").runCommand({ listDatabases: 1, ...options });
  }
  getDBNames() {
    return this.getDBs({ nameOnly: true }).databases.map(({ name }) => name);
  }
  /** @param {{snapshot?: boolean}} [options] */
  startSession(options) {
    if (options?.snapshot) throw invalid("the shell has no snapshot sessions; a transaction reads a snapshot");
    return new Session(this);
  }
  /** @param {object[]} pipeline @param {object} [options] */
  watch(pipeline = [], options) {
    return this.getDB("admin").watch(pipeline, { ...options, allChangesForCluster: true });
  }
  /** @param {string} mode @param {object[]} [tags] */
  setReadPref(mode, tags) {
    if (!quiet(/^((primary|secondary)(Preferred)?|nearest)$/).test(mode) || tags?.length) {
      throw invalid('setReadPref takes a mode such as "secondaryPreferred", and no tags');
    }
    host("link", this._link, "readPreference", mode);
  }
  setSecondaryOk() {
    if (this.getReadPrefMode() === "primary") this.setReadPref("primaryPreferred");
  }
  getReadPrefMode() {
    return host("link", this._link, "readPreference") ?? "primary";
  }
  close() {
    host("link", this._link, "close");
  }
  toString() {
    return `mongodb://${host("link", this._link, "hosts")}/`;
  }
  [INSPECT]() {
    return this.toString();
  }
}

Object.setPrototypeOf(Session.prototype, namingMissing("a session"));
Object.setPrototypeOf(Mongo.prototype, namingMissing("a connection"));

/** @type {(address: string | number, user?: string, password?: string) => any} The database of an address. One word is a database. */
export function connect(address, user, password) {
  const mongo = new Mongo(typeof address === "string" && quiet(/^[\w-]+$/).test(address) ? `127.0.0.1/${address}` : address);
  const db = mongo.getDB(host("link", mongo._link, "database") ?? "test");
  if (user !== undefined) db.auth(user, password);
  return db;
}
