// Which shard key fits a collection, as `psdb reshard --suggest` shows it.

import { admin, splitNamespace } from "../../api.js";
import { count, number } from "../../format.js";
import { useLoad } from "../../hooks.js";
import { useMay } from "../../privileges.js";
import { Action, Dialog } from "../../ui/dialog.jsx";
import { Loaded, Table } from "../../ui/parts.jsx";
import { reshard } from "./actions.jsx";

/**
 * @typedef {object} Candidate
 * @property {string} keyText
 * @property {boolean} present
 * @property {number} oneShardShare
 * @property {number} distinctValues
 * @property {number} mostFrequentShare
 * @property {number} missingShare
 * @property {number} arrayShare
 * @property {number} movingWrites
 * @property {string[]} drawbacks
 * @property {{shape: string, reason: string}[]} forbiddenWrites
 */

/**
 * @typedef {object} Report
 * @property {string} summary
 * @property {{keyText: string, uniqueIds: boolean, command: string}} [suggestion]
 * @property {number} operations
 * @property {number} unrecordedOperations
 * @property {number} sampledDocuments
 * @property {Candidate[]} candidates
 */

/** @param {number} share */
const percent = (share) => `${(100 * share).toFixed(1)}%`;

/** @type {{title: string, kind: string, cell: (candidate: Candidate) => import("preact").ComponentChildren}[]} */
const COLUMNS = [
  {
    title: "Key",
    kind: "text",
    cell: ({ keyText, present }) => (
      <>
        <code>{keyText}</code> {present && <span class="muted">present</span>}
      </>
    ),
  },
  { title: "To one shard", kind: "number", cell: (each) => percent(each.oneShardShare) },
  { title: "Values", kind: "number", cell: (each) => number(each.distinctValues) },
  { title: "Most frequent", kind: "number", cell: (each) => percent(each.mostFrequentShare) },
  { title: "Missing", kind: "number", cell: (each) => percent(each.missingShare) },
  { title: "Arrays", kind: "number", cell: (each) => percent(each.arrayShare) },
];

/** @param {Candidate} candidate */
function objections({ keyText, drawbacks, forbiddenWrites, movingWrites }) {
  const moving = `${number(movingWrites)} of the observed writes set it, and each change takes a transaction`;
  const all = movingWrites ? [...drawbacks, moving] : drawbacks;
  return (
    all.length > 0 && (
      <div>
        <code>{keyText}</code>: {all.join("; ")}.
        {forbiddenWrites.map(({ shape, reason }) => (
          <p class="muted">
            <code>{shape}</code> {reason}.
          </p>
        ))}
      </div>
    )
  );
}

/**
 * Compares shard keys, and offers the reshard to the best one.
 * @param {{collection: {name: string}, onClose: () => void}} props
 */
export function KeyAdviceDialog({ collection: { name }, onClose }) {
  const may = useMay();
  const [db, collection] = splitNamespace(name);
  const report = useLoad((signal) => admin({ psdbSuggestShardKey: name }, signal), [name]);
  /** @param {Report} report */
  const show = ({ summary, suggestion, operations, unrecordedOperations, sampledDocuments, candidates }) => (
    <>
      <p>
        <strong>{summary}</strong>
      </p>
      <p class="muted">
        From {count(operations, "operation")} of the last day, and a sample of {count(sampledDocuments, "document")}.
        {unrecordedOperations > 0 &&
          ` There were too many shapes to keep: this is without ${count(unrecordedOperations, "operation")} of all collections.`}
      </p>
      {operations > 0 && sampledDocuments > 0 && <Table label="Candidates" columns={COLUMNS} rows={candidates} />}
      {candidates.map(objections)}
      {suggestion && (
        <Action
          about="Clients continue to work. A new key copies all documents, which need their disk space twice until the end."
          command={suggestion.command}
          verb="Reshard"
          allowed={may("reshardCollection", db, collection)}
          perform={() => reshard(name, suggestion.keyText, suggestion.uniqueIds ? { uniqueIds: true } : {})}
          onDone={onClose}
        />
      )}
    </>
  );
  return (
    <Dialog title={`Shard key for ${name}`} onClose={onClose}>
      <Loaded from={report}>{show}</Loaded>
    </Dialog>
  );
}
