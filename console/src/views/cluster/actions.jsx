// The dialogs that change the cluster. Each sends the same commands as the `psdb` command line that it shows.

import { useState } from "preact/hooks";
import { admin, splitNamespace } from "../../api.js";
import { print } from "../../bson/print.js";
import { unwrap } from "../../bson/value.js";
import { byName, commandLine } from "../../format.js";
import { useLoad } from "../../hooks.js";
import { useMay } from "../../privileges.js";
import { Action, Dialog } from "../../ui/dialog.jsx";
import { Choice, Select } from "../../ui/parts.jsx";

const LOWEST_HASH = "-9223372036854775808";

/** The range of hashes by which commands name a shard. */
const bounds = ({ first, next }) => [
  { hash: unwrap(first) === LOWEST_HASH ? { $minKey: 1 } : first },
  { hash: next ?? { $maxKey: 1 } },
];

/** One change. It does no lasting harm that the user has not seen and accepted. */
function Change({ change: { words, needs, inputs, dryRun, perform, ...shown }, namespace, onDone }) {
  const allowed = useMay()(needs, ...(namespace ? splitNamespace(namespace) : []));
  const readHarms = async (signal) =>
    dryRun && allowed ? (await admin({ ...dryRun, dryRun: true }, signal)).harms : [];
  const { data: harms = [], reload } = useLoad(readHarms, []);
  async function performAsShown() {
    if ((await readHarms()).some((harm) => !harms.includes(harm))) {
      reload();
      throw new Error("Nothing was changed. Accept the warning, and repeat this.");
    }
    await perform(harms.length > 0);
  }
  const isHarmful = harms.length > 0;
  const command = commandLine("psdb", ...words, ...(isHarmful ? ["--yes"] : []));
  return (
    <Action
      {...shown}
      command={command}
      allowed={allowed}
      destroys={isHarmful}
      perform={performAsShown}
      onDone={onDone}
    >
      {inputs}
      {harms.map((harm) => (
        <label key={harm} class="check notice critical">
          <input type="checkbox" required />I accept that after this change, {harm}.
        </label>
      ))}
    </Action>
  );
}

/**
 * Offers changes `{verb, about, words, needs, perform, inputs, dryRun}`. `words` are the arguments of `psdb`, and `needs` is
 * an action on `namespace`, or on the cluster if there is none. `dryRun` is the command whose dry run lists the harms.
 * `perform` is told whether the user has accepted any.
 */
function ChangeDialog({ title, namespace, changes, onClose }) {
  const [verb, setVerb] = useState(changes[0].verb);
  const change = changes.find((each) => each.verb === verb);
  return (
    <Dialog title={title} onClose={onClose}>
      {changes.length > 1 && (
        <Choice label="Action" options={changes.map((each) => each.verb)} value={verb} onChange={setVerb} />
      )}
      <Change key={verb} change={change} namespace={namespace} onDone={onClose} />
    </Dialog>
  );
}

const drain = (name) => ({
  verb: "Drain",
  about: `All replicas of ${name} move to other nodes, while clients continue to work. Then the node can be removed.`,
  words: ["node", "drain", name],
  needs: "removeShard",
  dryRun: { psdbNode: 1, drain: name },
  perform: () => admin({ psdbNode: 1, drain: name }),
});

const cancelDrain = (name) => ({
  verb: "Cancel drain",
  about: `${name} stays in use, and may get replicas again.`,
  words: ["node", "drain", name, "--cancel"],
  needs: "removeShard",
  perform: () => admin({ psdbNode: 1, cancelDrain: name }),
});

const remove = (name) => ({
  verb: "Remove",
  about: `${name} leaves the cluster. It can only join again with an empty data directory.`,
  words: ["node", "remove", name],
  needs: "removeShard",
  dryRun: { psdbNode: 1, remove: name },
  perform: (acceptsHarm) => admin({ psdbNode: 1, remove: name, keepQuorums: !acceptsHarm }),
});

function nodeChanges({ name, dead, draining, replicas, witnesses }) {
  const removable = dead || (draining && !replicas && !witnesses);
  return [...(removable ? [remove(name)] : []), draining ? cancelDrain(name) : drain(name)];
}

/** The label of the button that opens a `NodeDialog`. */
export const nodeVerb = (node) => nodeChanges(node)[0].verb;

/** Drains or removes a node. */
export const NodeDialog = ({ node, onClose }) => (
  <ChangeDialog title={`Node ${node.name}`} changes={nodeChanges(node)} onClose={onClose} />
);

