// The charts of the last hours, for the cluster or for one node.

import { useState } from "preact/hooks";
import { admin } from "../api.js";
import { bytes, duration, number } from "../format.js";
import { usePoll } from "../hooks.js";
import { Choice, Loaded } from "../ui/parts.jsx";
import { TimeChart } from "../ui/time-chart.jsx";

/** @typedef {{time: number[], silent: object[], [column: string]: any}} Points A reply of `psdbMetrics`. */

/** @type {Record<string, number>} */
const PERIODS = { "10 min": 600, "1 hour": 3600, "3 hours": 10_800 };

/**
 * The names in `series` are columns of `psdbMetrics`.
 * @param {string} [node]
 */
const chartsOf = (node) => [
  { title: "Operations a second", series: { reads: "reads", writes: "writes" }, format: number, binary: false },
  { title: "Latency", series: { p50Ms: "p50", p99Ms: "p99" }, format: duration, binary: false },
  { title: "Errors a second", series: { errors: "errors" }, format: number, binary: false },
  {
    title: "CPU",
    series: { cpuCores: node ? "busy cores" : "busy cores of all nodes" },
    format: number,
    binary: false,
  },
  {
    title: "Time of an fsync",
    series: { fsyncMs: node ? "mean" : "mean on the slowest node" },
    format: duration,
    binary: false,
  },
  {
    title: "Data on disk",
    series: { storedBytes: node ? "with indexes and logs" : "all copies, with indexes and logs" },
    format: bytes,
    binary: true,
  },
  {
    title: "Free disk space",
    series: { diskFreeBytes: node ? "free" : "on the fullest node" },
    format: bytes,
    binary: true,
  },
  { title: "Memory", series: { memoryBytes: "resident" }, format: bytes, binary: true },
];

const COLUMNS = ["time", ...chartsOf().flatMap(({ series }) => Object.keys(series))];

/**
 * The points of a reply whose times pass a test.
 * @type {(metrics: Points, keep: (time: number) => boolean) => Record<string, unknown[]>}
 */
function pointsWhere(metrics, keep) {
  /** @type {(column: unknown[]) => unknown[]} */
  const kept = (column) => column.filter((_, index) => keep(metrics.time[index]));
  return Object.fromEntries(COLUMNS.map((name) => [name, kept(metrics[name])]));
}

/**
 * Asks only for the points that are new, and drops those that have left the period.
 * @type {(seconds: number, node: string | undefined, signal: AbortSignal, previous?: Points) => Promise<Points>}
 */
async function loadMetrics(seconds, node, signal, previous) {
  const last = previous?.time.at(-1);
  const since = last && { $date: { $numberLong: String(last) } };
  /** @type {Points} */
  const reply = await admin({ psdbMetrics: 1, seconds, node, since }, signal);
  if (!previous || !last) {
    // The charts of a young cluster begin with its first figures.
    const first = reply.time[reply.memoryBytes.findIndex(Boolean)] ?? 0;
    return { ...reply, ...pointsWhere(reply, (at) => at >= first) };
  }
  // The points so far lack the figures of a node that answers again.
  if (reply.silent.length < previous.silent.length) return loadMetrics(seconds, node, signal);
  const [start, end] = [(reply.time.at(-1) ?? last) - seconds * 1000, reply.time[0] ?? Infinity];
  const kept = pointsWhere(previous, (at) => at > start && at < end);
  for (const name of COLUMNS) reply[name] = [...kept[name], ...reply[name]];
  return reply;
}

/**
 * `tools` stand beside the choice of the period. If `isDisconnected`, the page has said so already.
 * @param {{node?: string, isDisconnected: boolean, tools?: import("preact").ComponentChildren}} props
 */
export function Metrics({ node, isDisconnected, tools }) {
  const [period, setPeriod] = useState("10 min");
  const metrics = usePoll((signal, previous) => loadMetrics(PERIODS[period], node, signal, previous), [period, node]);
  /** @param {Points} data */
  const charts = (data) => (
    <div class="charts">
      {chartsOf(node).map((chart) => (
        <TimeChart {...chart} metrics={data} />
      ))}
    </div>
  );
  return (
    <>
      <div class="row end">
        {tools}
        <Choice label="Period" options={Object.keys(PERIODS)} value={period} onChange={setPeriod} />
      </div>
      <Loaded from={isDisconnected ? { data: metrics.data } : metrics}>{charts}</Loaded>
    </>
  );
}
