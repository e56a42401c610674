// The first page: whether the data is safe, in the server's words, and the cluster's metrics.

import { useState } from "preact/hooks";
import { byName, bytes, count, duration, number, time } from "../format.js";
import { link } from "../route.js";
import { Copyable, Empty, Panel, Table } from "../ui/parts.jsx";
import { Capacity, outlookOfNode, percent } from "./cluster/capacity.jsx";
import { NodeState } from "./cluster/picture.jsx";
import { Tasks } from "./cluster/tasks.jsx";
import { Metrics } from "./metrics.jsx";
import { Readiness } from "./readiness.jsx";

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

/**
 * What would make the cluster faster. Neighbours with the same advice share it. Shows nothing without any.
 * @param {{recommendations?: {what: string, advice: string, command: string}[]}} props
 */
const Recommendations = ({ recommendations = [] }) =>
  recommendations.length > 0 && (
    <Panel title="Recommendations">
      {recommendations.map(({ what, advice, command }, position) => (
        <>
          <strong>{what}</strong>
          {advice !== recommendations[position + 1]?.advice && (
            <>
              <p>{advice}</p>
              <Copyable text={command} />
            </>
          )}
        </>
      ))}
    </Panel>
  );

/** @type {(node: {region?: ?string, zone?: ?string}) => string} */
const place = ({ region, zone }) => [region, zone].filter(Boolean).join(" / ");

const PLACE_COLUMN = { title: "Region / zone", cell: place };

const PLACEMENT_COLUMNS = [
  { title: "Database", cell: (/** @type {{database: ?string}} */ { database }) => database ?? "(the cluster)" },
  { title: "Placement", cell: (/** @type {{summary: string}} */ { summary }) => summary },
];

const NODE_COLUMNS = [
  { title: "Node", cell: ({ name }) => <a href={link("cluster", { node: name })}>{name}</a> },
  { title: "State", cell: (node) => <NodeState node={node} /> },
  PLACE_COLUMN,
  { title: "Address", cell: (node) => node.listen },
  { title: "Version", cell: (node) => node.version ?? "–" },
  { title: "Busy", kind: "number", cell: (/** @type {{busy?: ?number}} */ { busy }) => percent(busy) },
  { title: "Full", kind: "number", cell: (/** @type {{full?: ?number}} */ { full }) => percent(full) },
  { title: "Documents", kind: "number", cell: (node) => bytes(node.dataBytes) },
  { title: "Disk free", kind: "number", cell: (node) => bytes(node.diskFreeBytes) },
  { title: "Up for", kind: "number", cell: (node) => duration(node.uptimeSeconds * 1000) },
  { title: "Scrubbed", kind: "number", cell: (node) => scrubbed(node.scrub) },
];

/**
 * How old the newest moment is that each backup can restore, and its last verification. Shows nothing for a release without backups.
 * @param {{backups?: {location: string, state: string, ageSeconds: ?number, verifiedAgeSeconds?: ?number, damage?: ?string}[]}} props
 */
function Backups({ backups }) {
  if (backups?.length === 0) return <p class="muted">No backup is known. psdb backup create makes one.</p>;
  return backups?.map(({ location, state, ageSeconds, verifiedAgeSeconds, damage }) => (
    <p class="muted">
      The backup in {location} ({state}){" "}
      {ageSeconds === null
        ? `cannot restore anything${damage ? "" : " yet"}`
        : `can restore up to ${duration(1000 * Math.max(1, ageSeconds))} ago`}
      {typeof verifiedAgeSeconds === "number"
        ? `; last verified ${duration(1000 * Math.max(1, verifiedAgeSeconds))} ago`
        : "; never verified"}
    </p>
  ));
}

function Verdict({ health, report }) {
  const level = health.level === "ok" && report?.ready === false ? "warning" : health.level;
  return (
    <section class={`verdict ${level}`} aria-label="Is my data safe?">
      <span class="sign" aria-hidden="true">
        {{ ok: "✓", unknown: "?" }[level] ?? "!"}
      </span>
      <div class="stack grow">
        <div>
          <h2 aria-live="polite">
            {health.level === "unknown" && "Last known: "}
            {health.summary}
          </h2>
          {report && <strong>{report.summary}</strong>}
          <p class="muted">
            Cluster {health.cluster} with{" "}
            {Number.isFinite(health.dataBytes) && `${bytes(health.dataBytes)} of documents in `}
            {count(health.shardCount, "shard")}, as {health.answeredBy} saw it at {time(health.now)}
          </p>
          {health.survives && (
            <p class="muted">
              The cluster survives {health.survives.summary}
              {health.survives.because && `: ${health.survives.because}`}.
            </p>
          )}
          <Backups backups={health.backups} />
        </div>
        {health.problems.map(({ what, since, advice, command }) => (
          <div class="problem">
            <p>
              <strong>{what}</strong>{" "}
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

/** The view "Overview". */
export function Overview({ health, doctor }) {
  const [node, setNode] = useState();
  if (!health) return <Empty>Loading…</Empty>;
  return (
    <>
      <Verdict health={health} report={doctor.data} />
      <Warnings nodes={health.nodes} />
      {health.level === "ok" && <Readiness doctor={doctor} />}
      <Recommendations recommendations={health.recommendations} />
      <Capacity health={health} />
      <Tasks tasks={health.tasks} />
      <Metrics health={health} node={node} onNode={setNode} />
      <Panel title="Nodes">
        <Table
          label="Nodes"
          columns={NODE_COLUMNS.filter((column) => column !== PLACE_COLUMN || health.nodes.some(place))}
          rows={health.nodes
            .map((each) => ({ ...outlookOfNode(health.outlook, each.name), ...each }))
            .toSorted((a, b) => a.up - b.up || byName(a, b))}
          size={10}
        />
      </Panel>
      {health.placements?.length > 0 && (
        <Panel title="Placements">
          <Table label="Placements" columns={PLACEMENT_COLUMNS} rows={health.placements} size={5} />
        </Panel>
      )}
      {["warning", "critical"].includes(health.level) && <Readiness doctor={doctor} />}
    </>
  );
}
