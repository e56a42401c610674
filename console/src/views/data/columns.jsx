// The columns that replicas have derived from a collection, because scans read the same fields again and again.

import { run } from "../../api.js";
import { toPlain } from "../../bson/value.js";
import { bytes, count } from "../../format.js";
import { usePoll } from "../../hooks.js";
import { Badge, Panel } from "../../ui/parts.jsx";
import { FROM_ANY_COPY } from "./outage.jsx";

/** @typedef {{state: string, paths: string[], size: number, shards: number, scans: number}} Derived */

const REFRESH_MS = 5000;

/**
 * Shows nothing without any. They come and go without a command, so it keeps asking.
 * @param {{db: string, collection: string}} props
 */
export function DerivedColumns({ db, collection }) {
  /** @type {(signal: AbortSignal) => Promise<{psdbColumns?: Derived}>} */
  const load = async (signal) => ({
    ...toPlain(await run(db, { collStats: collection, ...FROM_ANY_COPY }, signal)),
    refreshMs: REFRESH_MS,
  });
  const columns = usePoll(load, [db, collection]).data?.psdbColumns;
  return (
    columns && (
      <Panel
        title="Derived columns"
        tools={<Badge level={columns.state === "ready" ? "ok" : "unknown"}>{columns.state}</Badge>}
      >
        <code>{columns.paths.join(", ")}</code>
        <p class="muted">
          {bytes(columns.size)} in {count(columns.shards, "shard")}, used by {count(columns.scans, "scan")}. PSDB builds
          them for fields that scans read repeatedly, and drops them when they are no longer used.
        </p>
      </Panel>
    )
  );
}
