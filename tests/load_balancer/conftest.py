"""Three nodes with a collection in 12 shards, and a load balancer whose first connection goes to the first node."""

import os
from collections.abc import Iterator

import pytest

from tests.harness import Cluster, LoadBalancer, Processes


@pytest.fixture(scope="session")
def program() -> str:
    return os.environ["PSDB_PROGRAM"]


@pytest.fixture(scope="module")
def cluster(program: str, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with Processes(tmp_path_factory.mktemp("cluster")) as processes:
        cluster = Cluster(processes, program, count=3)
        with cluster[0].connect() as client:
            client.admin.command("shardCollection", "shop.items", key={"_id": "hashed"}, numInitialChunks=12)
        cluster.await_replicas()
        yield cluster


@pytest.fixture
def balancer(cluster: Cluster) -> Iterator[LoadBalancer]:
    """The collection has 100 documents with `n: 0`."""
    with cluster[0].connect() as client:
        client.shop.items.delete_many({})
        client.shop.items.insert_many(({"_id": number, "n": 0} for number in range(100)), ordered=False)
    with LoadBalancer(cluster) as balancer:
        yield balancer
