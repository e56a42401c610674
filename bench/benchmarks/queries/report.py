"""The results of a run, as Markdown tables and as JSON. A ratio is the CPU time of the subject divided by that of its reference."""

import dataclasses
import statistics

from .answers import Answer, Document, Rules, difference
from .measure import Failure, Outcome, Result


@dataclasses.dataclass(frozen=True)
class Row:
    name: str
    subject: Result | None
    reference: Result | None
    compared: bool
    problem: str | None
    # Which server gave the reference and when, if not in this run.
    saved_from: str | None = None

    @property
    def ratio(self) -> float | None:
        return self.subject.cpu_us / self.reference.cpu_us if self.subject and self.reference else None

    @property
    def verdict(self) -> str:
        if self.problem:
            return "**differs**" if self.compared else "**failed**"
        return "same" if self.compared else "not compared"

    def cells(self) -> list[str]:
        sides = [figure_cells(self.subject), figure_cells(self.reference)]
        cpu, *others = zip(*sides, strict=True)
        ratio = "" if self.ratio is None else f"{self.ratio:.2f}"
        returned = f"{len(self.subject.answer):,}" if self.subject else ""
        return [self.name, *cpu, ratio, *(" / ".join(cell or "-" for cell in pair) for pair in others), returned, self.verdict]

    def as_json(self) -> Document:
        sides = {"subject": self.subject, "reference": self.reference}
        figures = {side: result and {**vars(result), "answer": len(result.answer)} for side, result in sides.items()}
        return {**vars(self), **figures, "ratio": self.ratio}


def compare(name: str, rules: Rules, subject: Outcome, reference: Outcome | None, expected: Answer | None = None) -> Row:
    """`expected` stands in for the answer of a reference."""
    found, peer = (outcome if isinstance(outcome, Result) else None for outcome in (subject, reference))
    if failures := [outcome.message for outcome in (subject, reference) if isinstance(outcome, Failure)]:
        return Row(name, found, peer, compared=False, problem="; ".join(failures))
    expected = peer.answer if peer else expected
    if found is None or expected is None:
        return Row(name, found, peer, compared=False, problem=None)
    return Row(name, found, peer, compared=True, problem=difference(found.answer, expected, rules))


def figure_cells(result: Result | None) -> list[str]:
    if result is None:
        return [""] * 4
    return [f"{result.cpu_us / 1000:,.3f}", f"{result.wall_us / 1000:,.2f}", f"{result.keys:,}", f"{result.documents:,}"]


@dataclasses.dataclass
class Table:
    title: str
    subject: str
    reference: str
    # The names of the rows in each mean.
    means: dict[str, set[str]] = dataclasses.field(default_factory=dict)
    rows: list[Row] = dataclasses.field(default_factory=list)

    def summaries(self) -> dict[str, Document]:
        found = {}
        for title, names in self.means.items():
            if ratios := {row.name: row.ratio for row in self.rows if row.name in names and row.ratio is not None}:
                worst, mean = max(ratios, key=ratios.__getitem__), statistics.geometric_mean(ratios.values())
                found[title] = {"queries": len(ratios), "geometric_mean": mean, "worst_ratio": ratios[worst], "worst_query": worst}
        return found

    def markdown(self) -> str:
        origins = sorted({row.saved_from for row in self.rows if row.saved_from})
        reference = f"{self.reference} (saved)" if origins else self.reference
        header = ["query", f"CPU ms, {self.subject}", f"CPU ms, {reference}", "ratio", "wall ms", "keys", "documents", "returned", "answer"]
        rows = [header, *(row.cells() for row in self.rows)]
        widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
        rows.insert(1, ["-" * widths[0], *("-" * (width - 1) + ":" for width in widths[1:])])
        lines = [f"## {self.title}", "", f"Pairs are {self.subject} / {reference}. Keys and documents are those examined.", ""]
        for name, *cells in rows:
            lines.append("| " + " | ".join([name.ljust(widths[0]), *map(str.rjust, cells, widths[1:])]) + " |")
        if origins:
            lines += ["", f"**Not from the same run:** the figures and answers of {self.reference} were saved by {', '.join(origins)}."]
        for title, summary in self.summaries().items():
            mean = f"{title}: geometric mean of {summary['queries']} CPU ratios: **{summary['geometric_mean']:.2f}**."
            lines += ["", f"{mean} Worst: **{summary['worst_ratio']:.2f}** ({summary['worst_query']})."]
        if problems := [f"- {row.name}: {row.problem}" for row in self.rows if row.problem]:
            lines += ["", *problems]
        return "\n".join(lines)

    def as_json(self) -> Document:
        rows = [row.as_json() for row in self.rows]
        return {"title": self.title, "subject": self.subject, "reference": self.reference, "means": self.summaries(), "rows": rows}
