// Databases and collections, with the query box. Nothing here is polled: figures are loaded again after a statement
// or a button that may have changed them.

import { useRef, useState } from "preact/hooks";
import { admin, readAll, run } from "../../api.js";
import { toPlain } from "../../bson/value.js";
import { byName, bytes, count } from "../../format.js";
import { useLoad } from "../../hooks.js";
import { useMajority } from "../../majority.js";
import { useMay } from "../../privileges.js";
import { link } from "../../route.js";
import { Choice, Failure, Loaded, Paged, Search } from "../../ui/parts.jsx";
import {
  CreateCollectionDialog,
  CreateIndexDialog,
  CreateSearchIndexDialog,
  DropDialog,
  InsertDialog,
} from "./changes.jsx";
import { ExportDialog } from "./export.jsx";
import { ImportDialog } from "./import.jsx";
import { DerivedColumns } from "./columns.jsx";
import { Indexes } from "./indexes.jsx";
import { Live } from "./live.jsx";
import { FROM_ANY_COPY, OutageNotice } from "./outage.jsx";
import { Query } from "./query.jsx";
import { SearchIndexes } from "./search-indexes.jsx";
import { TrySearch } from "./search.jsx";
import { loadSeries } from "./series-chart.jsx";
import { loadPaths, Shape } from "./shape.jsx";

const COLLECTIONS_PER_PAGE = 15;
const isInternal = ({ name }) => ["admin", "config", "local"].includes(name);

async function loadDatabases(nameOnly, signal) {
  const { databases } = await admin({ listDatabases: 1, nameOnly, ...FROM_ANY_COPY }, signal);
  return databases.sort((a, b) => isInternal(a) - isInternal(b));
}

async function loadCollections(db, signal) {
  const listed = await readAll(
    db,
    { listCollections: 1, nameOnly: true, authorizedCollections: true, ...FROM_ANY_COPY },
    signal,
  );
  return toPlain(listed).sort(byName);
}

const loadStats = async (db, name, signal) => toPlain(await run(db, { collStats: name, ...FROM_ANY_COPY }, signal));

/** Any part may be missing: views have no figures, and some users may not read documents. */
async function loadFacts(...collection) {
  const stats = await loadStats(...collection).catch(() => undefined);
  const options = stats?.timeseries && (await loadSeries(...collection).catch(() => undefined));
  const fields = await loadPaths(...collection).catch(() => undefined);
  return { stats, fields, series: options && { ...options, measurements: stats.count } };
}

/** A view cannot be written, and the measurements of a time series cannot be replaced. */
const typeAllows = (type, action) => type !== "view" && (type !== "timeseries" || action !== "update");

/**
 * Asks for one collection after the other. A browser has six connections to a node, and collections without a primary
 * would occupy all of them.
 */
function CollectionLinks({ db, collections, current, version }) {
  const [figures, setFigures] = useState(new Map());
  useLoad(
    async (signal) => {
      for (const { name } of collections.filter(({ type }) => type !== "view")) {
        const stats = await loadStats(db, name, signal).catch(() => signal.throwIfAborted());
        setFigures((before) =>
          new Map(before).set(name, stats && `${count(stats.count, "document")} · ${bytes(stats.size)}`),
        );
      }
    },
    [JSON.stringify(collections), version],
  );
  return collections.map(({ name, type }) => (
    <a key={name} class="collection" href={link("data", { db, collection: name })} aria-current={name === current}>
      {name}
      <small>{figures.get(name) ?? type}</small>
    </a>
  ));
}

function Browser({ databases, collections, onCreate, onDrop, ...place }) {
  const [search, setSearch] = useState("");
  const matching = collections.filter(({ name }) => name.toLowerCase().includes(search.toLowerCase()));
  return (
    <nav class="browser" aria-label="Databases and collections">
      {onCreate && <button onClick={onCreate}>New collection</button>}
      {collections.length > COLLECTIONS_PER_PAGE && (
        <Search label="Find a collection" value={search} onChange={setSearch} />
      )}
      {databases.map(({ name, sizeOnDisk }) => (
        <div key={name}>
          <a class="database" href={link("data", { db: name })}>
            {name}
            {sizeOnDisk > 0 && <small>{bytes(sizeOnDisk)} on disk</small>}
          </a>
          {name === place.db && (
            <Paged items={matching} size={COLLECTIONS_PER_PAGE}>
              {(page) => <CollectionLinks collections={page} {...place} />}
            </Paged>
          )}
          {name === place.db && onDrop && (
            <button class="quiet" onClick={onDrop}>
              Drop database
            </button>
          )}
        </div>
      ))}
    </nav>
  );
}

