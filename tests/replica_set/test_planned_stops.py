"""Drivers with their default options write while each node in turn is stopped and started. No operation may fail, although none is repeated."""

import os
import signal
import socket
import subprocess
import time

import pymongo

from tests.harness import HOST, TIMEOUT_S, Cluster, Processes, listens, until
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


class Heartbeats(pymongo.monitoring.ServerHeartbeatListener):
    def __init__(self):
        self.is_streaming, self.errors = False, []

    def started(self, event):
        self.is_streaming |= event.awaited

    def succeeded(self, event):
        pass

    def failed(self, event):
        self.errors.append(event.reply)


def test_the_monitor_of_a_driver_sees_a_stop_as_a_network_error(tmp_path):
    """After any other error, the Node.js driver keeps the long round trip of the stopping node, and does not notice the next stop."""
    with Processes(tmp_path) as processes:
        node, heartbeats = Cluster(processes, os.environ["PSDB_PROGRAM"], count=2)[1], Heartbeats()
        with node.connect(event_listeners=[heartbeats], serverMonitoringMode="stream"):
            until(lambda: heartbeats.is_streaming, "a waiting hello")
            node.stop()
            until(lambda: heartbeats.errors, "the error of the monitor")
        assert type(heartbeats.errors[0]) is pymongo.errors.AutoReconnect


def test_a_restarted_node_closes_the_connections_that_have_waited_for_it(tmp_path):
    """A driver would take the wait for the node's round trip, and prefer the next node that stops."""
    with Processes(tmp_path) as processes:
        cluster = Cluster(processes, os.environ["PSDB_PROGRAM"], count=3)
        node = cluster[1]
        node.stop()
        # The start waits for the connection to this node.
        cluster[2].process.send_signal(signal.SIGSTOP)
        node.spawn()
        until(lambda: listens(node.port), "the opening of the port", interval_s=0.01)
        with socket.create_connection((HOST, node.port), TIMEOUT_S) as early:
            ping = [os.environ["PSDB_PROGRAM"], "shell", "--uri", f"{HOST}:{node.port}", "--eval", "db.runCommand({ping: 1})"]
            assert subprocess.run(ping, capture_output=True, timeout=TIMEOUT_S, check=False).returncode == 0, "the command line tries again"
            assert early.recv(1) == b""
