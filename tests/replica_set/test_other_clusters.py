"""A driver never spreads its commands over two clusters unnoticed, but may outlive its cluster."""

import shutil
import subprocess

import pymongo
import pytest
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
                    assert refusal.code == 20
        counts = []
        for node in nodes:
            with node.connect() as client:
                counts.append(client.shop.late.count_documents({}))
        assert sorted(counts) == [0, accepted]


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
