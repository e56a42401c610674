"""Each test has its own nodes and its own backup."""

import pytest
from processes import Backup, Cluster, Processes


@pytest.fixture
def processes(tmp_path):
    started = Processes(tmp_path)
    yield started
    started.close()


@pytest.fixture
def source(processes):
    return Cluster(processes, "source")


@pytest.fixture
def target(processes):
    return Cluster(processes, "target")


@pytest.fixture
def backup(processes):
    return Backup(processes, processes.directory / "backup")
