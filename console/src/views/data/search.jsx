// Tries a search index: words for a text index, and a vector for a vector index.
//
// Always holds: it runs the very statement that it shows, and highlighted passages are text, whatever they contain.

import { useState } from "preact/hooks";
import { readAll } from "../../api.js";
import { collectionPath, preview, print, printLines } from "../../bson/print.js";
import { toPlain } from "../../bson/value.js";
import { count, duration, number } from "../../format.js";
import { useTask } from "../../hooks.js";
import { parseValue } from "../../shell/literal.js";
import { parseStatement } from "../../shell/statement.js";
import { Copyable, Empty, Failure, Loaded, Panel, Select, TextField } from "../../ui/parts.jsx";
import { SearchIndexState, useSearchIndexes } from "./search-indexes.jsx";

/**
 * @import { SearchIndex } from "./search-indexes.jsx"
 * @typedef {{path: string, score: number, texts: {value: string, type: string}[]}} Passage
 * @typedef {{document: Map<string, any>, score: number, passages?: Passage[]}} Hit
 * @typedef {{statement: string, hits: Hit[], ms: number}} Found
 * @typedef {{query: string, field: string, isFuzzy: boolean}} Wanted
 */

const HITS_MAX = 20;
const PASSAGES_MAX = 3;

/** @type {(index: SearchIndex) => string} */
const firstVectorPath = (index) =>
  toPlain(index.latestDefinition).fields.find((/** @type {{type: string}} */ { type }) => type === "vector")?.path ??
  "";

/** @type {(index: SearchIndex, wanted: Wanted) => string} */
function textStages(index, { query, field, isFuzzy }) {
  const path = field && !field.includes("*") ? print(field) : `{wildcard: ${print(field || "*")}}`;
  const text = `{query: ${print(query)}, path: ${path}${isFuzzy ? ", fuzzy: {maxEdits: 1}" : ""}}`;
  return (
    `{$search: {index: ${print(index.name)}, text: ${text}, highlight: {path: ${path}}}}, {$limit: ${HITS_MAX}}, ` +
    '{$project: {document: "$$ROOT", score: {$meta: "searchScore"}, passages: {$meta: "searchHighlights"}}}'
  );
}

/** @type {(index: SearchIndex, wanted: Wanted) => string} */
const vectorStages = (index, { query, field }) =>
  `{$vectorSearch: {index: ${print(index.name)}, path: ${print(field || firstVectorPath(index))}, ` +
  `queryVector: ${print(parseValue(query))}, limit: ${HITS_MAX}, numCandidates: ${10 * HITS_MAX}}}, ` +
  '{$project: {document: "$$ROOT", score: {$meta: "vectorSearchScore"}}}';

/** @param {Hit} hit */
function HitItem({ document, score, passages }) {
  const [isOpen, setOpen] = useState(false);
  const best = passages?.toSorted((a, b) => b.score - a.score).slice(0, PASSAGES_MAX);
  return (
    <li>
      <span class="muted" title="Score">
        {number(score)}
      </span>
      <div>
        {best?.map(({ path, texts }) => (
          <p>
            <span class="muted">{path}: </span>
            {texts.map(({ value, type }) => (type === "hit" ? <mark>{value}</mark> : value))}
          </p>
        ))}
        <details onToggle={(event) => setOpen(event.currentTarget.open)}>
          <summary>
            <code>{preview(document, 100)}</code>
          </summary>
          {isOpen && (
            <pre class="limited" tabIndex={0}>
              {printLines(document)}
            </pre>
          )}
        </details>
      </div>
    </li>
  );
}

/** @param {Found} found */
const Hits = ({ statement, hits, ms }) => (
  <>
    <p class="muted" role="status">
      {hits.length === HITS_MAX && "The best "}
      {count(hits.length, "hit")} in {duration(ms)}
    </p>
    <ol class="hits">
      {hits.map((hit) => (
        <HitItem {...hit} />
      ))}
    </ol>
    <Copyable text={statement} />
  </>
);

/** @param {{db: string, collection: string, index: SearchIndex}} props */
function SearchForm({ db, collection, index }) {
  const [query, setQuery] = useState("");
  const [field, setField] = useState("");
  const [isFuzzy, setFuzzy] = useState(true);
  const [found, setFound] = useState(/** @type {Found | undefined} */ (undefined));
  const task = useTask();
  const isText = index.type === "search";
  /** @param {AbortSignal} signal */
  async function search(signal) {
    setFound(undefined);
    const stages = (isText ? textStages : vectorStages)(index, { query, field: field.trim(), isFuzzy });
    const [statement, started] = [`db${collectionPath(collection)}.aggregate([${stages}])`, performance.now()];
    const hits = toPlain(await readAll(db, parseStatement(statement).command, signal), ["document"]);
    setFound({ statement, hits, ms: performance.now() - started });
  }
  /** @param {Event} event */
  function submit(event) {
    event.preventDefault();
    task.start(search);
  }
  return (
    <>
      <form class="stack" onSubmit={submit}>
        <div class="row">
          <TextField
            label={isText ? "Words" : "Vector"}
            example={isText ? undefined : "[0.1, 0.7, 0.2]"}
            required
            value={query}
            onChange={setQuery}
          />
          <TextField
            label="Field"
            example={isText ? "all fields" : firstVectorPath(index)}
            value={field}
            onChange={setField}
          />
        </div>
        <div class="row">
          <button class="primary">Find</button>
          {isText && (
            <label class="check">
              <input type="checkbox" checked={isFuzzy} onChange={() => setFuzzy(!isFuzzy)} />
              Allow a typing error in each word
            </label>
          )}
          {task.busy && <span class="muted">Searching…</span>}
        </div>
      </form>
      <Failure error={task.error} />
      {found && <Hits {...found} />}
    </>
  );
}

/** @param {{db: string, collection: string, version: number, onCreate: false | (() => void)}} props */
export function TrySearch({ db, collection, version, onCreate }) {
  const indexes = useSearchIndexes(db, collection, version);
  const [chosen, setChosen] = useState("");
  const index = indexes.data?.find(({ name }) => name === chosen) ?? indexes.data?.[0];
  const tools = index ? (
    <>
      <SearchIndexState index={index} />
      <Select
        label="Search index"
        all={false}
        options={indexes.data?.map(({ name }) => name)}
        value={index.name}
        onChange={setChosen}
      />
    </>
  ) : (
    indexes.data && onCreate && <button onClick={onCreate}>New search index</button>
  );
  return (
    <Panel title="Search" tools={tools}>
      <Loaded from={indexes}>
        {() =>
          index ? (
            <SearchForm key={index.name} {...{ db, collection, index }} />
          ) : (
            <Empty>This collection has no search index.</Empty>
          )
        }
      </Loaded>
    </Panel>
  );
}
