"""The benchmarks behind each table of the manual, its conditions, and the figures that it takes from them.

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
LARGE_PATTERNS = f"patterns {BOTH} --only exports --only '50 KB' --only 'a transaction of' --only '$merge'"

NO_BALANCER = "PSDB's balancer is stopped."
ONE_SHARD = "PSDB's balancer is stopped, so the collection stays one shard."
TWELVE_SHARDS = "PSDB's collection is created with 12 shards."
PATTERNS_PREPARED = "On three nodes, PSDB's collections are created with 12 shards. The first scrub and the compactions of the load have ended."
NO_SLOW_LOG = "The log of slow operations is off."
TINY = "Yes, there is almost no data."
LIMITED = "No. A control group limits each server to 1 GiB, page cache included."


def in_cache(size: str) -> str:
    return f"Yes, in each server's cache of {size}."


def in_page_cache(size: str) -> str:
    return f"Yes, in the kernel's page cache, but not in a server's own cache of {size}."


@dataclasses.dataclass(frozen=True)
class Recipe:
    commands: tuple[str, ...]
    table: Callable[..., Table]
    # What the benchmark does before it measures, besides loading its data. A user might not do the same.
    prepared: str
    fits_in_memory: str
    # An estimate for two cores.
    minutes: int

    def conditions(self) -> str:
        return f"- Prepared: {self.prepared}\n- Data fits in memory: {self.fits_in_memory}"


RECIPES: dict[str, Recipe] = {}


def measured_by(*commands: str, prepared: str, fits_in_memory: str, minutes: int) -> Callable[[Callable[..., Table]], None]:
    """A command is a benchmark's name with its options. A word in braces is the path of a program."""

    def add(table: Callable[..., Table]) -> None:
        RECIPES[table.__name__.replace("_", "-")] = Recipe(commands, table, prepared, fits_in_memory, minutes)

    return add


def bold(cells: list[str]) -> list[str]:
    return [cell and f"**{cell}**" for cell in cells]


def whole(output: Output) -> Table:
    header, *rows = output.rows_with()
    return Table(header, rows)


def of_psdb(output: Output) -> Table:
    return Table(["", "PSDB"], [[name, figure(value)] for name, value in whole(output).rows])


def worst(ratios: dict[str, tuple[float, float]]) -> list[str]:
    return sorted(ratios, key=lambda name: max(ratios[name]), reverse=True)[:WORST_ROWS]


@measured_by(
    f"delays {BOTH} --tpcc {{tpcc}} --seconds 5",
    prepared="The 12 shards are created before the load, without a shard key. Each row has a warm-up. TPC-C has a fiftieth of its data.",
    fits_in_memory="Yes, in each server's default cache.",
    minutes=25,
)
def delays(output: Output) -> Table:
    def speeds(name: str) -> str:
        return " / ".join(output.cells(name)[1:])

    table = whole(output)
    headlines = {
        "speed of one client with network and disk delays, times MongoDB's, one shard / 12 shards": speeds("geometric mean"),
        "checkouts of one shop by 16 clients with these delays, times MongoDB's, one shard / 12 shards": speeds("one shop"),
    }
    return Table(table.header, [bold(list(row)) if "geometric mean" in row[0] else row for row in table.rows], headlines)


@measured_by(
    f"writes {BOTH} --only operations --scale 0.5",
    prepared="Each operation has a warm-up. On three nodes, the clients connect to the primary's node.",
    fits_in_memory=in_cache("256 MiB"),
    minutes=7,
)
def operations(output: Output) -> Table:
    def row(name: str) -> list[str]:
        one, three = output.cells(f"{name}, 64", "one node"), output.cells(f"{name}, 64", "three nodes")
        return [name, *map(figure, one[:3] + three[:2])]

    read, update, insert = map(row, ("point read", "update", "insert"))
    headline = f"{read[1]} / {insert[1]} µs (MongoDB: {read[2]} / {insert[2]})"
    header = ["µs of CPU", "PSDB", "MongoDB", "PostgreSQL", "PSDB, three nodes", "MongoDB, three nodes"]
    return Table(header, [read, update, insert], {"CPU of a point read / a durable insert, one node, 64 clients": headline})


@measured_by(
    f"writes {BOTH} --only load --scale 0.3",
    prepared="Nothing. The servers begin empty.",
    fits_in_memory=in_page_cache("256 MiB"),
    minutes=10,
)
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


@measured_by(
    f"disks {BOTH} slow-disk",
    prepared=f"{ONE_SHARD} Each operation has a warm-up without the delay.",
    fits_in_memory="No. Each read that misses the server's cache of 256 MiB waits, as if there were no page cache.",
    minutes=7,
)
def slow_disk(output: Output) -> Table:
    return with_ratios(output)


