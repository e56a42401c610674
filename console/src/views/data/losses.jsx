// Says what a command will destroy, with the figures of this moment. A figure that the cluster does not give soon, or
// that the user may not see, is left out: the question never depends on it.

import { readAll, run } from "../../api.js";
import { preview } from "../../bson/print.js";
import { toPlain } from "../../bson/value.js";
import { bytes, count, number } from "../../format.js";
import { useLoad } from "../../hooks.js";

/** @import { Loss } from "../../shell/losses.js" */

const FIGURE_TIMEOUT_MS = 3000;
const NAMES_MAX = 12;
const LOSSES_MAX = 10;

/** @type {(db: string, command: object, signal: AbortSignal) => Promise<any>} */
const figures = (db, command, signal) =>
  run(db, command, AbortSignal.any([signal, AbortSignal.timeout(FIGURE_TIMEOUT_MS)])).then(toPlain, () => undefined);

/** @type {(db: string, name: string | undefined, signal: AbortSignal) => Promise<{name: string, type: string}[] | undefined>} */
function listed(db, name, signal) {
  const command = { listCollections: 1, filter: { name }, nameOnly: true, authorizedCollections: true };
  const limited = AbortSignal.any([signal, AbortSignal.timeout(FIGURE_TIMEOUT_MS)]);
  return readAll(db, command, limited).then(toPlain, () => undefined);
}

/** @type {(names: string[]) => string} */
const some = (names) =>
  names.slice(0, NAMES_MAX).join(", ") + (names.length > NAMES_MAX ? ` and ${names.length - NAMES_MAX} more` : "");

/** @type {(loss: Loss, signal: AbortSignal) => Promise<string | undefined>} */
async function contentsOf({ db, collection }, signal) {
  const [found] = (await listed(db, collection, signal)) ?? [undefined];
  if (found?.type === "view") return "It is a view: the documents that it shows stay.";
  const stats = await figures(db, { collStats: collection }, signal);
  if (stats?.count === undefined) return undefined;
  return `${count(stats.count, "document")} (${bytes(stats.size)}) and ${count(stats.nindexes, "index", "indexes")}.`;
}

/** @type {(loss: Loss, signal: AbortSignal) => Promise<string | undefined>} */
async function matchesOf({ db, collection, statement }, signal) {
  const matching = { count: collection, query: statement?.get("q"), collation: statement?.get("collation") };
  const [part, all] = await Promise.all([matching, { count: collection }].map((each) => figures(db, each, signal)));
  if (!part || !all) return undefined;
  const share = part.n > 1 && part.n === all.n ? "All" : `${number(part.n)} of`;
  return `${share} ${count(all.n, "document")}.`;
}

/** @type {(loss: Loss, signal: AbortSignal) => Promise<string | undefined>} */
async function collectionsOf({ db }, signal) {
  const [collections, stats] = await Promise.all([listed(db, undefined, signal), figures(db, { dbStats: 1 }, signal)]);
  if (!collections?.length) return collections && "It has no collections.";
  const size = stats ? ` with ${count(stats.objects, "document")} (${bytes(stats.dataSize)})` : "";
  return `${count(collections.length, "collection")}${size}: ${some(collections.map(({ name }) => name))}.`;
}

/** @type {(loss: Loss) => string} */
function subjectOf({ kind, db, collection, statement, which }) {
  const [name, filter] = [`${db}.${collection}`, statement?.get("q")];
  const index = typeof which === "string" ? which : preview(which);
  return {
    database: `The database ${db}`,
    collection: `The collection ${name}`,
    replaced: `The present contents of ${name}`,
    documents: filter?.size ? `The documents of ${name} that match ${preview(filter)}` : `Every document of ${name}`,
    values: `The values that the update replaces in every document of ${name}`,
    oldest: `The documents of ${name} that exceed the new limit, now and later`,
    indexes: which === "*" ? `Every index of ${name} except _id_` : `The index ${index} of ${name}`,
    access: `${which} of the database ${db}`,
    history: `The history of ${name}, with all old values`,
    undone: "What the chosen statements have written. The view History shows a preview",
  }[kind];
}

/** @type {Partial<Record<Loss["kind"], typeof contentsOf>>} */
const DETAILS = {
  database: collectionsOf,
  collection: contentsOf,
  replaced: contentsOf,
  documents: matchesOf,
  values: matchesOf,
};

/**
 * Leaves out the replacement of a collection that does not exist.
 * @type {(losses: Loss[], signal: AbortSignal) => Promise<Loss[]>}
 */
export async function realLosses(losses, signal) {
  const real = [];
  for (const loss of losses) {
    if (loss.kind !== "replaced" || (await listed(loss.db, loss.collection, signal))?.length !== 0) real.push(loss);
  }
  signal.throwIfAborted();
  return real;
}

/** @param {{loss: Loss}} props */
function Item({ loss }) {
  const { data } = useLoad(async (signal) => ({ text: await DETAILS[loss.kind]?.(loss, signal) }), []);
  return (
    <li>
      <strong>{subjectOf(loss)}</strong>
      <div>{data ? data.text : "Counting…"}</div>
    </li>
  );
}

/** @param {{losses: Loss[]}} props */
export const Losses = ({ losses }) => (
  <ul class="notice critical losses" aria-label="What will be lost">
    {losses.slice(0, LOSSES_MAX).map((loss) => (
      <Item loss={loss} />
    ))}
    {losses.length > LOSSES_MAX && <li>And {count(losses.length - LOSSES_MAX, "more change")} of this kind.</li>}
  </ul>
);

/** The sentence above a list of losses. */
export const LOSS_WARNING = "What the history does not keep cannot be brought back. This removes:";
