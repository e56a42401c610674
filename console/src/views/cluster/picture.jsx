// Nodes by region and zone, each with its replicas. The number of elements does not grow with the number of shards: if there
// are too many for a tile each, a node shows one bar, until the user chooses a node or a collection.

import { useState } from "preact/hooks";
import { byName, bytes, number, time } from "../../format.js";
import { link } from "../../route.js";
import { Badge, Bar } from "../../ui/parts.jsx";
import { nodeVerb } from "./actions.jsx";
import { holdings, limitedRole } from "./node.jsx";

const TILES_MAX = 600;
/** More nodes get smaller cards, and those that are down come first. */
const CARDS_MAX = 12;

/** The level of each state of a shard. */
export const SHARD_LEVELS = { ok: "ok", degraded: "warning", unavailable: "critical" };

/** Whether a shard has a primary. */
export const isAvailable = (shard) => shard.state !== "unavailable";

/** The nodes with a copy or the witness of a shard. A node has both while it gets a copy in place of its witness. */
export const membersOf = ({ nodes, witness }) => (witness && !nodes.includes(witness) ? [...nodes, witness] : nodes);

/**
 * The style of an element of the class "toned", for the collection at a position. Steps of the golden ratio never repeat
 * a hue, and keep neighbours far apart. No hue is reddish, which would look like a fault.
 */
export const toneOf = (position) => ({ "--angle": String(Math.round(60 + 285 * ((0.7 + 0.618034 * position) % 1))) });

/** The state of a node in a word. */
export function NodeState({ node }) {
  if (!node.up) return <Badge level="critical">{node.dead ? "dead" : "down"}</Badge>;
  if (node.draining) return <Badge level="warning">{node.replicas || node.witnesses ? "draining" : "drained"}</Badge>;
  if (node.slow) return <Badge level="warning">slow {node.slow.cause === "cpu" ? "CPU" : node.slow.cause}</Badge>;
  return <Badge level="ok">up</Badge>;
}

/** What the tiles mean. */
export const Legend = ({ hasWitnesses }) => (
  <div class="row grow legend">
    <span class="tile hue-0 leads">primary</span>
    <span class="tile hue-0">secondary</span>
    {hasWitnesses && <span class="tile hue-0 witness">witness</span>}
    <span class="tile hue-0 moving">moving</span>
    <span class="tile critical lost">unavailable</span>
  </div>
);

/** Tiles are not in the order of the Tab key: the table of shards has the same actions. */
function Tile({ shard, node, tasks, pointed, onPoint, onShard }) {
  const move = tasks.find((task) => task.shard === shard.shard && [task.from, task.to].includes(node.name));
  const leads = shard.primary === node;
  const isWitness = !shard.nodes.includes(node);
  const lost = !node.up || !isAvailable(shard);
  const classes = [
    "tile",
    lost ? "critical lost" : "toned",
    leads && "leads",
    isWitness && "witness",
    move && "moving",
    pointed === shard.name && "pointed",
  ];
  const label = `${shard.name} of ${shard.collection}, ${isWitness ? "witness" : leads ? "primary" : lost ? "replica" : "secondary"}, ${move?.title ?? shard.state}`;
  return (
    <button
      class={classes.filter(Boolean).join(" ")}
      style={shard.tone}
      tabIndex={-1}
      title={label}
      aria-label={label}
      onPointerEnter={() => onPoint(shard.name)}
      onPointerLeave={() => onPoint()}
      onClick={() => onShard && isAvailable(shard) && onShard(shard)}
    >
      {move?.to === node.name && "→ "}
      {shard.name}
      {move?.from === node.name && " →"}
    </button>
  );
}

function Summary({ shards, most }) {
  const parts = Object.entries(SHARD_LEVELS)
    .map(([state, tone]) => {
      const { length } = shards.filter((shard) => shard.state === state);
      return { tone, share: length / most, text: `${number(length)} ${state}` };
    })
    .filter(({ share }) => share);
  return (
    parts.length > 0 && (
      <>
        <Bar parts={parts} />
        <span class="muted">{parts.at(-1).text}</span>
      </>
    )
  );
}

