// The cluster: the picture of its nodes, the work under way, its collections and shards, and the balancer.

import { useMemo, useState } from "preact/hooks";
import { admin, splitNamespace } from "../../api.js";
import { print } from "../../bson/print.js";
import { bytes, number } from "../../format.js";
import { useLoad } from "../../hooks.js";
import { useMajority } from "../../majority.js";
import { useMay } from "../../privileges.js";
import { link } from "../../route.js";
import { Badge, Copyable, Empty, Loaded, NodeSelect, Panel, Select, Table } from "../../ui/parts.jsx";
import { Metrics } from "../metrics.jsx";
import { BalancerDialog, NodeDialog, ReshardDialog, ShardDialog, TaskDialog } from "./actions.jsx";
import { KeyAdviceDialog } from "./key-advice.jsx";
import { NodeFacts } from "./node.jsx";
import { isAvailable, Legend, membersOf, NodeState, Picture, SHARD_LEVELS, toneOf } from "./picture.jsx";
import { Background } from "./background.jsx";
import { Capacity } from "./capacity.jsx";
import { Tasks } from "./tasks.jsx";

const URGENCY = { unavailable: 0, degraded: 1, ok: 2 };

/** All shards, with nodes instead of their indexes. `next` is the lowest hash of the following shard. */
function shardsOf({ collections = [], nodes } = {}) {
  return collections.flatMap(({ name, shards }, position) =>
    shards.map((shard, index) => ({
      ...shard,
      name: `s${shard.shard}`,
      collection: name,
      tone: toneOf(position),
      next: shards[index + 1]?.first,
      nodes: shard.nodes.map((node) => nodes[node]),
      primary: nodes[shard.primary],
      witness: nodes[shard.witness],
    })),
  );
}

const dataLink = (db, collection) => link("data", { db, collection });

function Collections({ collections, open }) {
  // A sum is unknown if the figure of one shard is.
  const total = ({ shards }, field) => shards.reduce((sum, shard) => sum + (shard[field] ?? NaN), 0);
  const columns = [
    {
      title: "Collection",
      kind: "text",
      cell: (each) => (
        <>
          <span class="swatch toned" style={toneOf(collections.indexOf(each))} />{" "}
          <a href={dataLink(...splitNamespace(each.name))}>{each.name}</a>
          {each.placement && <div class="muted">{each.placement}</div>}
        </>
      ),
    },
    {
      title: "Shard key",
      cell: ({ key, uniqueIds, keyChoice }) => (
        <>
          <code>{print(key)}</code>
          {uniqueIds && <div class="muted">unique _id</div>}
          {keyChoice && <div class="muted">{keyChoice}</div>}
        </>
      ),
    },
    { title: "Shards", kind: "number", cell: ({ shards }) => number(shards.length) },
    { title: "Size", kind: "number", cell: (each) => bytes(total(each, "bytes")) },
    useMajority() && {
      title: "Actions",
      kind: "actions",
      cell: (collection) =>
        collection.shards.every(isAvailable) && (
          <>
            <button onClick={() => open(KeyAdviceDialog, { collection })}>Suggest key</button>{" "}
            <button onClick={() => open(ReshardDialog, { collection })}>Reshard</button>
          </>
        ),
    },
  ];
  return (
    <Panel title="Collections">
      <Table
        label="Collections"
        columns={columns}
        rows={collections}
        rowKey={({ name }) => name}
        size={10}
        empty="There are no collections yet."
      />
    </Panel>
  );
}

function Shards({ shards, onShard }) {
  const shown = ({ name, up }) => (up ? name : `${name} (down)`);
  const secondaries = ({ nodes, primary }) => nodes.filter((node) => node !== primary).map(shown);
  const columns = [
    { title: "Shard", cell: (shard) => shard.name },
    { title: "Collection", kind: "text", cell: (shard) => shard.collection },
    { title: "State", cell: ({ state }) => <Badge level={SHARD_LEVELS[state]}>{state}</Badge> },
    {
      title: "Up to date",
      cell: (shard) => (isAvailable(shard) ? `${shard.copies} of ${shard.nodes.length}` : "unknown"),
    },
    { title: "Primary", cell: (shard) => shard.primary?.name ?? "none" },
    { title: "Secondaries", cell: (shard) => secondaries(shard).join(", ") },
    shards.some(({ witness }) => witness) && {
      title: "Witness",
      cell: ({ witness }) => (witness ? shown(witness) : "none"),
    },
    { title: "Documents", kind: "number", cell: (shard) => number(shard.documents) },
    { title: "Size", kind: "number", cell: (shard) => bytes(shard.bytes) },
    onShard && {
      title: "Actions",
      kind: "actions",
      cell: (shard) => isAvailable(shard) && <button onClick={() => onShard(shard)}>Move or split</button>,
    },
  ];
  const rows = shards.toSorted((a, b) => URGENCY[a.state] - URGENCY[b.state]);
  return (
    <Panel title="Shards">
      <Table
        label="Shards"
        columns={columns}
        rows={rows}
        rowKey={({ name }) => name}
        empty="There are no shards here."
      />
    </Panel>
  );
}

