"""Costs, and the Markdown table that compares them with their targets."""

import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, TypeAlias, TypeVar

from numpy.typing import NDArray

Q = TypeVar("Q")
A = TypeVar("A")
Array: TypeAlias = NDArray[Any]
# Seconds of CPU so far.
Clock = Callable[[], float]

# Every search asks for this many hits.
LIMIT = 10
# A pass over slow queries ends early, after both of these.
PASS_S = 2.0
PASS_QUERIES_MIN = 20

HEADER = "| | PSDB | compared with | target | |\n|---|---|---|---|---|"


class WrongAnswer(Exception):
    """It makes the figures worthless."""


@dataclass(frozen=True)
class Cost:
    cpu_s: float
    time_s: float

    def __str__(self) -> str:
        return f"{self.cpu_s:.2f} s of CPU in {self.time_s:.1f} s"


def cost_of(clock: Clock, work: Callable[[], object]) -> Cost:
    before, started = clock(), time.monotonic()
    work()
    return Cost(clock() - before, time.monotonic() - started)


def run_queries(clock: Clock, search: Callable[[Q], A], queries: Sequence[Q]) -> tuple[float, list[A]]:
    """Returns the mean ms of CPU, and the answers to the queries that there was time for."""
    answers: list[A] = []
    before, deadline = clock(), time.monotonic() + PASS_S
    for query in queries:
        answers.append(search(query))
        if len(answers) >= PASS_QUERIES_MIN and time.monotonic() > deadline:
            break
    return (clock() - before) * 1000 / len(answers), answers


def row(name: str, ours: object, theirs: object = "", target: str = "", is_met: bool = True) -> None:
    verdict = ("met" if is_met else "**missed**") if target else ""
    print(f"| {name} | {ours} | {theirs} | {target} | {verdict} |", flush=True)
