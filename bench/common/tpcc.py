"""Runs the loader and the clients of py-tpcc (github.com/mongodb-labs/py-tpcc), each in a process of its own, and checks their work.

Its MongoDB driver is used as it is, with transactions and its default schema. Invariant: nothing is written to the checkout.
"""

import collections
import dataclasses
import functools
import importlib
import logging
import multiprocessing.pool
import os
import random
import sys
from collections.abc import Iterable
from pathlib import Path
from typing import Any

from pymongo import WriteConcern
from pymongo.collection import Collection

from tests.harness import Client

DATABASE = "tpcc"
COLLECTIONS = ("ITEM", "WAREHOUSE", "DISTRICT", "CUSTOMER", "STOCK", "ORDERS", "NEW_ORDER", "HISTORY")


@dataclasses.dataclass(frozen=True)
class Setup:
    checkout: Path
    # The driver opens a file in its working directory.
    scratch: Path
    uri: str
    warehouses: int
    # Divides the numbers of items, customers and orders.
    scale_factor: float

    @property
    def source(self) -> Path:
        return self.checkout / "pytpcc"


@dataclasses.dataclass(frozen=True)
class Completed:
    by_kind: collections.Counter[str]
    per_second: float


def insert(collection: Collection[dict[str, Any]], documents: Iterable[dict[str, Any]]) -> None:
    collection.insert_many(list(documents))


def random_string(shortest: int, longest: int, first: str, characters: int) -> str:
    alphabet = [chr(ord(first) + offset) for offset in range(characters)]
    return "".join(random.choices(alphabet, k=random.randint(shortest, longest)))


def prepare(setup: Setup) -> None:
    """Runs once in each process."""
    sys.dont_write_bytecode = True
    sys.path.insert(0, str(setup.source))
    os.chdir(setup.scratch)
    # Standard output has the table.
    sys.stdout = sys.stderr
    logging.basicConfig(level=logging.ERROR)
    # pymongo 4 has no `Collection.insert`.
    setattr(Collection, "insert", insert)  # noqa: B010
    # Its own draws each character with several calls, and would take most of the time of the load.
    setattr(importlib.import_module("util.rand"), "randomString", random_string)  # noqa: B010


def connect(setup: Setup, phase: str) -> tuple[Any, Any]:
    """Returns its driver and its sizes. Older drivers create the indexes in the phase "indexes", and newer drivers in "load"."""
    driver = importlib.import_module("drivers.mongodbdriver").MongodbDriver(str(setup.source / "tpcc.sql"))
    driver.write_concern = WriteConcern(w="majority", j=True)
    phases = {name: name == phase for name in ("reset", "load", "execute")}
    driver.loadConfig({"uri": setup.uri, "name": DATABASE, "warehouses": setup.warehouses, "secondary_reads": "False", **phases})
    return driver, importlib.import_module("util.scaleparameters").makeWithScaleFactor(setup.warehouses, setup.scale_factor)


def create_indexes(setup: Setup) -> None:
    for phase in ("indexes", "load"):
        connect(setup, phase)[0].client.close()


def load(setup: Setup, warehouse: int) -> None:
    random.seed(warehouse)
    driver, sizes = connect(setup, "load")
    with driver.client:
        importlib.import_module("runtime.loader").Loader(driver, sizes, [warehouse], warehouse == 1).execute()


def execute(setup: Setup, seconds: int, seed: int) -> Completed:
    """Runs one client. Any error but a conflict ends it."""
    random.seed(seed)
    driver, sizes = connect(setup, "execute")
    with driver.client:
        results = importlib.import_module("runtime.executor").Executor(driver, sizes, stop_on_error=True).execute(seconds)
    by_kind = collections.Counter[str](results.txn_counters)
    # The last transaction ends after the time is over.
    return Completed(by_kind, by_kind.total() / (results.stop - results.start))


def processes(setup: Setup, count: int) -> multiprocessing.pool.Pool:
    # A fork would copy the threads' locks and the connections of this process.
    return multiprocessing.get_context("spawn").Pool(count, prepare, [setup])


def load_all(pool: multiprocessing.pool.Pool, setup: Setup) -> None:
    pool.apply(create_indexes, [setup])
    pool.map(functools.partial(load, setup), range(1, setup.warehouses + 1), chunksize=1)


def execute_all(pool: multiprocessing.pool.Pool, setup: Setup, seconds: int, seeds: range) -> Completed:
    """Runs a client for each seed. The pool must have a process for each."""
    clients = pool.map(functools.partial(execute, setup, seconds), seeds, chunksize=1)
    return Completed(sum((each.by_kind for each in clients), collections.Counter[str]()), sum(each.per_second for each in clients))


def totals(client: Client) -> dict[str, float]:
    def total(collection: str, value: str | int) -> float:
        return float(next(client[DATABASE][collection].aggregate([{"$group": {"_id": None, "sum": {"$sum": value}}}]))["sum"])

    return {
        "orders": total("ORDERS", 1),
        "order numbers": total("DISTRICT", "$D_NEXT_O_ID"),
        "payments": total("HISTORY", 1),
        "paid": total("HISTORY", "$H_AMOUNT"),
        "income of districts": total("DISTRICT", "$D_YTD"),
        "income of warehouses": total("WAREHOUSE", "$W_YTD"),
    }


def check(server_name: str, client: Client, before: dict[str, float], completed: collections.Counter[str]) -> None:
    """Fails unless the totals have grown by exactly the completed transactions."""
    added = {name: value - before[name] for name, value in totals(client).items()}
    expected = {
        "orders": completed["NEW_ORDER"],
        "order numbers": completed["NEW_ORDER"],
        "payments": completed["PAYMENT"],
        "income of districts": added["paid"],
        "income of warehouses": added["paid"],
    }
    wrong = [f"{name}: {added[name]:,.2f} instead of {value:,.2f}" for name, value in expected.items() if abs(added[name] - value) > 0.005]
    if wrong or not completed:
        raise RuntimeError(f"{server_name} has not completed the transactions {dict(completed)}. It has added {'; '.join(wrong) or 'nothing'}.")
