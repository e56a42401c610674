// The view "History": the largest statements of a period, the dropped collections, and the versions of a document.
// It reads change logs, so it loads when the user asks, and does not poll.

import { useState } from "preact/hooks";
import { preview } from "../../bson/print.js";
import { doc } from "../../bson/value.js";
import { number, time } from "../../format.js";
import { useLoad } from "../../hooks.js";
import { useMaySomewhere } from "../../privileges.js";
import { parseValue } from "../../shell/literal.js";
import { Choice, Loaded, Panel, Table, TextField } from "../../ui/parts.jsx";
import { ask, author, shortId } from "./replies.js";
import { Undo } from "./undo.jsx";

/** @import { Listing, Stamp, Statement, Version } from "./replies.js" */

/** @type {Record<string, number>} In minutes. */
const PERIODS = { "10 min": 10, "1 hour": 60, "1 day": 1440, All: 0 };
const LISTED_MAX = 100;

/** @type {(title: string, cell: (row: Statement & Version) => unknown, kind?: string) => object} */
const column = (title, cell, kind) => ({ title, cell, kind });

/** @type {(title: string, name: "updated" | "deleted" | "inserted") => object} */
const counted = (title, name) => column(title, (row) => (row[name] ? number(row[name]) : ""), "number");

const WHEN = [column("Time", (row) => time(row.time)), column("By", author)];
const WHAT = [
  column("Collection", (row) => row.collection ?? row.collections?.join(", ")),
  column("Statement", (row) => <code>{row.shape}</code>, "text"),
];
const COUNTS = [counted("Updated", "updated"), counted("Deleted", "deleted"), counted("Inserted", "inserted")];
const VERSION = [
  column(
    "Write",
    ({ operation, fields }) => <span>{fields?.length ? `${operation} of ${fields.join(", ")}` : operation}</span>,
    "brief",
  ),
  column("Document", (row) => row.document !== undefined && <code>{preview(row.document, 400)}</code>, "text"),
];

/** @type {(asked: {scope: string, id: string, period: string}, signal: AbortSignal) => Promise<Listing>} */
async function load({ scope, id, period }, signal) {
  const ago = 60_000 * PERIODS[period];
  const since = ago ? doc({ $date: doc({ $numberLong: `${Date.now() - ago}` }) }) : undefined;
  return ask({ psdbHistory: scope || 1, since, id: id ? parseValue(id) : undefined, limit: LISTED_MAX }, signal);
}

/** @param {{listing: Listing, onChoose: (statement: Stamp) => void}} props */
function Lists({ listing: { enabled, statements, dropped, versions, gaps }, onChoose }) {
  const undo = column(
    "Undo",
    (row) =>
      row.statement && (
        <button aria-label={`Undo ${shortId(row)}`} onClick={() => onChoose(row)}>
          Undo…
        </button>
      ),
    "actions",
  );
  const empty = "The history has no such write.";
  return (
    <>
      {enabled === false && <p class="notice warning">The history is off. The overview shows how to turn it on.</p>}
      {statements && (
        <Table label="Statements" columns={[...WHEN, ...WHAT, ...COUNTS, undo]} rows={statements} empty={empty} />
      )}
      {versions && <Table label="Versions" columns={[...WHEN, ...VERSION, undo]} rows={versions} empty={empty} />}
      {dropped?.length ? (
        <>
          <h3>Dropped collections</h3>
          <Table label="Dropped collections" columns={[...WHEN, ...WHAT, undo]} rows={dropped} size={10} />
        </>
      ) : null}
      {gaps.slice(0, 5).map(({ collection, until }) => (
        <p class="muted">
          The history{collection && ` of ${collection}`} may lack writes up to {time(until)}.
        </p>
      ))}
    </>
  );
}

/** @param {{parameters: Record<string, string>}} props */
export function History({ parameters }) {
  const [scope, setScope] = useState(parameters.scope ?? "");
  const [id, setId] = useState("");
  const [asked, setAsked] = useState({ scope, id, period: "1 hour" });
  const [chosen, setChosen] = useState(/** @type {Statement | undefined} */ (undefined));
  const listing = useLoad((signal) => load(asked, signal), [asked]);
  const allowed = useMaySomewhere()("psdbUndo");
  const show = (period = asked.period) => setAsked({ scope: scope.trim(), id: id.trim(), period });
  /** @param {Event} event */
  function submit(event) {
    event.preventDefault();
    show();
  }
  function finish() {
    setChosen(undefined);
    listing.reload();
  }
  return (
    <Panel
      title="History"
      tools={<Choice label="Period" options={Object.keys(PERIODS)} value={asked.period} onChange={show} />}
    >
      <form class="row bottom" onSubmit={submit}>
        <TextField label="Database or collection" example="shop.orders" value={scope} onChange={setScope} />
        <TextField label="_id of one document" example="42" value={id} onChange={setId} />
        <button class="primary">Show</button>
      </form>
      <Loaded from={listing}>{(data) => <Lists listing={data} onChoose={setChosen} />}</Loaded>
      {chosen && <Undo statement={chosen} allowed={allowed} onDone={finish} onClose={() => setChosen(undefined)} />}
    </Panel>
  );
}
