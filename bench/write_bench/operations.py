"""The CPU time, latency and rate of clients that each send one operation at a time, and the CPU time of a bulk load.

A warm-up is a run of its own, so the counted CPU time and the counted operations belong together. On three nodes, the clients of
point operations connect to the primary's node, as MongoDB's do. Those of transfers and bulk loads use all nodes of PSDB.
"""

import dataclasses
import functools
import re
import subprocess
from collections.abc import Iterator

from .growth import BULK_TIMES_LESS
from .run import Run
from .server import CACHE_BYTES, Clients, Served, Server, Workload, counting
from .table import Row, against_mongodb, cpu_row, microseconds, on_nodes, progress
from .wire_server import WireServer

CLIENTS = 64
SECONDS = 12
WARM_UP_S = 3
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
    served: Served
    per_second: float
    cpu_us: float


def measure(run: Run, server: Server, workload: Workload, count: int, documents: int) -> Outcome:
    clients = Clients(workload, count, documents, run.scaled(SECONDS))
    server.serve(dataclasses.replace(clients, seconds=run.scaled(WARM_UP_S)))
    server.settle()
    with counting(server) as cost:
        served = server.serve(clients)
    outcome = Outcome(served, served.operations / clients.seconds, cost.us_each(served.operations))
    progress(f"{server.name}, {on_nodes(server.nodes)}, {workload}: {outcome.per_second:,.0f} a second, {microseconds(outcome.cpu_us)} of CPU each")
    return outcome


def prepare(server: Server, documents: int) -> None:
    server.load_for_clients(documents)
    if isinstance(server, WireServer):
        server.use_only_primary()


def measure_all(run: Run, nodes: int, documents: int, workloads: tuple[Workload, ...]) -> dict[Workload, list[Outcome]]:
    def on_server(server: Server) -> list[Outcome]:
        prepare(server, documents)
        server.settle()
        return [measure(run, server, workload, CLIENTS, documents) for workload in workloads]

    by_server = run.on_each(nodes, on_server)
    return {workload: [outcomes[position] for outcomes in by_server] for position, workload in enumerate(workloads)}


def cached(run: Run) -> Iterator[Row]:
    for nodes in (1, 3):
        for workload, outcomes in measure_all(run, nodes, run.scaled(CACHED_DOCUMENTS), CACHED_WORKLOADS).items():
            name = f"{NAMES[workload]}, {CLIENTS} clients, {on_nodes(nodes)}: CPU"
            yield cpu_row(name, [each.cpu_us for each in outcomes], CACHED_TIMES_LESS)


def uncached(run: Run) -> Iterator[Row]:
    def show(outcome: Outcome) -> str:
        return f"{microseconds(outcome.cpu_us)} / {outcome.served.p99_us / 1000:,.1f} ms"

    def judge(psdb: Outcome, mongodb: Outcome) -> tuple[bool, str]:
        cpu, p99 = psdb.cpu_us / mongodb.cpu_us, psdb.served.p99_us / mongodb.served.p99_us
        return cpu * UNCACHED_TIMES_LESS <= 1 and p99 < 1, f"{cpu:.2f} / {p99:.2f}"

    documents = run.scaled(UNCACHED_DOCUMENTS)
    for workload, outcomes in measure_all(run, 1, documents, UNCACHED_WORKLOADS).items():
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
        yield cpu_row(name, run.on_each(nodes, on_server), BULK_TIMES_LESS)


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
        return measure(run, server, "insert", 1, 1).served.p50_us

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

    # Fewer accounts would change the share of conflicts, so the scale leaves them.
    on_server = functools.partial(measure, run, workload="transfer", count=TRANSFER_CLIENTS, documents=ACCOUNTS)
    for nodes in (1, 3):
        name = f"transfers a second (CPU of each), {TRANSFER_CLIENTS} clients, {on_nodes(nodes)}"
        yield against_mongodb(name, run.on_each(nodes, on_server), show, f"{TRANSFERS_TIMES_MORE} times MongoDB's", judge)
