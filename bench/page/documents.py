"""A table, and its place in the documents. In the page, it follows the line that names its command. The prose is never changed."""

import dataclasses
import re
from collections.abc import Sequence
from pathlib import Path


class MissingPlace(Exception):
    pass


@dataclasses.dataclass(frozen=True)
class Table:
    header: Sequence[str]
    rows: Sequence[Sequence[str]]
    # The README's rows that repeat a figure of this table, by their names.
    headlines: dict[str, str] = dataclasses.field(default_factory=dict)
    # A plot over time that the benchmark has drawn. Its copy beside the page has the table's name.
    plot: Path | None = None

    def markdown(self) -> str:
        def line(cells: Sequence[str]) -> str:
            return "|" + "".join(f" {cell} |" if cell else " |" for cell in cells) + "\n"

        return line(self.header) + "|---|" + "--:|" * (len(self.header) - 1) + "\n" + "".join(map(line, self.rows))


def replace_once(text: str, pattern: str, new: str, lack: str) -> str:
    changed, count = re.subn(pattern, lambda _: new, text, flags=re.MULTILINE)
    if count != 1:
        raise MissingPlace(lack)
    return changed


def with_table(page: str, name: str, origin: str, table: Table) -> str:
    command = f"`bench/run {name}`"
    pattern = rf"^{re.escape(command)}:.*\n(?:\n(?:\|.*\n)+)?(?:\n!\[.*\n)?"
    plot = f"\n![Throughput and p99 over time]({name}.svg)\n" if table.plot else ""
    return replace_once(page, pattern, f"{command}: {origin}\n\n{table.markdown()}{plot}", f"the page needs one line that begins with {command}:")


def with_headlines(readme: str, table: Table) -> str:
    for name, value in table.headlines.items():
        readme = replace_once(readme, rf"^\| {re.escape(name)} \|.*$", f"| {name} | {value} |", f"the README needs one row '{name}'")
    return readme
