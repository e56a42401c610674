// The indexes that are being built, and how far each one is.

import { count, number } from "../format.js";
import { Panel, Table } from "../ui/parts.jsx";

/** @typedef {{ns: string, index: string, done: number, total: number}} Build It counts the documents of all shards. */

/** @type {import("../ui/operation.jsx").Column<Build>[]} */
const COLUMNS = [
  { title: "Collection", cell: ({ ns }) => <strong>{ns}</strong> },
  { title: "Index", kind: "text", cell: ({ index }) => <code>{index}</code> },
  {
    title: "Progress",
    cell: ({ ns, index, done, total }) => <progress aria-label={`${index} of ${ns}`} max={total || 1} value={done} />,
  },
  { title: "Done", kind: "number", cell: ({ done, total }) => `${number(done)} of ${count(total, "document")}` },
];

/**
 * Shows nothing without builds. They come from `psdbHealth`, because a build goes on when its client has left.
 * @param {{builds?: Build[]}} props
 */
export const IndexBuilds = ({ builds = [] }) =>
  builds.length > 0 && (
    <Panel title="Index builds">
      <Table label="Builds" columns={COLUMNS} rows={builds} size={5} />
    </Panel>
  );
