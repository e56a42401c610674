// The page of one node: where it is, what it runs, and what it has.

import { bytes, count, duration, number, time } from "../../format.js";
import { useMay } from "../../privileges.js";
import { link } from "../../route.js";
import { Panel } from "../../ui/parts.jsx";

/**
 * A node in the reply of `psdbHealth`. One that is down has only what the catalog knows of it.
 * @typedef {object} Node
 * @property {string} name
 * @property {string} listen
 * @property {string} [peer]
 * @property {string} [admin]
 * @property {Record<string, string>} [labels]
 * @property {boolean} up
 * @property {boolean} storage
 * @property {boolean} [witness]
 * @property {number} [witnesses]
 * @property {{bytes: number, bytesMax: number, entries: number, entriesMax: number}} [witnessLog]
 * @property {number} replicas
 * @property {number} primaries
 * @property {?number} [dataBytes]
 * @property {number} [since]
 * @property {string} [reason]
 * @property {string} [version]
 * @property {number} [pid]
 * @property {number} [uptimeSeconds]
 * @property {number} [residentBytes]
 * @property {number} [diskFreeBytes]
 * @property {string[]} [warnings]
 */

/** @type {(address?: string) => boolean} */
const isLoopback = (address = "") => /^(127\.|localhost|\[::1\])/.test(address);

/**
 * The address of a node's console, if this browser may be able to reach it.
 * @type {(node: Node) => string | undefined}
 */
export function consoleAddress({ admin, listen }) {
  const address = admin?.replace(/^(0\.0\.0\.0|\[::\])/, listen.replace(/:\d+$/, ""));
  return isLoopback(address) && !isLoopback(location.host) ? undefined : address;
}

/**
 * The role of a node that gets no copies.
 * @type {(node: Node) => string | false}
 */
export const limitedRole = ({ storage, witness }) => !storage && (witness ? "Witness only" : "Router only");

/**
 * The numbers of a node's copies, primaries and witnesses. Empty if it has none, and gets no copies.
 * @type {(node: Node) => string}
 */
export const holdings = ({ storage, replicas, primaries, witnesses }) =>
  [
    (storage || replicas) && `${count(replicas, "replica")}, ${count(primaries, "primary", "primaries")}`,
    witnesses && count(witnesses, "witness", "witnesses"),
  ]
    .filter(Boolean)
    .join(", ");

/**
 * Leaves out the facts without a value.
 * @param {{title: string, facts: Record<string, import("preact").ComponentChildren>}} props
 */
const Facts = ({ title, facts }) => (
  <Panel title={title}>
    <dl>
      {Object.entries(facts)
        .filter(([, value]) => value)
        .map(([name, value]) => (
          <div>
            <dt>{name}</dt>
            <dd>{value}</dd>
          </div>
        ))}
    </dl>
  </Panel>
);

/** @param {{node: Node}} props */
export function NodeFacts({ node }) {
  const may = useMay();
  const { up, uptimeSeconds = NaN, witnessLog: log } = node;
  const address = consoleAddress(node);
  const addresses = {
    "For clients": node.listen,
    "For other nodes": node.peer,
    "Console and metrics": up && address ? <a href={`//${address}/`}>{address}</a> : node.admin,
    Labels: Object.entries(node.labels ?? {})
      .map((label) => label.join("="))
      .join(", "),
  };
  const process = up
    ? {
        Version: node.version,
        "Up for": duration(1000 * uptimeSeconds),
        Memory: bytes(node.residentBytes),
        "Process id": node.pid,
        Log: may("getLog") && <a href={link("log", { node: node.name })}>Recent entries</a>,
      }
    : { "No answer since": time(node.since), Reason: node.reason };
  const data = {
    Role: limitedRole(node),
    Shards: holdings(node),
    "Size of their documents": bytes(node.dataBytes),
    "Log of witnesses":
      log &&
      `${bytes(log.bytes)} of ${bytes(log.bytesMax)}, ${number(log.entries)} of ${number(log.entriesMax)} entries`,
    "Free disk space": up && bytes(node.diskFreeBytes),
  };
  return (
    <>
      {node.warnings?.map((warning) => (
        <p class="notice warning">{warning}</p>
      ))}
      <div class="charts">
        <Facts title="Addresses" facts={addresses} />
        <Facts title="Process" facts={process} />
        <Facts title="Data" facts={data} />
      </div>
    </>
  );
}
