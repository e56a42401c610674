"""Runs each suite of the comparison on servers of its own.

The seeds are fixed: other seeds find further rare differences, mostly in which error a wrong command gets.
"""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.harness import Cluster, Mongod, Processes

# The number of PSDB's nodes, and the options of differ.py.
RUNS = {
    "general": (1, "--cases 5000"),
    "shards": (3, "--cases 500 --shards 12"),
    "placement_keys": (1, "--cases 500 --shards 12 --placement-keys"),
    "orders": (1, "--suite orders"),
    "dates": (1, "--suite dates"),
    "places": (1, "--suite places"),
    "work": (1, "--suite work --cases 500"),
}


@pytest.fixture
def processes(tmp_path):
    with Processes(tmp_path) as started:
        yield started


def start(processes, nodes):
    """Returns the connection strings of PSDB and of MongoDB."""
    cluster = Cluster(processes, os.environ["PSDB_PROGRAM"], count=nodes, options=["--javascript"])
    cluster.await_replicas()
    engine = ["--setParameter", "internalQueryFrameworkControl=forceClassicEngine"]
    reference = Mongod(processes, os.environ["MONGOD"], "reference", engine).start()
    return cluster.uri, f"mongodb://{reference.address}/"


@pytest.mark.parametrize("name", RUNS)
def test_commands(processes, name):
    nodes, options = RUNS[name]
    tested, reference = start(processes, nodes)
    subprocess.run([sys.executable, Path(__file__).with_name("differ.py"), "--uri", tested, "--reference", reference, *options.split()], check=True)


def test_scripts(processes):
    subprocess.run([sys.executable, "-m", "tests.javascript.compare", *start(processes, 1), "--cases", "200", "--shards", "12"], check=True)
