// What a command destroys. The query box and the buttons ask before they run a command with a loss.
//
// Always holds: the command decides, not the statement, so `runCommand` and plain words ask as the methods do. No filter
// is interpreted: any filter may match every document, so each delete of more than one is a loss.

import { splitNamespace } from "../api.js";
import { decode, encode, toNumber } from "../bson/value.js";

/**
 * @typedef {Map<string, any>} Command
 * @typedef {object} Loss
 * @property {"database" | "collection" | "replaced" | "documents" | "values" | "oldest" | "indexes" | "access" | "history" | "undone"} kind
 * @property {string} db
 * @property {string} [collection]
 * @property {Command} [statement] of "documents" and "values": its `q` and `collation` say which documents
 * @property {any} [which] of "indexes" and "access": what the command names
 */

/** @type {(value: unknown) => Command[]} */
const documentsIn = (value) => (Array.isArray(value) ? value.filter((each) => each instanceof Map) : []);

/** @type {(value: unknown) => boolean} */
const isSet = (value) => value !== undefined && value !== false && value !== null;

/** @type {(kind: Loss["kind"], namespace: unknown) => Loss} */
function lossIn(kind, namespace) {
  const [db, collection] = splitNamespace(String(namespace));
  return { kind, db, collection };
}

/** @type {(statement: Command) => boolean} */
const updatesAll = (statement) => isSet(statement.get("multi")) && statement.get("q")?.size === 0;

/** @type {(command: Command) => Loss[]} */
function ofBulkWrite(command) {
  const namespaces = documentsIn(command.get("nsInfo"));
  return documentsIn(command.get("ops")).flatMap((operation) => {
    const statement = new Map(operation).set("q", operation.get("filter"));
    const deletes = operation.has("delete");
    if (deletes ? !isSet(operation.get("multi")) : !updatesAll(statement)) return [];
    const namespace = namespaces[toNumber(operation.get(deletes ? "delete" : "update")) ?? 0]?.get("ns");
    return [{ ...lossIn(deletes ? "documents" : "values", namespace), statement }];
  });
}

/** @type {(db: string, command: Command) => Loss[]} */
const ofPipeline = (db, command) =>
  documentsIn(command.get("pipeline"))
    .filter((stage) => stage.has("$out"))
    .map((stage) => stage.get("$out"))
    .map((target) =>
      target instanceof Map
        ? { kind: "replaced", db: target.get("db") ?? db, collection: target.get("coll") }
        : { kind: "replaced", db, collection: target },
    );

/** @type {(options: unknown) => boolean} */
const limitsDocuments = (options) =>
  options instanceof Map &&
  ["expireAfterSeconds", "cappedSize", "cappedMax"].some((name) => toNumber(options.get(name)) !== undefined);

/**
 * The losses of a command on a database. A malformed command may have none: the server refuses it.
 * @param {string} db
 * @param {object} given
 * @returns {Loss[]}
 */
export function lossesOf(db, given) {
  /** @type {Command} As the server gets it: a method writes parts of its command as plain objects. */
  const command = decode(encode(given));
  const [[name, collection] = []] = command;
  /** @type {(kind: Loss["kind"], details?: object) => Loss} */
  const loss = (kind, details) => ({ kind, db, collection, ...details });
  switch (name) {
    case "dropDatabase":
      return [{ kind: "database", db }];
    case "drop":
      return [loss("collection")];
    case "delete":
      return documentsIn(command.get("deletes"))
        .filter((statement) => toNumber(statement.get("limit")) !== 1)
        .map((statement) => loss("documents", { statement }));
    case "update":
      return documentsIn(command.get("updates"))
        .filter(updatesAll)
        .map((statement) => loss("values", { statement }));
    case "bulkWrite":
      return ofBulkWrite(command);
    case "aggregate":
      return isSet(command.get("explain")) ? [] : ofPipeline(db, command);
    case "renameCollection":
      return isSet(command.get("dropTarget")) ? [lossIn("replaced", command.get("to"))] : [];
    case "convertToCapped":
      return [loss("oldest")];
    case "collMod":
      return [command, command.get("index")].some(limitsDocuments) ? [loss("oldest")] : [];
    case "createIndexes":
      return documentsIn(command.get("indexes")).some(limitsDocuments) ? [loss("oldest")] : [];
    case "dropIndexes":
    case "deleteIndexes":
      return [loss("indexes", { which: command.get("index") })];
    case "dropSearchIndex":
      return [loss("indexes", { which: command.get("name") ?? command.get("id") })];
    case "psdbHistory":
      return isSet(command.get("forget")) ? [lossIn("history", collection)] : [];
    case "psdbUndo":
      return isSet(command.get("dryRun")) ? [] : [{ kind: "undone", db }];
    case "dropUser":
      return [{ kind: "access", db, which: `The user ${collection}` }];
    case "dropRole":
      return [{ kind: "access", db, which: `The role ${collection}` }];
    case "dropAllUsersFromDatabase":
      return [{ kind: "access", db, which: "All users" }];
    case "dropAllRolesFromDatabase":
      return [{ kind: "access", db, which: "All roles" }];
    default:
      return [];
  }
}
