"""Clusters on free ports of loopback, in which the test chooses the options of each node."""

import os
import random
import socket

import pytest
from cluster import Cluster, await_complete, connect


def is_free(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) != 0


def free_first_port(count):
    """Below the range of ephemeral ports, so that no connection takes the port of a node while it is down."""
    offsets = [kind + node for kind in (0, 100) for node in range(count)]
    return next(first for first in random.sample(range(30000, 32000), 100) if all(is_free(first + each) for each in offsets))


class Nodes(Cluster):
    def __init__(self, directory, count):
        self.options = {number: ["--replica-set", "rs0"] for number in range(1, count + 1)}
        super().__init__(os.environ["PSDB_PROGRAM"], str(directory), count, first_port=free_first_port(count))

    def start_words(self, node):
        return super().start_words(node) + self.options[node.number]

    def address(self, number):
        return f"127.0.0.1:{self.node(number).port}"

    def direct(self, number):
        return connect(f"mongodb://{self.address(number)}/?directConnection=true")

    def wait(self):
        for number in self.numbers():
            with self.direct(number) as client:
                client.admin.command("ping")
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
