// The documents that a statement has returned, as a tree, a table or JSON, and as a map or a chart where that fits.

import { useMemo, useState } from "preact/hooks";
import { preview, print, printJson } from "../../bson/print.js";
import { isDocument, typeOf } from "../../bson/value.js";
import { count, duration } from "../../format.js";
import { Choice, Copyable, Empty, Paged, Table } from "../../ui/parts.jsx";
import { DeleteDialog } from "./changes.jsx";
import { EditDialog } from "./edit.jsx";
import { GroupChart, measuresOf } from "./group-chart.jsx";
import { featuresOf, GeoMap } from "./map.jsx";
import { measuredPaths, SeriesChart } from "./series-chart.jsx";

const COLUMNS_MAX = 40;

/** A value that opens to show its parts. These are only rendered while it is open. */
function Branch({ name, value, opened = false }) {
  const [open, setOpen] = useState(opened);
  const label = name !== undefined && <span>{name}: </span>;
  const parts = isDocument(value) || Array.isArray(value) ? [...value.entries()] : [];
  if (!parts.length)
    return (
      <div class="leaf">
        {label}
        <span class={`value type-${typeOf(value)}`}>{print(value)}</span>
      </div>
    );
  return (
    <details open={open} onToggle={(event) => setOpen(event.currentTarget.open)}>
      <summary>
        {label}
        <span class="muted">
          {open ? count(parts.length, isDocument(value) ? "field" : "element") : preview(value, 200)}
        </span>
      </summary>
      {open && (
        <Paged items={parts} size={100}>
          {(page) => page.map(([key, part]) => <Branch key={key} name={key} value={part} />)}
        </Paged>
      )}
    </details>
  );
}

const Tree = ({ documents, actions }) => (
  <Paged items={documents}>
    {(page, start) => (
      <div>
        {page.map((document, index) => (
          <div key={start + index} class="tree">
            <Branch value={document} opened={index < 3} />
            {actions?.(document)}
          </div>
        ))}
      </div>
    )}
  </Paged>
);

function Grid({ documents, actions }) {
  const names = [...new Set(documents.flatMap((document) => [...document.keys()]))];
  const cell = (value) => <code class={`value type-${typeOf(value)}`}>{preview(value, 40)}</code>;
  const columns = names
    .slice(0, COLUMNS_MAX)
    .map((name) => ({ title: name, cell: (document) => cell(document.get(name)) }));
  return (
    <>
      {names.length > COLUMNS_MAX && (
        <p class="muted">
          These are the first {COLUMNS_MAX} of {count(names.length, "field")}.
        </p>
      )}
      <Table
        label="Documents"
        columns={[actions && { title: "Actions", kind: "actions", cell: actions }, ...columns]}
        rows={documents}
      />
    </>
  );
}

const Json = ({ documents }) => (
  <Paged items={documents} size={100}>
    {(page) => <Copyable text={printJson(page)} />}
  </Paged>
);

function Extent({ reply, documents, cursor, ms, onMore }) {
  const loaded = `${cursor ? "First " : ""}${count(documents.length, "document")}`;
  return (
    <>
      <span role="status">
        <strong>{reply.has("cursor") ? loaded : "Done"}</strong>{" "}
        <span class="muted">in {duration(Math.round(ms))}</span>
      </span>
      <span class="grow">{cursor && <button onClick={onMore}>Load more</button>}</span>
    </>
  );
}

/**
 * Shows a result of the query box, in the `preferred` format unless its statement suggests another one.
 * `onSaved(old, saved)` is called when the user has edited a document, and `onDeleted(old, outcome)` after a deletion.
 * `mayChange(action, db, collection)` says which of these are offered. `series` is set for a `find` on a time series.
 */
export function Results({ result, series, preferred, onPrefer, onMore, onSaved, onDeleted, mayChange }) {
  const { db, command, documents } = result;
  const features = useMemo(() => featuresOf(documents), [documents]);
  const measures = useMemo(() => measuresOf(command, documents), [documents]);
  const paths = useMemo(() => (series ? measuredPaths(result, series) : []), [documents, series]);
  const usual = paths.length && documents.length > 1 ? "Chart" : "Tree";
  const [chosen = result.format ?? (measures.length ? "Chart" : (preferred ?? usual)), setFormat] = useState();
  const [edited, setEdited] = useState();
  const [deleted, setDeleted] = useState();
  const formats = {
    Tree,
    Table: Grid,
    JSON: Json,
    ...(features.length && { Map: GeoMap }),
    ...(measures.length && { Chart: GroupChart }),
    ...(paths.length && { Chart: SeriesChart }),
  };
  const format = chosen in formats ? chosen : "Tree";
  const Format = formats[format];
  const collection = command.get("find");
  const [mayEdit, mayDelete] = ["update", "remove"].map(
    (action) => typeof collection === "string" && mayChange(action, db, collection),
  );
  const buttons = (document) =>
    document.has("_id") && (
      <span class="buttons">
        {mayEdit && <button onClick={() => setEdited(document)}>Edit</button>}
        {mayDelete && <button onClick={() => setDeleted(document)}>Delete</button>}
      </span>
    );
  const actions = mayEdit || mayDelete ? buttons : undefined;
  const details = (document) => <Tree documents={[document]} actions={actions} />;
  return (
    <section class="panel stack" aria-label="Result">
      <div class="row">
        <Extent {...result} onMore={onMore} />
        <Choice
          label="Format"
          options={Object.keys(formats)}
          value={format}
          onChange={(name) => {
            setFormat(name);
            onPrefer(name);
          }}
        />
      </div>
      {documents.length ? (
        <Format {...{ result, documents, features, measures, series, paths, actions, details }} />
      ) : (
        <Empty>No document matches.</Empty>
      )}
      {edited && (
        <EditDialog
          db={db}
          collection={collection}
          shown={edited}
          onSaved={(saved) => onSaved(edited, saved)}
          onClose={() => setEdited()}
        />
      )}
      {deleted && (
        <DeleteDialog
          {...{ db, collection }}
          shown={deleted}
          onDone={(outcome) => {
            onDeleted(deleted, outcome);
            setDeleted();
          }}
          onClose={() => setDeleted()}
        />
      )}
    </section>
  );
}
