"""What a workload consists of: documents, the same data as typed tables, and reports in both languages."""

import datetime
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from random import Random
from typing import Any

from bench.benchmarks.queries.answers import ANY_ORDER, Rules

Document = dict[str, Any]
# A pipeline, and SQL whose columns are the fields of the pipeline's answer.
Statement = tuple[list[Document], str]
# Draws the constants of a report.
Template = Callable[[Random], Statement]

COUNT = {"$sum": 1}


@dataclass(frozen=True)
class Query:
    name: str
    template: Template
    rules: Rules

    def statement(self, variant: int) -> Statement:
        return self.template(Random(f"{self.name} {variant}"))


@dataclass
class Workload:
    name: str
    # At scale 1.
    count: int
    documents: Callable[[int], Iterator[Document]]
    # Creates DuckDB's tables from `source`, which has a row for each document.
    tables: str
    # Of the command `create`.
    options: Document = field(default_factory=dict)
    shard_key: str = "_id"
    # A change of one document that alters the answers of reports, and the same in SQL for the documents `{ids}`.
    update: Document = field(default_factory=dict)
    update_sql: str = ""
    queries: list[Query] = field(default_factory=list)

    @property
    def is_series(self) -> bool:
        return "timeseries" in self.options

    def report(self, rules: Rules = ANY_ORDER) -> Callable[[Template], None]:
        return lambda template: self.queries.append(Query(f"{self.name}.{template.__name__}", template, rules))


@dataclass(frozen=True)
class Period:
    start: datetime.datetime
    end: datetime.datetime

    def part(self, random: Random, share: float) -> "Period":
        seconds = (self.end - self.start).total_seconds()
        start = self.start + datetime.timedelta(seconds=int(random.random() * (1 - share) * seconds))
        return Period(start, start + datetime.timedelta(seconds=int(share * seconds)))

    def moment(self, share: float) -> datetime.datetime:
        return self.start + datetime.timedelta(milliseconds=round((self.end - self.start).total_seconds() * 1000 * share))

    @property
    def range(self) -> Document:
        return {"$gte": self.start, "$lt": self.end}

    def sql(self, column: str) -> str:
        return f"{column} >= TIMESTAMP '{self.start}' AND {column} < TIMESTAMP '{self.end}'"


def period(start: str, end: str) -> Period:
    return Period(datetime.datetime.fromisoformat(start), datetime.datetime.fromisoformat(end))


def best(name: str) -> Rules:
    return Rules(ranked_by=name, limited=True)


def truncated(date: str, unit: str) -> Document:
    return {"$dateTrunc": {"date": date, "unit": unit}}


def count_if(condition: Document) -> Document:
    return {"$sum": {"$cond": [condition, 1, 0]}}
