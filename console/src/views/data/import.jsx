// Imports a file of JSON or JSON lines. The user sees what was found before anything is written. Any other file gets the
// command of `psdb import`, which knows more formats.

import { useState } from "preact/hooks";
import { run } from "../../api.js";
import { RawJson, toPlain } from "../../bson/value.js";
import { bytes, commandLine, count, number } from "../../format.js";
import { useLoad, useTask } from "../../hooks.js";
import { useMay } from "../../privileges.js";
import { FILE_BYTES_MAX, readDocuments } from "../../transfer/read.js";
import { Dialog } from "../../ui/dialog.jsx";
import { Copyable, Failure, Table, TextField } from "../../ui/parts.jsx";

/**
 * @import { Source } from "../../transfer/read.js"
 * @typedef {{line: number, reason: string}} Refusal
 * @typedef {{sent: number, inserted: number, refusals: Refusal[]}} Progress
 */

const BATCH_DOCUMENTS_MAX = 1000;
const BATCH_CHARACTERS_MAX = 500_000;
const PREVIEW_CHARACTERS = 400;

const REFUSAL_COLUMNS = [
  { title: "Line", kind: "number", cell: (/** @type {Refusal} */ { line }) => number(line) },
  { title: "Why it was refused", kind: "text", cell: (/** @type {Refusal} */ { reason }) => reason },
];

/** @type {(file: File) => Promise<Source[]>} */
async function read(file) {
  if (file.size > FILE_BYTES_MAX) throw new Error(`This file has more than ${bytes(FILE_BYTES_MAX)}.`);
  return readDocuments(new Uint8Array(await file.arrayBuffer()));
}

/** @type {(documents: Source[], start: number) => Source[]} */
function batchFrom(documents, start) {
  let characters = 0;
  return documents
    .slice(start, start + BATCH_DOCUMENTS_MAX)
    .filter(({ text }, index) => (characters += text.length) <= BATCH_CHARACTERS_MAX || index === 0);
}

/**
 * As in `psdb import`, a refused document does not stop the others.
 * @type {(db: string, collection: string, batch: Source[]) => Promise<{inserted: number, refusals: Refusal[]}>}
 */
async function insert(db, collection, batch) {
  const command = { insert: collection, documents: batch.map(({ text }) => new RawJson(text)), ordered: false };
  const reply = await run(db, command).catch((error) => {
    if (error.reply?.has("writeErrors") && !error.reply.has("writeConcernError")) return error.reply;
    const lines = `${number(batch[0].line)} to ${number(batch[batch.length - 1].line)}`;
    throw new Error(`The import has stopped at the documents of lines ${lines}. ${error.message}`);
  });
  /** @type {{n: number, writeErrors?: {index: number, errmsg: string}[]}} */
  const { n, writeErrors = [] } = toPlain(reply);
  return {
    inserted: n,
    refusals: writeErrors.map(({ index, errmsg }) => ({ line: batch[index].line, reason: errmsg })),
  };
}

/** @param {{documents: Source[]}} props */
function Found({ documents }) {
  const { text } = documents[0];
  return (
    <>
      <p>
        The file has <strong>{count(documents.length, "document")}</strong>. The first one:
      </p>
      <pre class="limited" tabIndex={0}>
        {text.length > PREVIEW_CHARACTERS ? `${text.slice(0, PREVIEW_CHARACTERS)}…` : text}
      </pre>
    </>
  );
}

/** @param {{progress: Progress, total: number, busy?: boolean}} props */
const Outcome = ({ progress: { sent, inserted, refusals }, total, busy }) => (
  <>
    {busy && <progress aria-label="Import" max={total} value={sent} />}
    <p class={`notice ${inserted === total ? "ok" : busy ? "unknown" : "warning"}`} role="status">
      Imported {number(inserted)} of {count(total, "document")}
      {refusals.length > 0 && `; ${number(refusals.length)} refused`}.{busy && " Closing this stops the import."}
    </p>
    {refusals.length > 0 && <Table label="Refused documents" columns={REFUSAL_COLUMNS} rows={refusals} size={5} />}
  </>
);

/**
 * `onImported` is called instead of `onClose` if anything may have been written.
 * @param {{db: string, collection?: string, onClose: () => void, onImported: (collection: string) => void}} props
 */
export function ImportDialog({ db, collection: current = "", onClose, onImported }) {
  const may = useMay();
  const task = useTask();
  const [file, setFile] = useState(/** @type {File | undefined} */ (undefined));
  const [collection, setCollection] = useState(current);
  const [progress, setProgress] = useState(/** @type {Progress | undefined} */ (undefined));
  const found = useLoad(async () => ({ file, documents: file && (await read(file)) }), [file]);
  const documents = found.data?.file === file ? found.data?.documents : undefined;
  const allowed = may("insert", db, collection);
  /** @param {File | undefined} chosen */
  function choose(chosen) {
    setFile(chosen);
    if (!collection && chosen) setCollection(chosen.name.replace(/\..*/, ""));
  }
  /** @param {Event} event */
  function start(event) {
    event.preventDefault();
    if (!documents || !allowed || progress) return;
    task.start(async (signal) => {
      /** @type {Progress} */
      const done = { sent: 0, inserted: 0, refusals: [] };
      setProgress(done);
      while (done.sent < documents.length && !signal.aborted) {
        const batch = batchFrom(documents, done.sent);
        const { inserted, refusals } = await insert(db, collection, batch);
        done.sent += batch.length;
        done.inserted += inserted;
        done.refusals.push(...refusals);
        setProgress({ ...done });
      }
    });
  }
  return (
    <Dialog title={`Import into ${db}`} onClose={progress ? () => onImported(collection) : onClose}>
      <form class="stack" onSubmit={start}>
        <p>Adds the documents of a file of JSON or JSON lines. The command below also reads CSV and larger files.</p>
        <fieldset class="row" disabled={Boolean(progress)}>
          <label class="grow">
            File
            <input type="file" onChange={(event) => choose(event.currentTarget.files?.[0])} />
          </label>
          <TextField label="Collection" required value={collection} onChange={setCollection} />
        </fieldset>
        {file && !documents && !found.error && <p class="muted">Checking the file…</p>}
        {found.error && (
          <p class="notice warning" role="alert">
            {found.error.message} Nothing was imported. Correct the file, or use this command:
          </p>
        )}
        {documents && !progress && <Found documents={documents} />}
        <Copyable
          text={commandLine(
            "psdb",
            "import",
            `${db}.${collection || "COLLECTION"}`,
            "--file",
            `./${file?.name ?? "FILE"}`,
          )}
        />
        {documents && progress && <Outcome progress={progress} total={documents.length} busy={task.busy} />}
        <Failure error={task.error} />
        {!progress && (
          <div class="row end">
            {!allowed && <span class="muted">Your roles do not allow this.</span>}
            <button class="primary" disabled={!documents || !allowed}>
              Import
            </button>
          </div>
        )}
      </form>
    </Dialog>
  );
}
