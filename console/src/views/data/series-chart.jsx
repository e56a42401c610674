// The chart of a `find` on a time series. It shows all measurements of the statement, not only those that are loaded.
//
// Always holds: the server computes the points, so the page gets a few hundred for each line, however large the series is.

import { useMemo, useState } from "preact/hooks";
import { readAll } from "../../api.js";
import { preview, print } from "../../bson/print.js";
import { isDocument, toNumber, toPlain } from "../../bson/value.js";
import { count } from "../../format.js";
import { useLoad } from "../../hooks.js";
import { Choice, Empty, Loaded, Select } from "../../ui/parts.jsx";
import { TimeChart } from "../../ui/time-chart.jsx";
import { FROM_ANY_COPY } from "./outage.jsx";

/**
 * @typedef {{timeField: string, metaField?: string, measurements?: number}} Series
 * @typedef {{db: string, command: Map<string, any>}} Find
 * @typedef {{first: number, last: number, sources: number}} Extent
 * @typedef {{labels: Record<string, string>, columns: Record<string, unknown[]>, about: string}} Lines
 */

const POINTS_MAX = 300;
/** With more sources, the chart has the mean, the highest and the lowest value of all. */
const LINES_MAX = 6;
const TIME_MAX_MS = 30_000;
/** The chart of a larger series begins with its last day. */
const ALL_AT_FIRST_MAX = 2_000_000;

/** @type {Record<string, number>} */
const UNITS = { millisecond: 1, second: 1000, minute: 60_000, hour: 3_600_000, day: 86_400_000 };
/** @type {Record<string, number>} They end with the newest measurement. */
const PERIODS = { "1 hour": UNITS.hour, "1 day": UNITS.day, "1 week": 7 * UNITS.day, All: Infinity };
const SUMMARIES = { mean: "$avg", highest: "$max", lowest: "$min" };

/**
 * The options of a time series. Undefined for another collection.
 * @type {(db: string, name: string, signal: AbortSignal) => Promise<Series | undefined>}
 */
export async function loadSeries(db, name, signal) {
  const [listed] = await readAll(db, { listCollections: 1, filter: { name }, ...FROM_ANY_COPY }, signal);
  return toPlain(listed).options?.timeseries;
}

/**
 * The paths of the numbers in a value. Those within arrays are left out, because the server takes no mean of them.
 * @type {(value: unknown, names?: string[]) => string[][]}
 */
function numberPaths(value, names = []) {
  if (!isDocument(value)) return toNumber(value) === undefined ? [] : [names];
  const fields = [.../** @type {Map<string, unknown>} */ (value)].filter(([name]) => /^[^$.][^.]*$/.test(name));
  return fields.flatMap(([name, inner]) => numberPaths(inner, [...names, name]));
}

/**
 * The paths whose values a projection computes.
 * @type {(projection: Map<string, any>) => string[]}
 */
const computedPaths = (projection) =>
  [...projection].flatMap(([name, value]) => {
    if (typeof value === "boolean" || toNumber(value) !== undefined) return [];
    const isNested = isDocument(value) && ![...value.keys()].some((inner) => inner.startsWith("$"));
    return isNested ? computedPaths(value).map((inner) => `${name}.${inner}`) : [name];
  });

/**
 * The paths of the numbers in the result of a `find`, except for those of their sources. The chart reads the stored
 * measurements, so it cannot show what the projection computes.
 * @type {(result: Find & {documents: Map<string, unknown>[]}, series: Series) => string[]}
 */
export function measuredPaths({ command, documents }, { metaField }) {
  const projection = command.get("projection");
  const others = [
    "_id",
    ...(metaField ? [metaField] : []),
    ...(isDocument(projection) ? computedPaths(projection) : []),
  ];
  const found = documents.slice(0, 100).flatMap((document) => numberPaths(document).map((names) => names.join(".")));
  return [...new Set(found)].filter((path) => !others.some((other) => `${path}.`.startsWith(`${other}.`)));
}

/**
 * Runs stages on the documents that a `find` returns.
 * @type {(find: Find, stages: object[], signal: AbortSignal) => Promise<Map<string, any>[]>}
 */
function aggregate({ db, command }, stages, signal) {
  const { find, filter, sort, skip, limit, collation, hint } = Object.fromEntries(command);
  const [$skip, $limit] = [skip, limit].map((value) => Math.abs(toNumber(value) ?? 0));
  const read = [filter && { $match: filter }, ($skip || $limit) && sort?.size && { $sort: sort }];
  const pipeline = [...read, $skip && { $skip }, $limit && { $limit }, ...stages].filter(Boolean);
  const options = { collation, hint, let: command.get("let"), maxTimeMS: TIME_MAX_MS, ...FROM_ANY_COPY };
  return readAll(db, { aggregate: find, pipeline, cursor: {}, ...options }, signal);
}

/** @type {(find: Find, series: Series, signal: AbortSignal) => Promise<Extent | undefined>} */
async function loadExtent(find, { timeField, metaField }, signal) {
  const at = `$${timeField}`;
  const ofEach = { _id: metaField ? `$${metaField}` : null, first: { $min: at }, last: { $max: at } };
  const ofAll = { _id: null, first: { $min: "$first" }, last: { $max: "$last" }, sources: { $sum: 1 } };
  const [extent] = await aggregate(find, [{ $group: ofEach }, { $group: ofAll }], signal);
  return extent && toPlain(extent);
}

/**
 * The shortest round step that divides a time into few enough points.
 * @type {(ms: number) => {unit: string, binSize: number}}
 */
