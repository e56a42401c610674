"""The CPU time, latency and rate of clients that each send one operation at a time, and the CPU time of a bulk load.

A warm-up is a run of its own, so the counted CPU time and the counted operations belong together. On three nodes, the clients of
point operations connect to the primary's node, as MongoDB's do. Those of transfers and bulk loads use all nodes of PSDB. The speed of
a shared machine changes from minute to minute, so the servers take turns wherever no percentile is compared.
"""

import contextlib
import dataclasses
import re
import statistics
import subprocess
from collections.abc import Iterator, Sequence

from bench.common.table import progress

from .growth import BULK_TIMES_LESS
from .run import Run
from .server import CACHE_BYTES, Clients, Server, Workload, counting
from .table import Row, against_mongodb, cpu_row, microseconds, on_nodes
from .wire_server import WireServer

CLIENTS = 64
SECONDS = 12
WARM_UP_S = 3
TURNS = 6
BULK_TURNS = 3
# The size of a document of `psdb bench`, with the names of its fields.
DOCUMENT_BYTES = 1_169
CACHED_DOCUMENTS = 100_000
UNCACHED_DOCUMENTS = 10 * CACHE_BYTES // DOCUMENT_BYTES + 1
BULK_DOCUMENTS = 300_000
TRANSFER_CLIENTS = 16
ACCOUNTS = 10_000
# The inserts are last, because they add to the data.
CACHED_WORKLOADS: tuple[Workload, ...] = ("read", "update", "insert")
UNCACHED_WORKLOADS: tuple[Workload, ...] = ("read", "B", "A", "update", "insert")
NAMES = {"read": "point read", "update": "update", "insert": "insert", "A": "YCSB A", "B": "YCSB B"}

CACHED_TIMES_LESS = 8
UNCACHED_TIMES_LESS = 2
FLOORS_MAX = 2
TRANSFERS_TIMES_MORE = 1.5


@dataclasses.dataclass(frozen=True)
class Outcome:
    per_second: float
    cpu_us: float
    # Of the worst turn.
    p50_us: float
    p99_us: float


