// All query shapes of the cluster by their total time, each with the index that would help it.

import { useEffect, useState } from "preact/hooks";
import { admin } from "../../api.js";
import { print } from "../../bson/print.js";
import { count, duration, number } from "../../format.js";
import { usePoll } from "../../hooks.js";
import { Dialog } from "../../ui/dialog.jsx";
import { IndexAdvice } from "../../ui/index-advice.jsx";
import { AdvisedShape, PLAN } from "../../ui/operation.jsx";
import { Bar, hue, Loaded, Panel, Pause, Table } from "../../ui/parts.jsx";

/** @import { Advice, Column, Query } from "../../ui/operation.jsx" */
/** @typedef {Record<"count" | "totalMicros" | "maxMicros" | "docsExamined" | "documents", number>} Totals */
/** @typedef {Query & Totals & {command: Map<string, unknown>}} Shape */

/** @type {(allMicros: number, onAdvice: (advice: Advice) => void) => Column<Shape>[]} */
const columnsOf = (allMicros, onAdvice) => [
  {
    title: "Total",
    cell: ({ totalMicros }) => (
      <>
        <strong>{duration(totalMicros / 1000)}</strong>{" "}
        <span class="muted">{number(Math.round((100 * totalMicros) / allMicros))}%</span>
        <Bar parts={[{ share: totalMicros / allMicros, tone: hue(0) }]} />
      </>
    ),
  },
  { title: "Shape", kind: "text", cell: (shape) => <AdvisedShape query={shape} onAdvice={onAdvice} /> },
  PLAN,
  { title: "Count", kind: "number", cell: (shape) => number(shape.count) },
  { title: "Mean", kind: "number", cell: (shape) => duration(shape.totalMicros / 1000 / shape.count) },
  { title: "Longest", kind: "number", cell: (shape) => duration(shape.maxMicros / 1000) },
  { title: "Examined", kind: "number", cell: (shape) => number(shape.docsExamined / shape.count) },
  { title: "Returned", kind: "number", cell: (shape) => number(shape.documents / shape.count) },
];

/** @param {{seconds: number, onIndexed: () => void}} props */
export function Shapes({ seconds, onIndexed }) {
  const [paused, setPaused] = useState(false);
  const [advice, setAdvice] = useState(/** @type {Advice | undefined} */ (undefined));
  const workload = usePoll((signal) => admin({ psdbQueryShapes: 1, seconds }, signal), [seconds], paused);
  useEffect(() => setPaused(false), [seconds]);
  /** @param {{shapes: Shape[], others: Totals}} reply */
  const show = ({ shapes, others }) => (
    <>
      <Table
        label="Shapes"
        columns={columnsOf(
          shapes.reduce((sum, shape) => sum + shape.totalMicros, others.totalMicros),
          setAdvice,
        )}
        rows={shapes}
        rowKey={({ ns, command }) => ns + print(command)}
        size={10}
        empty="No query has ended in this period."
      />
      <p class="muted">
        {shapes.length > 0 && "Examined and returned (or written) are documents per execution. "}
        {others.count > 0 &&
          `${count(others.count, "statement")} of further shapes took ${duration(others.totalMicros / 1000)}.`}
      </p>
    </>
  );
  function onCreated() {
    setAdvice(undefined);
    onIndexed();
  }
  return (
    <Panel title="Queries by total time" tools={<Pause paused={paused} onChange={setPaused} />}>
      <Loaded from={workload}>{show}</Loaded>
      {advice && (
        <Dialog title="Suggested index" onClose={() => setAdvice(undefined)}>
          <IndexAdvice {...advice} onCreated={onCreated} />
        </Dialog>
      )}
    </Panel>
  );
}
