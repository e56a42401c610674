"""Measures the writers' rate and the memory of one node while many streams watch one collection.

The collection has as many documents as there are streams, and `psdb bench` updates them as fast as it can. Each stream selects one
`_id`. In one case every write is an event of one stream, and in the other case of none.
"""

import argparse
import dataclasses
import itertools
import json
import math
import select
import subprocess
from collections.abc import Sequence

from bench.common import deployments
from bench.common.connection import DATABASE, Stream, watching
from bench.common.servers import addresses, running
from bench.common.table import Table
from bench.common.usage import memory_mib

COLLECTION = "watched"
WRITERS = 16
POLL_S = 0.05
SEEDS = itertools.count(1)
EVENT = b"\x02operationType\0"


@dataclasses.dataclass(frozen=True)
class Load:
    writes: int
    per_second: float
    cpu_us: float
    events: int
    peak_mib: float


def update(servers: deployments.Deployment, options: argparse.Namespace, seconds: float, streams: Sequence[Stream] = ()) -> Load:
    """Reads the streams while the writers run."""
    words = [options.psdb, "bench", "--workload", "update", "--uri", servers.uri, "--namespace", f"{DATABASE}.{COLLECTION}", "--json"]
    words += ["--documents", str(options.streams), "--clients", str(WRITERS), "--seconds", str(math.ceil(seconds)), "--warm-up", "0"]
    # With the seed of an earlier run, updates would write the values that are there, and have no events.
    words += ["--seed", str(next(SEEDS))]
    by_descriptor = {stream.socket.fileno(): stream for stream in streams}
    events, peak_mib, before = 0, 0.0, servers.cpu_us()
    with select.epoll() as poll, subprocess.Popen(words, stdout=subprocess.PIPE) as writers:
        for descriptor in by_descriptor:
            poll.register(descriptor, select.EPOLLIN)
        rounds = 0
        while True:
            ready = poll.poll(POLL_S)
            events += sum(by_descriptor[descriptor].next_batch().count(EVENT) for descriptor, _ in ready)
            rounds += 1
            # These checks cost more than a batch.
            if not ready or rounds % 200 == 0:
                peak_mib = max(peak_mib, memory_mib(servers.pids[0]))
                if writers.poll() is not None:
                    break
        cpu_us, output = servers.cpu_us() - before, writers.communicate()[0]
    if writers.returncode != 0 or (report := json.loads(output))["errors"]:
        raise RuntimeError(f"The writers have failed: {output!r}")
    (row,) = report["operations"]
    return Load(row["count"], row["per_second"], cpu_us / row["count"], events, peak_mib)


def measure(options: argparse.Namespace) -> Table:
    note = (
        f"One node, and {WRITERS} writers that update single documents. Each row is compared with the mean of the runs without streams "
        "before and after it. Memory is resident; the store's share of it grows with the writes."
    )
    header = ["a write is an event of", "writes/s without", "writes/s", "kept", "CPU µs, write without", "CPU µs, write"]
    table = Table(f"{options.streams:,} streams on one collection", note, [*header, "events/write", "MiB to open", "MiB more at the peak"])
    with running(deployments.psdb, options, 1) as servers:
        # The first run also loads the collection.
        update(servers, options, 1)
        keys = servers.client[DATABASE][COLLECTION].distinct("_id")
        before = update(servers, options, options.seconds)
        for name, selected in (("one stream", keys), ("no stream", [f"not {key}" for key in keys])):
            closed_mib = memory_mib(servers.pids[0])
            with watching(addresses(servers)[0], COLLECTION, [[{"$match": {"documentKey._id": key}}] for key in selected]) as streams:
                open_mib = memory_mib(servers.pids[0])
                load = update(servers, options, options.seconds, streams)
            after = update(servers, options, options.seconds)
            rate, cpu_us = (before.per_second + after.per_second) / 2, (before.cpu_us + after.cpu_us) / 2
            speed = [f"{rate:,.0f}", f"{load.per_second:,.0f}", f"{load.per_second / rate:.0%}", f"{cpu_us:,.0f}", f"{load.cpu_us:,.0f}"]
            memory = [f"{open_mib - closed_mib:.0f}", f"{load.peak_mib - before.peak_mib:.0f}"]
            table.add(name, *speed, f"{load.events / load.writes:.2f}", *memory)
            before = after
    return table
