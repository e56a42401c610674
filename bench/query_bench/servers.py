"""Starts one node of PSDB or a standalone MongoDB on loopback, and reads its CPU time.

The CPU clock of a process counts nanoseconds, and includes the threads that have ended. Invariant: the benchmark connects only to
processes that it has started, and stops only those.
"""

import contextlib
import dataclasses
import socket
import statistics
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

from pymongo import MongoClient
from pymongo.database import Database

from bench import transactions

from .answers import Document
from .data import Shop

HOST = "127.0.0.1"
START_TIMEOUT_S = 300
STOP_TIMEOUT_S = 120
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
    # PSDB also takes the next port.
    port: int
    # For each collection of PSDB. None for MongoDB.
    shards: int | None

    def words(self, shop: Shop) -> list[str]:
        # Several times the size of the documents and indexes.
        cache_gib = 1 + shop.order_count // 100_000
        data = str(self.directory / "data")
        if self.shards is None:
            words = [self.program, "--dbpath", data, "--bind_ip", HOST, "--port", str(self.port), "--nounixsocket"]
            return [*words, "--wiredTigerCacheSizeGB", str(cache_gib), "--setParameter", "diagnosticDataCollectionEnabled=false"]
        words = [self.program, "start", "--insecure", "--name", "bench", "--data", data, "--cache-bytes", str(cache_gib << 30)]
        return [*words, "--listen", f"{HOST}:{self.port}", "--peer-listen", f"{HOST}:{self.port + 1}", "--admin", "off"]


class Server:
    def __init__(self, setup: Setup, pid: int, client: MongoClient[Document]) -> None:
        self.setup, self.client, self.started = setup, client, time.monotonic()
        self.is_psdb = setup.shards is not None
        self.database: Database[Document] = client.shop
        if self.is_psdb:
            self.name = "PSDB " + subprocess.check_output([setup.program, "--version"], text=True).split()[1]
        else:
            self.name = "MongoDB " + client.server_info()["version"]
        self.process = transactions.Servers(self.name, f"mongodb://{HOST}:{setup.port}/", [pid], client, self.is_psdb)
        # The part of a core that the server uses without clients.
        self.idle_share = 0.0

    def cpu_us(self) -> float:
        return float(self.process.cpu_us())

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


def refuse_used_port(port: int) -> None:
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind((HOST, port))
        except OSError as error:
            sys.exit(f"Cannot use port {port}: {error.strerror}. Choose other ports with --port.")


def refuse_used_ports(first: int, nodes: int) -> None:
    """Those of a cluster of `bench.transactions`: for clients, and 100 higher for other nodes."""
    for port in range(first, first + nodes):
        refuse_used_port(port)
        refuse_used_port(port + 100)


def await_port(setup: Setup, process: subprocess.Popen[bytes], log: Path) -> None:
    deadline = time.monotonic() + START_TIMEOUT_S
    while process.poll() is None and time.monotonic() < deadline:
        with contextlib.suppress(OSError), socket.create_connection((HOST, setup.port)):
            return
        time.sleep(0.1)
    sys.exit(f"{setup.program} has not started. Its log ends with:\n{log.read_text(errors='replace')[-2000:]}")


def stop(process: subprocess.Popen[bytes]) -> None:
    process.terminate()
    try:
        process.wait(STOP_TIMEOUT_S)
    except subprocess.TimeoutExpired:
        process.kill()
        process.wait()


@contextlib.contextmanager
def running(setup: Setup, shop: Shop) -> Iterator[Server]:
    refuse_used_port(setup.port)
    (setup.directory / "data").mkdir(parents=True, exist_ok=True)
    log = setup.directory / "log"
    with log.open("wb") as output:
        process = subprocess.Popen(setup.words(shop), stdin=subprocess.DEVNULL, stdout=output, stderr=output)
    try:
        await_port(setup, process, log)
        client: MongoClient[Document] = MongoClient(HOST, setup.port, directConnection=True, journal=True)
        with client:
            server = Server(setup, process.pid, client)
            transactions.refuse_debug_build(server.process)
            if server.is_psdb:
                # It would split and merge the shards.
                client.admin.command("balancerStop")
            yield server
    finally:
        stop(process)
