// The logs of all nodes in one list, newest first.

import { useState } from "preact/hooks";
import { admin } from "../api.js";
import { time } from "../format.js";
import { usePoll } from "../hooks.js";
import { Badge, Choice, Loaded, NodeSelect, Panel, Pause, Search, Table } from "../ui/parts.jsx";

const ENTRIES_MAX = 1000;
const LEVELS = { All: undefined, Info: "info", Warnings: "warn", Errors: "error" };
const TONES = { error: "critical", warn: "warning" };

const COLUMNS = [
  {
    title: "Time",
    cell: (entry) => (
      <span class="muted" title={new Date(entry.time).toISOString()}>
        {time(entry.time)}
      </span>
    ),
  },
  { title: "Node", cell: (entry) => entry.node },
  { title: "Level", cell: ({ level }) => <Badge level={TONES[level] ?? "unknown"}>{level}</Badge> },
  {
    title: "Message",
    kind: "text",
    cell: ({ message, fields }) => (
      <>
        {message} <code class="muted">{fields}</code>
      </>
    ),
  },
];

async function loadEntries(level, node, signal, previous) {
  const reply = await admin({ psdbLog: 1, level, node, limit: ENTRIES_MAX, since: previous?.next }, signal);
  // A node that was silent brings entries that are older than the newest of the others.
  const entries = [...reply.entries, ...(previous?.entries ?? [])].sort((a, b) => b.time - a.time);
  return { ...reply, entries: entries.slice(0, ENTRIES_MAX) };
}

/** The view "Log". */
export function Log({ health, parameters }) {
  const [level, setLevel] = useState("All");
  const [node, setNode] = useState(parameters.node);
  const [search, setSearch] = useState("");
  const [paused, setPaused] = useState(false);
  const log = usePoll((signal, previous) => loadEntries(LEVELS[level], node, signal, previous), [level, node], paused);
  const matches = ({ message, fields }) => `${message} ${fields}`.toLowerCase().includes(search.toLowerCase());
  const resuming = (set) => (value) => {
    set(value);
    setPaused(false);
  };
  const tools = (
    <>
      <Search label="Search" value={search} onChange={setSearch} />
      <NodeSelect health={health} value={node} onChange={resuming(setNode)} />
      <Choice label="Lowest level" options={Object.keys(LEVELS)} value={level} onChange={resuming(setLevel)} />
      <Pause paused={paused} onChange={setPaused} />
    </>
  );
  return (
    <Panel title="Log" tools={tools}>
      <Loaded from={log}>
        {({ entries }) => (
          <Table
            label="Entries"
            columns={COLUMNS}
            rows={entries.filter(matches)}
            size={50}
            empty="No recent entry matches."
          />
        )}
      </Loaded>
    </Panel>
  );
}
