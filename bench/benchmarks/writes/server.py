"""What the benchmark asks of any server, and how its CPU time is counted.

Invariant: the CPU time of some work is that of all processes of the server, from an idle server until it is idle again. So it includes
the compactions, checkpoints and replication that the work leaves behind.
"""

import abc
import collections
import contextlib
import dataclasses
import statistics
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Literal

from .documents import Shape

CACHE_BYTES = 256 << 20
LOADERS = 4
# A delete spares the documents whose id is a multiple of this, so no block of a file becomes empty.
KEPT_ONE_IN = 20
# A node that uses less of a core for some windows in a row has no work in the background.
IDLE_SHARE = 0.03
IDLE_WINDOWS = 2
WINDOW_S = 1.0
IDLE_TIMEOUT_S = 900

# The names of `psdb bench`.
Workload = Literal["read", "update", "insert", "A", "B", "transfer"]


class Refused(Exception):
    """The server has refused a transaction. The arguments are the name of the error, and its message."""


@dataclasses.dataclass(frozen=True)
class Clients:
    workload: Workload
    count: int
    documents: int
    seconds: int


@dataclasses.dataclass(frozen=True)
class Served:
    operations: int
    # If there are several kinds of operations, these are of the slowest.
    p50_us: float
    p99_us: float


class Server(abc.ABC):
    def __init__(self, name: str, directory: Path, nodes: int) -> None:
        self.name, self.directory, self.nodes = name, directory, nodes

    @abc.abstractmethod
    def cpu_seconds(self) -> float: ...

    @abc.abstractmethod
    def written_bytes(self) -> int: ...

    @abc.abstractmethod
    def peak_memory_mib(self) -> float | None: ...

    @abc.abstractmethod
    def log_bytes(self) -> int:
        """The part of the directory that is the history of changes."""

    @abc.abstractmethod
    def checkpoint(self) -> None:
        """Begins the writes that the server would leave to a timer."""

    @abc.abstractmethod
    def create(self, table: str, indexed: Sequence[str]) -> None: ...

    @abc.abstractmethod
    def count(self, table: str, values: dict[str, str]) -> int:
        """The number of documents with these values."""

    @abc.abstractmethod
    def insert(self, table: str, shape: Shape, batches: Iterator[range]) -> None:
        """As one client. Each batch is durable before the next."""

    @abc.abstractmethod
    def delete_most(self, table: str, ids: range) -> None: ...

    @abc.abstractmethod
    def compact(self, table: str) -> None: ...

    @abc.abstractmethod
    def insert_in_transaction(self, table: str, shape: Shape, ids: range) -> None: ...

    @abc.abstractmethod
    def set_in_transaction(self, table: str, values: dict[str, str]) -> None:
        """Sets fields of all documents."""

    @abc.abstractmethod
    def load_for_clients(self, documents: int) -> None:
        """Loads YCSB's documents, with ten fields of 100 bytes."""

    @abc.abstractmethod
    def serve(self, clients: Clients) -> Served:
        """Fails if an operation fails."""

    def load(self, table: str, shape: Shape, ids: range) -> None:
        batches = iter(shape.batches(ids))
        with ThreadPoolExecutor(LOADERS) as pool:
            try:
                for loader in [pool.submit(self.insert, table, shape, batches) for _ in range(LOADERS)]:
                    loader.result()
            finally:
                # After an error or a signal, the loaders must find nothing left.
                collections.deque(batches, maxlen=0)

    def expect_count(self, table: str, expected: int, values: dict[str, str] | None = None) -> None:
        if (found := self.count(table, values or {})) != expected:
            raise RuntimeError(f"{self.name} has {found:,} matching documents in {table}, and should have {expected:,}.")

    def windows(self) -> Iterator[float]:
        """The CPU time in each window from now on."""
        before = self.cpu_seconds()
        while True:
            time.sleep(WINDOW_S)
            now = self.cpu_seconds()
            yield now - before
            before = now

    def is_idle(self, window: float) -> bool:
        return window < IDLE_SHARE * self.nodes * WINDOW_S

    def background_cpu(self, is_over: Callable[[list[float]], bool]) -> float:
        """Waits, and returns the CPU time above that of an idle server."""
        windows: list[float] = []
        for window in self.windows():
            windows.append(window)
            if is_over(windows):
                break
        idle = statistics.median([window for window in windows if self.is_idle(window)] or [0])
        return max(0, sum(windows) - idle * len(windows))

    def await_idle(self) -> float:
        """Returns the CPU time of the work that was left."""

        def is_over(windows: list[float]) -> bool:
            if len(windows) * WINDOW_S > IDLE_TIMEOUT_S:
                raise RuntimeError(f"{self.name} is still busy {IDLE_TIMEOUT_S} s after its last client.")
            return len(windows) >= IDLE_WINDOWS and all(map(self.is_idle, windows[-IDLE_WINDOWS:]))

        return self.background_cpu(is_over)

    def settle(self) -> None:
        self.checkpoint()
        self.await_idle()


@dataclasses.dataclass
class Cost:
    cpu_seconds: float = 0

    def us_each(self, count: int) -> float:
        return self.cpu_seconds * 1e6 / count


@contextlib.contextmanager
def counting(server: Server) -> Iterator[Cost]:
    """Counts the CPU time of the block's work. The server must have settled, and has settled again afterwards."""
    cost, before = Cost(), server.cpu_seconds()
    yield cost
    server.checkpoint()
    cost.cpu_seconds = server.cpu_seconds() - before
    cost.cpu_seconds += server.await_idle()
