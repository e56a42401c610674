// The search indexes of a collection, with their progress. The list is polled only while an index is being built.

import { useLayoutEffect, useState } from "preact/hooks";
import { readAll } from "../../api.js";
import { preview } from "../../bson/print.js";
import { toPlain } from "../../bson/value.js";
import { bytes, number } from "../../format.js";
import { usePoll } from "../../hooks.js";
import { Badge, Loaded, Panel, Table } from "../../ui/parts.jsx";

/**
 * A row of `$listSearchIndexes`.
 * @typedef {object} SearchIndex
 * @property {string} name
 * @property {string} type
 * @property {string} status
 * @property {string} [message]
 * @property {number} [numDocs]
 * @property {Map<string, any>} latestDefinition
 * @property {{progress: number, bytes: number, approximate?: boolean}} [psdb]
 */

/** @type {(index: SearchIndex) => boolean} */
const isBuilding = ({ status }) => status === "PENDING" || status === "BUILDING";

/**
 * The list is loaded again with each `version`.
 * @type {(db: string, collection: string, version: number) => {data?: SearchIndex[], error?: Error}}
 */
export function useSearchIndexes(db, collection, version) {
  const [settledVersion, setSettledVersion] = useState(-1);
  /** @param {AbortSignal} signal */
  async function load(signal) {
    const command = { aggregate: collection, pipeline: [{ $listSearchIndexes: { psdbDetails: true } }], cursor: {} };
    /** @type {SearchIndex[]} */
    const indexes = toPlain(await readAll(db, command, signal), ["latestDefinition"]);
    return { indexes, version };
  }
  const polled = usePoll(load, [version], settledVersion === version);
  useLayoutEffect(() => {
    if (polled.data && !polled.data.indexes.some(isBuilding)) setSettledVersion(polled.data.version);
  }, [polled.data]);
  return { data: polled.data?.indexes, error: polled.error };
}

/** @param {{index: SearchIndex}} props */
export function SearchIndexState({ index }) {
  const progress = index.psdb?.progress ?? 0;
  if (index.status === "READY") return <Badge level="ok">ready</Badge>;
  return isBuilding(index) ? (
    <span>
      <progress aria-label={`Build of ${index.name}`} value={progress} /> {Math.floor(100 * progress)}% built
    </span>
  ) : (
    <span>
      <Badge level="critical">{index.status.toLowerCase()}</Badge> {index.message}
    </span>
  );
}

/** @type {(index: SearchIndex) => string} */
const kindOf = ({ type, psdb }) =>
  type === "search" ? "text" : `vectors, ${psdb?.approximate ? "approximate" : "exact"}`;

/**
 * There is a button for each of `onCreate` and `onDrop` that is given.
 * @param {object} props
 * @param {string} props.db
 * @param {string} props.collection
 * @param {number} props.version
 * @param {false | (() => void)} props.onCreate
 * @param {false | ((index: string) => void)} props.onDrop
 */
export function SearchIndexes({ db, collection, version, onCreate, onDrop }) {
  const indexes = useSearchIndexes(db, collection, version);
  /** @type {({title: string, kind?: string, cell: (index: SearchIndex) => unknown} | false)[]} */
  const columns = [
    { title: "Name", cell: ({ name }) => name },
    { title: "Kind", cell: kindOf },
    { title: "Definition", kind: "text", cell: (index) => <code>{preview(index.latestDefinition, 400)}</code> },
    {
      title: "State",
      kind: indexes.data?.some(({ message }) => message) ? "text" : undefined,
      cell: (index) => <SearchIndexState index={index} />,
    },
    { title: "Documents", kind: "number", cell: ({ numDocs }) => number(numDocs) },
    { title: "Size", kind: "number", cell: ({ psdb }) => bytes(psdb?.bytes) },
    onDrop && {
      title: "Actions",
      kind: "actions",
      cell: ({ name }) => <button onClick={() => onDrop(name)}>Drop</button>,
    },
  ];
  /** @type {(index: SearchIndex) => string} */
  const rowKey = ({ name }) => name;
  /** @param {SearchIndex[]} rows */
  const table = (rows) => (
    <Table label="Search indexes" {...{ columns, rows, rowKey }} empty="There are no search indexes." />
  );
  return (
    <Panel title="Search indexes" tools={onCreate && <button onClick={onCreate}>New search index</button>}>
      <Loaded from={indexes}>{table}</Loaded>
    </Panel>
  );
}