/** Returns `mayChange(action, db, collection)`: whether the roles and the state of the cluster allow a write now. */
function useMayChange() {
  const [may, hasMajority] = [useMay(), useMajority()];
  // The server's own databases have a few documents that can be edited, and nothing else to change.
  const fits = (action, name) => action === "update" || !isInternal({ name });
  return (action, db, collection = "") => hasMajority && fits(action, db) && may(action, db, collection);
}

/** The query box, with the figures and the buttons of a collection if there is one. */
function Workspace({ db, collection, collections, outage, version, onChange, onReplace }) {
  const [tab, setTab] = useState("Query");
  const [dialog, setDialog] = useState();
  const [outcome, setOutcome] = useState();
  const [filter, setFilter] = useState();
  const [writes, setWrites] = useState(0);
  const [may, mayWrite] = [useMay(), useMayChange()];
  const typeOf = (name) =>
    name?.startsWith("system.buckets.")
      ? "view"
      : (collections.find((each) => each.name === name)?.type ?? "collection");
  const mayChange = (action, otherDb = db, name = collection) =>
    mayWrite(action, otherDb, name) && (otherDb !== db || typeAllows(typeOf(name), action));
  const isPlain = typeOf(collection) === "collection";
  const isWatchable = collection && isPlain && !isInternal({ name: db }) && may("changeStream", db, collection);
  const hasSearch =
    collection && isPlain && !isInternal({ name: db }) && !outage && may("listSearchIndexes", db, collection);
  const isSearchable = hasSearch && may("find", db, collection);
  const tabs = ["Query", ...(isSearchable ? ["Search"] : []), "Shape", "Indexes", ...(isWatchable ? ["Live"] : [])];
  const {
    stats,
    series,
    fields = [],
  } = useLoad(async (signal) => collection && loadFacts(db, collection, signal), [version]).data ?? {};
  const names = { collections: collections.map(({ name }) => name), fields };
  function changed(sentence) {
    setOutcome(sentence);
    onChange();
  }
  function done(sentence) {
    setDialog();
    changed(sentence);
  }
  function written(sentence) {
    done(sentence);
    setWrites((before) => before + 1);
  }
  const open = (Dialog, props) =>
    setDialog(<Dialog {...{ db, collection }} onClose={() => setDialog()} onDone={done} {...props} />);
  const imported = (name) => (name === collection ? written() : onReplace({ db, collection: name }));
  const dropped = (sentence) => onReplace({ db }, sentence);
  const createSearchIndex = mayChange("createSearchIndexes") && (() => open(CreateSearchIndexDialog));
  const buttons = [
    collection && mayChange("insert") && ["Insert", InsertDialog, { onDone: written }],
    mayChange("insert") && ["Import", ImportDialog, { onImported: imported }],
    collection && may("find", db, collection) && !outage && ["Export", ExportDialog, { filter }],
    collection && mayWrite("dropCollection", db, collection) && ["Drop collection", DropDialog, { onDone: dropped }],
  ];
  return (
    <div class="stack">
      <div class="row">
        <div class="grow">
          <h2 class="title">{collection ? `${db}.${collection}` : db}</h2>
          <p class="muted facts">
            {stats &&
              [
                count(stats.count, "document"),
                bytes(stats.size),
                `${count(stats.nindexes, "index", "indexes")} of ${bytes(stats.totalIndexSize)}`,
                count(stats.nchunks ?? 1, "shard"),
              ].join(" · ")}
          </p>
        </div>
        <div class="row">
          {buttons.filter(Boolean).map(([label, Dialog, props]) => (
            <button key={label} onClick={() => open(Dialog, props)}>
              {label}
            </button>
          ))}
        </div>
      </div>
      {collection && <Choice label="Section" options={tabs} value={tab} onChange={setTab} />}
      <Outcome text={outcome} onDismiss={() => setOutcome()} />
      <div class="stack" hidden={tab !== "Query"}>
        <Query
          {...{ db, collection, series, names, outage, writes, mayChange }}
          onFind={setFilter}
          onRun={() => setOutcome()}
          onChange={changed}
        />
      </div>
      {tab === "Shape" && <Shape db={db} collection={collection} />}
      {tab === "Indexes" && (
        <Indexes
          {...{ db, collection, version }}
          sizes={stats?.indexSizes}
          onCreate={mayChange("createIndex") && (() => open(CreateIndexDialog))}
          onDrop={mayChange("dropIndex") && ((index) => open(DropDialog, { index }))}
        />
      )}
      {tab === "Indexes" && isPlain && stats && <DerivedColumns {...{ db, collection }} />}
      {tab === "Indexes" && hasSearch && (
        <SearchIndexes
          {...{ db, collection, version }}
          onCreate={createSearchIndex}
          onDrop={mayChange("dropSearchIndex") && ((index) => open(DropDialog, { index, isSearch: true }))}
        />
      )}
      {tab === "Search" && <TrySearch {...{ db, collection, version }} onCreate={createSearchIndex} />}
      {tab === "Live" && <Live db={db} collection={collection} />}
      {dialog}
    </div>
  );
}

