"""Sorts, groups, windows, joins and searches on ten times as much data as a node has memory, with its default budgets.

    "$(tests/python)" -m tests.memory.campaign target/release/psdb --mib 512

The kernel enforces the limit, so this needs root and a control group with the memory controller. Each query must give the right answer,
or be refused with a reason and without the advice to retry. The exit code is 1 otherwise, and if the node has ended.
"""

import argparse
import random
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import bson
from bson.binary import Binary
from bson.raw_bson import RawBSONDocument
from pymongo.collection import Collection
from pymongo.errors import OperationFailure

from tests.harness import Cluster, Processes
from tests.memory.limits import Peak, control_group, launcher

Document = dict[str, Any]

DOCUMENT_BYTES = 4096
BATCH = 2000
CUSTOMERS = 1000
WORDS = 50_000
DIMENSIONS = 64
# ExceededMemoryLimit, the limits of $lookup, $facet and windows, and that of temporary files.
REFUSALS = {146, 4568, 4031700, 5414201, 14031}


def load(orders: Collection[Document], count: int) -> int:
    numbers, words = random.Random(1), [f"w{n}" for n in range(WORDS)]
    # Random bytes would take longer than their insert. No block of the store has the same ones twice.
    paddings = [numbers.randbytes(DOCUMENT_BYTES - 480) for _ in range(10_007)]
    for start in range(0, count, BATCH):
        batch = [
            {
                "_id": n,
                "customer": n % CUSTOMERS,
                "partner": n * 7919 % count,
                "code": numbers.randbytes(100).hex(),
                "text": " ".join(numbers.choices(words, k=20)) + (" rare" if n % CUSTOMERS == 0 else ""),
                "vector": Binary(b"\x03\0" + numbers.randbytes(DIMENSIONS), 9),
                "padding": paddings[n % len(paddings)],
            }
            for n in range(start, start + BATCH)
        ]
        orders.database.command("insert", orders.name, documents=[RawBSONDocument(bson.encode(row)) for row in batch], ordered=False)
    return orders.estimated_document_count()


def queries(orders: Collection[Document], count: int) -> Iterator[tuple[str, Callable[[], int], int | None]]:
    """Each with its name and the number of its results. `None` if it is larger than any result may be."""

    def counted(*stages: Document) -> Callable[[], int]:
        # The stages must pass on whole documents.
        whole = {"$group": {"_id": None, "n": {"$sum": 1}, "last": {"$last": "$$ROOT"}}}
        return lambda: next((int(row["n"]) for row in orders.aggregate([*stages, whole])), 0)

    def indexed(name: str, kind: str, definition: Document) -> Callable[[], int]:
        def build() -> int:
            orders.create_search_index({"name": name, "type": kind, "definition": definition})
            while next(orders.list_search_indexes(name))["status"] in ("PENDING", "BUILDING"):
                time.sleep(2)
            return int(next(orders.list_search_indexes(name))["status"] == "READY")

        return build

    def joined(field: str, other: str) -> Document:
        return {"$lookup": {"from": orders.name, "localField": field, "foreignField": other, "as": "other"}}

    window = {"sortBy": {"code": 1}, "output": {"rank": {"$rank": {}}, "sum": {"$sum": "$customer", "window": {"documents": [-9, 0]}}}}
    vectors = {"fields": [{"type": "vector", "path": "vector", "numDimensions": DIMENSIONS, "similarity": "euclidean"}]}
    similar = {"index": "vectors", "path": "vector", "queryVector": Binary(b"\x03\0" + bytes(DIMENSIONS), 9), "exact": True}
    yield "load", lambda: load(orders, count), count
    yield "sort", counted({"$sort": {"code": 1}}), count
    yield "sort of few matches", lambda: len(list(orders.find({"customer": {"$lt": 20}}, {"_id": 1}).sort("code"))), count // 50
    yield "group", counted({"$group": {"_id": "$code", "padding": {"$first": "$padding"}}}), count
    yield "group into one array", counted({"$limit": 200_000}, {"$group": {"_id": None, "all": {"$push": "$padding"}}}), None
    yield "window of one partition", counted({"$project": {"padding": 0}}, {"$setWindowFields": window}), count
    yield "window of whole documents", counted({"$setWindowFields": {**window, "partitionBy": "$customer"}}), count
    yield "join", counted(joined("partner", "_id")), count
    yield "join with all, unwound", counted({"$limit": 1}, joined("none", "none"), {"$unwind": "$other"}), count
    yield "join with all", counted({"$limit": 1}, joined("none", "none")), None
    yield "facet of all", counted({"$facet": {"all": []}}), None
    yield "text index", indexed("default", "search", {"mappings": {"fields": {"text": {"type": "string"}}}}), 1
    yield "search", counted({"$search": {"text": {"path": "text", "query": "rare"}}}), count // CUSTOMERS
    yield "search of all", counted({"$search": {"exists": {"path": "text"}}}), count
    yield "vector index", indexed("vectors", "vectorSearch", vectors), 1
    yield "vector search", counted({"$vectorSearch": {**similar, "limit": 1000}}), 1000
    yield "vector search by a scan", counted({"$vectorSearch": {**similar, "limit": 50_000}}), 50_000


def judge(run: Callable[[], int], expected: int | None) -> tuple[bool, str]:
    try:
        found = run()
    except OperationFailure as error:
        reason = str((error.details or {}).get("errmsg"))
        return error.code in REFUSALS and "etry" not in reason, f"refused with {error.code}: {reason}"
    return found == expected, f"{found}, expected {expected}"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program")
    parser.add_argument("--mib", type=int, default=512, help="the limit of memory")
    parser.add_argument("--factor", type=float, default=10, help="how many times as large the data is")
    parser.add_argument("--shards", type=int, default=1)
    options = parser.parse_args()
    count, failures = int((options.mib << 20) * options.factor / DOCUMENT_BYTES) // BATCH * BATCH, 0
    with tempfile.TemporaryDirectory() as folder, control_group(options.mib << 20) as group, Processes(Path(folder)) as processes:
        node = Cluster(processes, launcher(options.program, group, Path(folder)))[0]
        client, peak = node.connect(retryReads=False, retryWrites=False, serverSelectionTimeoutMS=5000), Peak(node.process.pid)
        # The events of the load would take as much of the disk as its documents.
        client.admin.command("setParameter", 1, changeLogNodeMiB=1024)
        client.admin.command("shardCollection", "shop.orders", key={"_id": "hashed"}, numInitialChunks=options.shards)
        for name, run, expected in queries(client.shop.orders, count):
            started = time.monotonic()
            try:
                is_right, outcome = judge(run, expected)
            finally:
                if not node.is_running():
                    print(f"{name}: the node has ended with {node.process.returncode}", processes.log(node.name)[-2000:], sep="\n")
            failures += not is_right
            print(f"{'ok' if is_right else 'FAILED':6} {name:26} {time.monotonic() - started:5.0f} s {peak.take():5} MiB  {outcome}", flush=True)
    return int(failures > 0)


if __name__ == "__main__":
    sys.exit(main())
