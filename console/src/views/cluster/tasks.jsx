// Moves, reshards and drains that are under way, with their progress, rate and time left.

import { bytes, duration, number } from "../../format.js";
import { Badge, Panel, Table } from "../../ui/parts.jsx";

const amount = (value, unit) => (unit === "bytes" ? bytes(value) : `${number(value)} ${unit}`);

const COLUMNS = [
  {
    title: "Task",
    kind: "text",
    cell: ({ title, phase }) => (
      <>
        {title} {phase && <Badge level="unknown">{phase}</Badge>}
      </>
    ),
  },
  {
    title: "Progress",
    cell: ({ title, done, total }) => <progress aria-label={title} max={total || 1} value={done} />,
  },
  {
    title: "Done",
    kind: "number",
    cell: ({ done, total, unit }) => `${unit === "bytes" ? bytes(done) : number(done)} of ${amount(total, unit)}`,
  },
  { title: "Rate", kind: "number", cell: ({ perSecond, unit }) => (perSecond ? `${amount(perSecond, unit)}/s` : "–") },
  { title: "Time left", kind: "number", cell: ({ secondsLeft }) => (secondsLeft ? duration(secondsLeft * 1000) : "–") },
];

/** Shows nothing without tasks. With `onTask`, each task has a button. */
export function Tasks({ tasks, onTask }) {
  // A copy that replaces no other one cannot be cancelled.
  const cell = (task) =>
    (task.kind !== "move" || (task.from && task.collection)) && (
      <button onClick={() => onTask(task)}>{task.kind === "reshard" ? "Control" : "Cancel"}</button>
    );
  const columns = [...COLUMNS, onTask && { title: "Actions", kind: "actions", cell }];
  return (
    tasks.length > 0 && (
      <Panel title="Under way">
        <Table label="Tasks" columns={columns} rows={tasks} rowKey={({ title }) => title} size={5} />
      </Panel>
    )
  );
}
