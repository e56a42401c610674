// Editing one document. The editor gets the whole stored document, because a result may be old or have a projection.
// The user sees a diff before saving, and the document is only replaced if it is still the one that the editor got.

import { diffLines } from "diff";
import { useMemo, useState } from "preact/hooks";
import { readAll, run } from "../../api.js";
import { printLines } from "../../bson/print.js";
import { encode, isDocument, toNumber } from "../../bson/value.js";
import { count } from "../../format.js";
import { useLoad, useTask } from "../../hooks.js";
import { parseValue } from "../../shell/literal.js";
import { Dialog } from "../../ui/dialog.jsx";
import { Editor } from "../../ui/editor.jsx";
import { Failure, Loaded } from "../../ui/parts.jsx";

const CONTEXT_LINES = 3;
const same = (a, b) => encode(a) === encode(b);
const byId = (document) => ({ _id: { $eq: document.get("_id") } });

const exactly = (document) => ({ ...byId(document), $expr: { $eq: ["$$ROOT", { $literal: document }] } });
const withSameId = (db, collection, shown, signal) => readAll(db, { find: collection, filter: byId(shown) }, signal);

/** Several documents can have one `_id` if it is not the shard key. */
function storedAmong(found, shown) {
  if (!found.length) throw new Error("This document no longer exists.");
  const stored = found.length === 1 ? found[0] : found.find((each) => same(each, shown));
  if (!stored) throw new Error("Several documents have this _id. Find the document again, without a projection.");
  return stored;
}

const loadStored = async (db, collection, shown, signal) =>
  storedAmong(await withSameId(db, collection, shown, signal), shown);

/** The `stored` document of which `shown` is a copy or a part, and a `filter` that matches no other one. */
export async function loadDeletion(db, collection, shown, signal) {
  const found = await withSameId(db, collection, shown, signal);
  const stored = storedAmong(found, shown);
  if (found.length > 1) return { stored, filter: exactly(stored) };
  // A document could be taken for an operator.
  return { stored, filter: isDocument(stored.get("_id")) ? byId(stored) : { _id: stored.get("_id") } };
}

/** Returns whether the document was unchanged, and so was replaced. */
async function replace(db, collection, stored, edited) {
  // The filter makes the check atomic, but takes 1 and 1.0 for equal. Reading first also notices such a change.
  if (!same(await loadStored(db, collection, stored), stored)) return false;
  const q = exactly(stored);
  const reply = await run(db, { update: collection, updates: [{ q, u: edited, collation: { locale: "simple" } }] });
  return toNumber(reply.get("n")) === 1;
}

function parseEdited(text, stored) {
  const edited = parseValue(text);
  if (!isDocument(edited)) throw new Error("The text must be one document: {...}.");
  if (!same(edited.get("_id"), stored.get("_id"))) throw new Error("The _id of a document cannot change.");
  if (printLines(edited) === printLines(stored)) throw new Error("Nothing has changed.");
  return edited;
}

function DiffPart({ added, removed, value }) {
  const lines = value.replace(/\n$/, "").split("\n");
  if (added) return lines.map((line) => <ins class="ok">+{line}</ins>);
  if (removed) return lines.map((line) => <del class="critical">-{line}</del>);
  const hidden = lines.length - 2 * CONTEXT_LINES;
  if (hidden > 1) lines.splice(CONTEXT_LINES, hidden, `  … ${count(hidden, "unchanged line")}`);
  return lines.map((line) => <span> {line}</span>);
}

function Diff({ before, after }) {
  const parts = useMemo(() => diffLines(printLines(before), printLines(after)), [before, after]);
  return (
    <pre class="diff">
      {parts.map((part) => (
        <DiffPart {...part} />
      ))}
    </pre>
  );
}

const focus = (element) => element?.focus();

function Form({ stored, onSave }) {
  const [text, setText] = useState(() => printLines(stored));
  const [edited, setEdited] = useState();
  const task = useTask();
  const review = (current) => task.start(() => setEdited(parseEdited(current, stored)));
  return (
    <>
      {edited ? (
        <Diff before={stored} after={edited} />
      ) : (
        <Editor label="Document" focused value={text} onChange={setText} onSubmit={review} />
      )}
      <Failure error={task.error} />
      <div class="row end">
        {!edited && (
          <button class="primary" onClick={() => review(text)}>
            Review changes
          </button>
        )}
        {edited && (
          <button ref={focus} onClick={() => setEdited()}>
            Back
          </button>
        )}
        {edited && (
          <button class="primary" disabled={task.busy} onClick={() => task.start(() => onSave(edited))}>
            Save
          </button>
        )}
      </div>
    </>
  );
}

/** Edits the stored document of which `shown` is a copy or a part. */
export function EditDialog({ db, collection, shown, onSaved, onClose }) {
  const stored = useLoad((signal) => loadStored(db, collection, shown, signal), []);
  async function save(edited) {
    if (!(await replace(db, collection, stored.data, edited))) {
      throw new Error(
        "Somebody else has changed this document, so nothing was saved. Copy your changes, and open it again.",
      );
    }
    onSaved(edited);
    onClose();
  }
  return (
    <Dialog title={`Edit a document of ${db}.${collection}`} onClose={onClose}>
      <Loaded from={stored}>{(data) => <Form stored={data} onSave={save} />}</Loaded>
    </Dialog>
  );
}
