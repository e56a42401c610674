// The first page: whether the data is safe, in the server's words, and the cluster's metrics.

import { useState } from "preact/hooks";
import { admin } from "../api.js";
import { byName, bytes, count, duration, number, time } from "../format.js";
import { usePoll } from "../hooks.js";
import { link } from "../route.js";
import { Choice, Copyable, Empty, Loaded, NodeSelect, Panel, Table } from "../ui/parts.jsx";
import { TimeChart } from "../ui/time-chart.jsx";
import { NodeState } from "./cluster/picture.jsx";
import { Tasks } from "./cluster/tasks.jsx";

const PERIODS = { "10 min": 600, "1 hour": 3600, "3 hours": 10_800 };

/** The names in `series` are columns of `psdbMetrics`. */
const CHARTS = [
  { title: "Operations a second", series: { reads: "reads", writes: "writes" }, format: number },
  { title: "Latency", series: { p50Ms: "p50", p99Ms: "p99" }, format: duration },
  { title: "Errors a second", series: { errors: "errors" }, format: number },
  { title: "Disk", series: { diskUsedBytes: "used", diskTotalBytes: "total" }, format: bytes, binary: true },
  { title: "Memory", series: { memoryBytes: "resident" }, format: bytes, binary: true },
];

const COLUMNS = ["time", ...CHARTS.flatMap(({ series }) => Object.keys(series))];

/**
 * The progress of a node's scrub, or when the last one ended.
 * @param {{running: boolean, replicasDone: number, replicasTotal: number, endedSecondsAgo: ?number}} [scrub]
 * @returns {string}
 */
function scrubbed(scrub) {
  if (scrub?.running) return `${number(scrub.replicasDone)} of ${number(scrub.replicasTotal)}`;
  return Number.isFinite(scrub?.endedSecondsAgo) ? `${duration(1000 * Math.max(1, scrub.endedSecondsAgo))} ago` : "–";
}

const NOTICE_COLUMNS = [
  { title: "Node", cell: ({ node }) => node },
  { title: "Warning", kind: "text", cell: ({ text }) => text },
];

/**
 * The damaged replicas and the warnings of all nodes. Shows nothing without any.
 * @param {{nodes: {name: string, warnings?: string[], damaged?: {shard: number, state: string, reason: string}[]}[]}} props
 */
function Warnings({ nodes }) {
  const rows = nodes.flatMap(({ name, damaged = [], warnings = [] }) =>
    [...damaged.map(({ shard, state, reason }) => `Shard s${shard} is damaged (${state}): ${reason}`), ...warnings].map(
      (text) => ({ node: name, text }),
    ),
  );
  return (
    rows.length > 0 && (
      <Panel title="Warnings">
        <Table label="Warnings" columns={NOTICE_COLUMNS} rows={rows} size={5} />
      </Panel>
    )
  );
}

const NODE_COLUMNS = [
  { title: "Node", cell: ({ name }) => <a href={link("cluster", { node: name })}>{name}</a> },
  { title: "State", cell: (node) => <NodeState node={node} /> },
  { title: "Disk free", kind: "number", cell: (node) => bytes(node.diskFreeBytes) },
  { title: "Up for", kind: "number", cell: (node) => duration(node.uptimeSeconds * 1000) },
  { title: "Scrubbed", kind: "number", cell: (node) => scrubbed(node.scrub) },
];

/**
 * How old the newest moment is that each backup can restore. Shows nothing for a release without backups.
 * @param {{backups?: {location: string, state: string, ageSeconds: ?number}[]}} props
 */
function Backups({ backups }) {
  if (backups?.length === 0) return <p class="muted">No backup is known. psdb backup create makes one.</p>;
  return backups?.map(({ location, state, ageSeconds }) => (
    <p class="muted">
      The backup in {location} ({state}){" "}
      {ageSeconds === null
        ? "cannot restore anything yet"
        : `can restore up to ${duration(1000 * Math.max(1, ageSeconds))} ago`}
    </p>
  ));
}

function Verdict({ health }) {
  return (
    <section class={`verdict ${health.level}`} aria-label="Is my data safe?">
      <span class="sign" aria-hidden="true">
        {{ ok: "✓", unknown: "?" }[health.level] ?? "!"}
      </span>
      <div class="stack grow">
        <div>
          <h2 aria-live="polite">
            {health.level === "unknown" && "Last known: "}
            {health.summary}
          </h2>
          <p class="muted">
            Cluster {health.cluster} with {count(health.shardCount, "shard")}, as {health.answeredBy} saw it at{" "}
            {time(health.now)}
          </p>
          <Backups backups={health.backups} />
        </div>
        {health.problems.map(({ what, since, advice, command }) => (
          <div class="problem">
            <p>
              {what !== `${health.summary}.` && <strong>{what}</strong>}{" "}
              <span class="muted">
                Since {time(since)} ({duration(1000 * Math.max(1, Math.round((health.now - since) / 1000)))})
              </span>
            </p>
            <p>{advice}</p>
            {command && <Copyable text={command} />}
          </div>
        ))}
      </div>
    </section>
  );
}

/** The points of a reply whose times pass a test. */
const pointsWhere = (metrics, keep) =>
  Object.fromEntries(COLUMNS.map((name) => [name, metrics[name].filter((_, index) => keep(metrics.time[index]))]));

/** Asks only for the points that are new, and drops those that have left the period. */
async function loadMetrics(seconds, node, signal, previous) {
  const last = previous?.time.at(-1);
  const since = last && { $date: { $numberLong: String(last) } };
  const reply = await admin({ psdbMetrics: 1, seconds, node, since }, signal);
  if (!last) {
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

/** The view "Overview". */
export function Overview({ health }) {
  const [period, setPeriod] = useState("10 min");
  const [node, setNode] = useState();
  const metrics = usePoll((signal, previous) => loadMetrics(PERIODS[period], node, signal, previous), [period, node]);
  if (!health) return <Empty>Loading…</Empty>;
  return (
    <>
      <Verdict health={health} />
      <Warnings nodes={health.nodes} />
      <Tasks tasks={health.tasks} />
      <div class="row end">
        <NodeSelect health={health} value={node} onChange={setNode} />
        <Choice label="Period" options={Object.keys(PERIODS)} value={period} onChange={setPeriod} />
      </div>
      <Loaded from={health.level === "unknown" ? { data: metrics.data } : metrics}>
        {(data) => (
          <div class="charts">
            {CHARTS.map((chart) => (
              <TimeChart {...chart} metrics={data} />
            ))}
            <Panel title="Nodes">
              <Table
                label="Nodes"
                columns={NODE_COLUMNS}
                rows={health.nodes.toSorted((a, b) => a.up - b.up || byName(a, b))}
                size={6}
              />
            </Panel>
          </div>
        )}
      </Loaded>
    </>
  );
}
