"""The nodes of the compose file or of the chart as containers, and the bad days that both must survive without an operator."""

import json
import signal
from abc import ABC, abstractmethod
from pathlib import Path

import pytest
from containers import Container, Image, Plan
from hosts import Network
from pymongo import MongoClient
from pymongo.errors import ConnectionFailure, OperationFailure
from support import PATIENCE_S, wait_until

UNAUTHORIZED = 13
DOCUMENTS_A_STEP = 200


class Deployment(ABC):
    """Nodes are numbered from 0."""

    password: str

    def __init__(self, image: Image, network: Network) -> None:
        self.image, self.network = image, network
        self.running: dict[int, Container] = {}
        self.volumes: dict[int, Path] = {}
        self.written = 0

    @abstractmethod
    def host(self, node: int) -> str:
        """The name by which others reach the node."""

    @abstractmethod
    def plan(self, node: int) -> Plan:
        """Its container. This makes a volume if the node has none."""

    @abstractmethod
    def is_ready(self, node: int) -> bool:
        """Runs its health check."""

    @abstractmethod
    def authorities(self) -> Path:
        """The file that an application trusts."""

    def start(self, addresses: dict[int, int]) -> None:
        """Starts nodes at the addresses that end with these numbers."""
        for node, number in addresses.items():
            self.running[node] = Container(self.image, self.plan(node), self.network.add(self.host(node), number))

    def stop(self, *nodes: int, by: signal.Signals) -> None:
        for node in nodes:
            code = self.running.pop(node).stop(by.name)
            self.network.remove(self.host(node))
            assert code == 0 or by == signal.SIGKILL

    def close(self) -> None:
        self.stop(*self.running, by=signal.SIGKILL)

    def client(self, nodes: list[int], **options) -> MongoClient:
        defaults = {"username": "admin", "password": self.password, "tlsCAFile": str(self.authorities())}
        return MongoClient([self.host(node) for node in nodes], serverSelectionTimeoutMS=PATIENCE_S * 1000, **defaults | options)

    def health(self, node: int) -> dict:
        with self.client([node], directConnection=True) as client:
            return client.admin.command("psdbHealth")

    def check(self) -> None:
        """Waits until the nodes are one whole cluster, writes, and reads all earlier writes through each node."""
        nodes = list(self.running)
        wait_until("all nodes are ready", lambda: all(self.is_ready(node) for node in nodes))
        with self.client(nodes) as client:
            client.shop.orders.insert_many({"_id": self.written + index} for index in range(DOCUMENTS_A_STEP))
        self.written += DOCUMENTS_A_STEP
        for node in nodes:
            wait_until(f"node {node} sees all copies", lambda node=node: self.is_whole(self.health(node)))
            with self.client([node], directConnection=True) as client:
                assert client.shop.orders.count_documents({}) == self.written

    def is_whole(self, health: dict) -> bool:
        print(json.dumps(health["problems"], default=str))
        return health["level"] == "ok" and len(health["nodes"]) == len(self.running)

    def check_protection(self) -> None:
        for node, container in self.running.items():
            with self.client([node], directConnection=True, username=None, password=None) as client:
                with pytest.raises(OperationFailure) as refusal:
                    client.shop.orders.find_one()
                assert refusal.value.code == UNAUTHORIZED
            with MongoClient(self.host(node), serverSelectionTimeoutMS=500) as plain, pytest.raises(ConnectionFailure):
                plain.shop.orders.find_one()
            assert self.password not in container.log.read_text()

    def survive_bad_days(self) -> None:
        # The node that creates the cluster comes last.
        self.start({2: 3, 1: 2})
        wait_until("two nodes wait", lambda: all("waiting for the first node" in node.log.read_text() for node in self.running.values()))
        assert not self.is_ready(1)
        self.start({0: 1})
        self.check()
        self.check_protection()
        assert sum("created the first user" in node.log.read_text() for node in self.running.values()) == 1
        status = self.running[1].execute("psdb", "status")
        assert status.returncode == 0, status.stderr

        # All addresses are new.
        self.stop(0, 1, 2, by=signal.SIGTERM)
        self.start({0: 11, 1: 12, 2: 13})
        self.check()

        # After a crash, each node has the address of another.
        self.stop(0, 1, 2, by=signal.SIGKILL)
        self.start({0: 12, 1: 13, 2: 11})
        self.check()

        # A node loses its volume.
        self.stop(1, by=signal.SIGKILL)
        del self.volumes[1]
        self.start({1: 21})
        self.check()

        # The first node loses its volume, and returns while the others are down. It must not create a second cluster.
        self.stop(0, 1, 2, by=signal.SIGKILL)
        del self.volumes[0]
        self.start({0: 31})
        wait_until("it waits", lambda: "waiting for the other nodes" in self.running[0].log.read_text())
        self.start({1: 32, 2: 33})
        self.check()
        assert not any("created the first user" in node.log.read_text() for node in self.running.values())

        # The two rebuilt nodes have everything.
        self.stop(2, by=signal.SIGKILL)
        with self.client([0, 1]) as client:
            assert client.shop.orders.count_documents({}) == self.written
