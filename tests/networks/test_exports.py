"""A large export reads the replicas of its own node, and still has every acknowledged write."""

import itertools
import os
from pathlib import Path

from tests.harness import Cluster, Processes, until

DOCUMENTS = 36_000


def test_an_export_reads_its_own_node_and_misses_no_write(tmp_path: Path) -> None:
    with Processes(tmp_path) as processes:
        cluster = Cluster(processes, os.environ["PSDB_PROGRAM"], count=3, options=["--insecure"])
        cluster.await_replicas()
        reader, writer = cluster[0].connect(), cluster[1].connect()
        writer.admin.command("shardCollection", "shop.orders", key={"_id": "hashed"}, numInitialChunks=12)
        writer.shop.orders.insert_many(({"_id": n} for n in range(DOCUMENTS)), ordered=False)
        cluster.await_replicas()
        new_ids = itertools.count(DOCUMENTS)

        def examined() -> int:
            return reader.admin.command("serverStatus")["metrics"]["queryExecutor"]["scannedObjects"]

        def is_local(query: dict) -> bool:
            last = writer.shop.orders.insert_one({"_id": next(new_ids)}).inserted_id
            before = examined()
            assert [order["_id"] for order in reader.shop.orders.find(query, batch_size=5000)] == list(range(last + 1))
            # The shard of the last write may have to be read at its primary.
            return examined() - before > DOCUMENTS * 0.8

        until(lambda: not is_local({"note": None}), "a scan that the primaries share")
        until(lambda: is_local({}), "an export under leases")
