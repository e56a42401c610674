"""A driver never spreads its commands over two clusters unnoticed, but may outlive its cluster."""

import contextlib
import shutil
import signal
import subprocess
import time

import pymongo
import pytest
from bson import Int64, Timestamp
from pymongo.errors import OperationFailure, PyMongoError

from tests.harness import ENVIRONMENT, Node, Processes, until
from tests.replica_set.conftest import PROGRAM, REPLICA_SET


def test_a_driver_of_two_clusters_is_refused_and_stays_with_one(tmp_path):
    with Processes(tmp_path) as processes:
        nodes = [Node(processes, PROGRAM, name).start() for name in "ab"]
        with pymongo.MongoClient([node.address for node in nodes], localThresholdMS=10_000) as client:
            until(lambda: len(client.nodes) == 2, "both nodes")
            with pytest.raises(OperationFailure, match="also uses a node of another cluster"):
                for _ in range(200):
                    client.shop.early.insert_one({})
            accepted = 0
            for _ in range(40):
                try:
                    client.shop.late.insert_one({})
                    accepted += 1
                except OperationFailure as refusal:
                    assert refusal.code == 96
        counts = []
        for node in nodes:
            with node.connect() as client:
                counts.append(client.shop.late.count_documents({}))
        assert sorted(counts) == [0, accepted]


def test_no_command_of_a_new_driver_reaches_a_second_cluster(tmp_path):
    with Processes(tmp_path) as processes:
        nodes = [Node(processes, PROGRAM, name).start() for name in "ab"]
        with contextlib.ExitStack() as clients:
            refused = 0
            for job in range(20):
                client = clients.enter_context(pymongo.MongoClient([node.address for node in nodes], localThresholdMS=10_000))
                until(lambda client=client: len(client.nodes) == 2, "both nodes")
                client.shop.orders.insert_one({"_id": job})
                try:
                    assert client.shop.orders.find_one(job)
                except OperationFailure as refusal:
                    assert "also uses a node of another cluster" in str(refusal)
                    refused += 1
            assert refused
            # A driver that has seen its error stops nobody else.
            for node in nodes:
                with node.connect() as client:
                    client.shop.orders.find_one()


def test_jobs_of_one_command_stop_a_separate_node_until_an_operator_decides(tmp_path):
    def count(*nodes):
        with pymongo.MongoClient([node.address for node in nodes], localThresholdMS=10_000) as client:
            until(lambda: len(client.nodes) == len(nodes), "the nodes")
            return client.shop.orders.count_documents({})

    def refusal(node):
        try:
            count(node)
        except OperationFailure as error:
            return error

    with Processes(tmp_path) as processes:
        nodes = [Node(processes, PROGRAM, name).start() for name in "ab"]
        with pytest.raises(OperationFailure, match="psdb node keep-address"):
            for _ in range(200):
                count(*nodes)
        stopped = next(node for node in nodes if refusal(node))
        stopped.kill()
        stopped.start()
        assert refusal(stopped).code == 96
        subprocess.run([PROGRAM, "node", "keep-address", "--uri", stopped.address], env=ENVIRONMENT, capture_output=True, check=True)
        assert count(stopped) == 0


def test_clients_that_move_to_a_new_cluster_for_good_stop_nobody(tmp_path):
    with Processes(tmp_path) as processes:
        old, new = [Node(processes, PROGRAM, name).start() for name in "ab"]
        with old.connect() as client:
            times = [client.shop.command("insert", "orders", documents=[{}])["$clusterTime"] for _ in range(5)]
        old.kill()
        for cluster_time in times:
            depart(new, cluster_time)
        with new.connect() as client:
            assert client.shop.orders.count_documents({}) == 0


def depart(node, cluster_time):
    with node.connect() as client, client.start_session() as session:
        session.advance_cluster_time(cluster_time)
        client.admin.command("endSessions", [], session=session)


def test_clients_of_a_former_cluster_whose_clock_was_ahead_stop_nobody(tmp_path):
    def issued(key, seconds):
        signature = {"hash": int(seconds * 1000).to_bytes(8, "big") + bytes(12), "keyId": Int64(key)}
        return {"clusterTime": Timestamp(int(time.time()) + 60, 1), "signature": signature}

    with Processes(tmp_path) as processes:
        node = Node(processes, PROGRAM, "new").start()
        # A busy client shows how far that clock was ahead. Idle clients then leave just when their times seem to be new.
        depart(node, issued(1, time.time() + 600))
        for _ in range(7):
            depart(node, issued(1, time.time()))
        # Without a busy client, a few idle ones leave a while after their times.
        for _ in range(2):
            cluster_time = issued(2, time.time())
            time.sleep(1.1)
            depart(node, cluster_time)
        with node.connect() as client:
            assert client.shop.orders.count_documents({}) == 0


def test_the_shell_outlives_a_cluster_of_several_addresses(tmp_path):
    with Processes(tmp_path) as processes:
        node = Node(processes, PROGRAM, "single").start()
        uri = f"mongodb://{node.address},{node.address.replace('127.0.0.1', 'localhost')}/shop"
        script = "for (let n = 0; n < 4; n++) db.orders.insertOne({}); print('written'); sleep(500); while (!db.go.findOne()) sleep(500)"
        with subprocess.Popen([PROGRAM, "shell", uri, "--eval", script], env=ENVIRONMENT, stdout=subprocess.PIPE, text=True) as shell:
            try:
                assert shell.stdout.readline() == "written\n"
                shell.send_signal(signal.SIGSTOP)
                node.kill()
                wipe(node)
                with node.start().connect() as client:
                    client.shop.go.insert_one({})
                shell.send_signal(signal.SIGCONT)
                assert shell.wait(60) == 0
            finally:
                shell.kill()


def recover(node):
    subprocess.run([PROGRAM, "recover", "--data", node.data, "--yes"], env=ENVIRONMENT, capture_output=True, check=True)


def wipe(node):
    shutil.rmtree(node.data)


def answers(client):
    try:
        return client.admin.command("ping")
    except PyMongoError:
        return None


@pytest.mark.parametrize("replace", [wipe, recover])
@pytest.mark.parametrize("is_set", [False, True])
def test_a_driver_outlives_its_cluster(tmp_path, is_set, replace):
    with Processes(tmp_path) as processes:
        node = Node(processes, PROGRAM, "single", REPLICA_SET if is_set else []).start()
        node.kill()
        shutil.copytree(node.data, tmp_path / "early")
        # Each start is an election that the next cluster has not had, and sets the clock a few seconds ahead.
        for _ in range(3):
            node.start().kill()
        node.start()
        with pymongo.MongoClient(node.address, replicaSet="rs0" if is_set else None) as client, client.start_session() as session:
            client.shop.orders.insert_one({}, session=session)
            node.kill()
            shutil.rmtree(node.data)
            (tmp_path / "early").rename(node.data)
            replace(node)
            node.start()
            until(lambda: answers(client), "the next cluster")
            for _ in range(5):
                client.shop.orders.insert_one({}, session=session)
            assert client.shop.orders.count_documents({}, session=session) == 5
