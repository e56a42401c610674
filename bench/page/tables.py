"""The benchmarks behind each table of the page, and the figures that it takes from them.

A table's function gets the output of each of its commands. The worst rows are found anew in each run, so that none can hide.
"""

import dataclasses
import statistics
from collections.abc import Callable
from pathlib import Path

from .documents import Table
from .output import Output, figure, number, rounded

BOTH = "--program {psdb} --mongod {mongod}"
# Left out unless `bench/run` is given a baseline.
BASELINE = "--baseline {baseline}"
WORST_ROWS = 3
SWEEP_RATIO_MAX = 3


@dataclasses.dataclass(frozen=True)
class Recipe:
    commands: tuple[str, ...]
    table: Callable[..., Table]


RECIPES: dict[str, Recipe] = {}


def measured_by(*commands: str) -> Callable[[Callable[..., Table]], None]:
    """A word in braces is the path of a program."""

    def add(table: Callable[..., Table]) -> None:
        RECIPES[table.__name__.replace("_", "-")] = Recipe(commands, table)

    return add


def bold(cells: list[str]) -> list[str]:
    return [cell and f"**{cell}**" for cell in cells]


def worst(ratios: dict[str, tuple[float, float]]) -> list[str]:
    return sorted(ratios, key=lambda name: max(ratios[name]), reverse=True)[:WORST_ROWS]


@measured_by(f"bench/writes {BOTH} --only operations --scale 0.5")
def operations(output: Output) -> Table:
    def row(name: str) -> list[str]:
        one, three = output.cells(f"{name}, 64", "one node"), output.cells(f"{name}, 64", "three nodes")
        return [name, *map(figure, one[:3] + three[:2])]

    read, update, insert = map(row, ("point read", "update", "insert"))
    headline = f"{read[1]} / {insert[1]} µs (MongoDB: {read[2]} / {insert[2]})"
    header = ["µs of CPU", "PSDB", "MongoDB", "PostgreSQL", "PSDB, three nodes", "MongoDB, three nodes"]
    return Table(header, [read, update, insert], {"CPU of a point read / a durable insert, one node, 64 clients": headline})


@measured_by(f"bench/writes {BOTH} --only load --scale 0.3")
def load(output: Output) -> Table:
    written, space = (output.cells(name)[:3] for name in ("bytes written", "directory against data"))
    rows = [
        ["µs of CPU for a document", *map(figure, output.cells("CPU for a document")[:3])],
        ["bytes written for a byte loaded", *map(figure, written)],
        ["files against data", *map(figure, space)],
        ["change log, oplog or WAL against data", *(figure(cell, 1) for cell in space)],
        ["peak memory, MiB", *map(figure, output.cells("peak memory")[:3])],
    ]
    return Table(["", "PSDB", "MongoDB", "PostgreSQL"], rows)


def with_ratios(output: Output) -> Table:
    def row(name: str, ours: str, theirs: str) -> list[str]:
        return [name, figure(ours), figure(theirs), rounded(number(ours) / number(theirs)) if theirs and number(theirs) else ""]

    return Table(["", *output.cells("PSDB", "MongoDB"), "ratio"], [row(*cells) for cells in output.rows[1:]])


@measured_by(f"bench/disks {BOTH} slow-disk")
def slow_disk(output: Output) -> Table:
    return with_ratios(output)


@measured_by(f"bench/disks --program {{psdb}} move {BASELINE}")
def move(output: Output) -> Table:
    return Table(["", "PSDB"], [[name, figure(value)] for name, value in output.rows[1:]])


@measured_by(f"bench/disks {BOTH} beyond-memory {BASELINE}")
def beyond_memory(output: Output) -> Table:
    return with_ratios(output)


@measured_by("bench/disks --program {psdb} absence")
def absence(output: Output) -> Table:
    return Table(["", "PSDB"], [[name, figure(value)] for name, value in output.rows[1:]])


@measured_by(f"bench/disks {BOTH} indexes")
def indexes(output: Output) -> Table:
    return with_ratios(output)


@measured_by(f"bench/disks --program {{psdb}} restore {BASELINE}")
def restore(output: Output) -> Table:
    return Table(["", "PSDB"], [[name, figure(value)] for name, value in output.rows[1:]])


