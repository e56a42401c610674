"""Drivers with their default options write while each node in turn is stopped and started. No operation may fail, although none is repeated."""

import os
import time

from tests.harness import TIMEOUT_S, Cluster, Processes
from tests.replica_set.workers import Workers

RESTARTS = int(os.environ.get("PSDB_RESTARTS", "1"))


def test_a_rolling_restart_fails_no_operation(tmp_path):
    with Processes(tmp_path) as processes:
        cluster = Cluster(processes, os.environ["PSDB_PROGRAM"], count=3)
        with Workers(cluster, cluster.uri, os.environ["PSDB_DRIVERS"].split(), tmp_path, "once") as workers:
            stops_s = []
            for node in RESTARTS * list(cluster):
                workers.await_rounds()
                began = time.monotonic()
                node.stop()
                stops_s.append(time.monotonic() - began)
                workers.await_rounds()
                node.start()
                cluster.await_replicas()
            workers.await_rounds()
            workers.finish()
    print(f"{len(stops_s)} stops of {min(stops_s):.1f} to {max(stops_s):.1f} s, {workers.rounds.total()} rounds")


def test_a_stopping_node_waits_for_the_reader_of_a_cursor(tmp_path):
    with Processes(tmp_path) as processes:
        node = Cluster(processes, os.environ["PSDB_PROGRAM"], count=2)[1]
        with node.connect() as client:
            client.shop.orders.insert_many([{"_id": number} for number in range(4)])
            cursor = client.shop.orders.find(batch_size=2)
            first = next(cursor)
            node.process.terminate()
            # The client works on its first batch for longer than an idle node needs to stop.
            time.sleep(2)
            assert sorted(order["_id"] for order in [first, *cursor]) == [0, 1, 2, 3]
        assert node.process.wait(TIMEOUT_S) == 0
