"""The results as one Markdown table, of which each row is printed when it has been measured."""

import dataclasses
from collections.abc import Callable, Sequence
from typing import TypeVar

Figure = TypeVar("Figure")


@dataclasses.dataclass(frozen=True)
class Row:
    name: str
    # PSDB's figure first, then MongoDB's and PostgreSQL's if they have one.
    cells: Sequence[str]
    target: str
    # None if a figure that the target needs was not measured.
    is_met: bool | None
    remark: str = ""


def against_mongodb(
    name: str, figures: Sequence[Figure], show: Callable[[Figure], str], target: str, judge: Callable[[Figure, Figure], tuple[bool, str]]
) -> Row:
    """`judge` gets the figures of PSDB and MongoDB, and returns whether the target is met, and their ratio."""
    is_met, remark = judge(figures[0], figures[1]) if len(figures) > 1 else (None, "")
    return Row(name, list(map(show, figures)), target, is_met, remark)


def cpu_row(name: str, cpu_us: Sequence[float], times_less: float) -> Row:
    def judge(psdb: float, mongodb: float) -> tuple[bool, str]:
        return mongodb >= times_less * psdb, f"{mongodb / psdb:.2f}"

    return against_mongodb(name, cpu_us, microseconds, f"{times_less:g} times less than MongoDB", judge)


def microseconds(value: float) -> str:
    return f"{value:,.1f} µs" if value < 100 else f"{value:,.0f} µs"


def megabytes(size: float) -> str:
    return f"{size / 1e6:,.0f} MB"


def on_nodes(nodes: int) -> str:
    return "one node" if nodes == 1 else "three nodes"


class Table:
    def __init__(self, note: str, servers: Sequence[str]) -> None:
        self.columns = len(servers)
        print(f"{note}\n")
        self.line(["", *servers, "target", ""])
        print("|---|" + "--:|" * self.columns + "---|---|", flush=True)

    def line(self, cells: Sequence[str]) -> None:
        print("| " + " | ".join(" ".join(cell.split()).replace("|", "\\|") for cell in cells) + " |", flush=True)

    def add(self, row: Row) -> None:
        verdict = {True: "met", False: "**missed**", None: "not judged"}[row.is_met]
        missing = [""] * (self.columns - len(row.cells))
        self.line([row.name, *row.cells, *missing, row.target, f"{verdict}: {row.remark}" if row.remark else verdict])
