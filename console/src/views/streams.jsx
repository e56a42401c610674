// The change logs of all nodes, and the change streams of their clients. The figures come with the cluster's health.

import { byName, bytes, count, duration, number, time } from "../format.js";
import { Panel, Table } from "../ui/parts.jsx";

/**
 * @typedef {{ns: string, lagMillis: number}} Stream
 * @typedef {{logBytes: number, logBytesMax: number, oldestUsableTime?: number, eventsSent: number, open: number, streams: Stream[]}} Figures
 */

/**
 * @template Row
 * @typedef {{title: string, kind?: string, cell: (row: Row) => string}} Column
 */

/** @type {Column<Figures & {name: string}>[]} */
const LOG_COLUMNS = [
  { title: "Node", cell: (log) => log.name },
  {
    title: "Oldest usable time",
    cell: (log) => (log.oldestUsableTime ? time(log.oldestUsableTime) : "the log is off"),
  },
  { title: "Change log", kind: "number", cell: (log) => bytes(log.logBytes) },
  { title: "Limit", kind: "number", cell: (log) => bytes(log.logBytesMax) },
  { title: "Streams", kind: "number", cell: (log) => number(log.open) },
  { title: "Events sent", kind: "number", cell: (log) => number(log.eventsSent) },
];

/** @type {Column<Stream & {node: string}>[]} */
const STREAM_COLUMNS = [
  { title: "Stream on", kind: "text", cell: (stream) => stream.ns },
  { title: "Node", cell: (stream) => stream.node },
  { title: "Lag", kind: "number", cell: (stream) => duration(stream.lagMillis) },
];

/**
 * Nodes that are down or run an older release have no figures.
 * @param {{nodes: {name: string, changeStreams?: Figures}[]}} props
 */
export function ChangeStreams({ nodes }) {
  const logs = nodes.flatMap(({ name, changeStreams }) => (changeStreams ? [{ name, ...changeStreams }] : []));
  const streams = logs.flatMap((log) => log.streams.map((stream) => ({ node: log.name, ...stream })));
  const open = logs.reduce((sum, log) => sum + log.open, 0);
  return (
    <Panel title="Change streams" tools={<span class="muted">{count(open, "open stream")}</span>}>
      <Table
        label="Change logs"
        columns={LOG_COLUMNS}
        rows={logs.toSorted(byName)}
        size={6}
        empty="No node reports a change log."
      />
      <Table
        label="Streams"
        columns={STREAM_COLUMNS}
        rows={streams.toSorted((a, b) => b.lagMillis - a.lagMillis)}
        size={10}
        empty="No stream is open."
      />
    </Panel>
  );
}
