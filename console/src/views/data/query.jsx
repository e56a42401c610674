// The query box. The only statement that it runs by itself is the `find` with which a collection opens.

import { useEffect, useLayoutEffect, useState } from "preact/hooks";
import { batchOf, closeCursor, nextBatch, run } from "../../api.js";
import { collectionPath } from "../../bson/print.js";
import { doc, isDocument } from "../../bson/value.js";
import { useTask } from "../../hooks.js";
import { link } from "../../route.js";
import { recall, remember } from "../../shell/history.js";
import { explained } from "../../shell/methods.js";
import { parseStatement } from "../../shell/statement.js";
import { Editor } from "../../ui/editor.jsx";
import { Copyable, Failure, Panel, Select } from "../../ui/parts.jsx";
import { Explanation, planOf } from "./explain.jsx";
import { Results } from "./results.jsx";

/** A statement with a limit up to this gets all of its documents at once. */
const FIRST_BATCH_MAX = 5000;

const EXAMPLES = [
  'db.users.insertOne({name: "Ada", age: 36, born: ISODate("1815-12-10")})',
  "db.users.find({age: {$gt: 30}}).sort({age: -1}).limit(5)",
  "find users {age: {$gt: 30}} sort {age: -1} limit 5",
  'db.users.aggregate([{$group: {_id: "$age", users: {$sum: 1}}}])',
  "use shop",
];

/** The documents to show for a reply without a cursor. */
function documentsOf(reply, field) {
  if (!field) return [new Map([...reply].filter(([name]) => name !== "$clusterTime" && name !== "operationTime"))];
  return [reply.get(field)].flat().map((value) => (isDocument(value) ? value : doc({ [field]: value })));
}

async function execute({ db, command, field, format }, signal) {
  const limit = command.get("limit");
  if (command.has("find") && !command.has("batchSize"))
    command.set("batchSize", limit > 0 ? Math.min(limit, FIRST_BATCH_MAX) : 100);
  const started = performance.now();
  const reply = await run(db, command, signal);
  const content = reply.has("cursor") ? batchOf(reply) : { documents: documentsOf(reply, field) };
  return { db, command, reply, format, started, ms: performance.now() - started, ...content };
}

function mayWrite(command) {
  if (command.has("aggregate"))
    return command.get("pipeline").some((stage) => stage.has("$out") || stage.has("$merge"));
  return !["find", "count", "distinct", "explain"].some((name) => command.has(name));
}

/** Runs statements, one at a time, and keeps the last result with its cursor. */
function useStatements(db, onChange) {
  const [result, setResult] = useState();
  const task = useTask();
  const cursor = result?.cursor;
  useEffect(() => () => closeCursor(cursor), [cursor]);
  async function more(signal) {
    if (!cursor) throw new Error("There are no more documents.");
    const batch = await nextBatch(cursor, signal);
    setResult((before) => ({
      ...before,
      documents: [...before.documents, ...batch.documents],
      cursor: batch.cursor && cursor,
    }));
  }
  async function perform(text, explain, signal) {
    const request = parseStatement(text);
    if (request.use) return location.assign(link("data", { db: request.use }));
    if (request.more) return more(signal);
    if (request.help) return setResult(request);
    const wanted = explain ? explained(request, "executionStats") : request;
    setResult();
    setResult(await execute({ ...wanted, db: wanted.db ?? db }, signal));
    if (mayWrite(wanted.command)) onChange();
  }
  const replace = (old, saved) =>
    setResult((before) => ({ ...before, documents: before.documents.map((each) => (each === old ? saved : each)) }));
  return { task, result, replace, submit: (text, explain) => task.start((signal) => perform(text, explain, signal)) };
}

/** A double click must not run a write twice. */
const isDoubleClick = (event) => event.detail > 1;

const Help = () => (
  <Panel title="Examples">
    <p>
      The box takes one statement of <code>psdb shell</code>: a method call or plain words.
    </p>
    {EXAMPLES.map((text) => (
      <Copyable text={text} />
    ))}
  </Panel>
);

/** `names` are for completion. `onChange` is called after a statement that may have written. */
export function Query({ db, collection, names, onChange }) {
  const opening = collection ? `db${collectionPath(collection)}.find({})` : "";
  const [text, setText] = useState(opening);
  const [preferred, setPreferred] = useState("Tree");
  const { task, result, replace, submit } = useStatements(db, onChange);
  useLayoutEffect(() => {
    submit(opening);
  }, []);
  function start(statement, explain) {
    remember(db, statement);
    submit(statement, explain);
  }
  const Outcome = result?.help ? Help : result && planOf(result.reply) ? Explanation : Results;
  return (
    <>
      <Editor label="Statement" value={text} names={names} onChange={setText} onSubmit={start} />
      <div class="row">
        <button class="primary" onClick={(event) => isDoubleClick(event) || start(text)}>
          Run
        </button>
        <button onClick={() => start(text, true)}>Explain</button>
        {task.busy && <button onClick={task.cancel}>Cancel</button>}
        <span class="muted grow">
          {task.busy ? "Running…" : <span class="keys">Ctrl+Enter runs, Ctrl+Space completes</span>}
        </span>
        {recall(db).length > 0 && (
          <Select label="History" all="History" options={recall(db)} onChange={(chosen) => setText(chosen ?? text)} />
        )}
      </div>
      <Failure error={task.error} />
      {result && (
        <Outcome
          key={result.started}
          result={result}
          preferred={preferred}
          onPrefer={setPreferred}
          onMore={() => task.busy || submit("it")}
          onSaved={replace}
          onChange={onChange}
        />
      )}
    </>
  );
}
