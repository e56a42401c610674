// The dialogs that insert and delete documents, and create and drop collections, databases and indexes.
//
// Always holds: a dialog runs the very statement that it shows, through the parser of the query box.

import { useMemo, useState } from "preact/hooks";
import { run } from "../../api.js";
import { collectionPath, preview, print, printLines } from "../../bson/print.js";
import { isDocument, toNumber, typeOf } from "../../bson/value.js";
import { count } from "../../format.js";
import { useLoad } from "../../hooks.js";
import { useMay } from "../../privileges.js";
import { parseValue } from "../../shell/literal.js";
import { lossesOf } from "../../shell/losses.js";
import { parseStatement } from "../../shell/statement.js";
import { Action, Dialog } from "../../ui/dialog.jsx";
import { Editor } from "../../ui/editor.jsx";
import { Loaded, TextField } from "../../ui/parts.jsx";
import { loadDeletion } from "./edit.jsx";
import { LOSS_WARNING, Losses } from "./losses.jsx";

/**
 * @typedef {{db: string, collection: string, onClose: () => void, onDone: (outcome: string) => void}} Props
 */

/** @type {(db: string, collection?: string) => string} */
const pathOf = (db, collection) => `db.getSiblingDB(${print(db)})${collection ? collectionPath(collection) : ""}`;

/** @type {(statement: string) => Promise<Map<string, any>>} */
function runStatement(statement) {
  const { db, command } = parseStatement(statement);
  return run(db, command);
}

/**
 * The value of a text that is being typed, or its mistake.
 * @type {(text: string) => {value?: any, mistake?: unknown}}
 */
const useValue = (text) =>
  useMemo(() => {
    try {
      return { value: parseValue(text) };
    } catch (mistake) {
      return { mistake };
    }
  }, [text]);

/**
 * Inserts one document, or an array of them.
 * @param {Props} props
 */
export function InsertDialog({ db, collection, onClose, onDone }) {
  const [text, setText] = useState("{}");
  const { value, mistake } = useValue(text);
  const documents = [value].flat();
  const statement = `${pathOf(db, collection)}.insert${Array.isArray(value) ? "Many" : "One"}(${print(value) ?? "…"})`;
  async function insert() {
    if (mistake) throw mistake;
    if (!documents.length || !documents.every(isDocument))
      throw new Error("Write a document {...}, or an array of them.");
    await runStatement(statement);
  }
  return (
    <Dialog title={`Insert into ${db}.${collection}`} onClose={onClose}>
      <Action
        about='One document such as {name: "Ada", born: ISODate("1815-12-10")}, or an array. A missing _id is added.'
        command={statement}
        verb="Insert"
        allowed
        perform={insert}
        onDone={() => onDone(`Inserted ${count(documents.length, "document")}.`)}
      >
        <Editor label="Document" focused cursor={1} value={text} onChange={setText} />
      </Action>
    </Dialog>
  );
}

/**
 * Deletes the stored document of which `shown` is a copy or a part.
 * @param {Props & {shown: Map<string, any>}} props
 */
export function DeleteDialog({ db, collection, shown, onClose, onDone }) {
  const deletion = useLoad((signal) => loadDeletion(db, collection, shown, signal), []);
  /** @param {{stored: Map<string, any>, filter: object}} found */
  function form({ stored, filter }) {
    const statement = `${pathOf(db, collection)}.deleteOne(${print(filter)})`;
    async function remove() {
      if (!toNumber((await runStatement(statement)).get("n")))
        throw new Error("Somebody else has changed or deleted this document.");
    }
    const done = () => onDone(`Deleted the document ${preview(stored.get("_id"))}.`);
    return (
      <Action about={LOSS_WARNING} command={statement} verb="Delete" allowed destroys perform={remove} onDone={done}>
        <pre class="limited" tabIndex={0}>
          {printLines(stored)}
        </pre>
      </Action>
    );
  }
  return (
    <Dialog title={`Delete this document of ${db}.${collection}?`} onClose={onClose}>
      <Loaded from={deletion}>{form}</Loaded>
    </Dialog>
  );
}

/**
 * Creates a collection, and with it the database.
 * @param {{db: string, onClose: () => void, onCreated: (db: string, collection: string) => void}} props
 */
