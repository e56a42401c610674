// The entry of the console: the session, the bar at the top, and the list of views.

import { render } from "preact";
import { useEffect, useErrorBoundary } from "preact/hooks";
import { admin, readSession, sessionEvents, signOut } from "./api.js";
import { time } from "./format.js";
import { useEvent, useLoad, usePoll } from "./hooks.js";
import { Majority } from "./majority.js";
import { Privileges, useMay, useMaySomewhere } from "./privileges.js";
import { link, useRoute } from "./route.js";
import { clearHistory } from "./shell/history.js";
import { LateFailure } from "./ui/dialog.jsx";
import { Badge, Empty, Failure, Loaded } from "./ui/parts.jsx";
import { ThemeButton } from "./ui/theme.jsx";
import { Cluster } from "./views/cluster/cluster.jsx";
import { consoleAddress } from "./views/cluster/node.jsx";
import { History } from "./views/history/history.jsx";
import { Log } from "./views/log.jsx";
import { Operations } from "./views/operations.jsx";
import { Overview } from "./views/overview.jsx";
import { Queries } from "./views/queries/queries.jsx";
import { loadReport, standing } from "./views/readiness.jsx";
import { SignIn } from "./views/sign-in.jsx";

/** Each view gets `health`, the reply of `psdbHealth`, the findings of the `doctor`, and the `parameters` of the address. */
const VIEWS = [
  { name: "overview", title: "Overview", View: Overview, needs: "listShards" },
  { name: "cluster", title: "Cluster", View: Cluster, needs: "listShards", shards: true },
  { name: "data", title: "Data", View: LazyData },
  { name: "history", title: "History", View: History, needsSomewhere: "psdbHistory" },
  { name: "queries", title: "Queries", View: Queries, needs: "inprog" },
  { name: "operations", title: "Operations", View: Operations, needs: "inprog" },
  { name: "log", title: "Log", View: Log, needs: "getLog" },
];

const LEVELS = { warning: "Needs attention", critical: "Critical", unknown: "No answer" };

/** The editor and the parser are most of the code. They are initialised when they are first needed. */
function LazyData(props) {
  const loaded = useLoad(() => import("./views/data/data.jsx"), []);
  return <Loaded from={loaded}>{({ Data }) => <Data {...props} />}</Loaded>;
}

function Top({ children }) {
  return (
    <header class="top">
      <span class="brand">
        <img src="icon.svg" alt="" />
        PSDB
      </span>
      {children}
      <ThemeButton />
    </header>
  );
}

/** Keeps the addresses of nodes that no longer answer: it may be the page's own node that is cut off. */
async function loadHealth(shards, signal, previous) {
  const health = await admin({ psdbHealth: 1, shards }, signal);
  for (const node of health.nodes) node.admin ??= previous?.nodes.find(({ name }) => name === node.name)?.admin;
  return health;
}

/** Says that the page shows an old state, and leads to the consoles of other nodes. */
function Disconnected({ error, health }) {
  const others = health?.nodes.filter((node) => consoleAddress(node) && node.name !== health.answeredBy) ?? [];
  return (
    <div class="notice critical" role="alert">
      <strong>{error.message}</strong> {health && `This is the state of ${time(health.now)}.`}
      {others.length > 0 && " Every node shows the whole cluster:"}
      {others
        .toSorted((a, b) => b.up - a.up)
        .slice(0, 8)
        .map((node) => (
          <>
            {" "}
            <a href={`//${consoleAddress(node)}/${location.hash}`}>{node.name}</a>
          </>
        ))}
    </div>
  );
}

/** A view that fails leaves the others usable. */
function Guarded({ children }) {
  const [error] = useErrorBoundary(reportError);
  return error ? <Failure error={error} /> : children;
}

function Console({ user, onSignOut }) {
  const [may, maySomewhere] = [useMay(), useMaySomewhere()];
  const route = useRoute();
  const allowed = VIEWS.filter(({ needs, needsSomewhere }) =>
    needsSomewhere ? maySomewhere(needsSomewhere) : !needs || may(needs),
  );
  const view = VIEWS.find(({ name }) => name === route.view) ?? allowed[0];
  const { shards } = view;
  const { data: health, error } = usePoll(
    (signal, previous) => loadHealth(shards, signal, previous),
    [shards],
    !may("listShards"),
  );
  const level = error ? "unknown" : health?.level;
  const doctor = usePoll(loadReport, [level], !level);
  const [tone, words] = level === "ok" ? standing(doctor) : [level, LEVELS[level]];
  useEffect(() => {
    document.title = [LEVELS[level], view.title, health?.cluster, "PSDB"].filter(Boolean).join(" · ");
  });
  return (
    <Majority.Provider value={health?.hasMajority !== false}>
      <Top>
        <nav aria-label="Views">
          {allowed.map(({ name, title }) => (
            <a href={link(name)} aria-current={name === view.name && "page"}>
              {title}
            </a>
          ))}
        </nav>
        {level && <Badge level={tone}>{words}</Badge>}
        {user && <span class="muted user">{user}</span>}
        {user && <button onClick={onSignOut}>Sign out</button>}
      </Top>
      <main class="stack">
        <h1 class="unseen">{view.title}</h1>
        {error && <Disconnected error={error} health={health} />}
        <LateFailure />
        <Guarded key={view.name}>
          {allowed.includes(view) ? (
            <view.View health={health && { ...health, level }} doctor={doctor} parameters={route.parameters} />
          ) : (
            <Empty>
              Your roles do not allow this view.{" "}
              {view.needsSomewhere ? "The role dbOwner does." : "The role clusterMonitor does."}
            </Empty>
          )}
        </Guarded>
      </main>
    </Majority.Provider>
  );
}

function App() {
  const { data: session, error, reload } = useLoad(readSession, []);
  useEvent(sessionEvents, "expired", reload);
  useEffect(() => clearHistory, [session?.user]);
  if (session && !session.needsSignIn) {
    return (
      <Privileges.Provider value={session.privileges}>
        <Console user={session.user} onSignOut={() => signOut().then(reload, reload)} />
      </Privileges.Provider>
    );
  }
  return (
    <>
      <Top />
      <main class="stack narrow">
        {session && <SignIn onDone={reload} />}
        <Failure error={error} />
        {error && <button onClick={reload}>Try again</button>}
      </main>
    </>
  );
}

document.body.replaceChildren();
render(<App />, document.body);
