"""Measures the CPU time of each operator, update operator and stage at the sizes n and 10n, beside MongoDB. Prints a Markdown table.

Growth is the time at 10n divided by that at n: about 10 for linear work, and 100 for quadratic work. The exit code is 1 if answers differ."""

import argparse
import re
import sys
import tempfile

import bson

from bench.common import deployments
from bench.common.deployments import Deployment
from bench.common.options import parser_of

from . import data, expressions, stages, updates
from .data import Case

CACHE_BYTES = 1 << 30
# A case is not repeated once it has taken so long.
ENOUGH_US = 200_000


def cases(n: int) -> list[Case]:
    return [*expressions.cases(n), *stages.cases(n), *updates.cases(n)]


def load(server: Deployment, n: int) -> None:
    database = server.client[f"sweep{n}"]
    for name, documents in data.collections(n).items():
        database[name].insert_many(documents)
    database.rows.create_index([("place", "2d")])


def run(server: Deployment, n: int, case: Case) -> tuple[float, bytes]:
    """The microseconds of CPU, and the resulting documents."""
    database = server.client[f"sweep{n}"]
    if case.update is None:
        before = server.cpu_us()
        answer = b"".join(database[case.collection].aggregate_raw_batches(case.pipeline))  # type: ignore[arg-type]
        return server.cpu_us() - before, answer
    database.updated.delete_many({})
    database.updated.insert_many(database[case.collection].find())
    before = server.cpu_us()
    reply = database.command("update", "updated", updates=[case.update])
    taken = server.cpu_us() - before
    if "writeErrors" in reply:
        sys.exit(f"{case.name} has failed in {server.version}: {reply['writeErrors']}")
    return taken, b"".join(map(bson.encode, database.updated.find()))


def measure(server: Deployment, n: int, case: Case, rounds: int) -> tuple[float, bytes]:
    """The cheapest of the runs, which has the least of the server's work in the background."""
    runs = [run(server, n, case)]
    while len(runs) < rounds and sum(taken for taken, _ in runs) < ENOUGH_US:
        runs.append(run(server, n, case))
    return min(runs)


def comparable(value: object) -> str:
    """Without orders, which sets and groups do not define, and without the last digits of doubles."""
    if isinstance(value, dict):
        return "{" + ",".join(sorted(f"{name}:{comparable(field)}" for name, field in value.items())) + "}"
    if isinstance(value, list):
        return "[" + ",".join(sorted(map(comparable, value))) + "]"
    # The factor moves short decimals away from the points at which they are rounded.
    return f"{round(value * 0.987654321987, 4) + 0:.9g}" if isinstance(value, int | float) else repr(value)


def sweep(servers: list[Deployment], options: argparse.Namespace) -> int:
    status, sizes = 0, (options.size, 10 * options.size)
    for server in servers:
        for n in sizes:
            load(server, n)
    print(f"| case | PSDB at {sizes[1]:,}, ms | growth | MongoDB, ms | growth | ratio at {sizes[0]:,} | ratio at {sizes[1]:,} |\n|---|{'--:|' * 6}")
    for small, large in zip(*map(cases, sizes), strict=True):
        if not re.search(options.only, small.name):
            continue
        (our_small, answer), (their_small, expected) = (measure(server, sizes[0], small, options.rounds) for server in servers)
        ours, theirs = (measure(server, sizes[1], large, options.rounds)[0] for server in servers)
        if small.is_exact and answer != expected and comparable(bson.decode_all(answer)) != comparable(bson.decode_all(expected)):
            print(f"The answers differ: {small.name}", file=sys.stderr)
            status = 1
        figures = (ours / 1000, ours / our_small, theirs / 1000, theirs / their_small, our_small / their_small, ours / theirs)
        print(f"| {small.name} | {' | '.join(f'{figure:.{2 if figure >= 0.1 else 5}f}' for figure in figures)} |", flush=True)
    return status


def main() -> int:
    parser = parser_of("sweep", __doc__)
    parser.add_argument("--mongod", required=True, help="the server of MongoDB")
    parser.add_argument("--size", type=int, default=1000, help="n (default: %(default)s)")
    parser.add_argument("--rounds", type=int, default=5, help="the most runs of a case (default: %(default)s)")
    parser.add_argument("--only", default="", help="a regular expression for the names of the cases")
    options = parser.parse_args()
    with (
        tempfile.TemporaryDirectory() as our_directory,
        tempfile.TemporaryDirectory() as their_directory,
        deployments.psdb(options, our_directory, 1, CACHE_BYTES) as ours,
        deployments.mongodb(options, their_directory, 1, CACHE_BYTES) as theirs,
    ):
        return sweep([ours, theirs], options)


if __name__ == "__main__":
    sys.exit(main())
