"""Runs reads, writes and transactions at a fixed rate on three nodes, with a change stream and a backup that follows. The data keeps its
size. Prints latency, memory, open files and disk for each tenth of the run, and checks that they are flat in its second half, and that
nothing was lost. Exits with 1 if an operation or a check fails. Needs Linux."""

import argparse
import contextlib
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path

from pymongo import MongoClient
from pymongo.database import Database

from bench.common import deployments, usage
from bench.common.options import parser_of
from bench.common.table import Table

from . import load
from .backup import Backup, following
from .changes import Changes, Document, Stream
from .figures import KINDS, RESOURCES, RULE, TENTHS, Figures

NODES = 3
SAMPLE_INTERVAL_S = 1
# The change log reaches its size within the first tenth.
RETENTIONS_IN_RUN = 20
RETENTION_S_MIN = 15
RATE_SHARE_MIN = 0.95

# Its name, what was found, and whether it has passed.
Check = tuple[str, str, bool]


def parse_options() -> argparse.Namespace:
    parser = parser_of("soak", __doc__, epilog=RULE)
    parser.add_argument("--minutes", type=float, default=60, help="default: %(default)s")
    parser.add_argument("--rate", type=float, default=400, help="operations a second, of all clients (default: %(default)s)")
    parser.add_argument("--documents", type=int, default=100_000, help="of 1 KB; a node's cache has 64 MiB (default: %(default)s)")
    options = parser.parse_args()
    if not (0 < options.minutes < float("inf") and 0 < options.rate < float("inf")):
        parser.error("--minutes and --rate must be positive")
    if options.documents < 1_000:
        parser.error("--documents must be at least 1000")
    return options


class Soak:
    def __init__(self, options: argparse.Namespace, servers: deployments.Deployment, database: Database[Document], backup: Backup) -> None:
        self.options, self.servers, self.database, self.backup = options, servers, database, backup
        self.figures, self.tenth_s = Figures(), options.minutes * 60 / TENTHS
        self.clients = [load.Client(database, number, options.documents) for number in range(load.CLIENTS)]
        self.stream = Stream(database, self.figures.record)
        self.surpluses: list[int] = []

    def sample(self) -> None:
        self.backup.expect_running()
        nodes = {f"n{number}": pid for number, pid in enumerate(self.servers.pids)}
        for name, pid in (nodes | {"backup": self.backup.process.pid}).items():
            self.figures.current.note("memory, MiB", name, usage.memory_mib(pid))
            self.figures.current.note("open files", name, usage.open_files(pid))
        for name in nodes:
            self.figures.current.note("disk, MiB", name, usage.space_bytes(self.backup.location.parent / name) / usage.MIB)

    def watch(self, began: float, tasks: list[Future[None]], table: Table) -> None:
        for number in range(1, TENTHS + 1):
            while True:
                for task in filter(Future.done, tasks):
                    task.result()
                self.sample()
                if (left := began + number * self.tenth_s - time.monotonic()) <= 0:
                    break
                time.sleep(min(left, SAMPLE_INTERVAL_S))
            tenth = self.figures.end_tenth()
            table.add(str(number), f"{tenth.operations() / self.tenth_s:,.0f}", *tenth.cells())
            self.surpluses.append(load.surplus(self.database))

    def run(self, table: Table) -> None:
        stop, began = threading.Event(), time.monotonic()
        with ThreadPoolExecutor(load.CLIENTS + 1) as pool:
            stream = pool.submit(self.stream.follow)
            clients = [pool.submit(client.run, began, self.options.rate, stop, self.figures.record) for client in self.clients]
            try:
                self.watch(began, [*clients, stream], table)
                stop.set()
                for client in clients:
                    client.result()
                self.stream.end()
                stream.result()
            finally:
                stop.set()
                self.stream.abandon()

    def checks(self) -> Iterator[Check]:
        yield from self.figures.flatness()
        rate = sum(tenth.operations() for tenth in self.figures.ended[TENTHS // 2 :]) / (TENTHS // 2 * self.tenth_s)
        yield "the second half has kept the rate", f"{rate:,.0f} of {self.options.rate:,g} a second", rate >= RATE_SHARE_MIN * self.options.rate
        yield "transfers keep the sum, in a snapshot after each tenth", f"largest difference: {max(map(abs, self.surpluses))}", not any(self.surpluses)
        wrong = load.wrong_accounts(self.database, self.clients)
        yield "each account has its acknowledged transfers", f"{wrong} differ", wrong == 0
        keys = {each["_id"] for each in self.database[load.ITEMS].find({}, {"_id": 1})}
        wrong = len(keys.symmetric_difference(key for client in self.clients for key in client.keys))
        yield "the documents are those inserted and not deleted", f"{wrong} of {len(keys):,} differ", wrong == 0
        written, delivered = sum((client.changes for client in self.clients), Changes()), self.stream.changes
        yield "the stream has each change once", f"{delivered.count:,} events of {written.count:,} changes", delivered == written
        gaps = self.backup.finish()["gaps"]
        yield "the backup has no gap", f"{len(gaps)} gaps", not gaps
        verified = self.backup.command("verify")
        yield "the backup verifies", f"{verified['files']:,} files", verified["intact"]
        differing = self.backup.differing(self.database, [load.ITEMS, *load.BANKS])
        yield "its restore equals the live data", f"differing: {', '.join(differing) or 'none'}", not differing


@contextlib.contextmanager
def prepared(options: argparse.Namespace, retention_s: int) -> Iterator[Soak]:
    with (
        tempfile.TemporaryDirectory() as directory,
        deployments.psdb(options, directory, NODES) as servers,
        MongoClient[Document](servers.uri, w="majority", journal=True) as client,
    ):
        client.admin.command("setParameter", changeLogRetentionSeconds=retention_s)
        load.fill(client.soak, options.documents)
        servers.await_replicas()
        with following(options.psdb, servers.uri, Path(directory)) as backup:
            yield Soak(options, servers, client.soak, backup)


def main() -> int:
    options = parse_options()
    retention_s = max(RETENTION_S_MIN, round(options.minutes * 60 / RETENTIONS_IN_RUN))
    note = (
        f"{options.minutes:g} minutes, {options.documents:,} documents, and a change log of {retention_s} s. Latencies are p50 / p99 in ms: of "
        "an operation from when it was due, and of an event from its write's request. The others are peaks of the three nodes, and of the backup."
    )
    tenths = Table("Soak", note, ["tenth", "operations a second", *KINDS, *RESOURCES])
    checks, has_passed = Table("Checks", RULE, ["", "found", ""]), True
    try:
        with prepared(options, retention_s) as soak:
            print(" | ".join(tenths.header), file=sys.stderr)
            soak.run(tenths)
            for name, found, holds in soak.checks():
                checks.add(name, found, "passed" if holds else "**failed**")
                has_passed &= holds
    finally:
        # What was measured before an error helps to explain it.
        print("\n\n".join(table.markdown() for table in (tenths, checks) if table.rows))
    return int(not has_passed)


if __name__ == "__main__":
    sys.exit(main())
