"""One node of PSDB with one collection.

Invariant: the CPU time of a build or of writes is counted from an idle node until it is idle again, so it includes the merges that follow.
"""

import argparse
import contextlib
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import numpy as np

from bench.common import usage
from tests.harness import Client, Node, Processes

from .measure import Cost, WrongAnswer, cost_of, row, run_queries

Document = dict[str, Any]

INDEX = "default"
# Even vectors of the greatest size fit into one command.
BATCH_DOCUMENTS = 400
MEMORY_ALLOWANCE_MIB = 300
POLL_S = 0.1
TIMEOUT_S = 3600


class SearchNode:
    def __init__(self, client: Client, pid: int, cache_mib: int) -> None:
        self.database, self.collection, self.pid, self.cache_mib = client.bench, client.bench.items, pid, cache_mib
        # For each _id, the number of the content that the document has now.
        self.contents: list[int] = []
        self.peaks_mib: dict[str, float] = {}

    def cpu_seconds(self) -> float:
        return usage.cpu_seconds(self.pid)

    def write(self, command: str, field: str, ids: list[int], entry: Callable[[int], Document]) -> None:
        for start in range(0, len(ids), BATCH_DOCUMENTS):
            batch = list(map(entry, ids[start : start + BATCH_DOCUMENTS]))
            reply = self.database.command({command: self.collection.name, field: batch, "ordered": False})
            if reply["n"] != len(batch):
                raise WrongAnswer(f"{command}: {reply!s:.500}")

    def load(self, count: int, content: Callable[[int], Document]) -> None:
        self.contents = list(range(count))
        self.write("insert", "documents", self.contents, lambda key: {"_id": key, **content(key)})

    def replace_half(self, content: Callable[[int], Document]) -> Cost:
        """Each of a random half gets the content of another. So the queries stay as hard as they were, and a stale hit is a wrong one."""
        ids = np.random.default_rng(0).permutation(len(self.contents))[: len(self.contents) // 2].tolist()
        for key, number in zip(ids, [self.contents[other] for other in ids[1:] + ids[:1]], strict=True):
            self.contents[key] = number

        def update(key: int) -> Document:
            return {"q": {"_id": key}, "u": content(self.contents[key])}

        self.end_phase("searches")
        return self.with_background("replacing", lambda: self.write("update", "updates", sorted(ids), update))

    def create_index(self, kind: str, definition: Document) -> None:
        self.collection.create_search_index({"name": INDEX, "type": kind, "definition": definition})
        deadline = time.monotonic() + TIMEOUT_S
        while (index := self.index())["status"] != "READY":
            if index["status"] == "FAILED" or time.monotonic() > deadline:
                raise RuntimeError(f"The index was not built: {index}")
            time.sleep(POLL_S)

    def build(self, kind: str, definition: Document) -> Cost:
        usage.await_idle(self.pid)
        self.end_phase("before the index")
        return self.with_background("build", lambda: self.create_index(kind, definition))

    def index(self) -> Document:
        return dict(next(self.collection.aggregate([{"$listSearchIndexes": {"name": INDEX, "psdbDetails": True}}])))

    def index_size(self) -> str:
        facts = self.index()["psdb"]
        return f"{facts['bytes'] / usage.MIB:,.0f} MiB, segments: {facts['segments']}"

    def aggregate(self, pipeline: list[Document]) -> list[Document]:
        return list(self.collection.aggregate(pipeline))

    def with_background(self, phase: str, work: Callable[[], None]) -> Cost:
        cost = cost_of(self.cpu_seconds, work)
        background_s = usage.await_idle(self.pid)
        self.end_phase(phase)
        return Cost(cost.cpu_s + background_s, cost.time_s)

    def end_phase(self, name: str) -> None:
        self.peaks_mib[name] = max(self.peaks_mib.get(name, 0), usage.peak_memory_mib(self.pid))
        usage.reset_peak_memory(self.pid)

    def report_memory(self, part: str) -> None:
        self.end_phase("searches")
        limit = self.cache_mib + MEMORY_ALLOWANCE_MIB
        peaks = "; ".join(f"{name} {peak:,.0f}" for name, peak in self.peaks_mib.items())
        row(f"{part}: peak memory, MiB", peaks, f"cache {self.cache_mib:,}", f"≤ {limit:,}", max(self.peaks_mib.values()) <= limit)
        self.peaks_mib.clear()

    def report_floor(self) -> None:
        """The part of a search's cost that a library does not have."""
        cpu_ms, _ = run_queries(self.cpu_seconds, self.aggregate, [[{"$match": {"_id": key}}] for key in range(500)])
        row("an aggregation that reads one document", f"{cpu_ms:.3f} ms")


@contextlib.contextmanager
def running(options: argparse.Namespace, shards: int) -> Iterator[SearchNode]:
    with tempfile.TemporaryDirectory() as directory, Processes(Path(directory)) as processes:
        node = Node(processes, options.psdb, "psdb", ["--insecure", "--admin", "off", "--cache-bytes", options.cache_mib * usage.MIB]).start()
        with node.connect() as client:
            search_node = SearchNode(client, node.process.pid, options.cache_mib)
            # It would split and merge the shards.
            client.admin.command("balancerStop")
            if shards > 1:
                client.admin.command("shardCollection", search_node.collection.full_name, key={"_id": "hashed"}, numInitialChunks=shards)
            yield search_node
