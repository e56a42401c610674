"""The collections of the sweep. Each grows with n in one direction: its arrays, its fields, or its number of documents."""

import dataclasses
import datetime
from typing import Any

from bson import ObjectId, Timestamp

Document = dict[str, Any]


@dataclasses.dataclass(frozen=True)
class Case:
    name: str
    collection: str
    pipeline: list[Document] = dataclasses.field(default_factory=list)
    # A statement of the command `update`, in place of a pipeline. Each run gets a new copy of the collection's document.
    update: Document | None = None
    # False if the answer is random, approximate, or depends on the time.
    is_exact: bool = True


def shuffled(n: int) -> list[int]:
    return sorted(range(n), key=lambda number: number * 2654435761 % 2**32)


def names(n: int) -> list[str]:
    return [f"k{number}" for number in shuffled(n)]


def row(position: int, number: int) -> Document:
    return {
        "_id": position,
        "i": number,
        "g": number % 10,
        "x": (number % 97 + 1) / 100,
        "s": f"k{number}",
        "digits": str(number),
        "hex": str(ObjectId(number.to_bytes(12))),
        "date": datetime.datetime(2024, 1, 1, tzinfo=datetime.UTC) + datetime.timedelta(hours=number),
        "day": f"2024-03-{number % 28 + 1:02}",
        "time": Timestamp(number + 1, 1),
        "gap": None if position % 50 else number,
        "tags": [number, number + 1],
        "sub": {f"k{number}": 1},
        "rule": f"^k{number % 20}[0-9]+$",
        "own_rule": f"^k{number}[0-9]*$",
        "place": [number % 90, number / 1000 % 80],
    }


def collections(n: int) -> dict[str, list[Document]]:
    numbers, fields = shuffled(n), dict.fromkeys(names(n), 1)
    items = [{"k": f"k{number}", "v": number} for number in numbers]
    return {
        "rows": [row(*pair) for pair in enumerate(numbers)],
        "arrays": [{"_id": 0, "a": numbers, "b": numbers[::-1], "names": names(n), "items": items, "map": fields, "text": " ".join(names(n))}],
        "nested": [{"_id": 0, "map": {name: {"u": 1} for name in fields}, "a": numbers[: n // 5]}],
        "wide": [{"_id": 0, **fields, "a": numbers, "last": 1}],
    }
