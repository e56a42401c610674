"""Runs a query, and compares two answers. The order of groups and of sets, and the last digits of sums, may always differ."""

import math
import os
import subprocess
from decimal import Decimal

from bson import Decimal128, json_util
from pymongo.errors import OperationFailure

# Multiplies the work of each test.
ROUNDS = int(os.environ.get("PSDB_ROUNDS", "1"))


def psdb(cluster, *words):
    ended = subprocess.run([cluster.program, *map(str, words), "--uri", cluster.uri], capture_output=True, text=True, check=False)
    assert ended.returncode == 0, ended.stderr


def command(collection, query):
    return {query.verb: collection.name, **query.fields, **({"cursor": {}} if query.verb == "aggregate" else {})}


def answer(collection, query, **options):
    """The documents, or the error."""
    fields = query.fields | options
    try:
        if query.verb == "aggregate":
            return list(collection.aggregate(**fields))
        if query.verb == "find":
            return list(collection.find(batch_size=7, **fields))
        if query.verb == "distinct":
            return collection.distinct(filter=fields.pop("query"), **fields)
        if "session" in fields:
            return [collection.count_documents(fields.pop("query"), **fields)]
        return [collection.database.command("count", collection.name, **fields)["n"]]
    except OperationFailure as error:
        return error


def normal(value, is_exact, folds, is_set=False):
    """A tuple that sorts. Unless `is_exact`, it is the same for values that a server takes as equal, such as 1 and 1.0."""
    if isinstance(value, dict):
        return ("document", [(name, normal(inner, is_exact, folds, name.startswith(("addToSet", "facet")))) for name, inner in value.items()])
    if isinstance(value, list):
        return ("array", (sorted if is_set else list)(normal(inner, is_exact, folds) for inner in value))
    if isinstance(value, int | float | Decimal128) and not isinstance(value, bool):
        number, kind = value.to_decimal() if isinstance(value, Decimal128) else value, type(value).__name__ if is_exact else ""
        return ("nan", kind) if math.isnan(number) else ("number", number, kind)
    return ("other", repr(value.lower().replace("á", "a").replace("\0", "") if isinstance(value, str) and folds else value))


def same(left, right):
    if left == right:
        return True
    if isinstance(left, tuple | list) and isinstance(right, tuple | list):
        return len(left) == len(right) and all(map(same, left, right))
    return isinstance(left, float | Decimal) and isinstance(right, float | Decimal) and math.isclose(left, right, rel_tol=1e-11, abs_tol=1e-9)


def compare(query, found, expected, is_exact):
    """Returns whether there was an answer. An error that a document causes may stay away if that document is skipped."""
    if isinstance(expected, OperationFailure):
        return False
    title = f"{query.verb} {json_util.dumps(query.fields)}"
    assert not isinstance(found, OperationFailure), f"{title}\n{found}"
    folds = "collation" in query.fields and not is_exact
    (_, ours), (_, theirs) = (normal(each, is_exact, folds, not query.is_sorted) for each in (found, expected))
    for left, right in zip([*ours, None], [*theirs, None], strict=False):
        if not same(left, right):
            raise AssertionError(f"{title}\n{len(ours)} documents, with {left!s:.1500}\ninstead of\n{len(theirs)} documents, with {right!s:.1500}")
    return True
