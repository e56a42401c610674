// The cells that lists of operations, queries and transactions share.

import { splitNamespace } from "../api.js";
import { print } from "../bson/print.js";
import { Badge } from "./parts.jsx";

/**
 * @template Row
 * @typedef {{title: string, kind?: string, cell: (row: Row) => unknown}} Column
 */
/** @typedef {{key: Map<string, unknown>, cost: string}} SuggestedIndex */
/** @typedef {{db: string, collection: string, index: SuggestedIndex}} Advice */
/** @typedef {{ns: string, shape: string, planSummary?: string, suggestedIndex?: SuggestedIndex}} Query */
/** @typedef {{client?: string, appName?: string, effectiveUsers?: {user: string, db: string}[]}} Connection */

/** @type {Column<{planSummary?: string}>} */
export const PLAN = {
  title: "Plan",
  cell: ({ planSummary: plan }) =>
    plan === "COLLSCAN" ? <Badge level="warning">collection scan</Badge> : <code class="plan">{plan ?? "–"}</code>,
};

/** @param {{ns: string, text: string}} props */
export const Statement = ({ ns, text }) => (
  <>
    <strong>{ns}</strong>
    <br />
    <code>{text}</code>
  </>
);

/**
 * The application and the users of a connection.
 * @param {Connection} connection
 */
export const namesOf = ({ appName, effectiveUsers = [] }) =>
  [appName, ...effectiveUsers.map(({ user, db }) => `${user}@${db}`)].filter(Boolean).join(", ");

/** @param {{operation: Connection}} props */
export const Client = ({ operation }) => (
  <>
    {operation.client ?? "has left"}
    <br />
    <span class="muted">{namesOf(operation)}</span>
  </>
);

/**
 * A shape, with a button if an index would help it.
 * @param {{query: Query, onAdvice: (advice: Advice) => void}} props
 */
export function AdvisedShape({ query: { ns, shape, suggestedIndex: index }, onAdvice }) {
  const [db, collection] = splitNamespace(ns);
  return (
    <>
      <Statement ns={ns} text={shape} />
      {index && (
        <p class="advice">
          <button onClick={() => onAdvice({ db, collection, index })}>Index {print(index.key)} would help</button>{" "}
          {index.cost}
        </p>
      )}
    </>
  );
}
