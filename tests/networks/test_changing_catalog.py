"""Transactions get their snapshots while other clients change the catalog all the time, and the cluster's time stays near the wall clock."""

import os
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from tests.harness import Cluster, Processes

TRANSACTIONS = 500
AHEAD_S_MAX = 5


def test_changes_of_the_catalog_neither_fail_snapshots_nor_drive_the_clocks_ahead(tmp_path: Path) -> None:
    with Processes(tmp_path) as processes, ThreadPoolExecutor(9) as threads:
        cluster, done = Cluster(processes, os.environ["PSDB_PROGRAM"], count=3), threading.Event()
        cluster.await_replicas()
        clients = [cluster[number].connect() for number in range(3)]
        clients[0].shop.users.insert_one({})

        def change(number: int) -> None:
            collection = clients[number % 3].shop[f"passing{number}"]
            while not done.is_set():
                for field in "abcd":
                    collection.create_index(field)
                collection.drop()

        def read(number: int) -> None:
            with clients[number].start_session() as session:
                for _ in range(TRANSACTIONS):
                    with session.start_transaction():
                        assert session.client.shop.users.find_one(session=session)
                    assert session.operation_time.time < time.time() + AHEAD_S_MAX

        changes = [threads.submit(change, number) for number in range(6)]
        try:
            list(threads.map(read, range(3)))
        finally:
            done.set()
        for each in changes:
            each.result()
