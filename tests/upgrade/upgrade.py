"""Upgrades a cluster of three nodes while clients read and write. Each node is stopped and then started with the new program.

    upgrade.py --old PROGRAM --new PROGRAM [--directory D] [--seconds 60] [--return]

The clients, their histories and the cluster are those of the fault campaign (`tests/faults`). Its checker finds lost writes and stale
reads in the histories. The exit code is 1 if an operation failed, if a document is in a wrong shard, or if the cluster's version is
not the newest that all nodes support after the upgrade. Then clients work again, with transactions, and a copy that is kept from a
change stream must equal their collection.
"""

import argparse
import os
import subprocess
import sys
import tempfile
import time
from unittest import mock

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(os.path.dirname(HERE), "faults"))

from campaign import NAMESPACE, Round, collect, start_clients
from cluster import Cluster, await_complete, connect, status
from follower import Follower
from paused_reshard import PausedReshard
from series import SeriesClient
from shards import chunks, shard_collection, violations

NODES = 3
# The pause between two restarts.
PAUSE_S = 3
# How long a restarted node may take until it is up.
RESTART_TIMEOUT_S = 60
VERSION_TIMEOUT_S = 30
FIRST_PORT = 27801
STREAMS_S = 4


def upgrade(cluster, new, client):
    """Upgrades node by node as described in docs/operate/UPGRADING.md: each one must be complete before the next one is stopped."""
    cluster.program = new
    for number in cluster.numbers():
        time.sleep(PAUSE_S)
        began = time.monotonic()
        cluster.stop(number)
        cluster.start(number)
        await_up(client, number)
        await_complete(client, cluster.replicas_wanted())
        print(f"n{number} was upgraded in {time.monotonic() - began:.1f} s", flush=True)
        for router in cluster.numbers():
            with connect(cluster.uri([router])) as through_one:
                use_new_collection(through_one.upgrade[f"after-n{number}-through-n{router}"])
    time.sleep(PAUSE_S)


def try_and_return(cluster, new, client):
    """Upgrades all nodes at a held version, and takes them back to the old program."""
    old, version = cluster.program, status(client)["version"]
    with mock.patch.dict(os.environ, PSDB_HOLD_CLUSTER_VERSION=str(version)):
        upgrade(cluster, new, client)
    assert status(client)["version"] == version, "the version has risen in spite of the hold"
    upgrade(cluster, old, client)


def use_new_collection(collection):
    """Changes the catalog and asks several shards, so that old and new nodes read each other's records and messages."""
    collection.database.client.admin.command("shardCollection", collection.full_name, key={"k": "hashed"}, numInitialChunks=3)
    collection.insert_many([{"_id": n, "k": n, "group": n % 3} for n in range(30)])
    collection.create_index([("k", 1), ("group", -1)], unique=True)
    assert collection.update_many({"group": 0}, [{"$set": {"at": "$$NOW"}}]).modified_count == 10
    assert collection.find_one_and_delete({"group": 1}, sort=[("k", -1)])["k"] == 28
    pipeline = [{"$sort": {"k": 1}}, {"$match": {"k": {"$gte": 3}}}, {"$group": {"_id": "$group", "n": {"$sum": 1}}}, {"$sort": {"_id": 1}}]
    assert [row["n"] for row in collection.aggregate(pipeline)] == [9, 8, 9]
    assert sorted(collection.distinct("group")) == [0, 1, 2]
    collection.drop()


def follow_clients(cluster, client, directory):
    """Follows the collection that the old program has written, through new writes and a split."""
    result = Round("streams", 0, follow_clients, 0)
    with Follower(cluster.uri(), NAMESPACE) as follower:
        clients = start_clients(cluster, None, directory, "streams", STREAMS_S, None)
        chunk = chunks(client, NAMESPACE)[0]
        client.admin.command({"split": NAMESPACE, "bounds": [chunk["min"], chunk["max"]]})
        collect(clients, result)
        result.violations = follower.violations(client)
    result.description = f"the follower has applied {follower.events} events"
    result.show()
    return len(result.failed) + len(result.violations)


def await_up(client, number):
    deadline = time.monotonic() + RESTART_TIMEOUT_S
    while time.monotonic() < deadline:
        if any(node["name"] == f"n{number}" and node["health"] == "up" for node in status(client)["nodes"]):
            return
        time.sleep(0.05)
    raise RuntimeError(f"n{number} was not up within {RESTART_TIMEOUT_S} s")


def await_version(client):
    """Waits until the cluster's version is the newest that all nodes support. Returns the version, and the violation if it does not
    get there in time."""
    deadline = time.monotonic() + VERSION_TIMEOUT_S
    while True:
        answer = status(client)
        version, supported = answer["version"], min(node["supports"]["max"] for node in answer["nodes"])
        if version == supported:
            return version, []
        if time.monotonic() > deadline:
            return version, [f"the cluster is at version {version}, although all nodes support {supported}"]
        time.sleep(0.2)


def main():
    arguments = argparse.ArgumentParser(description=__doc__)
    arguments.add_argument("--old", required=True)
    arguments.add_argument("--new", required=True)
    arguments.add_argument("--directory")
    arguments.add_argument("--seconds", type=float, default=60, help="how long clients work; must be longer than the upgrade")
    arguments.add_argument("--return", dest="returns", action="store_true", help="first upgrade at a held version, and return")
    options = arguments.parse_args()
    directory = options.directory or tempfile.mkdtemp(prefix="psdb-upgrade-")
    os.makedirs(directory, exist_ok=True)
    for program in (options.old, options.new):
        print(program, "is", subprocess.check_output([program, "--version"], text=True).strip(), flush=True)
    cluster = Cluster(os.path.abspath(options.old), directory, NODES, first_port=FIRST_PORT)
    cluster.start_all()
    try:
        failed = run(cluster, options, directory)
    finally:
        cluster.stop_all()
    sys.exit(1 if failed else 0)


def run(cluster, options, directory):
    client = connect(cluster.uri())
    await_complete(client, cluster.replicas_wanted())
    shard_collection(client, NAMESPACE)
    result = Round("upgrade", 0, upgrade, 0)
    reshard, series = PausedReshard(client).begin(), SeriesClient(client)
    clients = start_clients(cluster, None, directory, "upgrade", options.seconds * (3 if options.returns else 1), None, transactions=True)
    if options.returns:
        try_and_return(cluster, os.path.abspath(options.new), client)
    upgrade(cluster, os.path.abspath(options.new), client)
    is_covered = all(process.poll() is None for process, _ in clients)
    collect(clients, result)
    await_complete(client, cluster.replicas_wanted())
    version, result.violations = await_version(client)
    result.violations += reshard.violations()
    result.violations += violations(client, NAMESPACE) + series.violations()
    if not is_covered:
        result.violations.append("the clients ended before the upgrade: use more --seconds")
    result.description = f"the cluster is at version {version}"
    result.show()
    failed = len(result.failed) + len(result.violations)
    return failed + follow_clients(cluster, client, directory)


if __name__ == "__main__":
    main()
