// The cursor that scripts see. cursor.rs has its request, and this class has the documents that were fetched and not yet returned.

import { isCalled, missingMethod } from "./calls.js";
import { NO_DATA, extend, host, invalid, isPsdb, shell } from "./host.js";
import { quiet } from "./regexp.js";

/** @typedef {{handle(method: string, ...args: unknown[]): any, writes: boolean, verbosity: ?string}} Opened See engine.rs. */

export class Cursor {
  /** @type {Opened} */
  #opened;
  /** @type {object[]} The next one is the last. */
  #ahead = [];
  /** What the last read has said about the documents after these. */
  #rest = { isDone: false, left: 0, token: null };
  /** @type {Function[]} */
  #maps = [];
  #lastId = null;
  #isTable = false;

  /** @param {Opened} opened */
  constructor(opened) {
    this.#opened = opened;
  }

  #fetch() {
    if (this.#opened.verbosity) this.#rest = { documents: [this.finish()], isDone: true, left: 0 };
    else this.#rest = this.#opened.handle("read");
    this.#ahead = this.#rest.documents.reverse();
  }

  #take() {
    const document = this.#ahead.pop();
    this.#lastId = document?._id;
    return this.#maps.reduce((value, map) => map(value), document);
  }

  /** @param {string} name @param {unknown[]} args */
  #call(name, args) {
    const result = this.#opened.handle(name, ...shell.argumentsOf(name, args));
    return "value" in result ? shell.result(name, result) : this;
  }

  hasNext() {
    while (!this.#ahead.length && !this.#rest.isDone) this.#fetch();
    return this.#ahead.length > 0;
  }
  next() {
    return this.hasNext() ? this.#take() : null;
  }
  tryNext() {
    if (!this.#ahead.length && !this.#rest.isDone) this.#fetch();
    return this.#ahead.length ? this.#take() : null;
  }
  *[Symbol.iterator]() {
    while (this.hasNext()) yield this.#take();
  }
  /** @param {(document: any) => unknown} action It ends the loop by returning false. */
  forEach(action) {
    while (this.hasNext() && action(this.#take()) !== false);
  }
  /** @param {(document: any) => unknown} change */
  map(change) {
    this.#maps.push(change);
    return this;
  }
  toArray() {
    return this.#opened.verbosity ? this.finish() : shell.result("toArray", { value: [...this] });
  }
  itcount() {
    let count = 0;
    for (; this.hasNext(); count++) this.#take();
    return count;
  }
  close() {
    [this.#ahead, this.#rest] = [[], { isDone: true, left: 0, token: this.getResumeToken() }];
    this.#opened.handle("close");
  }
  isClosed() {
    return this.#rest.isDone && !this.#ahead.length;
  }
  isExhausted() {
    return this.isClosed();
  }
  objsLeftInBatch() {
    return this.#ahead.length + this.#rest.left;
  }
  getResumeToken() {
    return (!this.#ahead.length && this.#rest.token) || this.#lastId;
  }
  /** The plan of a cursor that follows `explain()`. */
  finish() {
    return this.explain(this.#opened.verbosity ?? false);
  }
  table() {
    this.#isTable = true;
    return this;
  }
  pretty() {
    return this;
  }
  /** This shell has no such warnings. */
  disableBlockWarnings() {
    return this;
  }
  help() {
    return shell.result("help", { value: host("helpOn", "Cursor") });
  }
  toJSON() {
    if (!isPsdb) throw invalid(this[NO_DATA]);
    return this.toArray();
  }
  get [NO_DATA]() {
    // As the list of `$nin`, its documents would equal no value, and so every document would match.
    return "a cursor is not a value; use toArray() for its documents, or distinct() for values";
  }

  /** @param {Cursor} cursor @returns {"plan" | "table" | "stream" | "documents"} What is printed for it. */
  static form(cursor) {
    return cursor.#opened.verbosity ? "plan" : cursor.#isTable ? "table" : cursor.#rest.token ? "stream" : "documents";
  }

  /** @template T @param {T} value @param {boolean} [isStream] Sends a request that matters even if nobody reads its result. */
  static settle(value, isStream) {
    const isUnread = value instanceof Cursor && !value.#opened.verbosity && !value.#rest.isDone;
    if (isUnread && (isStream || value.#opened.writes)) value.#fetch();
    return value;
  }

  /** @param {string} name A property that the class lacks. In `psdb shell`, a cursor has the length and the elements of an array. */
  #missing(name) {
    if (this.#opened.verbosity) return this.finish()[name];
    if (!isPsdb) return isCalled(name) ? missingMethod(() => this.#call(name, [])) : undefined;
    if (!quiet(/^(length|\d+)$/).test(name)) return this.#call(name, []);
    if (!this.#rest.isDone || this.#maps.length) [this.#ahead, this.#maps] = [[...this].reverse(), []];
    return name === "length" ? this.#ahead.length : this.#ahead.at(-1 - name);
  }

  static {
    for (const name of host("methods", "Cursor").filter((name) => !(name in Cursor.prototype))) {
      extend(Cursor.prototype, {
        [name](...args) {
          return this.#call(name, args);
        },
      });
    }
    const isOrdinary = (name) => typeof name === "symbol" || name === "then" || name in Object.prototype;
    const get = (base, name, cursor) => (isOrdinary(name) || !(#opened in cursor) ? base[name] : cursor.#missing(name));
    Object.setPrototypeOf(Cursor.prototype, new Proxy({}, { get }));
  }
}

shell.settle = Cursor.settle;
