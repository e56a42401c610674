"""One node of PSDB or a standalone MongoDB, with its data in a directory that later runs can use again, and its idle CPU time."""

import contextlib
import dataclasses
import os
import statistics
import sys
import time
from collections.abc import Iterator
from pathlib import Path

from bench.common.deployments import Deployment
from tests.harness import Mongod, Node, Processes, stop

from .data import Shop

IDLE_TIMEOUT_S = 120
IDLE_WINDOW_S = 0.05
IDLE_WINDOWS = 11
# A server that uses less of a core has no compaction, checkpoint or scrub under way.
IDLE_SHARE = 0.03
# PSDB begins a scrub three seconds after its start.
SCRUB_DELAY_S = 3.5


@dataclasses.dataclass(frozen=True)
class Setup:
    program: str
    directory: Path
    # For each collection of PSDB. None for MongoDB.
    shards: int | None

    def server(self, processes: Processes, shop: Shop) -> Node | Mongod:
        # Several times the size of the documents and indexes.
        cache_gib = 1 + shop.order_count // 100_000
        if self.shards is None:
            quiet = ["--setParameter", "diagnosticDataCollectionEnabled=false"]
            return Mongod(processes, self.program, "mongod", ["--wiredTigerCacheSizeGB", cache_gib, *quiet])
        return Node(processes, self.program, "psdb", ["--insecure", "--cache-bytes", cache_gib << 30, "--admin", "off"])


class Server:
    def __init__(self, setup: Setup, deployment: Deployment) -> None:
        self.setup, self.deployment, self.started = setup, deployment, time.monotonic()
        self.name, self.client, self.database = deployment.version, deployment.client, deployment.client.shop
        self.is_psdb = setup.shards is not None
        # The part of a core that the server uses without clients.
        self.idle_share = 0.0

    def cpu_us(self) -> float:
        return self.deployment.cpu_us()

    def examined(self) -> tuple[int, int]:
        """The index keys and the documents that all queries have examined so far."""
        counters = self.client.admin.command("serverStatus")["metrics"]["queryExecutor"]
        return counters["scanned"], counters["scannedObjects"]

    def busy_share(self) -> float:
        began, before = time.perf_counter(), self.cpu_us()
        time.sleep(IDLE_WINDOW_S)
        return (self.cpu_us() - before) / 1e6 / (time.perf_counter() - began)

    def await_idle(self) -> list[float]:
        """Waits until the work in the background has ended. Returns the last samples of the server's load."""
        deadline = time.monotonic() + IDLE_TIMEOUT_S
        while True:
            shares = [self.busy_share() for _ in range(IDLE_WINDOWS)]
            if statistics.mean(shares) < IDLE_SHARE:
                return shares
            if time.monotonic() > deadline:
                print(f"{self.name} stays busy without clients, so its figures are less exact.", file=sys.stderr)
                return shares

    def calibrate(self) -> None:
        if self.is_psdb:
            time.sleep(max(0, self.started + SCRUB_DELAY_S - time.monotonic()))
            # A scrub is paced, so it may look idle. This command returns when there is none.
            self.client.admin.command("psdbScrub")
        # The median, like that of a query's turns, leaves out work that comes in rare bursts.
        self.idle_share = statistics.median(self.await_idle())


@contextlib.contextmanager
def running(setup: Setup, shop: Shop) -> Iterator[Server]:
    setup.directory.mkdir(exist_ok=True)
    with Processes(setup.directory, os.environ) as processes:
        started = setup.server(processes, shop).start()
        try:
            with started.connect(journal=True) as client:
                server = Server(setup, Deployment([started], client))
                if server.is_psdb:
                    # It would split and merge the shards.
                    client.admin.command("balancerStop")
                yield server
        finally:
            # After a kill, the next run would find a part of the data in memtables.
            stop(started.process)
