"""What a load costs as the data grows, and the space and memory that it takes: on one node, with one index on a random field.

The load pauses until the server is idle after its first tenth and before its last, so each of the two pays for its own background work.
The last also pays for all that follows in the five minutes after the load. The servers take turns at loading and deleting, and one
waits while the next works.
"""

import dataclasses
import functools
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path
from typing import TypeVar

from pymongo.errors import OperationFailure

from bench.common import usage
from bench.common.table import progress

from .documents import Shape
from .run import Run
from .server import CACHE_BYTES, KEPT_ONE_IN, LOADERS, Cost, Server, counting
from .table import Row, cpu_row, megabytes, microseconds
from .wire_server import Document, WireServer

Figure = TypeVar("Figure")

TABLE = "documents"
SHAPE = Shape(1_024)
DOCUMENTS = 3_000_000
COMPACTED_DOCUMENTS = 1_000_000
DOCUMENTS_IN_DELETE = 50_000
WAIT_S = 300
LARGE_DOCUMENT_BYTES = 12_000_000
LARGE_DOCUMENTS = 120

GROWTH_MAX = 1.5
WRITTEN_MAX = 6
DIRECTORY_MAX = 1.3
MEMORY_ABOVE_CACHE_MIB = 300
BULK_TIMES_LESS = 3
# Of the loaded data, 5% is left. The rest is an allowance for index entries, and for files whose size is fixed.
LEFT_MAX = 0.15


@dataclasses.dataclass(frozen=True)
class Space:
    without_log: int
    log: int
    # A part of `without_log`. Its files are reused, so it does not shrink.
    raft_log: int

    @staticmethod
    def of(server: Server) -> "Space":
        folders, log = usage.space_by_folder(server.directory, 2), server.log_bytes()
        largest = ", ".join(f"{name} {megabytes(size)}" for name, size in folders.most_common(3))
        progress(f"{server.name} has {megabytes(folders.total())}, with a change log of {megabytes(log)}: {largest}")
        return Space(folders.total() - log, log, sum(size for name, size in folders.items() if Path(name).name == "raft"))


@dataclasses.dataclass(frozen=True)
class Loaded:
    first_tenth_us: float
    last_tenth_us: float
    mean_us: float
    written_bytes: int
    peak_mib: float | None
    space: Space


def in_background(work: Callable[[], Figure]) -> "Future[Figure]":
    """Unlike the thread of an executor, this one does not delay the exit after a signal."""
    future: Future[Figure] = Future()

    def run() -> None:
        try:
            future.set_result(work())
        except Exception as error:  # noqa: BLE001
            future.set_exception(error)

    threading.Thread(target=run, daemon=True).start()
    return future


def load(server: Server, documents: int, wait_s: int) -> "Future[Loaded]":
    tenth = documents // 10
    server.create(TABLE, ["key"])
    server.settle()
    written_before = server.written_bytes()

    def load_tenth(number: int) -> None:
        before, began = server.cpu_seconds(), time.monotonic()
        server.load(TABLE, SHAPE, range(number * tenth, (number + 1) * tenth))
        seconds, cpu = time.monotonic() - began, microseconds((server.cpu_seconds() - before) * 1e6 / tenth)
        written, peak = megabytes(server.written_bytes() - written_before), mebibytes(server.peak_memory_mib()) or "unknown"
        progress(f"{server.name}, tenth {number + 1}: {seconds:.1f} s, {cpu} a document; so far {written} written, peak memory {peak}")

    with counting(server) as first:
        load_tenth(0)
    with counting(server) as middle:
        for number in range(1, 9):
            load_tenth(number)
    before_last = server.cpu_seconds()
    load_tenth(9)
    ended = time.monotonic()
    server.checkpoint()

    def after_wait() -> Loaded:
        last = Cost(server.cpu_seconds() - before_last)
        last.cpu_seconds += server.background_cpu(lambda _: time.monotonic() >= ended + wait_s)
        space = Space.of(server)
        # Work that is still under way must count too.
        last.cpu_seconds += server.await_idle()
        mean_us = sum(cost.us_each(documents) for cost in (first, middle, last))
        written, peak_mib = server.written_bytes() - written_before, server.peak_memory_mib()
        server.expect_count(TABLE, documents)
        return Loaded(first.us_each(tenth), last.us_each(tenth), mean_us, written, peak_mib, space)

    return in_background(after_wait)


def mebibytes(value: float | None) -> str:
    return "" if value is None else f"{value:,.0f} MiB"


def memory_row(name: str, peaks_mib: list[float | None]) -> Row:
    most = CACHE_BYTES / usage.MIB + MEMORY_ABOVE_CACHE_MIB
    target = f"cache + {MEMORY_ABOVE_CACHE_MIB} MiB = {mebibytes(most)}"
    return Row(name, list(map(mebibytes, peaks_mib)), target, peaks_mib[0] is not None and peaks_mib[0] <= most)


