// The indexes that cost space and writes, and that no node has read.

import { admin, splitNamespace } from "../../api.js";
import { print } from "../../bson/print.js";
import { time } from "../../format.js";
import { usePoll } from "../../hooks.js";
import { link } from "../../route.js";
import { Loaded, Panel, Table } from "../../ui/parts.jsx";

/** @typedef {{ns: string, name: string, key: Map<string, unknown>, since: number}} Index */

/** Each request looks at every index on every node, and the answer changes slowly. */
const REFRESH_MS = 15_000;

/** @param {Index} index */
function collectionLink({ ns }) {
  const [db, collection] = splitNamespace(ns);
  return <a href={link("data", { db, collection })}>{ns}</a>;
}

/** @type {import("../../ui/operation.jsx").Column<Index>[]} */
const COLUMNS = [
  { title: "Collection", cell: collectionLink },
  { title: "Index", cell: ({ name }) => name },
  { title: "Keys", kind: "text", cell: ({ key }) => <code>{print(key)}</code> },
  { title: "Not read since", kind: "number", cell: ({ since }) => time(since) },
];

/** The one that has been idle longest comes first. */
export function UnusedIndexes() {
  const loaded = usePoll(
    async (signal) => ({ ...(await admin({ psdbUnusedIndexes: 1 }, signal)), refreshMs: REFRESH_MS }),
    [],
  );
  /** @param {{indexes: Index[]}} reply */
  const show = ({ indexes }) => (
    <>
      <Table label="Indexes" columns={COLUMNS} rows={indexes} size={5} empty="No index is unused." />
      {indexes.length > 0 && (
        <p class="muted">
          Nodes forget reads when they restart. A monthly report may still need such an index: hide it before you drop
          it.
        </p>
      )}
    </>
  );
  return (
    <Panel title="Unused indexes">
      <Loaded from={loaded}>{show}</Loaded>
    </Panel>
  );
}
