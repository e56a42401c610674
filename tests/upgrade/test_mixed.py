"""This program and one that is older than the last release refuse each other, and neither is harmed."""

import concurrent.futures
import contextlib
import itertools
import os
import threading

import pytest
from pymongo.errors import PyMongoError

from tests.faults.cluster import await_complete, status
from tests.harness import until
from tests.upgrade import record
from tests.upgrade.checks import await_newest_version, check_reads, check_upgraded
from tests.upgrade.recorded import NODES, FixedCluster, load, start_together

PROGRAM, OLD_PROGRAM = os.environ["PSDB_PROGRAM"], os.environ["PSDB_OLD_PROGRAM"]
RECORDING = load("v19")


@contextlib.contextmanager
def serving(nodes):
    """Writes and reads through each node, without retries. Fails if an operation does."""
    ending = threading.Event()

    def work(node):
        with node.connect(retryWrites=False, retryReads=False, timeoutMS=20_000) as client:
            for number in itertools.count():
                written = client.upgrade.noise.insert_one({"number": number}).inserted_id
                assert client.upgrade.noise.find_one(written)["number"] == number
                if ending.wait(0.05):
                    return

    with concurrent.futures.ThreadPoolExecutor() as threads:
        workers = [threads.submit(work, node) for node in nodes]
        try:
            yield
        finally:
            ending.set()
        for worker in workers:
            worker.result()


def contents(node):
    """The lock has the id of the last process."""
    return {file["path"]: file for file in record.files(node.data) if file["path"] != "lock"}


def test_a_new_node_beside_old_ones_is_refused(tmp_path):
    with FixedCluster.of(RECORDING, tmp_path, OLD_PROGRAM) as cluster:
        *others, node = cluster.nodes
        start_together(cluster.nodes)
        with others[0].connect() as client:
            await_complete(client, NODES)
            node.stop()
            before = contents(node)
            with serving(others):
                node.program = PROGRAM
                node.spawn()
                until(lambda: node.is_serving() or not node.is_running(), "a refusal")
                assert node.process.poll() == 1
                assert "an earlier release still runs" in cluster.processes.log(node.name)
                assert contents(node) == before
                node.program = OLD_PROGRAM
                node.start()
                await_complete(client, NODES)
            assert status(client)["version"] == RECORDING["version"]
        with node.connect() as client:
            check_reads(client, RECORDING)
        for each in cluster.nodes:
            each.stop()
            each.program = PROGRAM
        start_together(cluster.nodes)
        check_upgraded(cluster, RECORDING)


def test_an_old_node_beside_converted_ones_is_refused(tmp_path):
    with FixedCluster.of(RECORDING, tmp_path, PROGRAM) as cluster:
        *others, node = cluster.nodes
        start_together(others)
        with others[0].connect() as client:
            await_newest_version(client)
            with serving(others):
                node.program = OLD_PROGRAM
                node.start()
                until(lambda: cluster.processes.log(node.name).count("upgrade node #3") >= len(others), "the refusals")
                with node.connect(timeoutMS=3_000) as refused, pytest.raises(PyMongoError):
                    refused.shop.orders.delete_many({})
                assert [each["health"] == "up" for each in status(client)["nodes"]] == [True, True, False]
                node.kill()
        node.program = PROGRAM
        node.start()
        check_upgraded(cluster, RECORDING)
