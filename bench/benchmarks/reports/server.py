"""PSDB or MongoDB with the collection of one workload. A cost is in ms of CPU of the whole process."""

import contextlib
import tempfile
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path

from bench.benchmarks.search.measure import WrongAnswer
from bench.common import usage
from bench.common.deployments import refuse_debug_build
from tests.harness import Client, Node, Processes, Server, replica_set, until

from .dataset import Dataset
from .reference import Reference
from .workload import Query

BATCH_DOCUMENTS = 10_000
RUNS_MIN, RUNS_MAX, PASS_MS = 2, 20, 1000
WARM_UP_ROUNDS = 4


class ReportServer:
    def __init__(self, server: Server, client: Client, dataset: Dataset, reference: Reference | None) -> None:
        self.server, self.client, self.dataset, self.reference = server, client, dataset, reference
        self.pid, self.workload = server.process.pid, dataset.workload
        self.database, self.collection = client.bench, client.bench[dataset.workload.name]

    def cpu_ms(self) -> float:
        return usage.cpu_seconds(self.pid) * 1000

    def cost_of(self, work: Callable[[], object]) -> float:
        before = self.cpu_ms()
        work()
        return self.cpu_ms() - before

    def await_idle(self) -> float:
        return usage.await_idle(self.pid) * 1000

    def write(self, command: str, field: str, entries: Sequence[Mapping[str, object]]) -> float:
        before = self.cpu_ms()
        reply = self.database.command({command: self.collection.name, field: entries, "ordered": False, "writeConcern": {"w": "majority"}})
        if reply["n"] != len(entries):
            raise WrongAnswer(f"{command}: {reply!s:.500}")
        return self.cpu_ms() - before

    def load(self, shards: int = 1, **options: object) -> float:
        self.database.command({"create": self.collection.name, **self.workload.options, **options})
        if shards > 1:
            self.client.admin.command("shardCollection", self.collection.full_name, key={self.workload.shard_key: "hashed"}, numInitialChunks=shards)
        return self.cost_of(lambda: [self.write("insert", "documents", batch) for batch in self.dataset.batches(BATCH_DOCUMENTS)]) + self.await_idle()

    def update(self, ids: list[object]) -> float:
        if self.reference:
            self.reference.update(ids)
        return self.write("update", "updates", [{"q": {"_id": key}, "u": self.workload.update} for key in ids])

    def run(self, query: Query, variant: int) -> float:
        pipeline, _ = query.statement(variant)
        before = self.cpu_ms()
        answer = list(self.collection.aggregate(pipeline, batchSize=BATCH_DOCUMENTS))
        cost = self.cpu_ms() - before
        if self.reference:
            self.reference.check(self.server.name, query, variant, answer)
        return cost

    def repeat(self, query: Query) -> float:
        """Includes what the server does between the runs."""
        answers, before = [], self.cpu_ms()
        for variant in range(RUNS_MAX):
            answers.append(list(self.collection.aggregate(query.statement(variant)[0], batchSize=BATCH_DOCUMENTS)))
            if (spent := self.cpu_ms() - before) > PASS_MS and len(answers) >= RUNS_MIN:
                break
        if self.reference:
            for variant, answer in enumerate(answers):
                self.reference.check(self.server.name, query, variant, answer)
        return spent / len(answers)

    def fill_cache(self) -> None:
        self.collection.find_one({"absent": True})

    def allow_columns(self, allowed: bool) -> None:
        self.client.admin.command("setParameter", columnsEnabled=allowed)

    def columns(self) -> Mapping[str, object]:
        return dict(self.database.command("collStats", self.collection.name).get("psdbColumns", {}))

    def uses_columns(self, query: Query) -> bool:
        command = {"aggregate": self.collection.name, "pipeline": query.statement(0)[0], "cursor": {}}
        return "psdbColumns" in str(self.database.command("explain", command, verbosity="queryPlanner"))

    def warm_up(self) -> float:
        """Uses other constants than the measured runs."""
        before = self.cpu_ms()
        for turn in range(0 if self.workload.is_series else WARM_UP_ROUNDS):
            for query in self.workload.queries:
                if not self.uses_columns(query):
                    self.run(query, -2 - turn)
            until(lambda: self.columns().get("state") != "building", "the build of columns")
        cost = self.cpu_ms() - before + self.await_idle()
        return cost + sum(self.run(query, -1) for query in self.workload.queries)


@contextlib.contextmanager
def psdb(program: str, cache_bytes: int, dataset: Dataset, reference: Reference | None = None) -> Iterator[ReportServer]:
    with tempfile.TemporaryDirectory() as directory, Processes(Path(directory)) as processes:
        node = Node(processes, program, "psdb", ["--insecure", "--admin", "off", "--cache-bytes", cache_bytes]).start()
        with node.connect() as client:
            # It would split and merge the shards.
            client.admin.command("balancerStop")
            # Otherwise the weekly scrub would begin during the load, and count as a part of it.
            client.admin.command("psdbScrub")
            yield ReportServer(node, client, dataset, reference)


@contextlib.contextmanager
def mongodb(program: str, cache_bytes: int, dataset: Dataset, reference: Reference | None) -> Iterator[ReportServer]:
    with tempfile.TemporaryDirectory() as directory, Processes(Path(directory)) as processes:
        (member,) = replica_set(processes, program, "mongod", options=["--wiredTigerCacheSizeGB", max(cache_bytes / 2**30, 0.25)])
        with member.connect() as client:
            refuse_debug_build(member, client)
            yield ReportServer(member, client, dataset, reference)