@measured_by(f"bench/queries {BOTH} --seconds 0.25", f"bench/queries {BOTH} --seconds 0.25 --shards 12")
def queries(one_shard: Output, twelve: Output) -> Table:
    one, many = ({row[0]: row for row in output.rows_with("same")} for output in (one_shard, twelve))
    writes = [name for name in one if name.startswith(("build nine", "update_many", "unordered bulk"))]
    ratios = {name: (number(row[3]), number(many[name][3])) for name, row in one.items() if row[3] and name not in writes}

    def row(name: str, prefix: str = "") -> list[str]:
        words = (f"`{word}`" if word[0] in "$_" or "_" in word else word for word in name.split())
        return [prefix + " ".join(words), *map(figure, one[name][1:3]), one[name][3], many[name][3]]

    (count, mean), (_, sharded_mean) = (output.matches(r"stored count: .* of (\d+) CPU ratios: \*\*([\d.]+)")[0] for output in (one_shard, twelve))
    rows = [
        bold([f"{count} queries, geometric mean", "", "", mean, sharded_mean]),
        ["those that cost more than in MongoDB", "", "", *(str(sum(pair[side] > 1 for pair in ratios.values())) for side in (0, 1))],
        *map(row, ("find by _id", "newest 20", "2,000 documents of an index range", "scan with a plain filter", "$lookup by fields")),
        *(row(name, "worst: ") for name in worst(ratios)),
    ]
    headline = {"CPU of ordinary queries as a share of MongoDB 7.0.34's, geometric mean, one shard / 12 shards": f"{mean} / {sharded_mean}"}
    return Table(["ms of CPU", "PSDB", "MongoDB", "ratio", "with 12 shards"], rows, headline)


@measured_by(f"bench/patterns {BOTH} --nodes 1", f"bench/patterns {BOTH}")
def patterns(one_node: Output, three_nodes: Output) -> Table:
    one, three = ({row[0]: row for row in output.rows[1:]} for output in (one_node, three_nodes))
    ratios = {name: (number(row[3]), number(three[name][3])) for name, row in one.items() if name != "geometric mean"}

    def cells(name: str) -> list[str]:
        return [one[name][3], *three[name][3:5]]

    means = cells("geometric mean")
    rows = [
        bold([f"{len(ratios)} patterns, geometric mean", *means]),
        *([f"worst: {name}", *cells(name)] for name in worst(ratios)),
    ]
    headline = {"the same for patterns of applications, one node / three nodes with 12 shards": " / ".join(means[:2])}
    return Table(["ratio to MongoDB", "CPU, one node", "CPU, three nodes", "time, three nodes"], rows, headline)


@measured_by(f"{{python}} -m bench.sweep_bench {BOTH}")
def sweep(output: Output) -> Table:
    ratios = {row[0]: (number(row[-2]), number(row[-1])) for row in output.rows[1:]}
    sizes = list(zip(*ratios.values(), strict=True))
    rows = [
        bold([f"{len(ratios)} cases, geometric mean", *(rounded(statistics.geometric_mean(size)) for size in sizes)]),
        [f"cases above {SWEEP_RATIO_MAX} times", *(str(sum(ratio > SWEEP_RATIO_MAX for ratio in size)) for size in sizes)],
        *([f"worst: `{name}`", *map(rounded, ratios[name])] for name in worst(ratios)),
    ]
    return Table(["CPU against MongoDB", *output.cells("ratio at")[-2:]], rows)


@measured_by(f"bench/reports {BOTH} --only first --only space")
def reports(output: Output) -> Table:
    def means(name: str, peer: str) -> tuple[float, float]:
        ours, theirs, *_ = output.cells(name, peer)
        return number(ours), number(theirs)

    (report, mongodb), (_, duckdb) = means("repeated reports", "MongoDB "), means("repeated reports", "DuckDB ")
    series = means("queries of the series", "MongoDB ")
    rows = [
        ["a repeated report", *map(rounded, (report, mongodb, duckdb))],
        ["its first run", rounded(means("the first run of a report", "no columns")[0]), "", ""],
        ["a query of the series", *map(rounded, series), ""],
        ["the load of the series", *map(rounded, means("load of the series", "MongoDB ")), ""],
        ["its files, MB", *map(rounded, means("space of the series", "MongoDB ")), ""],
    ]
    headline = f"{rounded(report / mongodb)} / {rounded(series[0] / series[1])}"
    return Table(["ms of CPU", "PSDB", "MongoDB", "DuckDB"], rows, {"the same for repeated reports / queries of a time series, one node": headline})


