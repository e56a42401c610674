// The balancer's outlook: how busy and how full the cluster is, whether more nodes would help, and when it will be balanced.

import { bytes, duration } from "../../format.js";
import { Panel } from "../../ui/parts.jsx";

/**
 * @typedef {{name: string, busy: ?number, full: ?number}} NodeOutlook
 * @typedef {{busy: ?number, full: ?number, nodes: NodeOutlook[], advice: string, isBalanced: boolean, bytesLeft: number,
 *   secondsLeft: ?number, notes: string[]}} Outlook
 */

/** @type {(share?: ?number) => string} */
export const percent = (share) => (typeof share === "number" ? `${Math.round(100 * share)}%` : "–");

/** @type {(outlook: Outlook | undefined, name: string) => NodeOutlook | undefined} */
export const outlookOfNode = (outlook, name) => outlook?.nodes.find((node) => node.name === name);

/**
 * Also names the node that uses most, because a mean hides one saturated node.
 * @param {{title: string, outlook: Outlook, field: "busy" | "full", resource: string}} props
 */
function Usage({ title, outlook, field, resource }) {
  const overall = outlook[field];
  if (overall === null) return <p>{title}: not measured yet</p>;
  const [most] = outlook.nodes
    .filter((node) => (node[field] ?? 0) >= overall + 0.01)
    .sort((a, b) => (b[field] ?? 0) - (a[field] ?? 0));
  return (
    <div>
      {title}: {percent(overall)} of {resource} <meter aria-label={title} value={overall} />
      {most && (
        <div class="muted">
          Most on {most.name}, with {percent(most[field])}
        </div>
      )}
    </div>
  );
}

/** @type {(outlook: Outlook, isBalancerOn: boolean) => string} */
const balanced = ({ isBalanced, bytesLeft, secondsLeft }, isBalancerOn) => {
  if (isBalanced) return isBalancerOn ? "yes" : "unknown, because the balancer is off";
  const copies = bytesLeft ? `, after copies of ${bytes(bytesLeft)}` : "";
  if (secondsLeft !== null) return `in about ${duration(1000 * Math.max(1, secondsLeft))}${copies}`;
  return copies ? `later${copies}` : "not yet";
};

/**
 * Shows nothing while the catalog has no primary.
 * @param {{health: {balancer: boolean, outlook?: Outlook}}} props
 */
export const Capacity = ({ health: { balancer, outlook } }) =>
  outlook && (
    <Panel title="Capacity">
      <strong>{outlook.advice.replace(/^./, (first) => first.toUpperCase())}.</strong>
      <div class="charts">
        <Usage title="Busy" outlook={outlook} field="busy" resource="the CPU time" />
        <Usage title="Full" outlook={outlook} field="full" resource="the usable disk space" />
        <p>Balanced: {balanced(outlook, balancer)}</p>
      </div>
      {outlook.notes
        .filter((note) => !outlook.advice.includes(note))
        .map((note) => (
          <p class="muted">{note}</p>
        ))}
    </Panel>
  );
