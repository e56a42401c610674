"""Runs the loader and the clients of py-tpcc (github.com/mongodb-labs/py-tpcc), each in a process of its own.

Its MongoDB driver is used as it is, with transactions and its default schema. Invariant: nothing is written to the checkout.
"""

import dataclasses
import importlib
import logging
import os
import random
import sys
from collections.abc import Iterable
from pathlib import Path
from typing import Any

from pymongo import WriteConcern
from pymongo.collection import Collection

DATABASE = "tpcc"


@dataclasses.dataclass(frozen=True)
class Setup:
    # The folder `pytpcc` of the checkout.
    source: Path
    # The driver opens a file in its working directory.
    scratch: Path
    uri: str
    warehouses: int
    # Divides the numbers of items, customers and orders.
    scale_factor: float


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
    """Returns its driver and its sizes. Outside of the phases `load` and `execute`, the driver creates the indexes."""
    driver = importlib.import_module("drivers.mongodbdriver").MongodbDriver(str(setup.source / "tpcc.sql"))
    driver.write_concern = WriteConcern(w="majority", j=True)
    phases = {name: name == phase for name in ("reset", "load", "execute")}
    driver.loadConfig({"uri": setup.uri, "name": DATABASE, "warehouses": setup.warehouses, "secondary_reads": "False", **phases})
    return driver, importlib.import_module("util.scaleparameters").makeWithScaleFactor(setup.warehouses, setup.scale_factor)


def create_indexes(setup: Setup) -> None:
    connect(setup, "indexes")[0].client.close()


def load(setup: Setup, warehouse: int) -> None:
    random.seed(warehouse)
    driver, sizes = connect(setup, "load")
    with driver.client:
        importlib.import_module("runtime.loader").Loader(driver, sizes, [warehouse], warehouse == 1).execute()


def execute(setup: Setup, seconds: int, seed: int) -> dict[str, int]:
    """Returns how many transactions of each kind were completed. Any error but a conflict ends it."""
    random.seed(seed)
    driver, sizes = connect(setup, "execute")
    with driver.client:
        results = importlib.import_module("runtime.executor").Executor(driver, sizes, stop_on_error=True).execute(seconds)
    return dict(results.txn_counters)