/** What a button has done. */
const Outcome = ({ text, onDismiss }) =>
  text && (
    <div class="notice ok row outcome" role="status">
      <span class="grow">{text}</span>
      <button onClick={onDismiss}>Dismiss</button>
    </div>
  );

/** The first value that is not undefined. A default must not change while the user works with it. */
function useFirst(value) {
  const first = useRef();
  return (first.current ??= value);
}

function Database({ db, chosen, databases, outage, version, onChange, onReplace }) {
  const { data, error } = useLoad((signal) => loadCollections(db, signal), [version]);
  const [dialog, setDialog] = useState();
  const mayChange = useMayChange();
  const first = useFirst(data && (data[0]?.name ?? ""));
  const [collection, collections] = [chosen || first || undefined, data ?? []];
  const onClose = () => setDialog();
  const onCreated = (db, collection) => onReplace({ db, collection });
  const create = () => setDialog(<CreateCollectionDialog {...{ db, onClose, onCreated }} />);
  const drop = () => setDialog(<DropDialog {...{ db, onClose }} onDone={(outcome) => onReplace(undefined, outcome)} />);
  const mayCreate = ["createCollection", "insert"].some((action) => mayChange(action, db));
  return (
    <>
      <Failure error={error} />
      <div class="data">
        <Browser
          {...{ databases, collections, db, version }}
          current={collection}
          onCreate={mayCreate && create}
          onDrop={mayChange("dropDatabase", db) && drop}
        />
        {(chosen || data || error) && (
          <Workspace key={collection} {...{ db, collection, collections, outage, version, onChange, onReplace }} />
        )}
      </div>
      {dialog}
    </>
  );
}

function Databases({ parameters, outage, onReplace }) {
  const [version, setVersion] = useState(0);
  // Sizes need an answer from every shard, and names do not.
  const named = useLoad((signal) => loadDatabases(true, signal), [version]);
  const sized = useLoad(async (signal) => named.data && loadDatabases(false, signal), [named.data]);
  const first = useFirst(named.data && (named.data.find((each) => !isInternal(each))?.name ?? "test"));
  const db = parameters.db || first;
  const onChange = () => setVersion((before) => before + 1);
  if (!db) return <Loaded from={named} />;
  return (
    <Database
      key={db}
      chosen={parameters.collection}
      databases={sized.data ?? named.data ?? []}
      {...{ db, outage, version, onChange, onReplace }}
    />
  );
}

/** The view "Data". */
export function Data({ health, parameters }) {
  const [round, setRound] = useState(0);
  const [outcome, setOutcome] = useState();
  const outage = health?.level === "critical" && (health.hasMajority === false || health.silent.length > 0);
  /** Begins anew at another place, because a button has created or dropped what is open. */
  function onReplace(place, sentence) {
    location.assign(link("data", place));
    // Otherwise the view would open its former place once more, until the browser reports the new one.
    dispatchEvent(new Event("hashchange"));
    setOutcome({ sentence, hash: location.hash });
    setRound((before) => before + 1);
  }
  return (
    <>
      {outage && <OutageNotice summary={health.summary} />}
      {outcome?.hash === location.hash && <Outcome text={outcome.sentence} onDismiss={() => setOutcome()} />}
      <Databases key={round} {...{ parameters, outage, onReplace }} />
    </>
  );
}
