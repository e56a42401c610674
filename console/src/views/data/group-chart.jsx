// A bar chart of the groups of an aggregation. It is a table, so that screen readers can read it.

import { useState } from "preact/hooks";
import { preview } from "../../bson/print.js";
import { toNumber } from "../../bson/value.js";
import { number } from "../../format.js";
import { Bar, Choice, hue, Table } from "../../ui/parts.jsx";

const GROUPING_STAGES = ["$group", "$sortByCount", "$bucket", "$bucketAuto"];

/** The field that names a group: `_id`, or the first one if a later stage has removed that. */
const labelOf = ([first]) => (first.has("_id") ? "_id" : first.keys().next().value);

/** The numeric fields of a result, if its command has grouped. */
export function measuresOf(command, documents) {
  const groups = command.get("pipeline")?.some((stage) => GROUPING_STAGES.some((name) => stage.has(name)));
  if (!groups || !command.has("aggregate") || !documents.length) return [];
  const isNumeric = (name) => documents.some((document) => Number.isFinite(toNumber(document.get(name))));
  return [...documents[0].keys()].filter((name) => name !== labelOf(documents) && isNumeric(name));
}

/** Draws one of the `measures`. Negative values extend to the left of zero. */
export function GroupChart({ documents, measures }) {
  const [measure, setMeasure] = useState(measures[0]);
  const label = labelOf(documents);
  const rows = documents.map((document) => ({ name: document.get(label), value: toNumber(document.get(measure)) }));
  const values = rows.map(({ value }) => value).filter(Number.isFinite);
  const low = Math.min(0, ...values);
  const range = Math.max(0, ...values) - low;
  const parts = (value) => [
    { share: (Math.min(0, value) - low) / range },
    { share: Math.abs(value) / range, tone: hue(value < 0 ? 1 : 0) },
  ];
  const columns = [
    { title: label, cell: ({ name }) => (typeof name === "string" ? name : preview(name, 50)) },
    { title: measure, kind: "number", cell: ({ value }) => number(value) },
    { title: "Comparison", kind: "text", cell: ({ value }) => <Bar parts={parts(value)} /> },
  ];
  return (
    <div class="stack group-chart">
      {measures.length > 1 && <Choice label="Measure" options={measures} value={measure} onChange={setMeasure} />}
      <Table label="Chart" columns={columns} rows={rows} />
    </div>
  );
}
