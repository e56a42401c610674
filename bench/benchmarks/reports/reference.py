"""DuckDB with a workload's tables in memory. It is a peer, and the judge of the servers' answers."""

import time

import duckdb

from bench.benchmarks.queries.answers import Answer, difference
from bench.benchmarks.search.measure import WrongAnswer

from .dataset import DUCKDB_OPTIONS, Dataset
from .workload import Query

RUNS = 10


class Reference:
    def __init__(self, dataset: Dataset) -> None:
        self.workload, self.tables = dataset.workload, duckdb.connect(config=DUCKDB_OPTIONS)
        path = str(dataset.folder / "tables.duckdb").replace("'", "''")
        self.tables.execute(f"ATTACH '{path}' AS saved (READ_ONLY); COPY FROM DATABASE saved TO memory; DETACH saved")
        self.answers: dict[str, Answer] = {}

    def execute(self, sql: str) -> float:
        """Returns the ms of CPU."""
        before = time.thread_time()
        rows = self.tables.execute(sql).fetchall()
        cost = (time.thread_time() - before) * 1000
        names = [column[0] for column in self.tables.description]
        self.answers[sql] = [dict(zip(names, row, strict=True)) for row in rows]
        return cost

    def cost(self, query: Query) -> float:
        _cold, *costs = (self.execute(query.statement(variant)[1]) for variant in range(-1, RUNS))
        return sum(costs) / len(costs)

    def check(self, server: str, query: Query, variant: int, answer: Answer) -> None:
        pipeline, sql = query.statement(variant)
        if sql not in self.answers:
            self.execute(sql)
        if message := difference(answer, self.answers[sql], query.rules):
            raise WrongAnswer(f"{server} differs from DuckDB in {query.name}: {message}\n{pipeline}")

    def update(self, ids: list[object]) -> None:
        self.tables.execute(self.workload.update_sql.format(ids=tuple(map(str, ids))))
        self.answers.clear()
