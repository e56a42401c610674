"""A seeded generator, and clusters of one node and of three."""

import os
from random import Random

import pytest

from tests.harness import Cluster, Processes


@pytest.fixture
def random(request):
    seed = int(os.environ.get("PSDB_SEED") or Random().randrange(1 << 32))
    print(f"PSDB_SEED={seed}")
    return Random(f"{seed} {request.node.name}")


def started(directory, count):
    with Processes(directory) as processes:
        cluster = Cluster(processes, os.environ["PSDB_PROGRAM"], count=count)
        cluster.await_replicas()
        with cluster[0].connect() as client:
            client.admin.command("balancerStop")
        yield cluster
        for node in cluster:
            assert "panicked" not in processes.log(node.name)


@pytest.fixture
def single(tmp_path):
    yield from started(tmp_path, 1)


@pytest.fixture
def triple(tmp_path):
    yield from started(tmp_path, 3)
