"""Measures what one stream on the whole cluster costs each of three nodes while their many shards are idle.

A figure is the median of short windows, which leaves out work that comes in rare bursts. Each window has whole seconds, because
nodes do some of their work once a second.
"""

import argparse
import select
import statistics
import time
from collections.abc import Sequence

from bench.common import deployments
from bench.common.connection import DATABASE, Stream, watching
from bench.common.servers import addresses, create, running
from bench.common.table import Table
from bench.common.usage import cpu_seconds

NODES = 3
SHARDS_EACH = 100
WINDOW_S = 2
# Longer than an idle group stays awake.
REST_S = 20


def shares(pids: list[int], streams: Sequence[Stream]) -> list[float]:
    """The part of a core that each process takes in one window."""
    began, before = time.monotonic(), list(map(cpu_seconds, pids))
    while (left := began + WINDOW_S - time.monotonic()) > 0:
        ready, _, _ = select.select([stream.socket for stream in streams], [], [], left)
        for stream in streams:
            if stream.socket in ready:
                stream.next_batch()
    return [(cpu_seconds(pid) - seconds) / (time.monotonic() - began) for pid, seconds in zip(pids, before, strict=True)]


def medians(pids: list[int], windows: int, streams: Sequence[Stream] = ()) -> list[float]:
    return [statistics.median(node) for node in zip(*(shares(pids, streams) for _ in range(windows)), strict=True)]


def measure(options: argparse.Namespace) -> Table:
    note = "Parts of a core. Every node has a replica of every shard, and the stream's client is connected to n1."
    table = Table(f"One stream on {options.shards:,} idle shards", note, ["node", "without", "with the stream", "difference"])
    windows = round(options.seconds) | 1
    with running(deployments.psdb, options, NODES) as servers:
        for first in range(0, options.shards, SHARDS_EACH):
            shards = min(SHARDS_EACH, options.shards - first)
            create(servers, f"idle{first}", shards)
            servers.client[DATABASE][f"idle{first}"].insert_many([{"_id": key} for key in range(5 * shards)], ordered=False)
        servers.await_replicas()
        time.sleep(REST_S)
        without = medians(servers.pids, windows)
        with watching(addresses(servers)[0], None) as streams:
            watched = medians(servers.pids, windows, streams)
    for number, (before, after) in enumerate(zip(without, watched, strict=True), start=1):
        table.add(f"n{number}", f"{before:.2%}", f"{after:.2%}", f"{after - before:.2%}")
    return table
