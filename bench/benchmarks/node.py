"""Measures one node with default settings: idle memory, inserts for each fsync, the latency of the commands for collections, and a start
with many collections. Prints a Markdown table. Needs Linux."""

import argparse
import contextlib
import json
import os
import resource
import statistics
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from bench.common import usage
from bench.common.connection import Connection
from bench.common.deployments import refuse_debug_build
from bench.common.options import parser_of
from bench.common.table import Table
from tests import harness

CONNECTIONS = 1_000
# Each change of the catalog costs time for every collection, and concurrent changes share it.
CREATORS = 64
FSYNC_DELAY_US = 5_000
REPETITIONS = 51

Row = tuple[str, str]


class Node:
    def __init__(self, options: argparse.Namespace, processes: harness.Processes, *more: str) -> None:
        began = time.monotonic()
        node = harness.Node(processes, options.psdb, "node", more).start()
        self.process, self.address, self.host_and_port = node.process, node.address, (harness.HOST, node.port)
        self.client = node.connect()
        self.client.list_database_names()
        self.start_s = time.monotonic() - began
        refuse_debug_build(node, self.client)

    def close(self) -> None:
        self.client.close()
        harness.stop(self.process)

    def resident_kib(self) -> int:
        return usage.counter(self.process.pid, "status", "VmRSS")

    def fsyncs(self) -> int:
        return int(self.client.admin.command("serverStatus")["psdb"]["raftLog"]["fsyncs"])


def idle(options: argparse.Namespace, processes: harness.Processes) -> Iterator[Row]:
    with contextlib.closing(Node(options, processes)) as node, contextlib.ExitStack() as sockets:
        time.sleep(5)
        before = node.resident_kib()
        yield "memory of an idle node", f"{before / 1024:.0f} MiB"
        for _ in range(CONNECTIONS):
            connection = Connection(node.host_and_port)
            sockets.enter_context(connection.socket)
            connection.run({"hello": 1}, "admin")
        yield f"memory of an idle connection, of {CONNECTIONS:,}", f"{(node.resident_kib() - before) / CONNECTIONS:.0f} KiB"


def group_commit(options: argparse.Namespace, processes: harness.Processes) -> Iterator[Row]:
    with contextlib.closing(Node(options, processes, "--fsync-delay-us", str(FSYNC_DELAY_US))) as node:
        words = [options.psdb, "bench", "--uri", node.address, "--json", "--documents", "1000"]
        subprocess.run([*words, "--workload", "load"], check=True, stdout=subprocess.DEVNULL)
        for clients in (64, 512):
            before = node.fsyncs()
            report = json.loads(subprocess.check_output([*words, "--workload", "insert", "--clients", str(clients), "--seconds", "6", "--warm-up", "0"]))
            inserts = sum(row["count"] for row in report["operations"])
            yield f"inserts for each fsync of {FSYNC_DELAY_US / 1000:g} ms, {clients} clients", f"{inserts / (node.fsyncs() - before):.1f}"


def milliseconds(action: Callable[[str], object], name: str) -> float:
    began = time.perf_counter()
    action(name)
    return (time.perf_counter() - began) * 1000


def commands(options: argparse.Namespace, processes: harness.Processes) -> Iterator[Row]:
    with contextlib.closing(Node(options, processes)) as node:
        database, admin = node.client.bench, node.client.admin
        actions: dict[str, Callable[[str], object]] = {
            "`create`": lambda name: database.command("create", name),
            "first insert": lambda name: database[name].insert_one({}),
            "`drop`": database.drop_collection,
            "`shardCollection` of a new collection with 12 shards": lambda name: admin.command(
                "shardCollection", f"bench.{name}", key={"_id": "hashed"}, numInitialChunks=12
            ),
        }
        turns = [[milliseconds(action, f"c{number}") for action in actions.values()] for number in range(REPETITIONS)]
        for name, *times in zip(actions, *turns, strict=True):
            yield f"{name}, median", f"{statistics.median(times):.1f} ms"


def start(options: argparse.Namespace, processes: harness.Processes) -> Iterator[Row]:
    with contextlib.closing(Node(options, processes)) as node:

        def create(name: str) -> None:
            node.client.bench[name].insert_one({})

        names = [f"c{number}" for number in range(options.collections)]
        with ThreadPoolExecutor(CREATORS) as pool:
            list(pool.map(create, names[:-REPETITIONS]))
        median = statistics.median(milliseconds(create, name) for name in names[-REPETITIONS:])
        yield f"an insert that creates one of the last of {options.collections:,} collections, median", f"{median:.1f} ms"
        node.process.kill()
    for ending in ("`kill -9`", "SIGTERM"):
        with contextlib.closing(Node(options, processes)) as node:
            if (found := len(node.client.bench.list_collection_names())) != options.collections:
                raise RuntimeError(f"The node has {found:,} collections instead of {options.collections:,}.")
            yield f"start with {options.collections:,} collections after {ending}, until `listDatabases` answers", f"{node.start_s:.1f} s"


def main() -> None:
    parser = parser_of("node", __doc__)
    parser.add_argument("--collections", type=int, default=10_000, help="at the start (default: %(default)s)")
    options = parser.parse_args()
    if options.collections < 1:
        parser.error("--collections must be at least 1")
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    table = Table("One node", "Default settings.", ["", "measured"])
    for part in (idle, group_commit, commands, start):
        with tempfile.TemporaryDirectory() as directory, harness.Processes(Path(directory), os.environ) as processes:
            for row in part(options, processes):
                table.add(*row)
    print(table.markdown())


if __name__ == "__main__":
    main()
