// What each node copies, builds or checks in the background, how fast, and the time left.

import { bytes, duration } from "../../format.js";
import { Panel, Table } from "../../ui/parts.jsx";

/**
 * @typedef {{kind: string, priority: string, shard: ?number, collection: ?string, peer: ?string, bytes: number,
 *   bytesPerSecond: number, percent: ?number, secondsLeft: ?number}} Task
 */

/**
 * @param {Task} task
 * @returns {string}
 */
function work({ kind, peer }) {
  return peer ? `snapshot ${kind === "snapshot-sent" ? "to" : "from"} ${peer}` : kind.replace("-", " ");
}

/** @type {{title: string, kind?: string, cell: (task: Task & {node: string}) => string}[]} */
const COLUMNS = [
  { title: "Node", cell: ({ node }) => node },
  { title: "Work", cell: work },
  {
    title: "Shard",
    kind: "text",
    cell: ({ shard, collection }) => (shard === null ? "–" : `s${shard} ${collection ?? ""}`),
  },
  { title: "Priority", cell: ({ priority }) => priority },
  {
    title: "Done",
    kind: "number",
    cell: (task) => (task.percent === null ? bytes(task.bytes || null) : `${task.percent}%`),
  },
  { title: "Rate", kind: "number", cell: (task) => (task.bytes ? `${bytes(task.bytesPerSecond)}/s` : "–") },
  { title: "Time left", kind: "number", cell: ({ secondsLeft }) => (secondsLeft ? duration(secondsLeft * 1000) : "–") },
];

/**
 * Shows nothing without tasks.
 * @param {{nodes: {name: string, background?: {tasks: Task[]}}[]}} props
 */
export function Background({ nodes }) {
  const rows = nodes.flatMap(({ name, background }) =>
    (background?.tasks ?? []).map((task) => ({ ...task, node: name })),
  );
  return (
    rows.length > 0 && (
      <Panel title="Background work">
        <Table label="Background work" columns={COLUMNS} rows={rows} size={8} />
      </Panel>
    )
  );
}
