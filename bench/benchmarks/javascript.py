"""The CPU time of scripts over one collection, as the median of some runs. That of PSDB includes its child processes. It needs Linux."""

import argparse
import contextlib
import os
import statistics
import tempfile
from pathlib import Path
from typing import Any

from bench.common import deployments
from bench.common.options import parser_of

SUM = {"init": "function () { return 0 }", "accumulate": "function (s, n) { return s + n }", "merge": "function (a, b) { return a + b }"}


def total(accumulator: dict[str, Any]) -> dict[str, Any]:
    return {"aggregate": "orders", "pipeline": [{"$group": {"_id": "$kind", "v": accumulator}}, {"$sort": {"_id": 1}}], "cursor": {}}


def function(body: str, *arguments: str) -> dict[str, Any]:
    return total({"$sum": {"$function": {"body": body, "args": arguments, "lang": "js"}}})


PRODUCT = {"$function": {"body": "function (a, b) { return a * b }", "args": ["$paid", "$due"], "lang": "js"}}
COMMANDS: dict[str, dict[str, Any]] = {
    "`$where`": {"count": "orders", "query": {"$where": "this.paid > this.due"}},
    "`$where` behind an index": {"count": "orders", "query": {"kind": {"$gte": 0}, "$where": "this.paid > this.due"}, "hint": "kind_1"},
    "`$function` of two numbers": total({"$sum": PRODUCT}),
    "the same in a filter behind an index": {"count": "orders", "query": {"kind": {"$gte": 0}, "$expr": PRODUCT}, "hint": "kind_1"},
    "the same in the projection of a `find`": {"find": "orders", "projection": {"_id": 0, "v": PRODUCT}, "batchSize": 1_000_000},
    "the same in `$replaceWith`": {"aggregate": "orders", "pipeline": [{"$replaceWith": {"v": PRODUCT}}, {"$sortByCount": "$v"}], "cursor": {}},
    "`$function` that sorts an array": function("function (a) { return a.sort((x, y) => y - x)[0] }", "$sizes"),
    "the same with `x < y ? 1 : -1` as the comparison": function("function (a) { return a.sort((x, y) => x < y ? 1 : -1)[0] }", "$sizes"),
    "`$accumulator`": total({"$accumulator": {**SUM, "accumulateArgs": ["$paid"], "lang": "js"}}),
    "`mapReduce`": {"mapReduce": "orders", "map": "emit(this.kind, this.paid)", "reduce": "function (k, v) { return Array.sum(v) }", "out": {"inline": 1}},
}


def cpu_ms(pid: int) -> float:
    """Of a process and its children, whether they run or have ended."""
    ticks = 0
    for path in Path("/proc").glob("[0-9]*/stat"):
        with contextlib.suppress(OSError):
            fields = path.read_text().rpartition(")")[2].split()
            if str(pid) in (path.parent.name, fields[1]):
                ticks += sum(map(int, fields[11:15]))
    return 1000 * ticks / os.sysconf("SC_CLK_TCK")


def measure(deployment: deployments.Deployment, options: argparse.Namespace) -> list[tuple[float, Any]]:
    """The time and the answer of each command."""
    shop, (pid,), results = deployment.client.shop, deployment.pids, []
    shop.orders.insert_many(
        {"kind": n % 20, "paid": n % 7, "due": n % 5, "sizes": [n * k % 31 for k in range(8)], "note": f"order {n}"} for n in range(options.documents)
    )
    shop.orders.create_index("kind")
    for command in COMMANDS.values():
        times = []
        for _ in range(options.runs):
            before = cpu_ms(pid)
            reply = shop.command(command)
            times.append(cpu_ms(pid) - before)
        answer = reply["n"] if "n" in reply else sorted(map(str, reply.get("results") or reply["cursor"]["firstBatch"]))
        results.append((statistics.median(times), answer))
    return results


def main() -> None:
    parser = parser_of("javascript", __doc__)
    parser.add_argument("--mongod", required=True)
    parser.add_argument("--documents", type=int, default=100_000)
    parser.add_argument("--runs", type=int, default=3)
    options = parser.parse_args()
    os.environ["PSDB_JAVASCRIPT"] = "true"
    with tempfile.TemporaryDirectory() as directory, deployments.psdb(options, directory, 1) as psdb:
        ours = measure(psdb, options)
    with tempfile.TemporaryDirectory() as directory, deployments.mongodb(options, directory, 1) as mongodb:
        theirs = measure(mongodb, options)
    print(f"| ms of CPU time for {options.documents:,} documents | {psdb.version} | {mongodb.version} |\n|---|---|---|")
    for name, (own_ms, answer), (other_ms, expected) in zip(COMMANDS, ours, theirs, strict=True):
        if answer != expected:
            raise RuntimeError(f"{name} has returned {answer}, and in MongoDB {expected}")
        print(f"| {name} | {own_ms:,.0f} | {other_ms:,.0f} |")


if __name__ == "__main__":
    main()
