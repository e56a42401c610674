"""Measures the undo of large statements, and what the history costs a write.

`mistakes`: three nodes, 12 shards, and clients that keep writing another field. A wrong `updateMany` and a wrong `deleteMany` are undone
with `psdb undo`. With `--kill`, the node of each undo and its command are killed half way, and `psdb undo --resume` finishes it.
`costs`: the instructions of one node for single writes to documents of 1 KB, counted by valgrind, and the bytes of their events on disk.
"""

import argparse
import json
import random
import re
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from pymongo import MongoClient
from pymongo.collection import Collection

from bench.common import usage
from bench.common.options import parser_of
from tests.harness import ENVIRONMENT, Client, Cluster, Node, Processes, Word, until

CACHE_MIB = 64
BATCH = 5_000
CLIENTS = 2
# Of each client, between two writes.
PAUSE_S = 0.02


def document(number: int, size: int) -> dict[str, Any]:
    text = random.randbytes(size // 2).hex()
    return {"_id": number, "price": number, **{f"f{part}": text[part::8] for part in range(8)}}


def timed(work: Callable[[], object]) -> float:
    started = time.monotonic()
    work()
    return time.monotonic() - started


def keep_writing(client: Client, own: int, count: int, ended: threading.Event) -> int:
    """Returns the number of its increments. They go to documents that the delete leaves, but the update changes."""
    done = 0
    while not ended.wait(PAUSE_S):
        done += client.shop.items.update_one({"_id": count + own}, {"$inc": {"visits": 1}}).modified_count
    return done


def undo(cluster: Cluster, statement: str, kills: bool, in_batches: bool) -> None:
    def command(node: Node, *words: str) -> list[str]:
        return [node.program, "undo", *words, "--json", "--uri", node.address]

    words = [statement, "--yes", *["--batches"] * in_batches]
    if kills:
        with cluster[0].connect() as client, subprocess.Popen(command(cluster[2], *words), env=ENVIRONMENT) as first:
            while not any(2 * each["done"] > each["total"] for each in client.admin.command("psdbHistory", unfinished=True)["unfinished"]):
                if first.poll() is not None:
                    raise RuntimeError("The undo has ended before it could be killed. Use more documents.")
                time.sleep(0.2)
            first.kill()
            cluster[2].kill()
        cluster[2].start()
        words = ["--resume"]
    reply = json.loads(subprocess.run(command(cluster[1], *words), env=ENVIRONMENT, check=True, stdout=subprocess.PIPE).stdout)
    if reply["conflictCount"]:
        raise RuntimeError(f"The undo has conflicts: {reply['conflicts'][:3]}")


def mistakes(processes: Processes, options: argparse.Namespace) -> None:
    count, ended = options.documents, threading.Event()
    cluster = Cluster(processes, options.psdb, count=3, options=["--cache-bytes", CACHE_MIB << 20])
    cluster.await_replicas()
    client: Client = MongoClient(cluster.uri)
    items = client.shop.items
    client.admin.command("shardCollection", items.full_name, key={"_id": "hashed"}, numInitialChunks=12)
    for start in range(0, count + CLIENTS, BATCH):
        items.insert_many([document(n, options.bytes) for n in range(start, min(start + BATCH, count + CLIENTS))], ordered=False)
    wrong: dict[str, Callable[[], object]] = {
        "updateMany": lambda: items.update_many({}, {"$set": {"price": -1}}),
        "deleteMany": lambda: items.delete_many({"price": {"$lt": count}}),
    }
    print("| statement | its time, s | undo, s | ratio | most memory of a node beyond its cache, MiB |\n|---|--:|--:|--:|--:|")
    with ThreadPoolExecutor(CLIENTS + 1) as pool:
        writers = [pool.submit(keep_writing, client, own, count, ended) for own in range(CLIENTS)]
        try:
            for kills in [False, True][: 1 + options.kill]:
                for name, mistake in wrong.items():
                    own_s = timed(mistake)
                    statement = client.admin.command("psdbHistory", items.full_name, id=0, limit=1)["versions"][0]["statement"]
                    started, running, peak = time.monotonic(), pool.submit(undo, cluster, statement, kills, options.batches), 0.0
                    while not running.done():
                        peak = max(peak, *(memory_mib(node) for node in cluster))
                        time.sleep(0.1)
                    running.result()
                    undo_s = time.monotonic() - started
                    if items.count_documents({"$expr": {"$eq": ["$price", "$_id"]}}) != count + CLIENTS:
                        raise RuntimeError(f"The undo of {name} has missed documents.")
                    label = f"`{name}`{', with the kills' if kills else ''}"
                    print(f"| {label} | {own_s:.1f} | {undo_s:.1f} | {undo_s / own_s:.1f} | {peak - CACHE_MIB:.0f} |", flush=True)
        finally:
            ended.set()
    if [each["visits"] for each in items.find({"_id": {"$gte": count}}).sort("_id")] != [each.result() for each in writers]:
        raise RuntimeError("A write of a client is lost.")


def memory_mib(node: Node) -> float:
    try:
        return usage.memory_mib(node.process.pid)
    except OSError:
        return 0


class CountedNode(Node):
    """Runs under valgrind. As in `bench/run instructions`, the store's flushes and compactions are not counted."""

    def __init__(self, processes: Processes, program: str, name: str) -> None:
        super().__init__(processes, "valgrind", name)
        self.counted, self.counts = program, processes.directory / f"{name}.callgrind"

    def prepare(self) -> list[Word]:
        tool = ["--tool=callgrind", f"--callgrind-out-file={self.counts}", "--toggle-collect=storage::lsm::*::execute", "--collect-atstart=yes"]
        return [*tool, self.counted, *super().prepare()]

    def instructions(self) -> int:
        """Since the last call."""
        subprocess.run(["callgrind_control", "--dump", str(self.process.pid)], check=True, capture_output=True)
        newest = max(self.counts.parent.glob(f"{self.counts.name}.*"), key=lambda path: int(path.suffix[1:]))
        return int(until(lambda: re.findall(r"^(?:totals|summary): (\d+)", newest.read_text(), re.MULTILINE), "the count")[-1])


Write = Callable[[Collection[Any], int], object]
WRITES: dict[str, Write] = {
    "insert": lambda items, n: items.insert_one(document(n, 920)),
    "update": lambda items, n: items.update_one({"_id": n}, {"$set": {"f3": random.randbytes(57).hex() + "0"}}),
    "delete": lambda items, n: items.delete_one({"_id": n}),
}


def instructions_of(write: Write, items: Collection[Any], node: CountedNode, rounds: int) -> float:
    counts = []
    for part in range(4):
        for number in range(part * rounds, (part + 1) * rounds):
            write(items, number)
        counts.append(node.instructions())
    # The first part is a warm-up, and background work only adds instructions.
    return min(counts[1:]) / rounds


def event_bytes_of(write: Write, items: Collection[Any], rounds: int) -> float:
    def log_bytes() -> int:
        items.database.command("compact", items.name)
        return int(items.database.command("collStats", items.name)["psdbChangeLogSize"])

    before = log_bytes()
    for number in range(rounds):
        write(items, number)
    return (log_bytes() - before) / rounds


def costs(processes: Processes, options: argparse.Namespace) -> None:
    counted, plain = CountedNode(processes, options.psdb, "counted").start(), Node(processes, options.psdb, "plain").start()
    clients = [node.connect(appname="benchmark", heartbeatFrequencyMS=600_000) for node in (counted, plain)]
    collections = {has_history: [client.shop.create_collection(f"items{has_history:d}") for client in clients] for has_history in (False, True)}
    print("| write | instructions without a history | with one | more | bytes of its event without | with |\n|---|--:|--:|--:|--:|--:|")
    for name, write in WRITES.items():
        counts, sizes = [], []
        for has_history, (counted_items, plain_items) in collections.items():
            for client in clients:
                client.admin.command("setParameter", historyEnabled=has_history)
            counts.append(instructions_of(write, counted_items, counted, options.rounds))
            sizes.append(event_bytes_of(write, plain_items, 10 * options.rounds))
        more = 100 * (counts[1] / counts[0] - 1)
        print(f"| {name} | {counts[0]:,.0f} | {counts[1]:,.0f} | {more:.1f}% | {sizes[0]:,.0f} | {sizes[1]:,.0f} |", flush=True)


def main() -> None:
    parts = {"mistakes": mistakes, "costs": costs}
    parser = parser_of("undo", __doc__)
    parser.formatter_class = argparse.RawDescriptionHelpFormatter
    parser.add_argument("--only", choices=parts)
    parser.add_argument("--documents", type=int, default=1_000_000)
    parser.add_argument("--bytes", type=int, default=100, help="the text in each document of the mistakes")
    parser.add_argument("--batches", action="store_true", help="also for fewer than a million documents, which are one transaction")
    parser.add_argument("--kill", action="store_true")
    parser.add_argument("--rounds", type=int, default=300, help="the writes of one count")
    options = parser.parse_args()
    for name in [options.only] if options.only else parts:
        with tempfile.TemporaryDirectory() as directory, Processes(Path(directory)) as processes:
            parts[name](processes, options)


if __name__ == "__main__":
    main()
