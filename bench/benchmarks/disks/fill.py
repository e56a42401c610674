"""Loads one node with little memory at full speed, while its balancer splits the collection. Then kills the node.

Invariant: a measurement fails if a batch fails, or unless the restarted node has every order, also in each index."""

import argparse
import shlex
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from bench.common import usage
from bench.common.options import positive
from bench.common.orders import BATCH, INDEXES
from bench.common.quotas import memory_limit
from bench.common.table import progress

from .server import Figures, Server, running

THIRDS = ("first", "second", "last")
# Each prints a line.
STEPS_OF_A_THIRD = 10


def add_options(parser: argparse.ArgumentParser) -> None:
    default = "(default: %(default)s)"
    parser.set_defaults(measure=measure)
    parser.add_argument("--megabytes", type=positive, default=30_000, help=f"of orders {default}")
    parser.add_argument("--clients", type=positive, default=2, help=f"each sends batches of {BATCH:,} orders {default}")
    parser.add_argument("--memory-mib", type=positive, default=1024, help=f"with the page cache {default}")
    parser.add_argument("--cache-mib", type=positive, default=256, help=f"the server's own cache {default}")
    parser.add_argument("--split-mib", type=positive, help="the balancer's splitBytes, so that a small run has splits too (default: not set)")
    parser.add_argument("--log-mib", type=positive, help="changeLogNodeMiB, so that a small run trims its change logs too (default: not set)")
    parser.add_argument("--control-group", type=Path, help="the parent of the server's group (default: the group of this process)")
    parser.add_argument("--directory", type=Path, help="has the data during the run (default: that of temporary files)")


def parts(batches: range, count: int) -> list[range]:
    return [part for number in range(count) if (part := batches[len(batches) * number // count : len(batches) * (number + 1) // count])]


def load_step(server: Server, batches: range) -> None:
    orders, cpu, began = server.orders, usage.cpu_seconds(server.pid), time.monotonic()
    with ThreadPoolExecutor(server.options.clients) as clients:
        sizes, waits = zip(*clients.map(orders.insert_batch, batches), strict=True)
    orders.loaded_bytes, orders.longest_batch_s = orders.loaded_bytes + sum(sizes), max(orders.longest_batch_s, *waits)
    health = server.client.admin.command("psdbHealth")
    facts = [
        f"{time.strftime('%H:%M:%S', time.gmtime())} {orders.loaded_bytes / 1e6:,.0f} MB",
        f"{sum(sizes) / 1e6 / (time.monotonic() - began):.1f} MB a second",
        f"{(usage.cpu_seconds(server.pid) - cpu) * 1e6 / len(batches) / BATCH:.0f} µs of CPU for an order",
        f"longest batch {max(waits):.2f} s",
        f"{usage.space_bytes(server.deployment.servers[0].data) / 1e6:,.0f} MB of files",
        f"{usage.memory_mib(server.pid):.0f} MiB of memory",
        f"{health['shardCount']} shards",
        *(f"{task['title']}: {task['done']:,} of {task['total']:,}" for task in health["tasks"]),
    ]
    progress("; ".join(facts))


def load(server: Server) -> Figures:
    began, costs = time.monotonic(), []
    for third in parts(range(0, server.orders.count, BATCH), len(THIRDS)):
        cpu = usage.cpu_seconds(server.pid)
        for batches in parts(third, STEPS_OF_A_THIRD):
            load_step(server, batches)
        costs.append(usage.cpu_seconds(server.pid) - cpu)
    return {
        "data, MB": server.orders.loaded_bytes / 1e6,
        "s for the load": time.monotonic() - began,
        **{f"s of CPU for the {name} third": cost for name, cost in zip(THIRDS, costs, strict=True)},
        "the last third against the first": costs[-1] / costs[0],
        "longest batch, s": server.orders.longest_batch_s,
        "bytes written for a loaded byte": usage.written_bytes(server.pid) / server.orders.loaded_bytes,
    }


def crash(server: Server) -> Figures:
    (node,) = server.deployment.servers
    node.kill()
    began = time.monotonic()
    server.pid = node.start().process.pid
    server.orders.collection.find_one({"_id": server.orders.count - 1})
    figures = {"s from `kill -9` to the first read": time.monotonic() - began, "s of CPU from there until the node is idle": server.settle()}
    server.orders.check_complete()
    return figures | {"shards at the end": server.client.admin.command("psdbHealth")["shardCount"]}


def measure(options: argparse.Namespace, is_psdb: bool, directory: Path) -> Figures:
    with (
        memory_limit(options.control_group, options.memory_mib * usage.MIB) as group,
        running(options, is_psdb, directory, f"echo $$ >{shlex.quote(str(group / 'cgroup.procs'))}") as server,
    ):
        server.client.admin.command("balancerStart")
        if options.split_mib:
            server.client.admin.command("psdbBalancer", splitBytes=options.split_mib * usage.MIB)
        if options.log_mib:
            server.client.admin.command("setParameter", changeLogNodeMiB=options.log_mib)
        server.orders.collection.create_indexes(INDEXES)
        return load(server) | crash(server)
