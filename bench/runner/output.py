"""What a benchmark has printed. A figure that is not there is an error, so a table never gets a gap or a neighbour's figure."""

import re


class MissingFigure(Exception):
    pass


class Output:
    def __init__(self, text: str) -> None:
        self.text = text
        lines = (line.strip() for line in text.splitlines())
        self.rows = [[cell.strip().strip("*") for cell in line[1:-1].split("|")] for line in lines if line.startswith("| ")]

    def rows_with(self, *words: str) -> list[list[str]]:
        """The rows of Markdown tables that have all these words in their cells."""
        found = [row for row in self.rows if all(any(word in cell for cell in row) for word in words)]
        if not found:
            raise MissingFigure(f"no row has {' and '.join(map(repr, words))}")
        return found

    def cells(self, *words: str) -> list[str]:
        """The cells after the name, in the only row with these words."""
        found = self.rows_with(*words)
        if len(found) > 1:
            raise MissingFigure(f"{len(found)} rows have {' and '.join(map(repr, words))}")
        return found[0][1:]

    def matches(self, pattern: str) -> list[tuple[str, ...]]:
        found = [match.groups() for match in re.finditer(pattern, self.text, re.MULTILINE)]
        if not found:
            raise MissingFigure(f"nothing matches {pattern!r}")
        return found


def number(cell: str, position: int = 0) -> float:
    """A number of a cell such as `1,250 µs / 3.5 ms`."""
    found = re.findall(r"-?\d[\d,]*(?:\.\d+)?", cell)
    if position >= len(found):
        raise MissingFigure(f"{cell!r} has fewer than {position + 1} numbers")
    return float(found[position].replace(",", ""))


def rounded(value: float) -> str:
    """Two digits, or the whole number: the machine's noise leaves no more."""
    if abs(value) >= 9.95:
        return f"{value:,.0f}"
    return f"{value:#.2g}"


def figure(cell: str, position: int = 0) -> str:
    """An empty cell stays empty: a peer lacks the feature, or has no such deployment."""
    return cell and rounded(number(cell, position))
