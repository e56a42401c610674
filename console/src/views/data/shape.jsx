// The shape of a collection's documents: their fields, with types and frequencies, from a sample.

import { batchOf, closeCursor, run } from "../../api.js";
import { preview } from "../../bson/print.js";
import { isDocument, typeOf } from "../../bson/value.js";
import { count, number } from "../../format.js";
import { useLoad } from "../../hooks.js";
import { Bar, hue, Loaded, Panel, Table } from "../../ui/parts.jsx";
import { FROM_ANY_COPY } from "./outage.jsx";

const SAMPLE_SIZE = 200;
/** `$sample` reads all of its input, so the input is limited. */
const POPULATION_MAX = 5000;

/** Adds the first value at each path of a document to `found`. Paths lead through arrays, as in filters. */
function collect(value, prefix, found) {
  if (Array.isArray(value)) value.forEach((element) => collect(element, prefix, found));
  for (const [name, field] of isDocument(value) ? value : []) {
    if (!found.has(prefix + name)) found.set(prefix + name, field);
    collect(field, `${prefix}${name}.`, found);
  }
  return found;
}

/** The first value at each path of a document, or of an array of documents. */
const valuesByPath = (value) => collect(value, "", new Map());

/** The paths in the first few documents, for completion. This is much cheaper than a sample. */
export async function loadPaths(db, collection, signal) {
  const { documents } = batchOf(
    await run(db, { find: collection, limit: 50, singleBatch: true, ...FROM_ANY_COPY }, signal),
  );
  return [...valuesByPath(documents).keys()];
}

/** `{sampled, fields}`. Each field has its `path`, and one of its `values` from each document that has it. */
async function loadShape(db, collection, signal) {
  const pipeline = [{ $limit: POPULATION_MAX }, { $sample: { size: SAMPLE_SIZE } }];
  const { documents, cursor } = batchOf(
    await run(
      db,
      { aggregate: collection, pipeline, cursor: { batchSize: SAMPLE_SIZE + 1 }, ...FROM_ANY_COPY },
      signal,
    ),
  );
  closeCursor(cursor);
  const byPath = Map.groupBy(
    documents.flatMap((document) => [...valuesByPath(document)]),
    ([path]) => path,
  );
  const fields = [...byPath].map(([path, found]) => ({ path, values: found.map(([, value]) => value) }));
  return { sampled: documents.length, fields: fields.sort((a, b) => a.path.localeCompare(b.path)) };
}

function Fields({ sampled, fields }) {
  const types = (values) =>
    [...Map.groupBy(values, typeOf)]
      .sort(([, a], [, b]) => b.length - a.length)
      .map(([type, { length }], index) => ({ type, share: length / sampled, tone: hue(index) }));
  const label = ({ type, share, tone }) => (
    <div>
      <span class={`swatch ${tone}`} /> {type} <span class="muted">{number(100 * share)}%</span>
    </div>
  );
  const columns = [
    { title: "Field", cell: ({ path }) => <code>{path}</code> },
    { title: "Types", cell: ({ values }) => types(values).map(label) },
    { title: "How often", cell: ({ values }) => <Bar parts={types(values)} /> },
    { title: "Example", kind: "text", cell: ({ values }) => <code class="muted">{preview(values[0], 60)}</code> },
  ];
  return (
    <Panel
      title="Shape"
      tools={
        <span class="muted">
          A sample of {count(sampled, "document")} among the first {number(POPULATION_MAX)}
        </span>
      }
    >
      <Table label="Fields" columns={columns} rows={fields} size={50} empty="The collection has no documents." />
    </Panel>
  );
}

/** Takes a sample of a collection, and shows its fields. */
export function Shape({ db, collection }) {
  const shape = useLoad((signal) => loadShape(db, collection, signal), []);
  return <Loaded from={shape}>{(data) => <Fields {...data} />}</Loaded>;
}