def measure(run: Run, servers: Sequence[Server], workload: Workload, count: int, documents: int) -> list[Outcome]:
    """A server's CPU time includes what it does during the turns of the others."""
    turns = TURNS if len(servers) > 1 else 1
    clients = Clients(workload, count, documents, run.scaled(SECONDS // turns))
    for server in servers:
        server.serve(dataclasses.replace(clients, seconds=run.scaled(WARM_UP_S)))
    for server in servers:
        server.settle()
    with contextlib.ExitStack() as stack:
        costs = [stack.enter_context(counting(server)) for server in servers]
        by_turn = [[server.serve(clients) for server in servers] for _ in range(turns)]
    outcomes = []
    for server, cost, *served in zip(servers, costs, *by_turn, strict=True):
        operations, p50_us, p99_us = sum(each.operations for each in served), max(each.p50_us for each in served), max(each.p99_us for each in served)
        outcome = Outcome(operations / (turns * clients.seconds), cost.us_each(operations), p50_us, p99_us)
        progress(f"{server.name}, {on_nodes(server.nodes)}, {workload}: {outcome.per_second:,.0f} a second, {microseconds(outcome.cpu_us)} of CPU each")
        outcomes.append(outcome)
    return outcomes


def prepare(server: Server, documents: int) -> None:
    server.load_for_clients(documents)
    if isinstance(server, WireServer):
        server.use_only_primary()
    server.settle()


def cached(run: Run) -> Iterator[Row]:
    documents = run.scaled(CACHED_DOCUMENTS)
    for nodes in (1, 3):
        with run.together(nodes) as servers:
            for server in servers:
                prepare(server, documents)
            for workload in CACHED_WORKLOADS:
                name = f"{NAMES[workload]}, {CLIENTS} clients, {on_nodes(nodes)}: CPU"
                yield cpu_row(name, [each.cpu_us for each in measure(run, servers, workload, CLIENTS, documents)], CACHED_TIMES_LESS)


def uncached(run: Run) -> Iterator[Row]:
    def show(outcome: Outcome) -> str:
        return f"{microseconds(outcome.cpu_us)} / {outcome.p99_us / 1000:,.1f} ms"

    def judge(psdb: Outcome, mongodb: Outcome) -> tuple[bool, str]:
        cpu, p99 = psdb.cpu_us / mongodb.cpu_us, psdb.p99_us / mongodb.p99_us
        return cpu * UNCACHED_TIMES_LESS <= 1 and p99 < 1, f"{cpu:.2f} / {p99:.2f}"

    def on_server(server: Server) -> list[Outcome]:
        prepare(server, documents)
        return [measure(run, [server], workload, CLIENTS, documents)[0] for workload in UNCACHED_WORKLOADS]

    documents = run.scaled(UNCACHED_DOCUMENTS)
    for workload, *outcomes in zip(UNCACHED_WORKLOADS, *run.on_each(1, on_server), strict=True):
        name = f"{NAMES[workload]}, data {documents * DOCUMENT_BYTES / CACHE_BYTES:.3g} times the cache: CPU / p99"
        yield against_mongodb(name, outcomes, show, "half of MongoDB's CPU, and a lower p99", judge)


def bulk_load(run: Run) -> Iterator[Row]:
    documents = run.scaled(BULK_DOCUMENTS)

    def on_server(server: Server) -> float:
        server.settle()
        with counting(server) as cost:
            server.load_for_clients(documents)
        return cost.us_each(documents)

    for nodes in (1, 3):
        name = f"bulk load of {documents:,} documents without an index, {on_nodes(nodes)}: CPU"
        turns = [run.on_each(nodes, on_server) for _ in range(BULK_TURNS)]
        yield cpu_row(name, list(map(statistics.median, zip(*turns, strict=True))), BULK_TIMES_LESS)


def floor_us(run: Run) -> float | None:
    """Two round trips between nodes and one fdatasync, on the servers' file system."""
    if not run.options.floor:
        return None
    with run.directory() as directory:
        output = subprocess.check_output([run.options.floor, directory], text=True)
    if not (found := re.search(r"one fdatasync: (\d+) us", output)):
        raise RuntimeError(f"{run.options.floor} has printed no floor.")
    return float(found[1])


def latency(run: Run) -> Iterator[Row]:
    def on_server(server: Server) -> float:
        prepare(server, 1)
        return measure(run, [server], "insert", 1, 1)[0].p50_us

    floor, medians = floor_us(run), run.on_each(3, on_server)
    name, cells = "one client's insert on three nodes: p50", list(map(microseconds, medians))
    if floor is None:
        yield Row(name, cells, f"{FLOORS_MAX} times the floor", None, "give `--floor`")
    else:
        target = f"{FLOORS_MAX} times the floor of {microseconds(floor)}"
        yield Row(name, cells, target, medians[0] <= FLOORS_MAX * floor, f"{medians[0] / floor:.2f}")


def transfers(run: Run) -> Iterator[Row]:
    def judge(psdb: Outcome, mongodb: Outcome) -> tuple[bool, str]:
        return psdb.per_second >= TRANSFERS_TIMES_MORE * mongodb.per_second, f"{psdb.per_second / mongodb.per_second:.2f}"

    def show(outcome: Outcome) -> str:
        return f"{outcome.per_second:,.0f} ({microseconds(outcome.cpu_us)})"

    for nodes in (1, 3):
        name = f"transfers a second (CPU of each), {TRANSFER_CLIENTS} clients, {on_nodes(nodes)}"
        with run.together(nodes) as servers:
            # Fewer accounts would change the share of conflicts, so the scale leaves them.
            outcomes = measure(run, servers, "transfer", TRANSFER_CLIENTS, ACCOUNTS)
        yield against_mongodb(name, outcomes, show, f"{TRANSFERS_TIMES_MORE} times MongoDB's", judge)