/**
 * The links of a node that are broken. Shows nothing without any.
 * @param {{name: string, links: {nodes: string[], relay: string}[]}} props
 */
const BrokenLinks = ({ name, links }) =>
  links
    .filter(({ nodes }) => nodes.includes(name))
    .map(({ nodes, relay }) => (
      <p>
        <Badge level="warning">no link to {nodes.find((end) => end !== name)}</Badge>{" "}
        <span class="muted">relayed by {relay}</span>
      </p>
    ));

/**
 * The heading under which a node is shown.
 * @param {{region?: ?string, zone?: ?string}} node
 * @returns {string}
 */
function placeOf({ region, zone }) {
  if (region) return zone ? `Region ${region}, zone ${zone}` : `Region ${region}`;
  return zone ? `Zone ${zone}` : "Nodes";
}

function NodeCard({ node, onNode, children }) {
  return (
    <article class={node.up ? "node" : "node critical"} aria-label={`Node ${node.name}`}>
      <div class="row">
        <h3>
          <a href={link("cluster", { node: node.name })}>{node.name}</a>
        </h3>
        <span class="grow">
          <NodeState node={node} />
        </span>
        {onNode && <button onClick={() => onNode(node)}>{nodeVerb(node)}</button>}
      </div>
      <p class="muted" title={node.reason ?? node.slow?.reason}>
        {[node.listen, node.version].filter(Boolean).join(" · ")}
        <br />
        {[limitedRole(node), holdings(node)].filter(Boolean).join(", ")}
        <br />
        {node.up
          ? `${bytes(node.diskFreeBytes)} free, ${bytes(node.residentBytes)} memory`
          : `No answer since ${time(node.since)}`}
      </p>
      {children}
    </article>
  );
}

/** Draws the replicas that `shards` have on `nodes`. The nodes that `mayChange` get a button. */
export function Picture({ nodes, links, shards, tasks, mayChange, onShard, onNode }) {
  const [pointed, onPoint] = useState();
  const held = new Map(nodes.map((node) => [node, []]));
  for (const shard of shards) for (const node of membersOf(shard)) held.get(node)?.push(shard);
  const counts = [...held.values()].map(({ length }) => length);
  const tiled = counts.reduce((sum, each) => sum + each, 0) <= TILES_MAX;
  const dense = nodes.length > CARDS_MAX;
  const ordered = nodes.toSorted((a, b) => (dense && a.up - b.up) || byName(a, b));
  const zones = [...Map.groupBy(ordered, placeOf)].sort(([a], [b]) => a.localeCompare(b));
  const replicas = (node) =>
    tiled ? (
      <div class="tiles">
        {[...Map.groupBy(held.get(node), (shard) => shard.collection)].map(([collection, members]) => (
          <div key={collection}>
            <small>{collection}</small>
            {members.map((shard) => (
              <Tile key={shard.name} {...{ shard, node, tasks, pointed, onPoint, onShard }} />
            ))}
          </div>
        ))}
      </div>
    ) : (
      <Summary shards={held.get(node)} most={Math.max(...counts)} />
    );
  return (
    <div class={dense ? "zones dense" : "zones"}>
      {zones.map(([zone, members]) => (
        <section key={zone} class="zone" aria-label={zone}>
          <h2>
            {zone}{" "}
            <span class="muted" hidden={nodes.length === 1}>
              {members.filter(({ up }) => up).length} of {members.length} up
            </span>
          </h2>
          <div class="nodes">
            {members.map((node) => (
              <NodeCard key={node.name} node={node} onNode={mayChange(node) && onNode}>
                <BrokenLinks name={node.name} links={links} />
                {replicas(node)}
              </NodeCard>
            ))}
          </div>
        </section>
      ))}
    </div>
  );
}
