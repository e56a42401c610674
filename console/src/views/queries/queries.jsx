// Why is it slow? The queries and errors of a period, the transactions that others wait for, and unused indexes.

import { useState } from "preact/hooks";
import { Choice } from "../../ui/parts.jsx";
import { Errors } from "./errors.jsx";
import { Shapes } from "./shapes.jsx";
import { Transactions } from "./transactions.jsx";
import { UnusedIndexes } from "./unused-indexes.jsx";

/** @type {Record<string, number>} */
const PERIODS = { "10 s": 10, "1 min": 60, "10 min": 600, "1 hour": 3600, "1 day": 86_400 };

/** The view "Queries". After a new index it shows the shortest period, because longer ones still have the old scans. */
export function Queries() {
  const [period, setPeriod] = useState("10 min");
  const [isAfterIndex, setAfterIndex] = useState(false);
  /** @param {string} chosen */
  function choose(chosen, isIndexed = false) {
    setPeriod(chosen);
    setAfterIndex(isIndexed);
  }
  return (
    <>
      <div class="row end">
        <span class="muted" role="status">
          {isAfterIndex && "The index was created. Longer periods still have the time before it."}
        </span>
        <Choice label="Period" options={Object.keys(PERIODS)} value={period} onChange={choose} />
      </div>
      <Shapes seconds={PERIODS[period]} onIndexed={() => choose("10 s", true)} />
      <Errors seconds={PERIODS[period]} />
      <Transactions />
      <UnusedIndexes />
    </>
  );
}
