// What is running now, which queries have been slow, and how far change streams are.

import { useState } from "preact/hooks";
import { admin } from "../api.js";
import { preview, print, printLines } from "../bson/print.js";
import { duration, number, time } from "../format.js";
import { usePoll } from "../hooks.js";
import { useMay } from "../privileges.js";
import { Action, Dialog } from "../ui/dialog.jsx";
import { IndexAdvice } from "../ui/index-advice.jsx";
import { AdvisedShape, Client, PLAN, Statement } from "../ui/operation.jsx";
import { Loaded, Panel, Pause, Table } from "../ui/parts.jsx";
import { IndexBuilds } from "./index-builds.jsx";
import { ChangeStreams } from "./streams.jsx";

function EndOperation({ operation, onClose }) {
  const command = { killOp: 1, op: operation.opid };
  return (
    <Dialog title="End this operation?" onClose={onClose}>
      <Action
        about="Its client gets an error. What it has already committed stays."
        command={`db.adminCommand(${print(command)})`}
        verb="End operation"
        allowed
        isLocal
        perform={() => admin(command)}
        onDone={onClose}
      >
        <pre>{printLines(operation.command)}</pre>
      </Action>
    </Dialog>
  );
}

function Running() {
  const may = useMay();
  const [paused, setPaused] = useState(false);
  const [ending, setEnding] = useState();
  const running = usePoll((signal) => admin({ psdbOperations: 1 }, signal), [ending], paused);
  const columns = [
    { title: "Time", kind: "number", cell: (operation) => duration(operation.microsecs_running / 1000) },
    { title: "Command", kind: "text", cell: ({ ns, command }) => <Statement ns={ns} text={preview(command, 200)} /> },
    PLAN,
    { title: "Client", cell: (operation) => <Client operation={operation} /> },
    { title: "Node", cell: (operation) => operation.node },
    may("killop") && {
      title: "Actions",
      kind: "actions",
      cell: (operation) => operation.opid && <button onClick={() => setEnding(operation)}>End</button>,
    },
  ];
  return (
    <Panel title="Running now" tools={<Pause paused={paused} onChange={setPaused} />}>
      <Loaded from={running}>
        {({ operations }) => (
          <Table
            label="Operations"
            columns={columns}
            rows={operations.filter((operation) => !operation.isChangeStream)}
            rowKey={({ opid }) => opid}
            size={10}
            empty="Nothing is running at this moment."
          />
        )}
      </Loaded>
      {ending && <EndOperation operation={ending} onClose={() => setEnding()} />}
    </Panel>
  );
}

function SlowQueries() {
  const [advice, setAdvice] = useState();
  const slow = usePoll((signal) => admin({ psdbSlowQueries: 1 }, signal), []);
  const columns = [
    { title: "Shape", kind: "text", cell: (query) => <AdvisedShape query={query} onAdvice={setAdvice} /> },
    PLAN,
    { title: "Count", kind: "number", cell: (query) => number(query.count) },
    { title: "Total", kind: "number", cell: (query) => duration(query.totalMillis) },
    { title: "Mean", kind: "number", cell: (query) => duration(query.totalMillis / query.count) },
    { title: "Longest", kind: "number", cell: (query) => duration(query.maxMillis) },
    { title: "Last", kind: "number", cell: (query) => time(query.lastSeen) },
  ];
  return (
    <Panel
      title="Slow queries"
      tools={
        slow.data && (
          <span class="muted">
            Only executions of {duration(slow.data.slowMs)} or more. The view Queries counts all.
          </span>
        )
      }
    >
      <Loaded from={slow}>
        {({ queries }) => (
          <Table
            label="Shapes"
            columns={columns}
            rows={queries}
            rowKey={({ ns, shape }) => ns + shape}
            size={50}
            empty="No query has been slow."
          />
        )}
      </Loaded>
      {advice && (
        <Dialog title="Suggested index" onClose={() => setAdvice()}>
          <IndexAdvice {...advice} />
        </Dialog>
      )}
    </Panel>
  );
}

/** The view "Operations". */
export const Operations = ({ health }) => (
  <>
    <div class="running">
      <Running />
    </div>
    <IndexBuilds builds={health?.indexBuilds} />
    <SlowQueries />
    {health && <ChangeStreams nodes={health.nodes} />}
  </>
);
