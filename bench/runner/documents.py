"""A table, and its place in the documents. Its conditions and its rows follow the line that names its command. The prose is never changed."""

import dataclasses
import re
from collections.abc import Sequence
from pathlib import Path

from bench.common.options import ROOT
from bench.common.table import markdown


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


def replace_once(text: str, pattern: str, new: str, lack: str) -> str:
    changed, count = re.subn(pattern, lambda _: new, text, flags=re.MULTILINE)
    if count != 1:
        raise MissingPlace(lack)
    return changed


def page_of(name: str) -> Path:
    start = f"`bench/run {name}`:"
    pages = [page for page in (ROOT / "docs").rglob("*.md") if f"\n{start}" in page.read_text()]
    if len(pages) != 1:
        raise MissingPlace(f"the manual needs one line that begins with {start}")
    return pages[0]


def with_table(page: str, name: str, caption: str, table: Table) -> str:
    command = f"`bench/run {name}`"
    pattern = rf"^{re.escape(command)}:.*\n(?:\n- Prepared: (?:.+\n)+)?(?:\n(?:\|.*\n)+)?(?:\n!\[.*\n)?"
    plot = f"\n![Throughput and p99 over time]({name}.svg)\n" if table.plot else ""
    block = f"{command}: {caption}\n\n{markdown(table.header, table.rows)}{plot}"
    return replace_once(page, pattern, block, f"the page needs one line that begins with {command}:")


def with_headlines(readme: str, table: Table) -> str:
    for name, value in table.headlines.items():
        readme = replace_once(readme, rf"^\| {re.escape(name)} \|.*$", f"| {name} | {value} |", f"the README needs one row '{name}'")
    return readme
