// Follows the changes of a collection. After a pause or a lost connection it continues at its token, so it misses none.
// Of the newest events, only the text of their rows is kept.

import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { batchOf, closeCursor, run } from "../../api.js";
import { preview } from "../../bson/print.js";
import { toPlain } from "../../bson/value.js";
import { count, time } from "../../format.js";
import { Badge, Failure, Panel, Pause, Table } from "../../ui/parts.jsx";

const ROWS_MAX = 200;
const BATCH_SIZE = 1000;
/** The pause between two batches, so that a busy collection leaves the page usable. */
const BATCH_PAUSE_MS = 100;
const RETRY_MS = 2000;
/** The server's errors after which a new cursor may work. */
const RESUMABLE = [
  "CursorNotFound",
  "ExceededTimeLimit",
  "HostUnreachable",
  "InterruptedAtShutdown",
  "LockTimeout",
  "NotWritablePrimary",
  "ShutdownInProgress",
];

/**
 * @typedef {{at: number, kind: string, key: string, change: string}} Row
 * @typedef {"opening" | "following" | "resuming" | "ended"} Phase
 * @typedef {{phase: Phase, events?: Map<string, any>[], error?: Error}} Report
 * @typedef {{db: string, collection: string}} Place
 */

const LEVELS = { opening: "unknown", following: "ok", resuming: "warning", ended: "unknown", paused: "unknown" };

/** @type {{title: string, kind?: string, cell: (row: Row) => import("preact").ComponentChildren}[]} */
const COLUMNS = [
  { title: "Time", cell: (row) => time(row.at) },
  { title: "Operation", cell: (row) => row.kind },
  { title: "Key", kind: "brief", cell: (row) => <code>{row.key}</code> },
  { title: "Change", kind: "text", cell: (row) => <code>{row.change}</code> },
];

/**
 * @param {Map<string, any>} event
 * @returns {Row}
 */
function rowOf(event) {
  const parts = [...(event.get("updateDescription") ?? [])];
  const update = new Map(parts.filter(([, part]) => (part.size ?? part.length) > 0));
  const change = event.get("fullDocument") ?? event.get("to") ?? (update.size ? update : undefined);
  const key = event.get("documentKey");
  return {
    at: toPlain(event.get("wallTime")),
    kind: event.get("operationType"),
    key: preview(key?.size === 1 ? key.get("_id") : key, 80),
    change: preview(change, 300),
  };
}

/**
 * Waits for this long, and then for as long as the tab is hidden.
 * @param {number} ms
 * @param {AbortSignal} signal
 */
async function rest(ms, signal) {
  await new Promise((resolve) => setTimeout(resolve, ms));
  if (!document.hidden) return;
  await new Promise((resolve) => {
    document.addEventListener("visibilitychange", resolve, { once: true, signal });
    signal.addEventListener("abort", resolve, { once: true });
  });
}

/**
 * Reads one cursor until the stream ends or fails.
 * @param {Place} place
 * @param {{current: unknown}} token The position after the last report.
 * @param {AbortSignal} signal
 * @param {(report: Report) => void} report
 */
async function readCursor({ db, collection }, token, signal, report) {
  const pipeline = [{ $changeStream: { startAfter: token.current } }];
  /** @type {object} */
  let command = { aggregate: collection, pipeline, cursor: {} };
  let cursor;
  try {
    for (;;) {
      const reply = await run(db, command, signal);
      const batch = batchOf(reply);
      cursor = batch.cursor;
      signal.throwIfAborted();
      token.current = reply.get("cursor").get("postBatchResumeToken");
      report({ phase: cursor ? "following" : "ended", events: batch.documents });
      if (!cursor) return;
      command = { getMore: cursor.id, collection, batchSize: BATCH_SIZE };
      await rest(BATCH_PAUSE_MS, signal);
    }
  } finally {
    closeCursor(cursor);
  }
}

/**
 * Opens cursors until the stream ends, or fails for good.
 * @param {Place} place
 * @param {{current: unknown}} token
 * @param {AbortSignal} signal
 * @param {(report: Report) => void} report
 */
async function follow(place, token, signal, report) {
  while (!signal.aborted) {
    try {
      return await readCursor(place, token, signal, report);
    } catch (failure) {
      if (signal.aborted) return;
      const error = /** @type {Error & {codeName?: string}} */ (failure);
      const isResumable = !error.codeName || RESUMABLE.includes(error.codeName);
      report({ phase: isResumable ? "resuming" : "ended", error });
      if (!isResumable) return;
      await rest(RETRY_MS, signal);
    }
  }
}

/**
 * The section "Live" of a collection.
 * @param {Place} place
 */
export function Live({ db, collection }) {
  const [paused, setPaused] = useState(false);
  const [round, setRound] = useState(0);
  const [{ phase, error }, setState] = useState(/** @type {Report} */ ({ phase: "opening" }));
  const [{ rows, total }, setSeen] = useState({ rows: /** @type {Row[]} */ ([]), total: 0 });
  const token = useRef(/** @type {unknown} */ (undefined));
  useLayoutEffect(() => {
    if (paused) return undefined;
    const controller = new AbortController();
    setState({ phase: "opening" });
    follow({ db, collection }, token, controller.signal, ({ events = [], ...state }) => {
      setState(state);
      const newest = events.slice(-ROWS_MAX).map(rowOf).reverse();
      setSeen((seen) => ({ rows: [...newest, ...seen.rows].slice(0, ROWS_MAX), total: seen.total + events.length }));
    });
    return () => controller.abort();
  }, [db, collection, paused, round]);
  function restart() {
    token.current = undefined;
    setRound(round + 1);
  }
  const shown = paused ? "paused" : phase;
  const tools = (
    <>
      <span class="muted">
        {count(total, "change")}
        {total > ROWS_MAX && `, of which these are the newest ${ROWS_MAX}`}
      </span>
      <span role="status">
        <Badge level={LEVELS[shown]}>{shown}</Badge>
      </span>
      {phase === "ended" ? (
        <button onClick={restart}>Follow from now</button>
      ) : (
        <Pause paused={paused} onChange={setPaused} />
      )}
    </>
  );
  return (
    <Panel title="Changes" tools={tools}>
      <Failure error={error} />
      <Table label="Events" columns={COLUMNS} rows={rows} size={25} empty="Nothing has changed yet." />
    </Panel>
  );
}
