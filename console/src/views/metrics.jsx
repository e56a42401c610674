// The charts of the last week, for the cluster or for one node, which may be down or removed.

import { useState } from "preact/hooks";
import { admin } from "../api.js";
import { bytes, duration, number, time } from "../format.js";
import { usePoll } from "../hooks.js";
import { Choice, Loaded, NodeSelect } from "../ui/parts.jsx";
import { TimeChart } from "../ui/time-chart.jsx";

/**
 * @typedef {{node: string, first: number, last: number}} Recorded The times between which a node has figures.
 * @typedef {{time: number[], silent: {node: string}[], nodes?: Recorded[], [column: string]: any}} Points
 *   A reply of `psdbMetrics`, with the `seconds` that were asked for.
 */

/** @type {Record<string, number>} */
const PERIODS = { "10 min": 600, "1 hour": 3600, "3 hours": 10_800, "1 day": 86_400, "1 week": 604_800 };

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
 * A period, or a shorter one if that has all figures: a point of a week takes half an hour.
 * @type {(seconds: number, nodes?: Recorded[]) => number}
 */
function shortened(seconds, nodes = []) {
  const known = Math.max(...nodes.map(({ last }) => last)) - Math.min(...nodes.map(({ first }) => first));
  return Math.min(seconds, ...Object.values(PERIODS).filter((each) => each * 1000 >= known));
}

/**
 * Asks only for the points that are new, and drops those that have left the period.
 * @type {(period: number, node: string | undefined, signal: AbortSignal, previous?: Points, seconds?: number) => Promise<Points>}
 */
async function loadMetrics(period, node, signal, previous, seconds = previous?.seconds ?? period) {
  const last = previous?.time.at(-1);
  const since = last && { $date: { $numberLong: String(last) } };
  /** @type {Points} */
  const reply = { ...(await admin({ psdbMetrics: 1, seconds, node, since }, signal)), seconds };
  const fitting = shortened(period, reply.nodes);
  if (fitting !== seconds) return loadMetrics(period, node, signal, undefined, fitting);
  if (!previous || !last) {
    // The charts of a young cluster begin with its first figures.
    const first = reply.time[reply.memoryBytes.findIndex(Boolean)] ?? 0;
    return { ...reply, ...pointsWhere(reply, (at) => at >= first) };
  }
  // The points so far lack the latest figures of a node that answers again.
  if (reply.silent.length < previous.silent.length) return loadMetrics(period, node, signal, undefined, seconds);
  const [start, end] = [(reply.time.at(-1) ?? last) - seconds * 1000, reply.time[0] ?? Infinity];
  const kept = pointsWhere(previous, (at) => at > start && at < end);
  for (const name of COLUMNS) reply[name] = [...kept[name], ...reply[name]];
  return reply;
}

/**
 * Says until when the charts have the figures of nodes that do not answer, and of a chosen node that was removed.
 * @param {{metrics: Points, removed?: string}} props
 */
function Absent({ metrics: { silent, nodes = [] }, removed }) {
  const names = removed ? [removed] : silent.map(({ node }) => node).sort();
  const ends = nodes.filter(({ node }) => names.includes(node)).map(({ last }) => last);
  const [verb, whose] = names.length === 1 ? ["does", "Its"] : ["do", "Their"];
  return (
    names.length > 0 && (
      <>
        {names.length > 5 ? `${names.length} nodes` : names.join(", ")} {removed ? "was removed" : `${verb} not answer`}
        . {whose} figures {ends.length ? `end at ${time(Math.max(...ends))}` : "are missing"}.
      </>
    )
  );
}

/**
 * With `onNode`, the user can choose the node.
 * @param {{health: {level: string, nodes: {name: string}[]}, node?: string, onNode?: (name?: string) => void}} props
 */
export function Metrics({ health, node, onNode }) {
  const [period, setPeriod] = useState("10 min");
  const metrics = usePoll((signal, previous) => loadMetrics(PERIODS[period], node, signal, previous), [period, node]);
  const data = /** @type {Points | undefined} */ (metrics.data);
  const recorded = data?.nodes?.map((each) => each.node) ?? [];
  const former = recorded.filter((name) => health.nodes.every((member) => member.name !== name));
  // The page has said already that it is disconnected.
  const error = health.level === "unknown" ? undefined : metrics.error;
  /** @param {{points: Points}} loaded */
  const charts = ({ points }) => (
    <div class="charts">
      {chartsOf(node).map((chart) => (
        <TimeChart {...chart} metrics={points} />
      ))}
    </div>
  );
  return (
    <>
      <div class="row end">
        <span class="muted grow">
          {data && <Absent metrics={data} removed={former.find((name) => name === node)} />}
        </span>
        {onNode && <NodeSelect health={health} former={former} value={node} onChange={onNode} />}
        <Choice label="Period" options={Object.keys(PERIODS)} value={period} onChange={setPeriod} />
      </div>
      <Loaded from={{ data: data && { points: data }, error }}>{charts}</Loaded>
    </>
  );
}