export function CreateCollectionDialog({ db: current, onClose, onCreated }) {
  const may = useMay();
  const [db, setDb] = useState(current);
  const [name, setName] = useState("");
  const statement = `${pathOf(db)}.createCollection(${print(name)})`;
  return (
    <Dialog title="New collection" onClose={onClose}>
      <Action
        about="A database begins with its first collection, so you can name a new one."
        command={statement}
        verb="Create"
        allowed={may("createCollection", db, name) || may("insert", db, name)}
        perform={() => runStatement(statement)}
        onDone={() => onCreated(db, name)}
      >
        <div class="row">
          <TextField label="Database" required value={db} onChange={setDb} />
          <TextField label="Collection" required focused value={name} onChange={setName} />
        </div>
      </Action>
    </Dialog>
  );
}

/** @param {Props} props */
export function CreateIndexDialog({ db, collection, onClose, onDone }) {
  const [text, setText] = useState("");
  const [unique, setUnique] = useState(false);
  const { value: keys } = useValue(text);
  const statement = `${pathOf(db, collection)}.createIndex(${print(keys) ?? "…"}${unique ? ", {unique: true}" : ""})`;
  async function create() {
    if (typeOf(keys) !== "object") throw new Error("Write the keys as a document, such as {country: 1}.");
    await runStatement(statement);
  }
  return (
    <Dialog title={`New index of ${db}.${collection}`} onClose={onClose}>
      <Action
        about='Give each field 1 or -1 for its order, or a kind such as "text" or "2dsphere". Clients continue to work during the build.'
        command={statement}
        verb="Create"
        allowed
        perform={create}
        onDone={() => onDone(`Created the index ${print(keys)}.`)}
      >
        <TextField
          label="Keys"
          example="{country: 1, population: -1}"
          required
          focused
          value={text}
          onChange={setText}
        />
        <label class="check">
          <input type="checkbox" checked={unique} onChange={() => setUnique(!unique)} />
          Unique: no two documents may have the same keys
        </label>
      </Action>
    </Dialog>
  );
}

/** @param {Props} props */
export function CreateSearchIndexDialog({ db, collection, onClose, onDone }) {
  const [name, setName] = useState("default");
  const [text, setText] = useState("{mappings: {dynamic: true}}");
  const { value, mistake } = useValue(text);
  const type = isDocument(value) && value.has("fields") ? "vectorSearch" : "search";
  const statement = `${pathOf(db, collection)}.createSearchIndex(${print(name)}, "${type}", ${print(value) ?? "…"})`;
  async function create() {
    if (mistake) throw mistake;
    await runStatement(statement);
  }
  return (
    <Dialog title={`New search index of ${db}.${collection}`} onClose={onClose}>
      <Action
        about='Dynamic mappings index the words of all fields. For vectors, write {fields: [{type: "vector", path: "plot", numDimensions: 384, similarity: "cosine"}]}. Clients continue to work during the build.'
        command={statement}
        verb="Create"
        allowed
        perform={create}
        onDone={() => onDone(`Created the search index ${name}.`)}
      >
        <TextField label="Name" required value={name} onChange={setName} />
        <Editor label="Definition" focused value={text} onChange={setText} />
      </Action>
    </Dialog>
  );
}

/**
 * Drops an index, or else a collection, or else the database.
 * @param {Omit<Props, "collection"> & {collection?: string, index?: string, isSearch?: boolean}} props
 */
export function DropDialog({ db, collection, index, isSearch, onClose, onDone }) {
  const [kind, name, call] = index
    ? ["index", index, `${isSearch ? "dropSearchIndex" : "dropIndex"}(${print(index)})`]
    : collection
      ? ["collection", `${db}.${collection}`, "drop()"]
      : ["database", db, "dropDatabase()"];
  const statement = `${pathOf(db, collection)}.${call}`;
  return (
    <Dialog title={`Drop the ${kind} ${name}?`} onClose={onClose}>
      <Action
        about={LOSS_WARNING}
        command={statement}
        verb={`Drop ${kind}`}
        allowed
        destroys
        perform={() => runStatement(statement)}
        onDone={() => onDone(`Dropped the ${kind} ${name}.`)}
      >
        <Losses losses={lossesOf(db, parseStatement(statement).command)} />
      </Action>
    </Dialog>
  );
}
