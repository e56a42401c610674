"""Clusters on free ports of loopback, in which the test chooses the options of each node."""

import os
import socket

import pytest
from cluster import Cluster, await_complete, connect


class Nodes(Cluster):
    def __init__(self, directory, count):
        self.options = {number: ["--replica-set", "rs0"] for number in range(1, count + 1)}
        super().__init__(os.environ["PSDB_PROGRAM"], str(directory), count)

    def plan(self, number):
        node = super().plan(number)
        with socket.socket() as clients, socket.socket() as peers:
            clients.bind((node.host, 0))
            peers.bind((node.host, 0))
            node.port, node.peer_port = clients.getsockname()[1], peers.getsockname()[1]
        return node

    def start_words(self, node):
        return super().start_words(node) + self.options[node.number]

    def address(self, number):
        return f"127.0.0.1:{self.node(number).port}"

    def direct(self, number):
        return connect(f"mongodb://{self.address(number)}/?directConnection=true")

    def wait(self):
        with self.direct(1) as client:
            await_complete(client, len(self.nodes))


@pytest.fixture
def single(tmp_path):
    nodes = Nodes(tmp_path, 1)
    nodes.start_all()
    yield nodes
    nodes.stop_all()


@pytest.fixture(scope="module")
def three(tmp_path_factory):
    nodes = Nodes(tmp_path_factory.mktemp("three"), 3)
    # One node with the option is enough.
    nodes.options[3] = []
    nodes.start_all()
    nodes.wait()
    yield nodes
    nodes.stop_all()
