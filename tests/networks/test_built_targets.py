"""Reshards that are large enough to build their targets from tables, beside writes and kills."""

import os
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from pymongo.errors import DuplicateKeyError

from tests.harness import Cluster, Processes, until
from tests.harness.links import LinkedCluster
from tests.harness.processes import ENVIRONMENT

DOCUMENTS = 6000
BUILT = "a new shard was built from tables"
SEALED = "a shard is sealed for its reshard"
COPIED = "a shard was copied to its targets"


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


def test_a_split_ends_with_every_write_after_a_kill_of_the_sealed_primary(tmp_path: Path) -> None:
    with (
        ThreadPoolExecutor(2) as threads,
        Processes(tmp_path, {**ENVIRONMENT, "PSDB_LOG": "info"}) as processes,
        LinkedCluster(processes, os.environ["PSDB_PROGRAM"], [""] * 3) as cluster,
    ):
        client, victim = cluster.nodes[0].connect(), cluster.nodes[2]
        client.admin.command("balancerStop")
        # After the seal, two commits are left. They now take long enough for a kill.
        cluster.set_round_trip([victim], cluster.nodes[:2], 0.04)

        def logged(line: str) -> int:
            return processes.log(victim.name).count(line)

        def split(orders) -> bool:
            """Returns whether the kill has come before the source was complete."""
            orders.create_index("n")
            orders.insert_many({"_id": n, "n": 0, "pad": bytes(10_000)} for n in range(500))
            client.admin.command("moveChunk", orders.full_name, find={"_id": 0}, to=victim.name)
            sealed, copied = logged(SEALED), logged(COPIED)
            work = threads.submit(client.admin.command, "psdbReshard", orders.full_name, shards=2)

            def write() -> int:
                count = 0
                while not work.done():
                    assert orders.update_one({"_id": count % 500}, {"$inc": {"n": 1}}).modified_count == 1
                    count += 1
                return count

            writes = threads.submit(write)
            until(lambda: logged(SEALED) > sealed or work.done(), "the seal", 0.002)
            victim.kill()
            was_sealed = logged(SEALED) > sealed and logged(COPIED) == copied
            until(work.done, "the end of the split without the node")
            work.result()
            victim.start()
            expected = {n: len(range(n, writes.result(), 500)) for n in range(500)}
            assert {order["_id"]: order["n"] for order in orders.find({}, {"n": 1}, hint="n_1")} == expected
            assert client.shop.command("validate", orders.name)["valid"]
            return was_sealed

        assert any(split(client.shop[f"orders{attempt}"]) for attempt in range(5))
        assert any(BUILT in processes.log(node.name) for node in cluster.nodes)