function stepFor(ms) {
  const sizes = (/** @type {string} */ unit) => (unit === "hour" ? [1, 2, 3, 6, 12] : [1, 2, 5, 10, 30]);
  const round = Object.keys(UNITS).flatMap((unit) => sizes(unit).map((binSize) => ({ unit, binSize })));
  const least = ms / POINTS_MAX;
  const longest = { unit: "day", binSize: Math.ceil(least / UNITS.day) };
  return round.find(({ unit, binSize }) => binSize * UNITS[unit] >= least) ?? longest;
}

/** @type {(ms: number) => string} */
const moment = (ms) => new Date(ms).toLocaleString("en", { dateStyle: "medium", timeStyle: "short", hourCycle: "h23" });

/**
 * With more digits than other figures, because a measurement may vary by little.
 * @type {(value: number | null) => string}
 */
function measured(value) {
  if (typeof value !== "number") return "–";
  const notation = Math.abs(value) < 1e6 ? "standard" : "compact";
  return value.toLocaleString("en", { maximumSignificantDigits: Math.abs(value) < 100 ? 4 : 6, notation });
}

/** @type {(ms: number) => object} */
const date = (ms) => ({ $date: { $numberLong: String(ms) } });

/** @type {(find: Find, series: Series, path: string, period: number, signal: AbortSignal) => Promise<Lines | null>} */
async function loadLines(find, series, path, period, signal) {
  const extent = await loadExtent(find, series, signal);
  if (!extent) return null;
  const { timeField, metaField } = series;
  const first = Math.max(extent.first, extent.last - period);
  const [step, isBySource] = [stepFor(extent.last - first), metaField && extent.sources <= LINES_MAX];
  const _id = { at: { $dateTrunc: { date: `$${timeField}`, ...step } }, source: isBySource ? `$${metaField}` : null };
  const summaries = Object.entries(SUMMARIES).map(([name, operator]) => [name, { [operator]: `$${path}` }]);
  const stages = [
    { $match: { [timeField]: { $gte: date(first), $lte: date(extent.last) } } },
    { $group: { _id, ...Object.fromEntries(summaries) } },
  ];
  let groups = await aggregate(find, stages, signal);
  // Text such as "n/a" is higher than all numbers. Only then is it filtered out, because a filter reads each measurement.
  const isOther = (/** @type {unknown} */ highest) => highest !== null && toNumber(highest) === undefined;
  if (!isBySource && groups.some((group) => isOther(group.get("highest"))))
    groups = await aggregate(find, [{ $match: { [path]: { $type: "number" } } }, ...stages], signal);
  const timeOf = (/** @type {Map<string, any>} */ group) => toPlain(group.get("_id").get("at"));
  const sourceOf = (/** @type {Map<string, any>} */ group) => group.get("_id").get("source") ?? null;
  const time = [...new Set(groups.map(timeOf))].sort((a, b) => a - b);
  /** @type {(some: Map<string, any>[], name: string) => (number | null)[]} */
  function column(some, name) {
    const values = new Map(some.map((group) => [timeOf(group), toNumber(group.get(name))]));
    return time.map((at) => values.get(at)).map((value) => (Number.isFinite(value) ? Number(value) : null));
  }
  const sources = [...Map.groupBy(groups, (group) => print(sourceOf(group)))].sort(([a], [b]) => a.localeCompare(b));
  const lines = isBySource
    ? sources.map(([, some]) => ({ label: preview(sourceOf(some[0]), 60), values: column(some, "mean") }))
    : Object.keys(SUMMARIES).map((name) => ({ label: name, values: column(groups, name) }));
  const others = extent.sources > LINES_MAX ? ` A filter on ${metaField} shows up to ${LINES_MAX} of them apart.` : "";
  return {
    labels: Object.fromEntries(lines.map(({ label }, position) => [position, label])),
    columns: { time, ...Object.fromEntries(lines.map(({ values }, position) => [position, values])) },
    about:
      `From ${moment(first)} to ${moment(extent.last)}. A point ${isBySource ? "is the mean of" : "stands for"} ` +
      `${count(step.binSize, step.unit)}${others && ` of ${count(extent.sources, "source")}`}.${others}`,
  };
}

/** @param {{result: Find, series: Series, paths: string[]}} props */
export function SeriesChart({ result: { db, command }, series, paths }) {
  const [chosen, setPath] = useState(paths[0]);
  const [period, setPeriod] = useState((series.measurements ?? 0) > ALL_AT_FIRST_MAX ? "1 day" : "All");
  const path = paths.includes(chosen) ? chosen : paths[0];
  const asked = useMemo(() => ({ path, period }), [path, period]);
  const { data, error } = useLoad(
    async (signal) => ({ asked, lines: await loadLines({ db, command }, series, path, PERIODS[period], signal) }),
    [asked],
  );
  /** @param {{lines: Lines | null}} loaded */
  const chart = ({ lines }) =>
    lines ? (
      <>
        <TimeChart title={path} series={lines.labels} format={measured} metrics={lines.columns} isMeasured />
        <p class="muted">{lines.about}</p>
      </>
    ) : (
      <Empty>No measurement matches.</Empty>
    );
  return (
    <div class="stack series-chart">
      <div class="row">
        <span class="grow">
          <Select label="Field" all={undefined} options={paths} value={path} onChange={setPath} />
        </span>
        <Choice label="Period" options={Object.keys(PERIODS)} value={period} onChange={setPeriod} />
      </div>
      <Loaded from={{ data: data?.asked === asked ? data : undefined, error }}>{chart}</Loaded>
    </div>
  );
}
