// The reply of `explain` in words, and the stages of a pipeline with their documents and their time.

import { preview, print, printLines } from "../../bson/print.js";
import { toNumber, toPlain } from "../../bson/value.js";
import { count, duration, number } from "../../format.js";
import { IndexAdvice } from "../../ui/index-advice.jsx";
import { Bar, hue, Panel, Table } from "../../ui/parts.jsx";

const matching = ({ filter }) => (filter?.size ? `, and keeps those that match ${preview(filter)}` : "");
const scanned = ({ psdbColumns }) =>
  psdbColumns ? `the derived columns ${psdbColumns.paths.join(", ")}` : "the documents";
const projection = () => "Keeps only the requested fields.";

const STAGES = {
  COLLSCAN: (stage) => `Scans ${scanned(stage)} without an index${matching(stage)}.`,
  COUNT: () => "Counts them.",
  DELETE: () => "Would delete them.",
  DISTINCT_SCAN: ({ indexName }) => `Takes one key for each value from the index ${indexName}.`,
  EOF: () => "Reads nothing, because no document can match.",
  EXPRESS_IXSCAN: ({ indexName }) => `Looks up one key in the index ${indexName}.`,
  FETCH: (stage) => `Fetches the documents${matching(stage)}.`,
  IXSCAN: ({ indexName }) => `Searches the index ${indexName}.`,
  LIMIT: ({ limitAmount }) => `Stops after ${count(limitAmount, "document")}.`,
  MULTI_ITERATOR: () => "Picks documents at random.",
  OR: () => "Combines what these searches have found.",
  PROJECTION_COVERED: () => "Takes the requested fields from the index, without the documents.",
  PROJECTION_DEFAULT: projection,
  PROJECTION_SIMPLE: projection,
  RECORD_STORE_FAST_COUNT: () => "Reads the stored number of documents.",
  SKIP: ({ skipAmount }) => `Skips ${count(skipAmount, "document")}.`,
  SORT: ({ sortPattern, limitAmount }) =>
    `Sorts them by ${print(sortPattern)}, without the help of an index` +
    `${limitAmount ? `, and keeps the first ${number(limitAmount)}` : ""}.`,
  UPDATE: () => "Would update them.",
};

/** A sentence for each stage of a plan, in the order of execution. */
function steps(stage) {
  const inputs = stage.inputStages ?? (stage.inputStage ? [stage.inputStage] : []);
  return [...inputs.flatMap(steps), STAGES[stage.stage]?.(stage) ?? `Runs the stage ${stage.stage}.`];
}

const work = (stats) =>
  `It reads ${count(stats.totalDocsExamined, "document")} and ${count(stats.totalKeysExamined, "index key")} ` +
  `to return ${count(stats.nReturned, "document")}, in ${duration(stats.executionTimeMillis)}.`;

/** A sentence for an entry of `psdbSearches` whose index exists. The reply has a warning about the others. */
function searched({ stage, namespace, indexName, status, numDocs, shards, isExact }) {
  const facts = [status?.toLowerCase(), numDocs !== undefined && count(numDocs, "document"), count(shards, "shard")];
  const index = `the search index ${indexName} of ${namespace} (${facts.filter(Boolean).join(", ")})`;
  if (stage === "COLLSCAN") return `Compares the vectors of all documents, without the help of ${index}.`;
  if (isExact === undefined) return `Searches ${index}.`;
  return isExact ? `Compares all vectors in ${index}.` : `Finds approximately the nearest vectors in ${index}.`;
}

/** How the shards find the documents. Shards with the same plan are described once. */
function Read({ queryPlanner }) {
  const plans = (queryPlanner.winningPlan.shards ?? [queryPlanner]).map(({ winningPlan }) => steps(winningPlan));
  return [...Map.groupBy(plans, String).values()].map((equal) => (
    <div>
      {equal.length > 1 ? `Each of ${count(equal.length, "shard")}:` : "One shard:"}
      <ol>
        {equal[0].map((step) => (
          <li>{step}</li>
        ))}
      </ol>
    </div>
  ));
}

/** The time in a reply includes the earlier stages. The table has that of each stage alone. */
function Stages({ stages, queryPlanner }) {
  const times = stages.map((stage) => toNumber(stage.get("executionTimeMillisEstimate")));
  const rows = stages.map((stage, position) => {
    const [[name, argument]] = stage;
    const before = times.slice(0, position).findLast(Number.isFinite) ?? 0;
    return { name, argument, documents: toNumber(stage.get("nReturned")), before, ms: times[position] - before };
  });
  const whole = times.findLast(Number.isFinite);
  const what = ({ name, argument }) =>
    name === "$cursor" ? <Read queryPlanner={queryPlanner} /> : <code>{preview(argument, 200)}</code>;
  const share = ({ before, ms }) => <Bar parts={[{ share: before / whole }, { share: ms / whole, tone: hue(0) }]} />;
  const figures = [
    { title: "Returns", kind: "number", cell: ({ documents }) => number(documents) },
    { title: "Time", kind: "number", cell: ({ ms }) => (ms === 0 ? "< 1 ms" : duration(ms)) },
    { title: "Part of the time", cell: share },
  ];
  const columns = [
    { title: "Stage", cell: ({ name }) => <strong>{name === "$cursor" ? "Read" : name}</strong> },
    { title: "What it does", kind: "text", cell: what },
    ...(whole === undefined ? [] : figures),
  ];
  return <Table label="Stages" columns={columns} rows={rows} />;
}

/** Whether a reply is that of an `explain`. */
export const isExplanation = (reply) => reply.has("queryPlanner") || Array.isArray(reply.get("stages"));

/** Shows a result of the query box that is an explanation. */
export function Explanation({ result: { db, command, reply }, onChange }) {
  const stages = reply.get("stages");
  // A pipeline has the plan of its read in its first stage.
  const fields = new Map([...(stages?.[0]?.get("$cursor") ?? []), ...reply]);
  const exact = ["filter", "key", "sortPattern", "stages"];
  const { queryPlanner, executionStats, suggestedIndex, psdbSearches = [], warning } = toPlain(fields, exact);
  const [collection] = (command.get("explain") instanceof Map ? command.get("explain") : command).values();
  const failure = executionStats?.errorMessage;
  return (
    <Panel title="How it runs">
      {executionStats && !failure && <p class="lead">{work(executionStats)}</p>}
      {failure && <p class="notice critical">The statement fails: {failure}</p>}
      {warning && <p class="notice warning">{warning}</p>}
      {psdbSearches.map((search) => search.stage !== "EOF" && <p>{searched(search)}</p>)}
      {stages ? <Stages {...{ stages, queryPlanner }} /> : <Read queryPlanner={queryPlanner} />}
      {queryPlanner?.winningPlan.shards?.length > 1 && <p>The client's node merges the results of the shards.</p>}
      {suggestedIndex && (
        <div class="notice hue-0">
          <IndexAdvice db={db} collection={collection} index={suggestedIndex} onCreated={onChange} />
        </div>
      )}
      <details>
        <summary>The whole reply</summary>
        <pre>{printLines(reply)}</pre>
      </details>
    </Panel>
  );
}
