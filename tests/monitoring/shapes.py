"""The shapes of diagnostic replies: the BSON types of each field, by its path. `test_shapes.py` compares PSDB's with MongoDB's.

    python -m tests.monitoring.shapes PSDB MONGOD    records MongoDB's shapes in shapes.json; mongos must be beside MONGOD

The record has MongoDB's types for the fields that PSDB has too, and the names of those that PSDB lacks. Where `mongod` and `mongos`
differ, `mongod` counts.
"""

import json
import sys
import tempfile
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from tests.harness import (
    Client,
    Cluster,
    Mongod,
    Mongos,
    Processes,
    Server,
    replica_set,
)

RECORD = Path(__file__).with_name("shapes.json")
MODES = ["router", "replica set", "mongod", "mongod with replSet"]
Shape = dict[str, set[str]]

# These documents have names of hosts, collections, indexes or commands as their keys.
MAPS = ("metrics.commands", "top.totals", "connPoolStats.hosts", "connPoolStats.pools", "collStats.shards", "indexSizes", "keysPerIndex",
        "indexDetails", "listCommands.commands", "getShardMap.map", "getShardMap.hosts", "getShardMap.connStrings")
# These repeat a client's command or another reply, or have the tree of a plan.
OPAQUE = ("[].command", "explain.command", "originatingCommand", "data.serverStatus", "winningPlan", "executionStages", "execStats")


def stage(name: str, target: str | int, **options: Any) -> dict[str, Any]:
    return {"aggregate": target, "pipeline": [{name: options}], "cursor": {}}


def commands() -> Iterator[tuple[str, str, dict[str, Any]]]:
    """The name of each reply, the database, and the command."""
    for name in ("balancerStatus", "buildInfo", "connPoolStats", "connectionStatus", "currentOp", "getCmdLineOpts", "getDefaultRWConcern",
                 "getDiagnosticData", "getShardMap", "hello", "hostInfo", "isMaster", "listCommands", "listDatabases", "listShards",
                 "lockInfo", "ping", "replSetGetConfig", "replSetGetStatus", "serverStatus", "top", "whatsmyuri"):
        yield name, "admin", {name: 1}
    yield "getLog", "admin", {"getLog": "global"}
    yield "getParameter", "admin", {"getParameter": "*"}
    yield "$currentOp", "admin", stage("$currentOp", 1, idleConnections=True)
    for name, target in {"collStats": "orders", "dataSize": "shop.orders", "dbHash": 1, "dbStats": 1, "listCollections": 1,
                         "listIndexes": "orders", "profile": -1, "validate": "orders"}.items():
        yield name, "shop", {name: target}
    yield "collStats", "shop", {"collStats": "capped"}
    yield "validateDBMetadata", "shop", {"validateDBMetadata": 1, "apiParameters": {"version": "1"}}
    yield "explain", "shop", {"explain": {"find": "orders", "filter": {"n": {"$eq": 1}}}, "verbosity": "executionStats"}
    yield "$collStats", "shop", stage("$collStats", "orders", latencyStats={"histograms": True}, storageStats={}, count={})
    yield "$indexStats", "shop", stage("$indexStats", "orders")
    yield "systemProfile", "shop", {"find": "system.profile"}


def add(shape: Shape, path: str, value: Any) -> None:
    shape[path].add(type(value).__name__)
    if isinstance(value, list):
        for element in value:
            add(shape, path + ".[]", element)
    elif isinstance(value, dict) and not path.endswith(OPAQUE):
        for name, field in value.items():
            add(shape, f"{path}.{'*' if path.endswith(MAPS) else name}", field)


def shape_of(client: Client) -> Shape:
    """Does some work, and then asks. The path of a field begins with the name of its reply. A command that fails adds nothing."""
    shape: Shape = defaultdict(set)
    shop = client.shop
    shop.create_collection("capped", capped=True, size=4096, max=5)
    shop.orders.create_index("n")
    # PSDB counts for `top` only after somebody has asked.
    client.admin.command("top", check=False)
    shop.command("profile", 2, check=False)
    shop.orders.insert_many([{"_id": n, "n": n} for n in range(30)])
    shop.orders.update_one({"n": 1}, {"$set": {"paid": True}})
    shop.orders.delete_one({"n": 2})
    with shop.orders.find({"n": {"$gt": 0}}, batch_size=2) as cursor, client.start_session() as session, session.start_transaction():
        next(cursor)
        shop.command("profile", 0, check=False)
        shop.orders.insert_one({"_id": 30}, session=session)
        for name, database, command in commands():
            # In MongoDB, these would wait for the transaction.
            if database != "admin" and session.in_transaction:
                session.abort_transaction()
            reply = client[database].command(command, check=False)
            if reply["ok"]:
                reply.pop("$clusterTime", None)
                add(shape, name, reply["cursor"]["firstBatch"] if "cursor" in reply else reply)
    return shape


def start(processes: Processes, program: str, mode: str) -> list[Server]:
    """PSDB in one of its modes. A cluster has three nodes, and 12 shards of `shop.orders`."""
    if mode.startswith("mongod"):
        link = processes.directory / "mongod"
        link.symlink_to(Path(program).resolve())
        server = Mongod(processes, str(link), "data", ["--replSet", "rs0"] if mode != "mongod" else []).start()
        if mode != "mongod":
            with server.connect() as client:
                client.admin.command("replSetInitiate")
        return [server]
    cluster = Cluster(processes, program, count=3, options=["--replica-set", "rs0"] if mode == "replica set" else [])
    cluster.await_replicas()
    with cluster[0].connect() as client:
        client.shop.create_collection("orders")
        client.admin.command("psdbReshard", "shop.orders", shards=12)
    return list(cluster)


def shape_of_mongodb(program: str) -> Shape:
    with tempfile.TemporaryDirectory() as directory, Processes(Path(directory)) as processes:
        members = replica_set(processes, program, "rs", count=2)
        with members[0].connect() as client:
            of_member = shape_of(client)
        (config,) = replica_set(processes, program, "config", options=["--configsvr"])
        router = Mongos(processes, str(Path(program).with_name("mongos")), "router", ["--configdb", f"config/{config.address}"]).start()
        with router.connect() as client:
            client.admin.command("transitionFromDedicatedConfigServer")
            client.admin.command("shardCollection", "shop.orders", key={"_id": 1})
            of_router = shape_of(client)
        for server in (router, config, *members):
            server.kill()
    return {**of_router, **of_member}


def record(program: str, theirs: Shape) -> None:
    ours = {}
    for mode in MODES:
        with tempfile.TemporaryDirectory() as directory, Processes(Path(directory)) as processes, start(processes, program, mode)[0].connect() as client:
            ours[mode] = shape_of(client)
    known = set().union(*ours.values())
    documents: dict[str, dict[str, Any]] = defaultdict(lambda: defaultdict(dict))
    for path, types in sorted(theirs.items()):
        parent, _, name = path.rpartition(".")
        kind = "always" if all(path in shape for shape in ours.values()) else "in some modes" if path in known else "lacking"
        # MongoDB has hundreds of parameters for its internals.
        if parent in known and (parent, kind) != ("getParameter", "lacking"):
            documents[parent][kind][name] = " ".join(sorted(types))
    RECORD.write_text("{\n" + ",\n".join(f"{json.dumps(path)}: {json.dumps(fields, sort_keys=True)}" for path, fields in documents.items()) + "\n}\n")


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    record(sys.argv[1], shape_of_mongodb(sys.argv[2]))
