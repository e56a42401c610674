"""One of three nodes is killed, misses replacements of orders, and returns. Halfway, the others are killed and restarted.

Invariant: a measurement fails unless the returned node has each replacement."""

import argparse
import contextlib
import shlex
import time
import urllib.request
from pathlib import Path

import bson
from bson.raw_bson import RawBSONDocument
from pymongo import ReplaceOne, WriteConcern

from bench.common import usage
from bench.common.accounts import int32
from bench.common.options import positive
from bench.common.orders import (
    BATCH,
    CONTENTS,
    INDEXES,
    ORDERS_IN_A_MEGABYTE,
    Orders,
    contents,
)
from bench.common.quotas import memory_limit
from bench.common.table import progress
from tests.harness import HOST, Cluster, Node, Processes, free_ports, until

from .server import Figures

# A node sums what it keeps at the second flush after a write.
SUMMED_S = 11


def add_options(part: argparse.ArgumentParser) -> None:
    default = "(default: %(default)s)"
    part.set_defaults(measure=measure)
    part.add_argument("--megabytes", type=positive, default=4300, help=f"of orders {default}")
    part.add_argument("--missed-megabytes", type=positive, default=1075, help=f"of orders that are replaced in the absence {default}")
    part.add_argument("--shards", type=positive, default=12, help=default)
    part.add_argument("--memory-mib", type=positive, default=1024, help=f"of each node, with the page cache {default}")
    part.add_argument("--cache-mib", type=positive, default=256, help=f"each node's own cache {default}")
    part.add_argument("--control-group", type=Path, help="the parent of the nodes' groups (default: the group of this process)")
    part.add_argument("--directory", type=Path, help="has the data during the run (default: that of temporary files)")


def metric(node: Node, name: str) -> float:
    with urllib.request.urlopen(f"http://{node.options[node.options.index('--admin') + 1]}/metrics") as page:
        return next(float(line.split()[-1]) for line in page.read().decode().splitlines() if line.startswith(f"{name} "))


def replace(orders: Orders, keys: range, version: int) -> None:
    """Each order gets the contents of another."""

    def replacement(key: int) -> ReplaceOne[RawBSONDocument]:
        head = orders.constant_fields(key).removesuffix(contents()[key % CONTENTS])
        body = head + contents()[(key + version) % CONTENTS] + bson.encode({"n": version})[4:]
        return ReplaceOne({"_id": key}, RawBSONDocument(int32(4 + len(body)) + body))

    raw = orders.collection.with_options(codec_options=bson.CodecOptions(RawBSONDocument))
    for first in range(0, len(keys), BATCH):
        raw.bulk_write([replacement(key) for key in keys[first : first + BATCH]], ordered=False)


def await_all_nodes(orders: Orders) -> None:
    """These orders are in all shards."""
    orders.collection.with_options(write_concern=WriteConcern(w=3)).update_many({"_id": {"$lt": BATCH}}, {"$inc": {"waits": 1}})


def miss(cluster: Cluster, orders: Orders, count: int) -> Figures:
    (*present, absent), version, figures = cluster, 1, {}
    await_all_nodes(orders)
    absent.kill()
    replace(orders, range(count // 2), version)
    for node in present:
        node.kill()
        began = time.monotonic()
        node.start()
        figures["a restart with half of the log, s"] = time.monotonic() - began
    replace(orders, range(count // 2, count), version)
    time.sleep(SUMMED_S)
    figures["kept entries, MB"] = metric(present[0], "psdb_raft_log_kept_bytes") / 1e6
    figures["files of the Raft log, MB"] = usage.space_bytes(present[0].data / "raft") / 1e6
    for node in present:
        usage.reset_peak_memory(node.process.pid)
    began, cpu = time.monotonic(), sum(usage.cpu_seconds(node.process.pid) for node in present)
    absent.start()
    await_all_nodes(orders)
    figures["catching up, s"] = time.monotonic() - began
    figures["catching up, s of CPU on all nodes"] = sum(usage.cpu_seconds(node.process.pid) for node in cluster) - cpu
    figures["snapshots"] = metric(absent, "psdb_snapshots_installed_total")
    figures["peak memory of a sender, MiB"] = max(usage.peak_memory_mib(node.process.pid) for node in present)
    figures["peak memory of the returned node, MiB"] = usage.peak_memory_mib(absent.process.pid)
    with absent.connect(readPreference="nearest") as client:
        until(lambda: client.bench.orders.count_documents({"_id": {"$lt": count}, "n": version}) == count, "all replacements")
    time.sleep(2 * SUMMED_S)
    figures["files of the Raft log afterwards, MB"] = usage.space_bytes(present[0].data / "raft") / 1e6
    return figures


def measure(options: argparse.Namespace, _is_psdb: bool, directory: Path) -> Figures:
    with contextlib.ExitStack() as resources:
        groups = [resources.enter_context(memory_limit(options.control_group, options.memory_mib * usage.MIB, node)) for node in range(3)]
        launcher = directory / "server"
        launcher.write_text(f'#!/bin/sh -e\necho $$ >"$CONTROL_GROUP/cgroup.procs"\nexec {shlex.quote(options.psdb)} "$@"\n')
        launcher.chmod(0o700)
        cluster = Cluster(resources.enter_context(Processes(directory)), str(launcher), count=0)
        for group in groups:
            cluster.add(["--admin", f"{HOST}:{free_ports(1)[0]}", "--cache-bytes", options.cache_mib * usage.MIB], {"CONTROL_GROUP": str(group)})
        cluster.await_replicas()
        client = resources.enter_context(cluster[0].connect())
        client.admin.command("shardCollection", "bench.orders", key={"_id": "hashed"}, numInitialChunks=options.shards)
        orders = Orders(client.bench.orders, options.megabytes)
        orders.collection.create_indexes(INDEXES)
        orders.load()
        progress("the absence")
        return miss(cluster, orders, options.missed_megabytes * ORDERS_IN_A_MEGABYTE)
