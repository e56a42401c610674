// The query box. It runs only a `find` by itself: the one with which a collection opens, and the last one again after a
// button has written. A statement that destroys something runs only after a question.

import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import { batchOf, closeCursor, nextBatch, run } from "../../api.js";
import { collectionPath } from "../../bson/print.js";
import { doc, isDocument } from "../../bson/value.js";
import { useTask } from "../../hooks.js";
import { link } from "../../route.js";
import { recall, remember } from "../../shell/history.js";
import { lossesOf } from "../../shell/losses.js";
import { explained } from "../../shell/methods.js";
import { parseStatement } from "../../shell/statement.js";
import { Dialog } from "../../ui/dialog.jsx";
import { Editor } from "../../ui/editor.jsx";
import { Copyable, Failure, Panel, Select } from "../../ui/parts.jsx";
import { Explanation, isExplanation } from "./explain.jsx";
import { LOSS_WARNING, Losses, realLosses } from "./losses.jsx";
import { FROM_ANY_COPY } from "./outage.jsx";
import { Results } from "./results.jsx";

/** A statement with a limit up to this gets all of its documents at once. */
const FIRST_BATCH_MAX = 5000;

const EXAMPLES = [
  'db.users.insertOne({name: "Ada", age: 36, born: ISODate("1815-12-10")})',
  "db.users.find({age: {$gt: 30}}).sort({age: -1}).limit(5)",
  "find users {age: {$gt: 30}} sort {age: -1} limit 5",
  '{name: "Ada"}',
  'db.users.aggregate([{$group: {_id: "$age", users: {$sum: 1}}}])',
  "use shop",
];

/** The documents to show for a reply without a cursor. */
function documentsOf(reply, field) {
  if (!field) return [new Map([...reply].filter(([name]) => name !== "$clusterTime" && name !== "operationTime"))];
  return [reply.get(field)].flat().map((value) => (isDocument(value) ? value : doc({ [field]: value })));
}

/** Whether it is a command of this name. Others may have a field with that name, as `split` has `find`. */
const is = (command, name) => command.keys().next().value === name;

async function execute({ db, command, field, format }, outage, signal) {
  const limit = command.get("limit");
  if (is(command, "find") && !command.has("batchSize"))
    command.set("batchSize", limit > 0 ? Math.min(limit, FIRST_BATCH_MAX) : 100);
  const started = performance.now();
  const sent = outage && !mayWrite(command) ? new Map([...command, ...doc(FROM_ANY_COPY)]) : command;
  const reply = await run(db, sent, signal);
  const content = reply.has("cursor") ? batchOf(reply) : { documents: documentsOf(reply, field) };
  return { db, command, reply, format, started, ms: performance.now() - started, ...content };
}

function mayWrite(command) {
  if (is(command, "aggregate"))
    return [command.get("pipeline")].flat().some((stage) => stage?.has?.("$out") || stage?.has?.("$merge"));
  return !["find", "count", "distinct", "explain"].some((name) => is(command, name));
}

/**
 * Runs statements, one at a time, and keeps the last result with its cursor. A statement that fails leaves no result.
 * `question` is a statement that waits for the user's consent.
 */
function useStatements({ db, collection, outage, onFind, onChange }) {
  const [result, setResult] = useState();
  const [question, setQuestion] = useState();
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
  async function show(request, signal) {
    const { command } = request;
    setResult();
    setResult(await execute(request, outage, signal));
    if (request.db === db && command.get("find") === collection) onFind(command.get("filter"));
    if (mayWrite(command)) onChange();
  }
  async function perform(text, explain, signal) {
    const parsed = parseStatement(text, collection);
    if (parsed.use) return location.assign(link("data", { db: parsed.use }));
    if (parsed.more) return more(signal);
    if (parsed.help) return setResult(parsed);
    const request = { ...(explain ? explained(parsed, "executionStats") : parsed), db: parsed.db ?? db };
    const losses = await realLosses(lossesOf(request.db, request.command), signal);
    return losses.length ? setQuestion({ text, request, losses }) : show(request, signal);
  }
  const submit = (text, explain) =>
    task.start((signal) =>
      perform(text, explain, signal).catch((error) => {
        if (!signal.aborted) setResult();
        throw error;
      }),
    );
  function answer(consents) {
    setQuestion();
    if (consents) task.start((signal) => show(question.request, signal));
  }
  const repeatFind = () =>
    !task.busy && result?.command && is(result.command, "find") && task.start((signal) => show(result, signal));
  const loadMore = () => task.busy || task.start(more);
  /** Without `saved`, the document is removed. */
  const replace = (old, ...saved) =>
    setResult((before) => ({
      ...before,
      documents: before.documents.flatMap((each) => (each === old ? saved : [each])),
    }));
  return { task, result, question, submit, answer, repeatFind, loadMore, replace };
}

/** The focus begins on "Close", so that another Enter destroys nothing. */
const Question = ({ text, losses, onAnswer }) => (
  <Dialog title="Run this statement?" onClose={() => onAnswer(false)}>
    <p>{LOSS_WARNING}</p>
    <Losses losses={losses} />
    <Copyable text={text} />
    <div class="row end">
      <button class="primary destroys" onClick={(event) => isDoubleClick(event) || onAnswer(true)}>
        Yes, run it
      </button>
    </div>
  </Dialog>
);

/** A double click must not run a write twice. */
const isDoubleClick = (event) => event.detail > 1;

const Help = () => (
  <Panel title="Examples">
    <p>
      The box takes one statement of <code>psdb shell</code>: a method call or plain words. A filter or a pipeline alone
      runs on the open collection.
    </p>
    {EXAMPLES.map((text) => (
      <Copyable text={text} />
    ))}
  </Panel>
);

/**
 * `series` has the options of a time series. `names` are for completion, and `writes` counts those of the buttons.
 * `onFind(filter)` is called after a `find` on the collection, `onRun` before a statement of the user, and
 * `onChange(outcome)` after anything that may have written.
 */
export function Query({ db, collection, series, names, outage, writes, mayChange, onFind, onRun, onChange }) {
  const opening = collection ? `db${collectionPath(collection)}.find({})` : "";
  const [text, setText] = useState(opening);
  const [preferred, setPreferred] = useState();
  const isUsed = useRef(false);
  const { task, result, question, submit, answer, repeatFind, loadMore, replace } = useStatements({
    db,
    collection,
    outage,
    onFind,
    onChange,
  });
  // The first statement may be waiting for a primary when the page learns that there is none.
  useLayoutEffect(() => {
    if (!isUsed.current && !result) submit(opening);
  }, [outage]);
  useLayoutEffect(() => {
    repeatFind();
  }, [writes]);
  function start(statement, explain) {
    isUsed.current = true;
    remember(db, statement);
    onRun();
    submit(statement, explain);
  }
  const Outcome = result?.help ? Help : result && isExplanation(result.reply) ? Explanation : Results;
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
          series={result.db === db && result.command?.get("find") === collection ? series : undefined}
          preferred={preferred}
          onPrefer={setPreferred}
          onMore={loadMore}
          onSaved={replace}
          onDeleted={(old, outcome) => {
            replace(old);
            onChange(outcome);
          }}
          {...{ mayChange, onChange }}
        />
      )}
      {question && <Question {...question} onAnswer={answer} />}
    </>
  );
}