@measured_by("bench/search --program {psdb} --postgres {pgvector} --only text --only vectors --no-replace")
def search(output: Output) -> Table:
    def text(name: str) -> list[str]:
        (row,) = (row for row in output.rows_with("tantivy") if row[0] == f"text: {name}")
        return [row[0] + ", s" * (name == "build"), figure(row[1]), "", figure(row[2])]

    def vectors(name: str, has_faiss: bool) -> list[str]:
        rows = output.rows_with(f"vectors: {name}", "pgvector")
        # pgvector has the better of its graph and its B-tree.
        pgvector = min(number(row[2]) for row in rows)
        faiss = figure(output.cells(f"vectors: {name}", "faiss")[1]) if has_faiss else ""
        return [f"vectors: {name}" + ", s" * (name == "build"), figure(rows[0][1]), rounded(pgvector), faiss]

    rows = [
        *map(text, ("one word", "any of ten words", "a phrase of two words", "build")),
        vectors("no filter", True),
        vectors("filter passes 10%", False),
        vectors("filter passes 0.1%", False),
        vectors("build", True),
    ]
    return Table(["ms of CPU", "PSDB", "pgvector", "tantivy or faiss"], rows)


@measured_by("bench/compare_transactions {psdb} {mongod}")
def transactions(output: Output) -> Table:
    names = {
        "plain write: latency": "plain write, µs",
        "commit, one shard: latency": "commit in one shard, µs",
        "commit, two shards: latency": "commit in two shards, µs",
        "10,000 accounts: transfers": "transfers a second, 10,000 accounts",
        "20 accounts: transfers": "the same, 20 accounts",
        "batches of 1,000, one shard": "inserts a second, batches of 1,000",
        "batches of 1,000, 12 shards, ordered": "the same, 12 shards",
        "batches of 1,000, 12 shards, unordered": "the same, unordered",
        "unique insert, shards: 1,": "insert with a unique key, µs",
        "unique insert, shards: 48,": "the same, 48 shards",
    }
    rows = [[name, *map(figure, output.cells(words))] for words, name in names.items()]
    return Table(["", "PSDB", "MongoDB", "PSDB, three nodes", "MongoDB, three nodes"], rows)


@measured_by(f"bench/streams {BOTH} --only three-nodes")
def streams(output: Output) -> Table:
    def row(ours: list[str], theirs: list[str]) -> list[str]:
        return [f"{ours[1]} writes a second", ours[3], theirs[3], ours[5], theirs[5]]

    rows = list(map(row, output.rows_with("PSDB", "3 nodes"), output.rows_with("MongoDB", "3 nodes")))
    return Table(["median, ms", "from the reply", "MongoDB", "from the request", "MongoDB"], rows)


def selected(output: Output, *names: str) -> Table:
    return Table(output.rows[0], [row for name in names for row in output.rows_with(name)])


@measured_by("bench/growth --program {psdb} join --workloads mix updates skewed --runs 3 --until-settled --output target/figures/scaling")
def scaling(output: Output) -> Table:
    table = selected(output, "operations a second", "against", "p99", "s from the joins", "shards at the end", "failed operations")
    gain, seconds = (output.cells(name)[0] for name in ("the end against before", "joins to the end"))
    headline = {"throughput after three busy nodes have become nine, with nothing set": f"{figure(gain)} times, {figure(seconds)} s after the joins"}
    return dataclasses.replace(table, headlines=headline, plot=Path("target/figures/scaling/mix-1-grown/plot.svg"))


@measured_by("bench/growth --program {psdb} join --workloads hot idle on-off")
def settling(output: Output) -> Table:
    return selected(output, "reshards", "moved replicas", "changes of a primary", "last change", "failed operations")


@measured_by("bench/growth --program {psdb} join --only by-hand --shrink")
def shrinking(output: Output) -> Table:
    return selected(output, "s to drain", "due meanwhile", "worst half minute", "p99", "failed operations")


@measured_by("bench/growth --program {psdb} new-key")
def new_key(output: Output) -> Table:
    return Table(output.rows[0], output.rows[1:])


@measured_by("bench/disks --program {psdb} split", "bench/disks --program {psdb} split --change-log")
def split(plain: Output, logged: Output) -> Table:
    rows = [[name, figure(value), figure(logged.cells(name)[0])] for name, value in plain.rows[1:]]
    return Table(["", "without a change log", "with one"], rows)


@measured_by("bench/disks --program {psdb} fill")
def fill(output: Output) -> Table:
    return Table(["", "PSDB"], [[name, figure(value)] for name, value in output.rows[1:]])