@measured_by(
    f"disks --program {{psdb}} move {BASELINE}",
    prepared=f"{ONE_SHARD} The compactions of the load have ended.",
    fits_in_memory=in_page_cache("256 MiB"),
    minutes=5,
)
def move(output: Output) -> Table:
    return of_psdb(output)


@measured_by(f"disks {BOTH} beyond-memory {BASELINE}", prepared=ONE_SHARD, fits_in_memory=LIMITED, minutes=25)
def beyond_memory(output: Output) -> Table:
    return with_ratios(output)


@measured_by("disks --program {psdb} absence", prepared=TWELVE_SHARDS, fits_in_memory=LIMITED, minutes=15)
def absence(output: Output) -> Table:
    return of_psdb(output)


@measured_by(
    f"disks {BOTH} indexes",
    prepared=f"{ONE_SHARD} The servers have become idle after the load.",
    fits_in_memory=in_cache("1 GiB"),
    minutes=2,
)
def indexes(output: Output) -> Table:
    return with_ratios(output)


@measured_by(
    f"disks --program {{psdb}} restore {BASELINE}",
    prepared="The backup was just written, to a local directory.",
    fits_in_memory=in_page_cache("256 MiB"),
    minutes=4,
)
def restore(output: Output) -> Table:
    return of_psdb(output)


@measured_by(
    f"queries {BOTH} --seconds 0.25",
    f"queries {BOTH} --seconds 0.25 --shards 12",
    prepared=f"{NO_BALANCER} The 12 shards are created before the load. Each query has run twice.",
    fits_in_memory=in_cache("4 GiB"),
    minutes=12,
)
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
        ["queries that cost more than in MongoDB", "", "", *(str(sum(pair[side] > 1 for pair in ratios.values())) for side in (0, 1))],
        *map(row, ("find by _id", "newest 20", "2,000 documents of an index range", "scan with a plain filter", "$lookup by fields")),
        *(row(name, "worst: ") for name in worst(ratios)),
    ]
    headline = {"CPU of ordinary queries divided by MongoDB's, one shard / 12 shards": f"{mean} / {sharded_mean}"}
    return Table(["ms of CPU", "PSDB", "MongoDB", "ratio", "with 12 shards"], rows, headline)


@measured_by(f"patterns {BOTH} --nodes 1", f"patterns {BOTH}", prepared=PATTERNS_PREPARED, fits_in_memory=in_cache("256 MiB"), minutes=7)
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
    headline = {"CPU of application patterns divided by MongoDB's, one node / three nodes with 12 shards": " / ".join(means[:2])}
    return Table(["ratio to MongoDB", "CPU, one node", "CPU, three nodes", "time, three nodes"], rows, headline)


@measured_by(*3 * [LARGE_PATTERNS], prepared=PATTERNS_PREPARED, fits_in_memory=in_cache("256 MiB"), minutes=4)
def large_patterns(*runs: Output) -> Table:
    def row(name: str) -> list[str]:
        ours, theirs, ratios = ([number(run.cells(name)[at]) for run in runs] for at in range(3))
        return [name, *(f"{statistics.median(values):.2f}" for values in (ours, theirs, ratios)), f"{min(ratios):.2f} to {max(ratios):.2f}"]

    rows = [row(name) for name, *_ in whole(runs[0]).rows if name != "geometric mean"]
    return Table([f"s of CPU, median of {len(runs)} runs", "PSDB", "MongoDB", "ratio", "range of the ratios"], rows)


@measured_by(
    f"javascript {BOTH}",
    prepared="JavaScript is switched on, and the documents were just written.",
    fits_in_memory="Yes, in each server's cache.",
    minutes=3,
)
def javascript(output: Output) -> Table:
    return whole(output)


@measured_by(f"sweep {BOTH}", prepared="Each case runs up to five times, and the cheapest run counts.", fits_in_memory=in_cache("1 GiB"), minutes=4)
def sweep(output: Output) -> Table:
    ratios = {row[0]: (number(row[-2]), number(row[-1])) for row in output.rows[1:]}
    sizes = list(zip(*ratios.values(), strict=True))
    rows = [
        bold([f"{len(ratios)} cases, geometric mean", *(rounded(statistics.geometric_mean(size)) for size in sizes)]),
        [f"cases above {SWEEP_RATIO_MAX} times", *(str(sum(ratio > SWEEP_RATIO_MAX for ratio in size)) for size in sizes)],
        *([f"worst: `{name}`", *map(rounded, ratios[name])] for name in worst(ratios)),
    ]
    return Table(["CPU against MongoDB", *output.cells("ratio at")[-2:]], rows)