/** Moves or splits a shard. */
export function ShardDialog({ shard, nodes, onClose }) {
  const { collection, name } = shard;
  const targets = nodes
    .filter((node) => node.storage && !node.dead && !node.draining && node !== shard.primary)
    .sort((a, b) => b.up - a.up || byName(a, b))
    .map((node) => node.name);
  const [to, setTo] = useState(targets[0]);
  const move = {
    verb: "Move",
    about: "The primary moves to another node. If that node has no replica of the shard, it gets one first.",
    inputs: (
      <label>
        To node
        <Select options={targets} value={to} onChange={setTo} />
      </label>
    ),
    words: ["shard", "move", collection, name, "--to", to],
    needs: "moveChunk",
    perform: () => admin({ moveChunk: collection, bounds: bounds(shard), to }),
  };
  const split = {
    verb: "Split",
    about: "The documents are copied to two new shards, while clients continue to work.",
    words: ["shard", "split", collection, name],
    needs: "splitChunk",
    perform: () => admin({ split: collection, bounds: bounds(shard) }),
  };
  return (
    <ChangeDialog
      title={`Shard ${name} of ${collection}`}
      namespace={collection}
      changes={to ? [move, split] : [split]}
      onClose={onClose}
    />
  );
}

/** Shards or reshards a collection by the text of a key. */
export async function reshard(namespace, key, others) {
  const { parseValue } = await import("../../shell/literal.js");
  const options = { key: parseValue(key), ...others };
  try {
    await admin({ reshardCollection: namespace, ...options });
  } catch (error) {
    if (error.codeName !== "NamespaceNotSharded") throw error;
    await admin({ shardCollection: namespace, ...options });
  }
}

/** Changes the shard key or the number of shards of a collection. */
export function ReshardDialog({ collection, onClose }) {
  const { name } = collection;
  const [key, setKey] = useState(print(collection.key));
  const [shards, setShards] = useState(String(collection.shards.length));
  const [uniqueIds, setUniqueIds] = useState(Boolean(collection.uniqueIds));
  const changesIds = uniqueIds !== Boolean(collection.uniqueIds);
  const idWords = changesIds ? [uniqueIds ? "--unique-ids" : "--unique-ids=false"] : [];
  // A number of shards alone sets no shard key, so that PSDB may choose a placement key.
  const keepsKey = key === print(collection.key) && !changesIds;
  const change = {
    verb: "Reshard",
    about:
      "All documents are copied to new shards, while clients continue to work. Until the end, they need their disk space twice.",
    inputs: (
      <>
        <div class="row">
          <label class="grow">
            Shard key
            <input required value={key} onInput={(event) => setKey(event.target.value)} />
          </label>
          <label>
            Shards
            <input required type="number" min="1" value={shards} onInput={(event) => setShards(event.target.value)} />
          </label>
        </div>
        <label class="check">
          <input type="checkbox" checked={uniqueIds} onChange={() => setUniqueIds(!uniqueIds)} />
          Keep _id unique in the whole collection, under any key
        </label>
      </>
    ),
    words: ["reshard", name, ...(keepsKey ? [] : ["--key", key]), "--shards", shards, ...idWords],
    needs: "reshardCollection",
    perform: () =>
      keepsKey
        ? admin({ psdbReshard: name, shards: Number(shards) })
        : reshard(name, key, { numInitialChunks: Number(shards), ...(changesIds && { uniqueIds }) }),
  };
  return <ChangeDialog title={`Reshard ${name}`} namespace={name} changes={[change]} onClose={onClose} />;
}

function reshardControls({ collection, phase }) {
  const control = (verb, about, command) => ({
    verb,
    about,
    words: ["reshard", collection, `--${verb.toLowerCase()}`],
    needs: "reshardCollection",
    perform: () => admin(command),
  });
  return [
    phase === "paused"
      ? control("Resume", "Copying continues.", { psdbReshard: collection, resume: true })
      : control("Pause", "Copying stops until it is resumed.", { psdbReshard: collection, pause: true }),
    control("Abort", "The collection keeps its present shards.", { abortReshardCollection: collection }),
  ];
}

const cancelMove = (task, shard) => ({
  verb: "Cancel move",
  about: "The replica stays on its node. The balancer may start the move again, unless it is stopped.",
  words: ["shard", "move", task.collection, `s${task.shard}`, "--cancel"],
  needs: "moveChunk",
  perform: () => admin({ psdbMove: task.collection, bounds: bounds(shard), cancel: true }),
});

/** Pauses or cancels a task. `shard` is the one that moves. */
export function TaskDialog({ task, shard, onClose }) {
  const changes = {
    drain: () => [cancelDrain(task.from)],
    move: () => [cancelMove(task, shard)],
    reshard: () => reshardControls(task),
  };
  return (
    <ChangeDialog title={task.title} namespace={task.collection} changes={changes[task.kind]()} onClose={onClose} />
  );
}

/** Switches the balancer off or on. */
export function BalancerDialog({ enabled, onClose }) {
  const change = {
    verb: enabled ? "Stop" : "Start",
    about:
      "The balancer moves, splits and merges shards. Lost replicas are rebuilt and nodes are drained even while it is stopped.",
    words: ["balancer", enabled ? "stop" : "start"],
    needs: "update",
    perform: () => admin(enabled ? { balancerStop: 1 } : { balancerStart: 1 }),
  };
  return <ChangeDialog title="Balancer" namespace="config.settings" changes={[change]} onClose={onClose} />;
}
