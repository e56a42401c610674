"""Reduces a case to the smallest one with the same kind of difference.

Always holds: a smaller case is still defined, so that a difference is never replaced with one that MongoDB allows.
"""

import time

from bson import json_util

from pipelines import is_defined
from servers import EXACT

SECONDS_MAX = 30


def shrink(case, differs):
    """The smallest case for which `differs` is still true, or what was found when the time is over."""
    end, again, seen = time.monotonic() + SECONDS_MAX, True, set()
    while again and time.monotonic() < end:
        again = False
        for smaller in smaller_cases(case):
            text = json_util.dumps(smaller)
            if text in seen or not (smaller.command == case.command or is_defined(smaller.command)):
                continue
            seen.add(text)
            if differs(smaller):
                case, again = smaller, True
                break
            if time.monotonic() > end:
                break
    return case


def smaller_cases(case):
    """Large steps first: without indexes or documents, then with a smaller command."""
    for field in ("indexes", "other", "documents"):
        if getattr(case, field):
            yield case._replace(**{field: []})
    if case.command.get("comment") == EXACT:
        # Its result may lose its order with any part of the command, or of a document.
        yield from (case._replace(documents=smaller) for smaller in smaller_lists(case.documents))
        return
    for command in smaller_values(case.command, is_command=True):
        yield case._replace(command=command)
    for field in ("indexes", "other", "documents"):
        for smaller in smaller_lists(getattr(case, field)):
            yield case._replace(**{field: smaller})
    for field in ("indexes", "other", "documents"):
        values = getattr(case, field)
        for index, part in enumerate(values):
            for smaller in smaller_values(part, keep="_id"):
                yield case._replace(**{field: values[:index] + [smaller] + values[index + 1:]})


def parts(value):
    """The value and everything inside of it, if it is a document or an array."""
    if isinstance(value, (dict, list)):
        yield value
        for part in value if isinstance(value, list) else value.values():
            yield part
            yield from parts(part)


def smaller_lists(values):
    """The list without one half, then without one element."""
    if len(values) > 3:
        half = len(values) // 2
        yield from (values[half:], values[:half])
    for index in range(len(values)):
        yield values[:index] + values[index + 1:]


def smaller_values(value, is_command=False, keep=None):
    """The value with one part left out, or replaced by a smaller one."""
    if isinstance(value, dict):
        for name in list(value)[1 if is_command else 0:]:
            if name != keep:
                yield {other: part for other, part in value.items() if other != name}
        if len(value) == 1 and next(iter(value)).startswith("$"):
            yield "$a"
        # The first value of a command is the collection.
        for name, part in list(value.items())[1 if is_command else 0:]:
            if len(value) == 1:
                yield from parts(part)
            for smaller in smaller_values(part):
                yield value | {name: smaller}
    elif isinstance(value, list):
        yield from smaller_lists(value)
        for index, part in enumerate(value):
            for smaller in smaller_values(part):
                yield value[:index] + [smaller] + value[index + 1:]
    elif value not in (1, None, "$a") and not isinstance(value, bool):
        yield 1
