"""The killed clusters of all releases start with this program, also if it is killed while it converts them.

The files in `clusters` are never recorded again: if a test fails, users cannot upgrade.
"""

import os
import signal
from typing import NamedTuple

import pytest

from tests.harness import TIMEOUT_S
from tests.upgrade.checks import (
    await_newest_version,
    check_reads,
    check_transactions,
    check_upgraded,
    check_valid,
    format_of,
    refuses_plain_peers,
)
from tests.upgrade.recorded import (
    NODES,
    FixedCluster,
    accounts,
    load,
    paused_reshard,
    start_together,
)

PROGRAM = os.environ["PSDB_PROGRAM"]
FORMAT_1 = ["v1", "v2", "v3"]
FORMATS_2_TO_4 = ["v10", "v14", "v19", "v19-encrypted"]
CURRENT = ["v26", "v26-encrypted"]


class Kill(NamedTuple):
    """The node is killed instead of its first system call of this kind on this path. The other fields say what it must have done by then."""

    call: str
    path: str
    has_new_format: bool
    present: tuple = ()
    absent: tuple = ()


# In the order of the conversion.
KILLS_OF_COPY = [
    Kill("rename", "saved/identity.2.new", False, absent=("store/lsm",)),
    Kill("mkdir", "store/lsm", False, absent=("store/lsm",)),
    Kill("rename", "store/lsm/manifest.2.new", False, present=("store/lsm/manifest.1",)),
    Kill("fdatasync", "store/lsm/00000001.tables", False, present=("store/lsm/*.tables",)),
    Kill("rename", "identity.json.new", False, present=("store/lsm/*.tables",)),
    Kill("rename", "store/migrated.new", True, absent=("store/migrated",)),
    Kill("unlink", "store/fjall.new", True, present=("store/migrated", "store/fjall/keyspaces/0/current")),
    Kill("(rmdir|unlinkat)", "store/fjall/keyspaces/0", True, present=("store/fjall",), absent=("store/fjall/keyspaces/0/current",)),
    Kill("unlink", "store/durable", True, absent=("store/fjall",)),
]
KILLS_OF_NUMBER = [
    Kill("rename", "identity.json.new", False),
    Kill("rename", "saved/identity.1.new", True),
    Kill("rename", "saved/identity.2.new", True),
]


def cases_of_kills():
    """Each node of a cluster is killed at another step."""
    for number, name in enumerate(FORMAT_1):
        for turn in range(NODES) if os.environ.get("PSDB_ALL_KILLS") else [number]:
            yield pytest.param(name, KILLS_OF_COPY[turn::NODES], id=f"{name}-{turn}")
    for name in FORMATS_2_TO_4:
        yield pytest.param(name, KILLS_OF_NUMBER, id=name)


def start_and_kill(node, kill):
    before, calls = format_of(node), f"/^{kill.call}"
    # With -D, the process that is started becomes the node.
    strace = ["strace", "-D", "-f", "-P", node.data / kill.path, "-e", f"trace={calls}", "-e", f"inject={calls}:signal=KILL"]
    process = node.processes.start(node.name, [*strace, node.program, *node.prepare(), *node.options], node.environment)
    assert process.wait(TIMEOUT_S) == -signal.SIGKILL, node.processes.log(node.name)
    assert "the data directory is converted" not in node.processes.log(node.name)
    assert (format_of(node) != before) == kill.has_new_format, kill
    assert [path for path in kill.present + kill.absent if any(node.data.glob(path))] == list(kill.present), kill


@pytest.mark.parametrize("name", FORMAT_1 + FORMATS_2_TO_4 + CURRENT)
def test_a_killed_cluster_is_upgraded(name, tmp_path):
    recording = load(name)
    with FixedCluster.of(recording, tmp_path, PROGRAM) as cluster:
        start_together(cluster.nodes)
        check_upgraded(cluster, recording)


@pytest.mark.parametrize(("name", "kills"), list(cases_of_kills()))
def test_a_killed_conversion_is_completed(name, kills, tmp_path):
    recording = load(name)
    with FixedCluster.of(recording, tmp_path, PROGRAM) as cluster:
        for node, kill in zip(cluster.nodes, kills, strict=True):
            start_and_kill(node, kill)
        start_together(cluster.nodes)
        check_upgraded(cluster, recording)


@pytest.mark.parametrize("name", ["v1", "v19"])
def test_a_member_that_stays_down_does_not_hold_the_version(name, tmp_path):
    """The member has writes that only one other has. Version 1 has no certificates, so TLS must wait for it."""
    recording = load(name)
    with FixedCluster.of(recording, tmp_path, PROGRAM) as cluster:
        first, late, behind = cluster.nodes
        assert (first.data / "node.pem").exists() == (name != "v1")
        start_together([first, behind])
        with behind.connect() as client:
            await_newest_version(client)
            check_transactions(client, recording)
            check_reads(client, recording)
        assert refuses_plain_peers(first) == (name != "v1")
        late.start()
        check_upgraded(cluster, recording)


@pytest.mark.parametrize("name", FORMATS_2_TO_4 + CURRENT)
def test_a_backup_is_restored(name, tmp_path):
    """It has a full copy and later changes, and ends before the transactions. The releases of format 1 have no backups."""
    recording = load(name)
    with FixedCluster.of(recording, tmp_path, PROGRAM) as cluster:
        cluster.run_backup("verify")
        node = cluster.plan(NODES).start()
        cluster.run_backup("restore", "--uri", node.address)
        with node.connect() as client:
            check_reads(client, recording)
            assert paused_reshard(recording, client).has_all_writes()
            for each in recording["transactions"]:
                assert accounts(client, each["collection"]) == each["before"]
            check_valid(client)