@measured_by(
    f"reports {BOTH} --only first --only space",
    prepared=f"{NO_BALANCER} The caches are filled. A repeated report has run up to four times, so that PSDB has built its columns.",
    fits_in_memory=in_cache("1 GiB"),
    minutes=10,
)
def reports(output: Output) -> Table:
    def means(name: str, peer: str) -> tuple[float, float]:
        ours, theirs, *_ = output.cells(name, peer)
        return number(ours), number(theirs)

    (report, mongodb), (_, duckdb) = means("repeated reports", "MongoDB "), means("repeated reports", "DuckDB ")
    series = means("queries of the series", "MongoDB ")
    rows = [
        ["a repeated report", *map(rounded, (report, mongodb, duckdb))],
        ["a report's first run", rounded(means("the first run of a report", "no columns")[0]), "", ""],
        ["a query of the series", *map(rounded, series), ""],
        ["the load of the series", *map(rounded, means("load of the series", "MongoDB ")), ""],
        ["the files of the series, MB", *map(rounded, means("space of the series", "MongoDB ")), ""],
    ]
    headline = f"{rounded(report / mongodb)} / {rounded(series[0] / series[1])}"
    return Table(["ms of CPU", "PSDB", "MongoDB", "DuckDB"], rows, {"CPU of repeated reports / time series queries divided by MongoDB's": headline})


@measured_by(
    "search --program {psdb} --postgres {pgvector} --only text --only vectors --no-replace",
    prepared=f"{NO_BALANCER} Other queries have warmed the caches, and have tuned each vector search to the recall.",
    fits_in_memory=in_cache("1 GiB"),
    minutes=10,
)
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


@measured_by(
    f"transactions {BOTH}",
    prepared="Collections with 12 or 48 shards are created with these shards. Transfers have a warm-up.",
    fits_in_memory="Yes, in the kernel's page cache. PSDB's own cache has 64 MiB, and MongoDB's has its default size.",
    minutes=4,
)
def transactions(output: Output) -> Table:
    names = {
        "plain write: latency": "plain write, µs",
        "commit, one shard: latency": "commit in one shard, µs",
        "commit, two shards: latency": "commit in two shards, µs",
        "10,000 accounts: transfers": "transfers a second, 10,000 accounts",
        "20 accounts: transfers": "transfers a second, 20 accounts",
        "batches of 1,000, one shard": "inserts a second, batches of 1,000",
        "batches of 1,000, 12 shards, ordered": "inserts a second, ordered batches, 12 shards",
        "batches of 1,000, 12 shards, unordered": "inserts a second, unordered batches, 12 shards",
        "unique insert, shards: 1,": "insert with a unique key, µs",
        "unique insert, shards: 48,": "insert with a unique key, 48 shards, µs",
    }
    rows = [[name, *map(figure, output.cells(words))] for words, name in names.items()]
    return Table(["", "PSDB", "MongoDB", "PSDB, three nodes", "MongoDB, three nodes"], rows)


@measured_by(
    f"streams {BOTH} --only three-nodes",
    prepared=f"{TWELVE_SHARDS} {NO_BALANCER} The writers have a warm-up.",
    fits_in_memory="Yes. The stream reads events that were just written.",
    minutes=2,
)
def streams(output: Output) -> Table:
    def row(ours: list[str], theirs: list[str]) -> list[str]:
        return [f"{ours[1]} writes a second", ours[3], theirs[3], ours[5], theirs[5]]

    rows = list(map(row, output.rows_with("PSDB", "3 nodes"), output.rows_with("MongoDB", "3 nodes")))
    return Table(["median, ms", "from the reply", "MongoDB", "from the request", "MongoDB"], rows)


def selected(output: Output, *names: str) -> Table:
    return Table(output.rows[0], [row for name in names for row in output.rows_with(name)])


@measured_by(
    "growth --program {psdb} join --workloads mix updates skewed --runs 3 --until-settled --output target/figures/scaling",
    prepared=f"{NO_SLOW_LOG} Only the cluster that is laid out by hand is given its shards and its placement key.",
    fits_in_memory=in_page_cache("64 MiB"),
    minutes=130,
)
def scaling(output: Output) -> Table:
    table = selected(output, "operations a second", "against", "p99", "s from the joins", "shards at the end", "failed operations")
    gain, seconds = (output.cells(name)[0] for name in ("the end against before", "joins to the end"))
    title = "throughput after a saturated cluster has grown from three nodes to nine, with nothing set"
    headline = {title: f"{figure(gain)} times, {figure(seconds)} s after the joins"}
    return dataclasses.replace(table, headlines=headline, plot=Path("target/figures/scaling/mix-1-grown/plot.svg"))


