"""The CPU time of a transaction of TPC-C, on one node. The clients have no think time, so this is no tpmC.

Invariant: a figure is printed only if the server's data and its count of commits agree with what the clients have counted.
"""

import collections
import dataclasses
import functools
import multiprocessing
from collections.abc import Iterator

from bench.common.table import progress

from . import tpcc_client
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
# The driver reads a stock level outside of a transaction.
IN_TRANSACTIONS = ("NEW_ORDER", "PAYMENT", "DELIVERY", "ORDER_STATUS")
CPU_SHARE_MAX = 2 / 3
NAME = f"TPC-C, {WAREHOUSES} warehouses, {CLIENTS} clients: CPU for a transaction (a second)"
TARGET = "two thirds of MongoDB's CPU"


@dataclasses.dataclass(frozen=True)
class Outcome:
    cpu_us: float
    per_second: float


def totals(server: WireServer) -> dict[str, float]:
    database = server.client[tpcc_client.DATABASE]

    def total(collection: str, value: str | int) -> float:
        return float(next(database[collection].aggregate([{"$group": {"_id": None, "sum": {"$sum": value}}}]))["sum"])

    return {
        "orders": total("ORDERS", 1),
        "order numbers": total("DISTRICT", "$D_NEXT_O_ID"),
        "payments": total("HISTORY", 1),
        "paid": total("HISTORY", "$H_AMOUNT"),
        "income of districts": total("DISTRICT", "$D_YTD"),
        "income of warehouses": total("WAREHOUSE", "$W_YTD"),
        "commits": server.client.admin.command("serverStatus")["transactions"]["totalCommitted"],
    }


def check(server: WireServer, before: dict[str, float], completed: collections.Counter[str]) -> None:
    added = {name: value - before[name] for name, value in totals(server).items()}
    expected = {
        "orders": completed["NEW_ORDER"],
        "order numbers": completed["NEW_ORDER"],
        "payments": completed["PAYMENT"],
        "income of districts": added["paid"],
        "income of warehouses": added["paid"],
        "commits": sum(completed[kind] for kind in IN_TRANSACTIONS),
    }
    wrong = [f"{name}: {added[name]:,.2f} instead of {value:,.2f}" for name, value in expected.items() if abs(added[name] - value) > 0.005]
    if wrong or not completed:
        raise RuntimeError(f"{server.name} has not completed the transactions {dict(completed)}. It has added {'; '.join(wrong) or 'nothing'}.")


def on_server(run: Run, server: WireServer) -> Outcome:
    seconds, scale_factor = run.scaled(SECONDS), min(max(1, 1 / run.options.scale), SCALE_FACTOR_MAX)
    with run.directory() as scratch:
        setup = tpcc_client.Setup(run.options.tpcc, scratch, server.uri, WAREHOUSES, scale_factor)
        # A fork would copy the threads' locks and the connections of this process.
        with multiprocessing.get_context("spawn").Pool(CLIENTS, tpcc_client.prepare, [setup]) as pool:
            pool.apply(tpcc_client.create_indexes, [setup])
            pool.map(functools.partial(tpcc_client.load, setup), range(1, WAREHOUSES + 1), chunksize=1)
            pool.map(functools.partial(tpcc_client.execute, setup, run.scaled(WARM_UP_S)), range(CLIENTS), chunksize=1)
            before = totals(server)
            server.settle()
            with counting(server) as cost:
                counts = pool.map(functools.partial(tpcc_client.execute, setup, seconds), range(CLIENTS, 2 * CLIENTS), chunksize=1)
    completed = sum(map(collections.Counter, counts), collections.Counter[str]())
    check(server, before, completed)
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
