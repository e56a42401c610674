"""Drivers with their default options write while each node in turn is stopped and started. No operation may fail, although none is repeated."""

import os
import time

from tests.harness import Cluster, Processes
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
