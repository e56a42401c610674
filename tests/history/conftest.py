"""Nodes for the tests of history and undo."""

import itertools

import pytest

from tests.harness import Cluster, Processes
from tests.history.support import PROGRAM

NUMBERS = itertools.count()


@pytest.fixture
def processes(tmp_path):
    with Processes(tmp_path) as processes:
        yield processes


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    """Three nodes that keep every dropped collection. A test leaves all of them running. Each collection slows all later undos."""
    with Processes(tmp_path_factory.mktemp("cluster")) as processes:
        cluster = Cluster(processes, PROGRAM, count=3)
        cluster.await_replicas()
        with cluster[0].connect() as client:
            client.admin.command("setParameter", historyDropMinAgeSeconds=0)
        yield cluster


@pytest.fixture
def client(cluster):
    """Each test is another author, because an undo considers the earlier removals of its author."""
    with cluster[0].connect(appname=f"tests{next(NUMBERS)}") as client:
        yield client


@pytest.fixture
def db(client, request):
    return client[request.node.originalname[5:45]]
