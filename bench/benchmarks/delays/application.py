"""What all applications have in common, and how their clients are timed. Each client begins an operation when its last one has ended."""

import abc
import argparse
import bisect
import dataclasses
import random
import threading
import time
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor

from pymongo import IndexModel
from pymongo.collection import Collection

from bench.common.connection import DATABASE, Document

from .testbed import Testbed

WARM_UP_S = 1


@dataclasses.dataclass(frozen=True)
class Turn:
    """One measurement of one row on one testbed."""

    clients: int
    seconds: int
    # The same on all testbeds.
    seed: int

    def seeds(self) -> range:
        """One for each client."""
        return range(self.seed << 16, (self.seed << 16) + self.clients)


@dataclasses.dataclass(frozen=True)
class Outcome:
    per_second: float
    # Of all servers, for one operation.
    cpu_ms: float | None = None


class Application(abc.ABC):
    """Its collections serve all its rows and runs. Clients record their writes in lists, because threads can append without a lock."""

    def __init__(self, testbed: Testbed, options: argparse.Namespace) -> None:
        self.testbed, self.options = testbed, options

    @abc.abstractmethod
    def load(self) -> None: ...

    @abc.abstractmethod
    def check(self) -> None:
        """Fails unless the data agrees with all operations since the load."""

    def create(self, name: str, documents: Iterable[Document] = (), *indexes: IndexModel) -> Collection[Document]:
        collection = self.testbed.create(DATABASE, name)
        if indexes:
            collection.create_indexes(list(indexes))
        if batch := list(documents):
            collection.insert_many(batch, ordered=False)
        return collection

    def expect(self, what: str, found: object, expected: object) -> None:
        if found != expected:
            raise RuntimeError(f"{self.testbed.name} is wrong about {what}: {found!r:.300} instead of {expected!r:.300}.")


def total(collection: Collection[Document], field: str) -> int:
    return sum(group["sum"] for group in collection.aggregate([{"$group": {"_id": None, "sum": {"$sum": f"${field}"}}}]))


def repeat(operation: Callable[[random.Random], None], turn: Turn) -> Outcome:
    """The rate is taken between two ends of operations that enclose the measured time, so no operation counts in part."""
    ends, is_aborted = [time.monotonic()], threading.Event()
    start = ends[0] + WARM_UP_S
    stop = start + turn.seconds

    def client(seed: int) -> None:
        generator, now = random.Random(seed), 0.0
        while now < stop and not is_aborted.is_set():
            operation(generator)
            ends.append(now := time.monotonic())

    with ThreadPoolExecutor(turn.clients) as threads:
        try:
            list(threads.map(client, turn.seeds()))
        finally:
            is_aborted.set()
    ends.sort()
    first, last = bisect.bisect_left(ends, start) - 1, bisect.bisect_left(ends, stop)
    return Outcome((last - first) / (ends[last] - ends[first]))
