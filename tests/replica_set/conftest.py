"""A node, and a cluster, that show themselves as a replica set."""

import os

import pytest

from tests.harness import Cluster, Node, Processes

PROGRAM = os.environ["PSDB_PROGRAM"]
REPLICA_SET = ["--replica-set", "rs0"]


@pytest.fixture
def single(tmp_path):
    with Processes(tmp_path) as processes:
        yield Node(processes, PROGRAM, "single", REPLICA_SET).start()


@pytest.fixture(scope="module")
def three(tmp_path_factory):
    with Processes(tmp_path_factory.mktemp("three")) as processes:
        cluster = Cluster(processes, PROGRAM, count=2, options=REPLICA_SET)
        # One node with the option is enough.
        cluster.add()
        cluster.await_replicas()
        yield cluster
