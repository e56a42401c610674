// The indexes of a collection, with the buttons that create and drop them.

import { readAll } from "../../api.js";
import { print } from "../../bson/print.js";
import { bytes } from "../../format.js";
import { useLoad } from "../../hooks.js";
import { Loaded, Panel, Table } from "../../ui/parts.jsx";
import { FROM_ANY_COPY } from "./outage.jsx";

/** @typedef {Map<string, any>} Index */

/** @type {(index: Index) => string[]} */
const optionsOf = (index) =>
  [...index]
    .filter(([name]) => !["v", "key", "name"].includes(name))
    .map(([name, value]) => `${name}: ${print(value)}`);

/**
 * There is a button for each of `onCreate` and `onDrop` that is given. The list is loaded again with each `version`.
 * @param {object} props
 * @param {string} props.db
 * @param {string} props.collection
 * @param {number} props.version
 * @param {Record<string, number>} [props.sizes]
 * @param {false | (() => void)} props.onCreate
 * @param {false | ((index: string) => void)} props.onDrop
 */
export function Indexes({ db, collection, version, sizes, onCreate, onDrop }) {
  const indexes = useLoad((signal) => readAll(db, { listIndexes: collection, ...FROM_ANY_COPY }, signal), [version]);
  /** @type {({title: string, kind?: string, cell: (index: Index) => unknown} | false)[]} */
  const columns = [
    { title: "Name", cell: (index) => index.get("name") },
    { title: "Keys", cell: (index) => <code>{print(index.get("key"))}</code> },
    { title: "Options", kind: "text", cell: (index) => <code>{optionsOf(index).join(", ")}</code> },
    { title: "Size", kind: "number", cell: (index) => bytes(sizes?.[index.get("name")]) },
    onDrop && {
      title: "Actions",
      kind: "actions",
      cell: (index) => index.get("name") !== "_id_" && <button onClick={() => onDrop(index.get("name"))}>Drop</button>,
    },
  ];
  /** @param {Index[]} rows */
  const table = (rows) => <Table label="Indexes" columns={columns} rows={rows} empty="There are no indexes." />;
  return (
    <Panel title="Indexes" tools={onCreate && <button onClick={onCreate}>New index</button>}>
      <Loaded from={indexes}>{table}</Loaded>
    </Panel>
  );
}
