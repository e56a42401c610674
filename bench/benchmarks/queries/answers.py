"""Decides whether two answers are the same. Only what a query defines is compared: not the order of fields, not the type of a
number, not the last digits of a float, and not the order of documents that the query leaves open."""

import dataclasses
import math
from typing import Any

Document = dict[str, Any]
Answer = list[Document]


@dataclasses.dataclass(frozen=True)
class Rules:
    # The query defines the position of every document.
    ordered: bool = False
    # The query sorts by this field of the answer, and documents with equal values may come in any order.
    ranked_by: str | None = None
    # A limit may cut through the last group of equal values, so that any of its documents may be returned.
    limited: bool = False
    # Sums of floats depend on the order of their terms.
    tolerance: float = 1e-9


ANY_ORDER = Rules()
ORDERED = Rules(ordered=True)


def same(left: object, right: object, tolerance: float) -> bool:
    if isinstance(left, dict) and isinstance(right, dict):
        return left.keys() == right.keys() and all(same(value, right[name], tolerance) for name, value in left.items())
    if isinstance(left, list) and isinstance(right, list):
        return len(left) == len(right) and all(same(*pair, tolerance) for pair in zip(left, right, strict=True))
    if isinstance(left, bool) or isinstance(right, bool):
        return left is right
    if isinstance(left, int) and isinstance(right, int):
        return left == right
    if isinstance(left, int | float) and isinstance(right, int | float):
        return math.isclose(left, right, rel_tol=tolerance, abs_tol=tolerance)
    return left == right


def sort_key(value: object) -> str:
    """Pairs the documents of two unordered answers. The floats in `_id` are stored values, so they are not rounded differently."""
    if isinstance(value, dict):
        names = ["_id"] if "_id" in value else sorted(value)
        return "{" + ",".join(f"{name}:{sort_key(value[name])}" for name in names) + "}"
    if isinstance(value, list):
        return "[" + ",".join(map(sort_key, value)) + "]"
    return repr(float(value)) if isinstance(value, int) else repr(value)


def first_difference(found: list[Any], expected: list[Any], tolerance: float) -> str | None:
    for position, (left, right) in enumerate(zip(found, expected, strict=True)):
        if not same(left, right, tolerance):
            return f"at position {position}: {left!r:.400} instead of {right!r:.400}"
    return None


def difference(found: Answer, expected: Answer, rules: Rules) -> str | None:
    """Describes the first difference, if there is one."""
    if len(found) != len(expected):
        return f"{len(found):,} documents instead of {len(expected):,}"
    if rules.ranked_by:
        found_ranks, ranks = ([document.get(rules.ranked_by) for document in answer] for answer in (found, expected))
        if message := first_difference(found_ranks, ranks, rules.tolerance):
            return f"{rules.ranked_by} {message}"
        if rules.limited:
            defined = sum(not same(rank, ranks[-1], rules.tolerance) for rank in ranks)
            found, expected = found[:defined], expected[:defined]
    if not rules.ordered:
        found, expected = sorted(found, key=sort_key), sorted(expected, key=sort_key)
    return first_difference(found, expected, rules.tolerance)
