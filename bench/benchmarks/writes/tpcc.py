"""The CPU time of a transaction of TPC-C, on one node. The clients have no think time, so this is no tpmC.

Invariant: a figure is printed only if the server's data and its count of commits agree with what the clients have counted.
"""

import collections
import dataclasses
from collections.abc import Iterator

from bench.common import tpcc
from bench.common.table import progress

from .run import Run
from .server import counting
from .table import Row, against_mongodb, microseconds
from .wire_server import WireServer

WAREHOUSES = 4
CLIENTS = 4
SECONDS = 40
WARM_UP_S = 5
# A district must keep more than the 20 orders that a stock level reads.
SCALE_FACTOR_MAX = 100
IN_TRANSACTIONS = ("NEW_ORDER", "PAYMENT", "DELIVERY")
CPU_SHARE_MAX = 2 / 3
NAME = f"TPC-C, {WAREHOUSES} warehouses, {CLIENTS} clients: CPU for a transaction (a second)"
TARGET = "two thirds of MongoDB's CPU"


@dataclasses.dataclass(frozen=True)
class Outcome:
    cpu_us: float
    per_second: float


def commits(server: WireServer) -> int:
    return int(server.client.admin.command("serverStatus")["transactions"]["totalCommitted"])


def check_commits(server: WireServer, added: int, completed: collections.Counter[str]) -> None:
    expected = sum(completed[kind] for kind in IN_TRANSACTIONS)
    # Only older drivers read the status of an order in a transaction.
    if added not in (expected, expected + completed["ORDER_STATUS"]):
        raise RuntimeError(f"{server.name} has counted {added:,} commits for the transactions {dict(completed)}.")


def on_server(run: Run, server: WireServer) -> Outcome:
    seconds, scale_factor = run.scaled(SECONDS), min(max(1, 1 / run.options.scale), SCALE_FACTOR_MAX)
    with run.directory() as scratch:
        setup = tpcc.Setup(run.options.tpcc, scratch, server.uri, WAREHOUSES, scale_factor)
        with tpcc.processes(setup, CLIENTS) as pool:
            tpcc.load_all(pool, setup)
            tpcc.execute_all(pool, setup, run.scaled(WARM_UP_S), range(CLIENTS))
            before, commits_before = tpcc.totals(server.client), commits(server)
            server.settle()
            with counting(server) as cost:
                completed = tpcc.execute_all(pool, setup, seconds, range(CLIENTS, 2 * CLIENTS)).by_kind
    tpcc.check(server.name, server.client, before, completed)
    check_commits(server, commits(server) - commits_before, completed)
    progress(f"{server.name} has completed {dict(sorted(completed.items()))}")
    return Outcome(cost.us_each(completed.total()), completed.total() / seconds)


def measure(run: Run) -> Iterator[Row]:
    def judge(psdb: Outcome, mongodb: Outcome) -> tuple[bool, str]:
        return psdb.cpu_us <= CPU_SHARE_MAX * mongodb.cpu_us, f"{psdb.cpu_us / mongodb.cpu_us:.2f}"

    if not run.options.tpcc:
        yield Row(NAME, [], TARGET, None, "give `--tpcc`")
        return
    outcomes = []
    for started in run.wire_servers(1):
        with started as server:
            outcomes.append(on_server(run, server))
    yield against_mongodb(NAME, outcomes, lambda each: f"{microseconds(each.cpu_us)} ({each.per_second:,.0f})", TARGET, judge)
