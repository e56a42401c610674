// The older way to write in bulk: `initializeOrderedBulkOp()` collects the operations of one `bulkWrite`.

import { namingMissing } from "./calls.js";
import { INSPECT, invalid } from "./host.js";
import { quiet } from "./regexp.js";

export class Bulk {
  /** @type {object[]} */
  #operations = [];
  #write;

  /** @param {{bulkWrite: Function}} collection @param {boolean} ordered */
  constructor(collection, ordered) {
    this.#write = (writeConcern) => collection.bulkWrite(this.#operations, { ordered, ...(writeConcern && { writeConcern }) });
  }

  /** @param {string} kind @param {object} fields */
  #add(kind, fields) {
    this.#operations.push({ [kind]: fields });
    return this;
  }

  /** @param {object} document */
  insert(document) {
    return this.#add("insertOne", { document });
  }

  /** @param {object} filter */
  find(filter) {
    const fields = { filter };
    const option = (name) => (value = true) => {
      fields[name] = value;
      return found;
    };
    const operation = (kind, name) => (value) => this.#add(kind, { ...fields, ...(name && { [name]: value }) });
    const found = {
      __proto__: namingMissing("the find of a bulk operation"),
      upsert: option("upsert"),
      arrayFilters: option("arrayFilters"),
      collation: option("collation"),
      hint: option("hint"),
      update: operation("updateMany", "update"),
      updateOne: operation("updateOne", "update"),
      replaceOne: operation("replaceOne", "replacement"),
      delete: operation("deleteMany"),
      deleteOne: operation("deleteOne"),
      remove: operation("deleteMany"),
      removeOne: operation("deleteOne"),
    };
    return found;
  }

  /** @param {object} [writeConcern] */
  execute(writeConcern) {
    const write = this.#write;
    if (!write) throw invalid("a bulk operation can be executed only once");
    this.#write = null;
    return write(writeConcern);
  }

  toJSON() {
    const count = (pattern) => this.#operations.filter((operation) => pattern.test(Object.keys(operation)[0])).length;
    return { nInsertOps: count(quiet(/^insert/)), nUpdateOps: count(quiet(/^(update|replace)/)), nRemoveOps: count(quiet(/^delete/)) };
  }

  /** @param {number} _depth @param {object} _options @param {(value: unknown) => string} inspect */
  [INSPECT](_depth, _options, inspect) {
    return inspect(this.toJSON());
  }
}

Object.setPrototypeOf(Bulk.prototype, namingMissing("a bulk operation"));
