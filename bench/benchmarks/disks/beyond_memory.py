"""CPU and bytes of a server whose memory is limited, page cache included. Work that writes leave behind counts.

Invariant: a measurement fails unless its scan had to read from the disk."""

import argparse
import contextlib
import math
import shlex
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

from bench.common import usage
from bench.common.quotas import memory_limit
from bench.common.table import progress

from .server import OPERATIONS, UPDATES, Figures, Server, running

DATA = "data, MB"
DOCUMENTS = "documents on disk against data"


def load(server: Server) -> Figures:
    orders, cpu, written = server.orders, usage.cpu_seconds(server.pid), usage.written_bytes(server.pid)
    server.load()
    cpu = server.settle() - cpu
    sizes = orders.collection.database.command("collStats", orders.collection.name)
    return {
        DATA: orders.loaded_bytes / 1e6,
        "µs of CPU for a loaded document": cpu * 1e6 / orders.count,
        "bytes written for a loaded byte": (usage.written_bytes(server.pid) - written) / orders.loaded_bytes,
        "longest batch of the load, s": orders.longest_batch_s,
        DOCUMENTS: sizes["storageSize"] / orders.loaded_bytes,
        "indexes on disk against data": sizes["totalIndexSize"] / orders.loaded_bytes,
    }


def scan(server: Server) -> Figures:
    cpu, read = usage.cpu_seconds(server.pid), usage.read_bytes(server.pid)
    server.orders.check_scan()
    if not (read := usage.read_bytes(server.pid) - read):
        sys.exit("A scan has read nothing from a disk, so the data is in memory. Raise --megabytes, lower --memory-mib, or name a --directory on a disk.")
    return {"s of CPU for a scan": usage.cpu_seconds(server.pid) - cpu, "MB that the scan reads from the disk": read / 1e6}


def build(server: Server) -> Figures:
    cpu = usage.cpu_seconds(server.pid)
    name = server.orders.collection.create_index("total")
    cpu = server.settle() - cpu
    server.orders.check_index_of_totals(name)
    return {"s of CPU for an index build": cpu}


def operations(server: Server) -> Figures:
    figures = {}
    for operation in OPERATIONS:
        before = usage.cpu_seconds(server.pid)
        with server.serving(operation) as clients:
            # Each client finishes one more.
            done = clients.run(seconds=server.options.seconds) + len(clients)
        after = server.settle() if operation is UPDATES else usage.cpu_seconds(server.pid)
        figures[f"{operation.title}: µs of CPU for each"] = (after - before) * 1e6 / done
    return figures


def size_with_zstd(server: Server) -> float:
    """Not a number for a release without compressors."""
    collection = server.orders.collection
    if "blockCompressor" not in server.client.admin.command("getParameter", "*"):
        return math.nan
    collection.database.command("collMod", collection.name, storageEngine={"wiredTiger": {"configString": "block_compressor=zstd"}})
    collection.database.command("compact", collection.name)
    return float(collection.database.command("collStats", collection.name)["storageSize"] / server.orders.loaded_bytes)


@contextlib.contextmanager
def limited(options: argparse.Namespace, is_psdb: bool, directory: Path) -> Iterator[Server]:
    with (
        tempfile.TemporaryDirectory(dir=directory) as own,
        memory_limit(options.control_group, options.memory_mib * usage.MIB) as group,
        running(options, is_psdb, Path(own), f"echo $$ >{shlex.quote(str(group / 'cgroup.procs'))}") as server,
    ):
        yield server


def load_of_baseline(options: argparse.Namespace, directory: Path) -> Figures:
    progress("load of the baseline")
    with limited(argparse.Namespace(**vars(options) | {"psdb": options.baseline}), True, directory) as server:
        return {f"baseline: {name}": value for name, value in load(server).items() if name != DATA}


def measure(options: argparse.Namespace, is_psdb: bool, directory: Path) -> Figures:
    # First, so that the two loads meet the machine in the same state.
    baseline = load_of_baseline(options, directory) if is_psdb and options.baseline else {}
    figures: Figures = {}
    with limited(options, is_psdb, directory) as server:
        for step in (load, scan, build, operations):
            progress(step.__name__)
            figures |= step(server)
        figures[f"{DOCUMENTS}, PSDB with zstd"] = size_with_zstd(server) if is_psdb else figures[DOCUMENTS]
        server.orders.check_totals()
    return figures | baseline