def load_rows(loads: list[Loaded], documents: int, wait_s: int) -> Iterator[Row]:
    psdb, data = loads[0], documents * SHAPE.size
    tenths = [(each.first_tenth_us, each.last_tenth_us) for each in loads]
    cells = [f"{last / first:.2f} ({microseconds(first)} to {microseconds(last)})" for first, last in tenths]
    name = f"load of {documents:,} documents of 1 KB with an index: CPU in the last tenth, against the first"
    yield Row(name, cells, f"{GROWTH_MAX} times", psdb.last_tenth_us <= GROWTH_MAX * psdb.first_tenth_us)
    yield cpu_row("that load: CPU for a document", [each.mean_us for each in loads], BULK_TIMES_LESS)
    cells = [f"{each.written_bytes / data:.2f}" for each in loads]
    yield Row("that load: bytes written for a byte loaded", cells, str(WRITTEN_MAX), psdb.written_bytes <= WRITTEN_MAX * data)
    cells = [f"{each.space.without_log / data:.2f}, log {each.space.log / data:.2f}" for each in loads]
    name = f"directory against data, {wait_s} s after that load"
    yield Row(name, cells, f"{DIRECTORY_MAX} times, plus the change log", psdb.space.without_log <= DIRECTORY_MAX * data)
    yield memory_row("that load: peak memory", [each.peak_mib for each in loads])


class Deletion:
    """Deletes 95% of the documents."""

    def __init__(self, server: Server, documents: int) -> None:
        self.server, self.token, began = server, None, time.monotonic()
        if isinstance(server, WireServer) and server.is_psdb:
            with server.database[TABLE].watch() as stream:
                stream.try_next()
                self.token = stream.resume_token
        for first in range(0, documents, DOCUMENTS_IN_DELETE):
            server.delete_most(TABLE, range(first, first + DOCUMENTS_IN_DELETE))
        self.ended, self.kept = time.monotonic(), len(range(0, documents, KEPT_ONE_IN))
        progress(f"{server.name} has deleted {documents - self.kept:,} documents in {self.ended - began:.1f} s")

    def has_first_event(self) -> bool:
        """Whether space has not come back at the cost of the change log."""
        if not (self.token and isinstance(self.server, WireServer)):
            return True
        try:
            with self.server.database[TABLE].watch(resume_after=self.token) as stream:
                event: Document = next(stream)
                return bool(event["operationType"] == "delete" and event["documentKey"]["_id"] < DOCUMENTS_IN_DELETE)
        except OperationFailure as error:
            progress(f"the change log has lost the deletes: {error}")
            return False

    def space_after(self, wait_s: int) -> tuple[Space, bool]:
        time.sleep(max(0, self.ended + wait_s - time.monotonic()))
        space = Space.of(self.server)
        self.server.expect_count(TABLE, self.kept)
        return space, self.has_first_event()


def left_row(name: str, outcomes: list[tuple[Space, bool]], documents: int) -> Row:
    data, (space, has_events) = documents * SHAPE.size, outcomes[0]
    cells = [f"{(each.without_log - each.raft_log) / data:.0%}, log {each.log / data:.0%}" for each, _ in outcomes]
    cells[0] += f", Raft log {megabytes(space.raft_log)}"
    target = f"{LEFT_MAX:.0%} of the loaded data, plus the logs"
    is_met = has_events and space.without_log - space.raft_log <= LEFT_MAX * data
    return Row(name, cells, target, is_met, "" if has_events else "the change log has lost events")


def load_and_delete(run: Run, deletes: bool) -> Iterator[Row]:
    documents, wait_s = 10 * run.scaled(DOCUMENTS // 10), run.scaled(WAIT_S)
    with run.together(1) as servers:
        loads = [load(server, documents, wait_s) for server in servers]
        spaces = []
        for server, loaded in zip(servers, loads, strict=True):
            loaded.result()
            if loaded is loads[-1]:
                yield from load_rows([each.result() for each in loads], documents, wait_s)
            if deletes:
                spaces.append(in_background(functools.partial(Deletion(server, documents).space_after, wait_s)))
        if deletes:
            yield left_row(f"directory {wait_s} s after 95% of that load was deleted", [each.result() for each in spaces], documents)


def compact(run: Run) -> Iterator[Row]:
    documents = run.scaled(COMPACTED_DOCUMENTS)

    def measure(server: Server) -> tuple[Space, bool]:
        server.create(TABLE, ["key"])
        server.load(TABLE, SHAPE, range(documents))
        server.checkpoint()
        deletion = Deletion(server, documents)
        # MongoDB can free only the blocks that no checkpoint uses.
        server.checkpoint()
        server.compact(TABLE)
        progress(f"{server.name} has compacted in {time.monotonic() - deletion.ended:.1f} s")
        return deletion.space_after(0)

    yield left_row(f"directory after 95% of {documents:,} documents were deleted, and `compact`", run.on_each(1, measure), documents)


def large_documents(run: Run) -> Iterator[Row]:
    documents, shape = run.scaled(LARGE_DOCUMENTS, LOADERS), Shape(LARGE_DOCUMENT_BYTES)

    def update_and_read(server: WireServer, number: int) -> None:
        collection = server.database[TABLE]
        collection.update_one({"_id": number}, {"$set": {"key": "changed"}})
        if (collection.find_one({"_id": number}) or {}).get("key") != "changed":
            raise RuntimeError(f"{server.name} has lost the update of document {number}.")

    peaks: list[float | None] = []
    for started in run.wire_servers(1):
        with started as server, ThreadPoolExecutor(LOADERS) as pool:
            server.create(TABLE, ["key"])
            server.load(TABLE, shape, range(documents))
            list(pool.map(functools.partial(update_and_read, server), range(documents)))
            server.settle()
            peaks.append(server.peak_memory_mib())
    yield memory_row(f"peak memory while {LOADERS} clients insert, update and read {documents:,} documents of 12 MB", peaks)
