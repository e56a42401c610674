// The reply of `explain` in words.

import { preview, print, printLines } from "../../bson/print.js";
import { toPlain } from "../../bson/value.js";
import { count, duration } from "../../format.js";
import { IndexAdvice } from "../../ui/index-advice.jsx";
import { Panel } from "../../ui/parts.jsx";

const matching = ({ filter }) => (filter?.size ? `, and keeps those that match ${preview(filter)}` : "");
const scanned = ({ psdbColumns }) =>
  psdbColumns ? `the derived columns ${psdbColumns.paths.join(", ")}` : "the documents";
const projection = () => "Keeps only the requested fields.";

const STAGES = {
  COLLSCAN: (stage) => `Scans ${scanned(stage)} without an index${matching(stage)}.`,
  COUNT: () => "Counts them.",
  DELETE: () => "Would delete them.",
  EOF: () => "Reads nothing, because no document can match.",
  EXPRESS_IXSCAN: ({ indexName }) => `Looks up one key in the index ${indexName}.`,
  FETCH: (stage) => `Fetches the documents${matching(stage)}.`,
  IXSCAN: ({ indexName }) => `Searches the index ${indexName}.`,
  LIMIT: ({ limitAmount }) => `Stops after ${count(limitAmount, "document")}.`,
  PROJECTION_COVERED: () => "Takes the requested fields from the index, without the documents.",
  PROJECTION_DEFAULT: projection,
  PROJECTION_SIMPLE: projection,
  RECORD_STORE_FAST_COUNT: () => "Reads the stored number of documents.",
  SKIP: ({ skipAmount }) => `Skips ${count(skipAmount, "document")}.`,
  SORT: ({ sortPattern }) => `Sorts them by ${print(sortPattern)}, without the help of an index.`,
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

/** The part of a reply that has a plan, if any. A pipeline on one shard has it in its first stage. */
export const planOf = (reply) => (reply.has("queryPlanner") ? reply : reply.get("stages")?.[0]?.get("$cursor"));

/** Shows a result of the query box that has a plan. Shards with the same plan are described once. */
export function Explanation({ result: { db, command, reply }, onChange }) {
  const {
    queryPlanner,
    executionStats,
    suggestedIndex,
    stages = [],
  } = toPlain(new Map([...planOf(reply), ...reply]), ["filter", "key", "sortPattern"]);
  const plans = (queryPlanner.winningPlan.shards ?? [queryPlanner]).map(({ winningPlan }) => steps(winningPlan));
  const later = stages.slice(1).map((stage) => Object.keys(stage)[0]);
  const [collection] = (command.get("explain") instanceof Map ? command.get("explain") : command).values();
  return (
    <Panel title="How it runs">
      {executionStats && <p class="lead">{work(executionStats)}</p>}
      {[...Map.groupBy(plans, String).values()].map((equal) => (
        <div>
          {equal.length > 1 ? `Each of ${count(equal.length, "shard")}:` : "One shard:"}
          <ol>
            {equal[0].map((step) => (
              <li>{step}</li>
            ))}
          </ol>
        </div>
      ))}
      {plans.length > 1 && <p>The client's node merges the results of the shards.</p>}
      {later.length > 0 && <p>These documents then pass through {later.join(", ")}.</p>}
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
