"""The medians of all runs as a Markdown table. A reference's column has its figures, and the columns after it have ratios to them."""

import collections
import dataclasses
import statistics
from collections.abc import Callable, Sequence
from typing import Any

from bench.common.table import markdown

from .application import Outcome
from .rows import Row
from .testbed import Testbed

Figure = Callable[[Testbed], float]


@dataclasses.dataclass(frozen=True)
class Comparison:
    reference: Testbed
    candidates: list[Testbed]


def show_speed(row: Row[Any], per_second: float) -> str:
    return show_ms(1000 / per_second) if row.is_latency else f"{per_second:,.{0 if per_second >= 100 else 1}f}/s"


def show_ms(value: float) -> str:
    return f"{value:.1f} ms"


class Report:
    def __init__(self, rows: Sequence[Row[Any]], comparisons: Sequence[Comparison]) -> None:
        self.rows, self.comparisons = rows, comparisons
        self.outcomes: dict[tuple[str, Testbed], list[Outcome]] = collections.defaultdict(list)

    def add(self, row: Row[Any], testbed: Testbed, outcome: Outcome) -> None:
        self.outcomes[row.name, testbed].append(outcome)

    def speed(self, row: Row[Any]) -> Figure:
        return lambda testbed: statistics.median(each.per_second for each in self.outcomes[row.name, testbed])

    def cpu_ms(self, row: Row[Any]) -> Figure:
        return lambda testbed: statistics.median(each.cpu_ms for each in self.outcomes[row.name, testbed] if each.cpu_ms is not None)

    def cells(self, figure: Figure, show: Callable[[float], str]) -> list[str]:
        cells = []
        for comparison in self.comparisons:
            reference = figure(comparison.reference)
            cells += [show(reference), *(f"{figure(candidate) / reference:.2f}" for candidate in comparison.candidates)]
        return cells

    def speed_line(self, row: Row[Any]) -> list[str]:
        return [row.name, *self.cells(self.speed(row), lambda value: show_speed(row, value))]

    def markdown(self) -> str:
        latencies = [row for row in self.rows if row.is_latency]

        def mean_speed(testbed: Testbed) -> float:
            return statistics.geometric_mean(self.speed(row)(testbed) for row in latencies)

        lines = list(map(self.speed_line, latencies))
        if latencies:
            lines.append(["**one client, geometric mean**", *self.cells(mean_speed, lambda _: "")])
        lines += [self.speed_line(row) for row in self.rows if not row.is_latency]
        lines += [[f"{row.name}: CPU of a transaction (less is better)", *self.cells(self.cpu_ms(row), show_ms)] for row in self.rows if row.is_tpcc]
        names = [testbed.name for each in self.comparisons for testbed in (each.reference, *each.candidates)]
        return markdown(["", *names], lines)