@measured_by(
    "growth --program {psdb} join --only grown --workloads tenants large-tenant busy-tenant --documents 120000 --until-settled",
    prepared=NO_SLOW_LOG,
    fits_in_memory=in_page_cache("64 MiB"),
    minutes=16,
)
def tenants(output: Output) -> Table:
    return selected(output, "operations a second", "the end against before", "shards at the end", "failed operations")


@measured_by("growth --program {psdb} join --workloads hot idle on-off", prepared=NO_SLOW_LOG, fits_in_memory=in_page_cache("64 MiB"), minutes=40)
def settling(output: Output) -> Table:
    return selected(output, "reshards", "moved replicas", "changes of a primary", "last change", "failed operations")


@measured_by(
    "growth --program {psdb} join --only by-hand --shrink",
    prepared=f"The collection is given its 18 shards and its placement key by hand. {NO_SLOW_LOG}",
    fits_in_memory=in_page_cache("64 MiB"),
    minutes=8,
)
def shrinking(output: Output) -> Table:
    return selected(output, "s to drain", "due meanwhile", "worst half minute", "p99", "failed operations")


@measured_by(
    "growth --program {psdb} new-key",
    prepared="Commands start the split and choose the key. The balancer is stopped after the split.",
    fits_in_memory=in_page_cache("64 MiB"),
    minutes=3,
)
def new_key(output: Output) -> Table:
    return whole(output)


@measured_by(
    "disks --program {psdb} split",
    "disks --program {psdb} split --change-log",
    prepared=f"{NO_BALANCER} A command starts the split after the compactions of the load.",
    fits_in_memory=in_page_cache("256 MiB"),
    minutes=12,
)
def split(plain: Output, logged: Output) -> Table:
    rows = [[name, figure(value), figure(logged.cells(name)[0])] for name, value in plain.rows[1:]]
    return Table(["", "without a change log", "with a change log"], rows)


@measured_by("disks --program {psdb} fill", prepared="The indexes are created before the load.", fits_in_memory=LIMITED, minutes=30)
def fill(output: Output) -> Table:
    return of_psdb(output)


@measured_by("failover --program {psdb} --runs 10", prepared="All replicas have caught up before each fault.", fits_in_memory=TINY, minutes=13)
def failover(output: Output) -> Table:
    def row(fault: str, name: str) -> list[str]:
        pauses = r".*p50 +([\d.]+).*longest +([\d.]+) ms\n"
        return [name, *map(figure, output.matches(rf"^{fault}: .*\n{pauses}{pauses}")[0])]

    rows = [row("kill", "`kill -9`"), row("handover", "clean stop"), row("pause", "SIGSTOP"), row("partition", "partition")]
    headline = {"pause after `kill -9` of a primary's node, median / longest": f"{rows[0][1]} / {rows[0][2]} ms"}
    return Table(["pause, ms", "clients of other nodes", "longest", "clients of all nodes", "longest"], rows, headline)


def longest_operations(output: Output) -> Table:
    def cell(row: list[str]) -> str:
        failed, *longest = map(number, row[2:5])
        return f"{max(longest):.1f}" + (f", **{failed:.0f} failed**" if failed else "")

    titles = {"cut-off": "cut off from the other nodes", "disk": "disk hangs"}
    faults = [row[0] for row in output.rows_with("longest transaction")]
    clients = dict.fromkeys(row[0] for row in output.rows if row[0] not in faults)
    rows = [[client, *(cell(row) for row in output.rows if row[0] == client)] for client in clients]
    return Table(["client", *(titles.get(fault, fault) for fault in faults)], rows)


@measured_by(
    "hung --program {psdb} --only frozen unplugged cut-off disk",
    prepared=f"{TWELVE_SHARDS} The drivers and HAProxy have the recommended options, but no added code.",
    fits_in_memory=TINY,
    minutes=7,
)
def hung(output: Output) -> Table:
    return longest_operations(output)


@measured_by(
    "hung --program {psdb} --workarounds --only frozen unplugged cut-off disk",
    prepared=f"{TWELVE_SHARDS} The drivers have the recommended options and workarounds.",
    fits_in_memory=TINY,
    minutes=7,
)
def hung_workarounds(output: Output) -> Table:
    return longest_operations(output)


