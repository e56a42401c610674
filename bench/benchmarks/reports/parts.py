"""The measurements of one workload. Those that change its data come last, because DuckDB's tables change with it."""

import argparse
import contextlib
import itertools
import json
import signal
import subprocess
import sys
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from random import Random
from statistics import mean

import bson
from bson import ObjectId, json_util

from bench.common import usage

from .dataset import Dataset
from .figures import WRITES, Figures
from .reference import Reference
from .server import ReportServer, mongodb, psdb

PARTS = ["repeated", "first", "changes", "shards", "cache", "writes", "space"]
CHANGES_S, REPORTS_PER_S, EARLIER_MINUTES = 30, 5, 3
WRITE_BATCH = 500
PROFILE_S = 1


class Run:
    def __init__(self, options: argparse.Namespace, dataset: Dataset, figures: Figures) -> None:
        self.options, self.dataset, self.figures, self.values = options, dataset, figures, figures.values
        self.name, self.queries, self.is_series = dataset.workload.name, dataset.workload.queries, dataset.workload.is_series
        self.cache_bytes: int = options.cache_mib * usage.MIB
        self.reference = Reference(dataset) if options.peers else None

    def begins(self, part: str) -> bool:
        if part in self.options.only:
            print(f"{self.name}: {part}", file=sys.stderr, flush=True)
        return part in self.options.only

    def measure(self) -> None:
        if self.reference:
            self.values["DuckDB"] |= {query.name: self.reference.cost(query) for query in self.queries}
            self.values["MongoDB"] |= self.of_mongodb()
        if self.begins("shards"):
            with self.node("12 shards", self.cache_bytes, shards=12) as node:
                self.repeated(node, "12 shards")
        if self.begins("cache"):
            with self.node("small cache", self.dataset.bytes // 10) as node:
                self.repeated(node, "small cache")
        with self.node("PSDB", self.cache_bytes) as node:
            if not self.is_series and self.begins("first"):
                self.first_runs(node)
            self.repeated(node, "PSDB")
            if not self.is_series:
                self.figures.without_columns += [query.name for query in self.queries if not node.uses_columns(query)]
                if self.begins("changes"):
                    self.under_changes(node)
                if self.begins("writes"):
                    self.compare_writes(node)
            if self.options.keep:
                self.keep(node)
        if self.is_series and self.begins("space"):
            self.space()

    @contextlib.contextmanager
    def node(self, column: str, cache_bytes: int, shards: int = 1) -> Iterator[ReportServer]:
        with psdb(self.options.psdb, cache_bytes, self.dataset, self.reference) as node:
            if self.options.scale < 1 and not self.is_series:
                node.client.admin.command("setParameter", columnsMinDocuments=1)
            self.values[column][f"{self.name}: load"] = node.load(shards)
            yield node
            self.figures.memory_mib[f"{self.name}, {column}"] = (usage.peak_memory_mib(node.pid), cache_bytes / usage.MIB)

    def of_mongodb(self) -> dict[str, float]:
        path = self.dataset.folder / f"mongodb-{self.options.cache_mib}.json"
        values: dict[str, float] = json.loads(path.read_text()) if path.exists() else {}
        if self.options.mongod:
            with mongodb(self.options.mongod, self.cache_bytes, self.dataset, self.reference) as server:
                values[f"{self.name}: load"] = server.load() + server.cost_of(lambda: server.client.admin.command("fsync"))
                values[f"{self.name}: space, MB"] = server.database.command("collStats", self.name)["totalSize"] / 1e6
                server.fill_cache()
                values |= {query.name: server.repeat(query) for query in self.queries}
            path.write_text(json.dumps(values))
        return values

    def first_runs(self, node: ReportServer) -> None:
        node.fill_cache()
        for query in self.queries:
            for column, allowed in [("no columns", False), ("first run", True)]:
                node.allow_columns(allowed)
                if node.uses_columns(query):
                    raise RuntimeError(f"{query.name} has columns before its first run.")
                self.values[column][query.name] = node.run(query, 0)

    def repeated(self, node: ReportServer, column: str) -> None:
        self.values[column][f"{self.name}: warm-up and builds"] = node.warm_up()
        if isinstance(size := node.columns().get("size"), int):
            self.values[column][f"{self.name}: columns, MB"] = size / 1e6
        self.values[column] |= {query.name: node.repeat(query) for query in self.queries}
        if self.options.perf:
            self.profile(node, self.options.perf / column.replace(" ", "-"))

    def profile(self, node: ReportServer, folder: Path) -> None:
        folder.mkdir(parents=True, exist_ok=True)
        for query in self.queries:
            words = ["perf", "record", "--quiet", f"--pid={node.pid}", f"--output={folder / query.name}", "sleep", str(PROFILE_S)]
            with subprocess.Popen(words) as perf:
                while perf.poll() is None:
                    node.run(query, 0)
            if perf.returncode:
                raise subprocess.CalledProcessError(perf.returncode, words)

    def under_changes(self, node: ReportServer) -> None:
        random, ids, per_minute = Random(3), self.dataset.ids, self.dataset.count // 100
        for _ in range(EARLIER_MINUTES):
            node.update(random.sample(ids, per_minute))
            node.run(self.queries[0], 0)
        node.await_idle()
        costs: defaultdict[str, list[float]] = defaultdict(list)
        started, before, updated, updates_ms = time.monotonic(), node.cpu_ms(), 0, 0.0
        for turn, query in enumerate(itertools.cycle(self.queries)):
            time.sleep(max(started + turn / REPORTS_PER_S - time.monotonic(), 0))
            if (elapsed := time.monotonic() - started) > CHANGES_S and turn % len(self.queries) == 0:
                break
            if due := int(per_minute * elapsed / 60) - updated:
                updates_ms += node.update(random.sample(ids, due))
                updated += due
            costs[query.name].append(node.run(query, turn // len(self.queries)))
        reports_ms = sum(map(sum, costs.values()))
        background_ms = node.cpu_ms() - before + node.await_idle() - updates_ms - reports_ms
        self.values["under changes"] |= {name: mean(runs) * (1 + background_ms / reports_ms) for name, runs in costs.items()}
        print(f"{self.name}: {reports_ms:,.0f} ms in reports, and {background_ms:,.0f} ms between operations", file=sys.stderr)

    def compare_writes(self, node: ReportServer) -> None:
        # The inserts do not reach DuckDB.
        node.reference = None
        with contextlib.ExitStack() as stack:
            nodes = {"PSDB": node}
            for column, program in [("no columns", self.options.psdb), ("baseline", self.options.baseline)]:
                if program:
                    nodes[column] = stack.enter_context(psdb(program, self.cache_bytes, self.dataset))
                    nodes[column].load()
            self.writes(nodes)

    def writes(self, nodes: dict[str, ReportServer]) -> None:
        """Updates 2% of the documents one by one, and 10% in bulk. Then inserts copies of 10%."""
        count, query, with_columns = self.dataset.count // 10, self.queries[0], nodes["PSDB"]
        ids, starts = Random(4).sample(self.dataset.ids, count + count // 5), range(0, count, WRITE_BATCH)
        copies = [bson.decode(document.raw) | {"_id": ObjectId()} for document in next(self.dataset.batches(count))]
        works: list[Callable[[ReportServer, int], object]] = [
            lambda node, start: [node.update([key]) for key in ids[count + start // 5 :][: WRITE_BATCH // 5]],
            lambda node, start: node.update(ids[:count][start : start + WRITE_BATCH]),
            lambda node, start: node.write("insert", "documents", copies[start : start + WRITE_BATCH]),
        ]
        # All nodes begin with the same files and the same cache.
        for node in nodes.values():
            node.database.command("compact", self.name)
            node.fill_cache()
        with ThreadPoolExecutor(len(nodes)) as threads:
            list(threads.map(ReportServer.await_idle, nodes.values()))
            for kind, work in zip(WRITES, works, strict=True):
                before = [node.cpu_ms() for node in nodes.values()]
                # The nodes take turns, so that the machine's noise is the same for all.
                for start, node in itertools.product(starts, nodes.values()):
                    work(node, start)
                with_columns.run(query, 0)
                after = threads.map(lambda node: node.cpu_ms() + node.await_idle(), nodes.values())
                for column, first, last in zip(nodes, before, after, strict=True):
                    self.values[column][f"{self.name}: {kind}"] = last - first
                self.values["PSDB"][f"{self.name}: {kind}"] -= with_columns.run(query, 0)

    def space(self) -> None:
        with psdb(self.options.psdb, self.cache_bytes, self.dataset) as node:
            # An empty node has a reserve of space.
            empty = usage.space_by_folder(node.server.data, 2)
            node.load(psdbChangeLog=False)
            growth = usage.space_by_folder(node.server.data, 2) - empty
            self.values["PSDB"][f"{self.name}: space, MB"] = sum(size for name, size in growth.items() if "raft" not in Path(name).parts) / 1e6

    def keep(self, node: ReportServer) -> None:
        path = node.server.processes.directory / "pipelines.json"
        path.write_text(json_util.dumps({query.name: query.statement(0)[0] for query in self.queries}))
        print(f"Process {node.pid} serves bench.{self.name} at {node.server.address} until Ctrl-C. The queries are in {path}.", file=sys.stderr, flush=True)
        with contextlib.suppress(KeyboardInterrupt):
            while True:
                signal.pause()
