// The open transactions, and the clients that wait for their documents.

import { useState } from "preact/hooks";
import { admin } from "../../api.js";
import { print } from "../../bson/print.js";
import { count, duration } from "../../format.js";
import { usePoll } from "../../hooks.js";
import { useMay } from "../../privileges.js";
import { Action, Dialog } from "../../ui/dialog.jsx";
import { Client, namesOf } from "../../ui/operation.jsx";
import { Badge, Loaded, Panel, Table } from "../../ui/parts.jsx";

/** @import { Column, Connection } from "../../ui/operation.jsx" */
/** @typedef {Connection & {node: ?string, count: number, waitedMicros: number, waiting: boolean}} Waiter */
/** @typedef {{timeOpenMicros: number, documentsWritten: number}} Details */
/** @typedef {Connection & {node: string, lsid: unknown, active: boolean, collections: string[], transaction: Details, waiters: Waiter[]}} Open */

const WAITERS_MAX = 5;

/** @param {Open} open */
const work = ({ transaction, collections, waiters }) => (
  <>
    {count(transaction.documentsWritten, "document")}
    {collections.length > 0 && ` in ${collections.join(", ")}`}
    {waiters.slice(0, WAITERS_MAX).map((waiter) => (
      <p class="advice">
        <Badge level={waiter.waiting ? "warning" : "unknown"}>{waiter.waiting ? "waits" : "has waited"}</Badge>{" "}
        {namesOf(waiter)} {waiter.client ?? "A client that has left"}
        {waiter.node && ` at ${waiter.node}`}: {count(waiter.count, "time")}, {duration(waiter.waitedMicros / 1000)}
      </p>
    ))}
    {waiters.length > WAITERS_MAX && <p class="advice">and {waiters.length - WAITERS_MAX} more</p>}
  </>
);

/** @param {{open: Open, onClose: () => void}} props */
function EndSession({ open, onClose }) {
  const command = { killSessions: [open.lsid] };
  return (
    <Dialog title="Abort this transaction?" onClose={onClose}>
      <Action
        about="This ends its session, with whichever transaction that has open by now. Its writes are discarded, and its client gets an error."
        command={`db.adminCommand(${print(command)})`}
        verb="Abort transaction"
        allowed
        isLocal
        perform={() => admin(command)}
        onDone={onClose}
      />
    </Dialog>
  );
}

/** Those that others wait for come first. */
export function Transactions() {
  const may = /** @type {(action: string) => boolean} */ (useMay());
  const [ending, setEnding] = useState(/** @type {Open | undefined} */ (undefined));
  const loaded = usePoll((signal) => admin({ psdbTransactions: 1 }, signal), [ending]);
  /** @type {(Column<Open> | false)[]} */
  const columns = [
    { title: "Open for", kind: "number", cell: (open) => duration(open.transaction.timeOpenMicros / 1000) },
    { title: "State", cell: (open) => (open.active ? "running" : "idle") },
    { title: "Written, and who waits for it", kind: "text", cell: work },
    { title: "Client", cell: (open) => <Client operation={open} /> },
    { title: "Node", cell: (open) => open.node },
    may("killAnySession") && {
      title: "Actions",
      kind: "actions",
      cell: (open) => <button onClick={() => setEnding(open)}>Abort</button>,
    },
  ];
  /** @param {{transactions: Open[]}} reply */
  const show = ({ transactions }) => (
    <Table
      label="Transactions"
      columns={columns}
      rows={transactions}
      rowKey={({ lsid }) => print(lsid)}
      size={5}
      empty="No transaction is open."
    />
  );
  return (
    <Panel title="Open transactions">
      <Loaded from={loaded}>{show}</Loaded>
      {ending && <EndSession open={ending} onClose={() => setEnding(undefined)} />}
    </Panel>
  );
}