@measured_by("{python} tests/faults/failover.py --program {psdb} --runs 10")
def failover(output: Output) -> Table:
    def row(fault: str, name: str) -> list[str]:
        pauses = r".*p50 +([\d.]+).*longest +([\d.]+) ms\n"
        return [name, *map(figure, output.matches(rf"^{fault}: .*\n{pauses}{pauses}")[0])]

    rows = [row("kill", "`kill -9`"), row("handover", "clean stop"), row("pause", "SIGSTOP"), row("partition", "partition")]
    headline = {"pause after `kill -9` of a primary's node, median / longest": f"{rows[0][1]} / {rows[0][2]} ms"}
    return Table(["pause, ms", "clients of other nodes", "longest", "clients of all nodes", "longest"], rows, headline)


@measured_by("bench/networks --program {psdb} --only losses --only halves")
def zones(output: Output) -> Table:
    lost = {place: output.cells(f"{place} of three") for place in ("a zone", "a region")}
    rows = [[f"{place} is {fault}", cells[at], ""] for place, cells in lost.items() for at, fault in enumerate(("killed", "cut off"))]
    rows += [[name, *output.cells(name)[:2]] for name in ("a disk of 200 ms", "a link of 150 ms", "a tenth of the CPU", "a broken link")]
    headline = {"pause for clients in other zones after the loss of a zone, killed / cut off": f"{' / '.join(lost['a zone'])} s"}
    return Table(["", "seconds until it is handled", "p90 of writes before / after, ms"], rows, headline)


@measured_by("bench/networks --program {psdb} --only round-trips")
def regions(output: Output) -> Table:
    header, *rows = output.rows
    return Table(header, rows)


@measured_by("{python} -m bench.witness_bench --program {psdb}")
def witnesses(output: Output) -> Table:
    header, *rows = output.rows
    return Table(header, rows)


@measured_by("{python} tests/faults/resize.py --program {psdb} --gib 0.25 --cuts 20")
def resharding(output: Output) -> Table:
    def row(name: str) -> list[str]:
        (alone, _), (beside, share) = output.matches(rf"^{name} .* s, ([\d.]+) MiB/s(?:, clients (\d+) %)?")
        return [name, figure(alone), figure(beside), f"{share}%"]

    return Table(["MiB a second", "without clients", "with clients", "what they keep of their rate"], [row("split"), row("move")])


@measured_by("bench/undo --program {psdb} --only mistakes")
def undo(output: Output) -> Table:
    rows = [[name, *map(figure, output.cells(name))] for name in ("`updateMany`", "`deleteMany`")]
    return Table(["", "its time, s", "its undo, s", "ratio", "MiB beyond a node's cache"], rows)


@measured_by("bench/undo --program {psdb} --only costs")
def history(output: Output) -> Table:
    rows = [[name, *output.cells(name)[2:]] for name in ("insert", "update", "delete")]
    return Table(["", "more instructions", "bytes of its event without a history", "with one"], rows)


@measured_by(f"bench/backup {BOTH} --tools {{tools}} --megabytes 300", f"bench/import {BOTH} --tools {{tools}} --formats csv --megabytes 100")
def tools(backup: Output, imported: Output) -> Table:
    def row(name: str, ours: list[str], theirs: list[str]) -> list[str]:
        return [name, *(figure(cells[at]) for at in (0, 3) for cells in (ours, theirs))]

    rows = [
        row("backup", backup.cells("psdb backup create"), backup.cells("mongodump")),
        row("restore", backup.cells("psdb backup restore"), backup.cells("mongorestore")),
        row("import", imported.cells("psdb import")[2:], imported.cells("mongoimport")[2:]),
    ]
    return Table(["", "seconds", "MongoDB's tool", "MiB of the command", "MongoDB's tool"], rows)


@measured_by("bench/writes --program {psdb} --no-peers --only encryption --scale 0.5")
def encryption(output: Output) -> Table:
    names = ["point read", "update", "insert", "bulk load"]
    return Table(["CPU", *names], [["encrypted against plain", *(f"{number(output.cells(name)[-1]):.2f}" for name in names)]])


@measured_by("bench/node --program {psdb}", f"bench/start {BOTH}")
def node(output: Output, start: Output) -> Table:
    (memory,), (ours, theirs, _) = output.cells("memory of an idle node"), start.cells("alone")
    headlines = {"memory of an idle node": memory, "from the start as `mongod` to the first write": f"{figure(ours)} ms (MongoDB: {figure(theirs)})"}
    rows = [
        *map(list, headlines.items()),
        ["memory of an idle connection", *output.cells("idle connection")],
        ["`create`", *output.cells("`create`")],
        ["start with 10,000 collections after `kill -9`", *output.cells("start with", "kill -9")],
    ]
    return Table(["", "measured"], rows, headlines)
