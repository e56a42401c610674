"""Splits the only shard of a collection with two indexes on three nodes, without clients. Work that the split leaves behind counts.

Invariant: a measurement fails unless each index still finds every order."""

import argparse
import time
from pathlib import Path

from bench.common import usage
from bench.common.options import positive

from .move import CALM_S
from .server import Figures, running

NODES = 3


def add_options(parser: argparse.ArgumentParser) -> None:
    default = "(default: %(default)s)"
    parser.set_defaults(measure=measure)
    parser.add_argument("--megabytes", type=positive, default=2150, help=f"of orders {default}")
    parser.add_argument("--shards", type=int, choices=range(2, 65), default=2, metavar="2..64", help=f"after the split {default}")
    parser.add_argument("--change-log", action="store_true", help="keep the events of the load, as PSDB does by default")
    parser.add_argument("--cache-mib", type=positive, default=256, help=f"each node's own cache {default}")
    parser.add_argument("--directory", type=Path, help="has the data during the run (default: that of temporary files)")


def measure(options: argparse.Namespace, is_psdb: bool, directory: Path) -> Figures:
    with running(options, is_psdb, directory, "", NODES) as server:
        collection, pids = server.orders.collection, server.deployment.pids
        server.client.admin.command("setParameter", changeLogEnabled=options.change_log)
        server.load()
        server.deployment.await_replicas()
        time.sleep(CALM_S)
        usage.cpu_seconds_at_rest(pids)
        stored = collection.database.command("collStats", collection.name)["totalSize"]
        cpu, written, began = sum(map(usage.cpu_seconds, pids)), list(map(usage.written_bytes, pids)), time.monotonic()
        server.client.admin.command("psdbReshard", collection.full_name, shards=options.shards)
        seconds, cpu = time.monotonic() - began, usage.cpu_seconds_at_rest(pids) - cpu
        written = [usage.written_bytes(pid) - before for pid, before in zip(pids, written, strict=True)]
        server.orders.check_complete()
    return {
        "documents and indexes of a replica on disk, MB": stored / 1e6,
        "s for the split": seconds,
        "s of CPU, all nodes": cpu,
        "bytes that a node writes for each stored byte, mean": sum(written) / NODES / stored,
        "bytes that a node writes for each stored byte, maximum": max(written) / stored,
        "bytes that a node writes for each byte of uncompressed documents, maximum": max(written) / server.orders.loaded_bytes,
    }
