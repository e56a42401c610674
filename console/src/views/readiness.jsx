// What stands between the cluster and production: the findings of `psdb doctor`.

import { admin } from "../api.js";
import { count } from "../format.js";
import { Badge, Loaded, Panel } from "../ui/parts.jsx";

/** @typedef {{check: string, state: string, message: string, remedy?: string}} Finding */
/** @typedef {{ready: boolean, summary: string, findings: Finding[]}} Report */
/** @typedef {{data?: Report, error?: Error}} Doctor */

const REFRESH_MS = 30_000;

/** @type {Record<string, [level: string, word: string]>} */
const STATES = {
  problem: ["critical", "problem"],
  warning: ["warning", "warning"],
  unknown: ["unknown", "not checked"],
  ok: ["ok", "passed"],
};

/** @type {(signal: AbortSignal) => Promise<Report>} */
export const loadReport = async (signal) => ({ ...(await admin({ psdbDoctor: 1 }, signal)), refreshMs: REFRESH_MS });

/** @param {Finding} finding */
const stands = ({ state }) => state !== "ok";

/**
 * The level and the words for a cluster that has no acute problem. It is "Healthy" only if all checks are known to pass.
 * @param {Doctor} doctor
 */
export function standing({ data, error }) {
  if (!data || error) return ["unknown", "Running"];
  const open = data.findings.filter(stands).length;
  return open ? ["warning", `Running, ${count(open, "finding")}`] : ["ok", "Healthy"];
}

/** @param {Finding} finding */
function line({ check, state, message, remedy }) {
  const [level, word] = STATES[state] ?? STATES.unknown;
  return (
    <div class="finding">
      <Badge level={level}>{word}</Badge>
      <p>
        <strong>{check}:</strong> {message}{" "}
        <span class="muted">{remedy?.split("`").map((part, at) => (at % 2 ? <code>{part}</code> : part))}</span>
      </p>
    </div>
  );
}

/** @param {Report} report */
function findings(report) {
  const passed = report.findings.filter((finding) => !stands(finding));
  return (
    <>
      {report.findings.filter(stands).map(line)}
      {passed.length > 0 && (
        <details>
          <summary>{count(passed.length, "check")} passed</summary>
          {passed.map(line)}
        </details>
      )}
    </>
  );
}

/** @param {{doctor: Doctor}} props */
export const Readiness = ({ doctor }) => (
  <Panel title="Ready for production?" tools={<code>psdb doctor</code>}>
    <Loaded from={doctor}>{findings}</Loaded>
  </Panel>
);
