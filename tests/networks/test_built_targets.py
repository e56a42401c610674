"""Reshards that are large enough to build their targets from tables, beside writes and kills."""

import os
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from pymongo.errors import DuplicateKeyError

from tests.harness import Cluster, Processes, until

DOCUMENTS = 6000
BUILT = "a new shard was built from tables"


def test_built_targets_have_every_write_and_index_after_kills(tmp_path: Path) -> None:
    with Processes(tmp_path) as processes, ThreadPoolExecutor(1) as threads:
        cluster = Cluster(processes, os.environ["PSDB_PROGRAM"], count=3, environments=[{"PSDB_LOG": "info"}] * 3)
        client = cluster[0].connect()
        orders = client.shop.orders
        orders.create_index("number", unique=True)
        orders.create_index("tags")
        cluster.await_replicas()
        orders.insert_many({"_id": n, "number": n, "user": n % 100, "tags": [n % 3, 7], "n": 0, "pad": os.urandom(1000)} for n in range(DOCUMENTS))
        # Otherwise a scan would end before the kill.
        client.admin.command("setParameter", backgroundMaxMiBPerSecond=8)
        stream, written = orders.watch(), []

        def write() -> None:
            written.append(len(written) * 997 % DOCUMENTS)
            assert orders.update_one({"_id": written[-1]}, {"$inc": {"n": 1}}).modified_count == 1

        def is_scanning() -> bool:
            return any(task["kind"] == "reshard" and task["done"] > 0 for task in client.admin.command("psdbHealth")["tasks"])

        def built() -> int:
            return sum(processes.log(node.name).count(BUILT) for node in cluster)

        def reshard(has_reached_phase, victim, **how) -> None:
            work = threads.submit(client.admin.command, "psdbReshard", orders.full_name, **how)
            until(lambda: write() or has_reached_phase() or work.done(), "the phase of the kill", 0.01)
            victim.kill()
            victim.start()
            until(lambda: write() or work.done(), "the end of the reshard", 0.02)
            work.result()

        reshard(is_scanning, cluster[1], shards=3)
        before = built()
        reshard(lambda: built() > before, cluster[2], placementKey="user")

        assert 0 < before < built()
        assert orders.estimated_document_count() == orders.count_documents({"tags": 7}, hint="tags_1") == DOCUMENTS
        assert {order["_id"]: order["n"] for order in orders.find({"n": {"$gt": 0}})} == dict.fromkeys(written, 1)
        assert [next(stream)["documentKey"]["_id"] for _ in written] == written
        assert client.shop.command("validate", "orders")["valid"]
        for user in range(10):
            for taken in ({"_id": 1, "number": -1}, {"_id": -1, "number": 1}):
                with pytest.raises(DuplicateKeyError):
                    orders.insert_one({**taken, "user": user})
