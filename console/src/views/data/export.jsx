// Saves the documents of a collection that match a filter as a file. The file is made in the page's memory, and is only
// offered when it is complete. It has one snapshot: another cursor can miss or repeat a document that is updated meanwhile.

import { useState } from "preact/hooks";
import { batchOf, closeCursor, nextBatch, run } from "../../api.js";
import { print } from "../../bson/print.js";
import { isDocument } from "../../bson/value.js";
import { bytes, commandLine, count } from "../../format.js";
import { useTask } from "../../hooks.js";
import { parseValue } from "../../shell/literal.js";
import { FORMATS } from "../../transfer/write.js";
import { Dialog } from "../../ui/dialog.jsx";
import { Choice, Copyable, Failure, TextField } from "../../ui/parts.jsx";

/** @import { Writer } from "../../transfer/write.js" */

const FILE_CHARACTERS_MAX = 128 * 2 ** 20;
/** How long the browser may take to begin a download. */
const DOWNLOAD_MS = 60_000;

/**
 * Gives the result of a `find` to a writer, and returns the number of its documents.
 * @param {string} db
 * @param {object} find
 * @param {Writer} writer
 * @param {(documents: number) => void} onProgress
 * @param {AbortSignal} signal
 */
async function collect(db, find, writer, onProgress, signal) {
  let [batch, total] = [batchOf(await run(db, find, signal)), 0];
  try {
    for (;;) {
      for (const document of batch.documents) {
        if (writer.add(document) > FILE_CHARACTERS_MAX)
          throw new Error(`The file would have more than ${bytes(FILE_CHARACTERS_MAX)}. Use the command above.`);
      }
      onProgress((total += batch.documents.length));
      if (!batch.cursor) return total;
      batch = await nextBatch(batch.cursor, signal);
    }
  } finally {
    closeCursor(batch.cursor);
  }
}

/** @type {(name: string, parts: Iterable<string>) => void} */
function download(name, parts) {
  const href = URL.createObjectURL(new Blob([...parts], { type: "application/octet-stream" }));
  Object.assign(document.createElement("a"), { href, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(href), DOWNLOAD_MS);
}

/**
 * `filter` is that of the last `find` in the query box.
 * @param {{db: string, collection: string, filter: unknown, onClose: () => void, onDone: (outcome: string) => void}} props
 */
export function ExportDialog({ db, collection, filter: initial, onClose, onDone }) {
  const task = useTask();
  const [format, setFormat] = useState("JSON lines");
  const [text, setText] = useState(print(initial) ?? "{}");
  const [read, setRead] = useState(0);
  const name = `${collection.replace(/^[-.]|[^\p{L}\p{N}_.-]/gu, "_")}.${FORMATS[format].extension}`;
  const filterText = text.trim() || "{}";
  const narrowing = filterText === "{}" ? [] : ["--filter", filterText];
  /** @param {AbortSignal} signal */
  async function save(signal) {
    const [filter, writer] = [parseValue(filterText), FORMATS[format].writer()];
    if (!isDocument(filter)) throw new Error("The filter must be a document: {...}.");
    setRead(0);
    const find = { find: collection, filter, readConcern: { level: "snapshot" } };
    const total = await collect(db, find, writer, setRead, signal).catch((error) => {
      if (!/^Snapshot/.test(error.codeName)) throw error;
      throw new Error(`Nothing was saved. Export again, or use the command above. ${error.message}`);
    });
    download(name, writer.finish());
    onDone(`Exported ${count(total, "document")} to ${name}.`);
  }
  /** @param {Event} event */
  function start(event) {
    event.preventDefault();
    task.start(save);
  }
  return (
    <Dialog title={`Export ${db}.${collection}`} onClose={onClose}>
      <form class="stack" onSubmit={start}>
        <TextField label="Filter" value={text} onChange={setText} />
        <Choice label="Format" options={Object.keys(FORMATS)} value={format} onChange={setFormat} />
        <p class="muted">
          {format === "CSV"
            ? "CSV has no types. Text that a spreadsheet would run as a formula gets an apostrophe before it."
            : "Extended JSON keeps the type of every value."}
        </p>
        <Copyable text={commandLine("psdb", "export", `${db}.${collection}`, ...narrowing, "--file", name)} />
        <Failure error={task.error} />
        <div class="row end">
          <span class="muted" role="status">
            {task.busy && `${count(read, "document")} so far`}
          </span>
          <button class="primary" disabled={task.busy}>
            Export
          </button>
        </div>
      </form>
    </Dialog>
  );
}