@measured_by(
    "networks --program {psdb} --only losses --only halves",
    prepared="The collection is created with six shards. The cluster is healthy before each fault.",
    fits_in_memory=TINY,
    minutes=5,
)
def zones(output: Output) -> Table:
    lost = {place: output.cells(f"{place} of three") for place in ("a zone", "a region")}
    rows = [[f"{place} is {fault}", cells[at], ""] for place, cells in lost.items() for at, fault in enumerate(("killed", "cut off"))]
    rows += [[name, *output.cells(name)[:2]] for name in ("a disk of 200 ms", "a link of 150 ms", "a tenth of the CPU", "a broken link")]
    headline = {"pause for clients in other zones after the loss of a zone, killed / cut off": f"{' / '.join(lost['a zone'])} s"}
    return Table(["", "seconds until it is handled", "p90 of writes before / after, ms"], rows, headline)


@measured_by(
    "networks --program {psdb} --only round-trips",
    prepared="The collection is created with six shards. Each operation has run 15 times after the placement has changed.",
    fits_in_memory=TINY,
    minutes=3,
)
def regions(output: Output) -> Table:
    return whole(output)


@measured_by(
    "witnesses --program {psdb}",
    prepared="The collections are created with their shards. The balancer is stopped for the rows on disk space, CPU and memory. "
    "The log is filled with values of 2 MB, without a change log.",
    fits_in_memory="Yes, except in the rows on disk space and CPU, whose orders exceed the caches of 256 MiB, and in those on the witness's memory.",
    minutes=35,
)
def witnesses(output: Output) -> Table:
    return whole(output)


@measured_by(
    "resize --program {psdb} --gib 0.25 --cuts 20",
    prepared=f"{NO_BALANCER} Commands start the split and the move.",
    fits_in_memory=in_page_cache("64 MiB"),
    minutes=5,
)
def resharding(output: Output) -> Table:
    def row(name: str) -> list[str]:
        (alone, _), (beside, share) = output.matches(rf"^{name} .* s, ([\d.]+) MiB/s(?:, clients (\d+) %)?")
        return [name, figure(alone), figure(beside), f"{share}%"]

    return Table(["MiB a second", "without clients", "with clients", "what they keep of their rate"], [row("split"), row("move")])


@measured_by("undo --program {psdb} --only mistakes", prepared=TWELVE_SHARDS, fits_in_memory=in_page_cache("64 MiB"), minutes=4)
def undo(output: Output) -> Table:
    rows = [[name, *map(figure, output.cells(name))] for name in ("`updateMany`", "`deleteMany`")]
    return Table(["", "the statement, s", "the undo, s", "ratio", "MiB beyond a node's cache"], rows)


@measured_by(
    "undo --program {psdb} --only costs",
    prepared="Each kind of write has a warm-up. Flushes and compactions are not counted.",
    fits_in_memory=TINY,
    minutes=3,
)
def history(output: Output) -> Table:
    rows = [[name, *output.cells(name)[2:]] for name in ("insert", "update", "delete")]
    return Table(["", "more instructions", "bytes of its event without a history", "with a history"], rows)


@measured_by(
    f"backup {BOTH} --tools {{tools}} --megabytes 300",
    f"imports {BOTH} --tools {{tools}} --formats csv --megabytes 100",
    prepared=f"{NO_BALANCER} The files were just written, to a local directory.",
    fits_in_memory="Yes, in the kernel's page cache. PSDB's own cache has 64 MiB, and MongoDB's has its default size.",
    minutes=4,
)
def tools(backup: Output, imported: Output) -> Table:
    def row(name: str, ours: list[str], theirs: list[str]) -> list[str]:
        return [name, *(figure(cells[at]) for at in (0, 3) for cells in (ours, theirs))]

    rows = [
        row("backup", backup.cells("psdb backup create"), backup.cells("mongodump")),
        row("restore", backup.cells("psdb backup restore"), backup.cells("mongorestore")),
        row("import", imported.cells("psdb import")[2:], imported.cells("mongoimport")[2:]),
    ]
    return Table(["", "seconds", "MongoDB's tool", "MiB of the command", "MongoDB's tool"], rows)


@measured_by(
    "writes --program {psdb} --no-peers --only encryption --scale 0.5",
    prepared="Reads, updates and inserts have a warm-up.",
    fits_in_memory="Yes, in the kernel's page cache. A server's own cache holds a tenth of the data.",
    minutes=4,
)
def encryption(output: Output) -> Table:
    names = ["point read", "update", "insert", "bulk load"]
    return Table(["CPU", *names], [["encrypted against plain", *(f"{number(output.cells(name)[-1]):.2f}" for name in names)]])


@measured_by(
    "node --program {psdb}",
    f"start {BOTH}",
    prepared="An earlier start has brought each program into the page cache.",
    fits_in_memory=TINY,
    minutes=3,
)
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
