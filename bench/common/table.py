"""Results as Markdown tables, for standard output. Progress goes to standard error."""

import dataclasses
import sys
from collections.abc import Iterable, Sequence


def progress(text: str) -> None:
    print(f"  {text}", file=sys.stderr, flush=True)


def markdown(header: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    def line(cells: Sequence[str]) -> str:
        return "|" + "".join(f" {cell} |" if cell else " |" for cell in cells) + "\n"

    return line(header) + "|---|" + "--:|" * (len(header) - 1) + "\n" + "".join(map(line, rows))


@dataclasses.dataclass
class Table:
    title: str
    note: str
    header: list[str]
    rows: list[list[str]] = dataclasses.field(default_factory=list)

    def add(self, *cells: str) -> None:
        self.rows.append(list(cells))
        progress(" | ".join(cells))

    def markdown(self) -> str:
        return f"## {self.title}\n\n{self.note}\n\n{markdown(self.header, self.rows).rstrip()}"
