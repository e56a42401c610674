"""What a database holds. A state maps `(collection, _id)` to a document's bytes, and `(collection, None)` to the options of a view or a
capped collection. An empty collection and a missing one are the same.

The generator never makes the same string twice. So a string, here called a value, can be followed wherever statements move it. A value that
is computed from another one has a `COMPUTED` more at its end. The server sees two strings there, and the model sees a copy.
"""

import functools
from collections import Counter

import bson

AMOUNTS = ["m", "n", "o.m"]
SCALARS = ["x", "y", "z", "o.x", "p.x"]
ARRAYS = ["s", "t"]
COMPUTED = "~"


@functools.lru_cache(maxsize=4096)
def fields(raw):
    """The fields of a document by their paths. An array is one field."""

    def walk(document, prefix):
        for name, value in document.items():
            if isinstance(value, dict):
                yield from walk(value, f"{prefix}{name}.")
            else:
                yield prefix + name, value

    return dict(walk(bson.decode(raw), "")) if raw else {}


def placed_values(state):
    """Each value with its document and its field."""
    for place, raw in state.items():
        for path, held in fields(raw).items():
            for value in held if isinstance(held, list) else [held]:
                if isinstance(value, str) and place[1] is not None:
                    yield value.rstrip(COMPUTED), place, path


def values(state):
    return Counter(value for value, _, _ in placed_values(state))


def new_numbers(before, after):
    """The numbers that the second state has in fields where the first has something else."""
    held = ((value, fields(before.get(place)).get(path)) for place, raw in after.items() for path, value in fields(raw).items())
    return {value for value, old in held if isinstance(value, int) and value != old}


def total(state):
    """The sum of all amounts, also of those whose parent has been renamed."""
    return sum(value for raw in state.values() for path, value in fields(raw).items() if path.rpartition(".")[2] in AMOUNTS)


def changed(before, after):
    return sorted((place for place in before.keys() | after.keys() if before.get(place) != after.get(place)), key=str)


def difference(before, after):
    """A line for each document that differs."""
    return [f"{name}[{key}]: {bson.decode(after[name, key]) if (name, key) in after else 'gone'}" for name, key in changed(before, after)]
