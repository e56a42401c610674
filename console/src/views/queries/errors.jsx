// The errors that clients have got in a period, by collection and code.

import { admin } from "../../api.js";
import { count, number, time } from "../../format.js";
import { usePoll } from "../../hooks.js";
import { Loaded, Panel, Table } from "../../ui/parts.jsx";

/** @typedef {{ns: string, code: number, codeName: string, count: number, lastCommand: string, lastSeen: number}} Kind */

/** @type {import("../../ui/operation.jsx").Column<Kind>[]} */
const COLUMNS = [
  { title: "Count", kind: "number", cell: (kind) => number(kind.count) },
  { title: "Error", cell: ({ codeName, code }) => `${codeName} (${code})` },
  { title: "Collection", kind: "text", cell: ({ ns }) => ns || <span class="muted">not signed in</span> },
  { title: "Last command", cell: ({ lastCommand }) => <code>{lastCommand || "–"}</code> },
  { title: "Last", kind: "number", cell: ({ lastSeen }) => time(lastSeen) },
];

/** @param {{seconds: number}} props */
export function Errors({ seconds }) {
  const loaded = usePoll((signal) => admin({ psdbErrors: 1, seconds }, signal), [seconds]);
  /** @param {{errors: Kind[], others: number}} reply */
  const show = ({ errors, others }) => (
    <>
      <Table
        label="Errors"
        columns={COLUMNS}
        rows={errors}
        size={5}
        empty="No client has got an error in this period."
      />
      {others > 0 && <p class="muted">Also {count(others, "error")} of rarer kinds.</p>}
    </>
  );
  return (
    <Panel title="Errors">
      <Loaded from={loaded}>{show}</Loaded>
    </Panel>
  );
}