/** An explanation asks all nodes, so it is only loaded again when the cluster has changed, or on request. */
function Balancer({ health: { balancer: enabled, summary, shardCount, tasks }, open }) {
  const explanation = useLoad(
    (signal) => admin({ psdbBalancer: 1, explain: true }, signal),
    [enabled, summary, shardCount, tasks.length],
  );
  const tools = (
    <>
      <Badge level={enabled ? "ok" : "unknown"}>{enabled ? "on" : "off"}</Badge>
      <button onClick={explanation.reload}>Refresh</button>
      <button onClick={() => open(BalancerDialog, { enabled })}>{enabled ? "Stop" : "Start"}</button>
    </>
  );
  const columns = [{ title: "What it would do, and why", kind: "text", cell: (text) => text }];
  return (
    <Panel title="Balancer" tools={tools}>
      <Loaded from={explanation}>
        {({ proposals }) => (
          <Table
            label="Proposals"
            columns={columns}
            rows={proposals}
            size={5}
            empty="It sees nothing to move, split or merge."
          />
        )}
      </Loaded>
      <Copyable text="psdb balancer explain" />
    </Panel>
  );
}

const StoppedBalancer = () => (
  <Panel title="Balancer">
    <Empty>It does nothing until a majority of the nodes is back.</Empty>
  </Panel>
);

/** The view "Cluster". With a `node`, it is the page of that node. */
export function Cluster({ health, parameters: { node = "", collection = "" } }) {
  const [may, hasMajority] = [useMay(), useMajority()];
  const [dialog, setDialog] = useState();
  const all = useMemo(() => shardsOf(health), [health?.collections]);
  if (!health?.collections) return <Empty>Loading…</Empty>;
  const open = (Dialog, props) => setDialog(<Dialog {...props} onClose={() => setDialog()} />);
  const onShard = hasMajority && ((shard) => open(ShardDialog, { shard, nodes: health.nodes }));
  // A drain must move every replica of its node.
  const isMovable = (member) => all.every((shard) => isAvailable(shard) || !membersOf(shard).includes(member));
  const single = health.nodes.find(({ name }) => name === node);
  const narrow =
    (name) =>
    (value = "") =>
      location.assign(link("cluster", { node, collection, [name]: value }));
  const chosen = ({ name }) => !node || name === node;
  const shards = all.filter(
    (shard) => (!collection || shard.collection === collection) && membersOf(shard).some(chosen),
  );
  const onTask = (task) => open(TaskDialog, { task, shard: all.find(({ shard }) => shard === task.shard) });
  return (
    <>
      {health.problems.length > 0 && (
        <p class={`notice ${health.level}`}>
          <strong>{health.summary}</strong> · <a href={link("overview")}>What to do</a>
          {!hasMajority && (
            <>
              <br />
              Nodes and shards cannot be changed until a majority of the nodes is back.
            </>
          )}
        </p>
      )}
      {node && (
        <div class="row">
          <h2 class="title">Node {node}</h2>
          <span class="grow">{single ? <NodeState node={single} /> : "is not in this cluster."}</span>
          <a href={link("cluster")}>All nodes</a>
        </div>
      )}
      {single && <NodeFacts node={single} />}
      <div class="row">
        <Legend hasWitnesses={all.some(({ witness }) => witness)} />
        <Select
          label="Collection"
          all="All collections"
          options={health.collections.map(({ name }) => name)}
          value={collection}
          onChange={narrow("collection")}
        />
        <NodeSelect health={health} value={node} onChange={narrow("node")} />
      </div>
      <Picture
        nodes={health.nodes.filter(chosen)}
        links={health.brokenLinks ?? []}
        shards={shards}
        tasks={health.tasks}
        onShard={onShard}
        mayChange={(member) => hasMajority && (member.draining || member.dead || isMovable(member))}
        onNode={(node) => open(NodeDialog, { node })}
      />
      {!node && <Capacity health={health} />}
      <Tasks tasks={health.tasks} onTask={hasMajority && onTask} />
      {single && may("serverStatus") && <Metrics key={node} health={health} node={node} />}
      {!node && (
        <div class="columns">
          <Collections collections={health.collections} open={open} />
          {may("find", "config", "settings") &&
            (hasMajority ? <Balancer health={health} open={open} /> : <StoppedBalancer />)}
        </div>
      )}
      <Shards shards={shards} onShard={onShard} />
      <Background nodes={health.nodes} />
      {dialog}
    </>
  );
}
