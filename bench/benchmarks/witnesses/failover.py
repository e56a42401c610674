"""The two nodes with data are killed in turn, while a client writes through the one that will die.

A copy is made to lag by stopping its process, which continues right after the kill. Invariant: a round fails if the survivor lacks an
acknowledged write."""

import argparse
import contextlib
import itertools
import random
import signal
import statistics
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

from pymongo.errors import PyMongoError

from bench.benchmarks.networks import timed
from tests.harness import Cluster, Node, Processes, until

from .layout import SHARDS, Figures, ask, await_survival, fill

LAG_DOCUMENTS, LAG_DOCUMENT_BYTES = 1_000, 10_000
# After this time, the others have closed their connections to a stopped node. Otherwise its sockets would take a part of the lag.
GIVEN_UP_S = 4


def primaries(node: Node) -> int:
    return int(next(each["primaries"] for each in ask(node, {"psdbHealth": 1})["nodes"] if each["name"] == node.name))


def pause_s(lost: Node, survivor: Node, lags: bool, ids: Iterator[int]) -> float:
    """From the kill until a majority write has succeeded in each shard."""
    await_survival(survivor)
    until(lambda: primaries(lost) >= SHARDS // 4, "primaries on both nodes", interval_s=0.5)
    acknowledged = []
    with lost.connect(retryWrites=False, serverSelectionTimeoutMS=2_000) as old, survivor.connect(w="majority") as new, ThreadPoolExecutor() as threads:

        def write() -> None:
            with contextlib.suppress(PyMongoError):
                while True:
                    acknowledged.append(old.shop.c.insert_one({"_id": next(ids)}).inserted_id)

        new.admin.command("ping")
        if lags:
            survivor.process.send_signal(signal.SIGSTOP)
            time.sleep(GIVEN_UP_S)
            for _ in range(LAG_DOCUMENTS):
                acknowledged.append(old.shop.c.insert_one({"_id": next(ids), "pad": random.randbytes(LAG_DOCUMENT_BYTES)}).inserted_id)
        writer = threads.submit(write)
        time.sleep(random.uniform(0.3, 0.6))
        lost.process.kill()
        survivor.process.send_signal(signal.SIGCONT)
        seconds = timed(lambda: new.shop.c.insert_many([{"_id": next(ids)} for _ in range(10 * SHARDS)], ordered=False))
        writer.result()
        if not 0 < len(acknowledged) == new.shop.c.count_documents({"_id": {"$in": acknowledged}}):
            raise RuntimeError("An acknowledged write is missing.")
    lost.kill()
    lost.start()
    return seconds


def measure(options: argparse.Namespace, processes: Processes) -> Figures:
    cluster, ids, figures = Cluster(processes, options.psdb, count=2), itertools.count(-1, -1), Figures()
    cluster.add(["--witness"])
    fill(cluster[0])
    for title, lags in (("`kill -9` of a copy", False), ("the same while the other copy lags by 10 MB", True)):
        pauses = [pause_s(cluster[turn % 2], cluster[1 - turn % 2], lags, ids) for turn in range(options.rounds)]
        figures |= {f"{title}: median pause, s": statistics.median(pauses), f"{title}: longest pause, s": max(pauses)}
    return figures
