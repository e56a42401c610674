"""The sharded clusters that bench/run capacity measures. Both kinds have three replicas, and acknowledge a write after an fsync on a majority."""

import abc
import os
import subprocess
from collections.abc import Sequence
from pathlib import Path

from tests.faults.cluster import REPLICAS_MAX, primaries, status
from tests.harness import (
    Client,
    Cluster,
    Mongos,
    Processes,
    Server,
    Word,
    replica_set,
    until,
)

from . import deployments, usage
from .accounts import COLLECTION, NAMESPACE
from .connection import DATABASE

SHARDS_OF_A_NODE = 2
NO_KEY = "none"
# Operations wait for the quota, so both servers would log most of them as slow.
SLOW_MS = 3_600_000
# The least that MongoDB accepts.
MONGOD_CACHE_GB = 0.25
# A saturated mongod answers heartbeats late, and an election would only cost it time.
MONGOD_ELECTION_TIMEOUT_MS = 60_000


class ShardedCluster(abc.ABC):
    has_global_indexes: bool

    def __init__(self, nodes: Sequence[Sequence[Server]]) -> None:
        """Each node is a list of servers, of which the first accepts clients. The caller closes `client`."""
        self.routers = [servers[0] for servers in nodes]
        self.pids = [[server.process.pid for server in servers] for servers in nodes]
        self.shards = SHARDS_OF_A_NODE * len(nodes)
        self.client: Client = self.routers[0].connect(w="majority", journal=True)
        deployments.refuse_debug_build(self.routers[0], self.client)

    def cpu_seconds(self) -> list[float]:
        """Of each node."""
        return [sum(map(usage.cpu_seconds, pids)) for pids in self.pids]

    @abc.abstractmethod
    def shard(self, key: str) -> None:
        """Creates the collection."""

    @abc.abstractmethod
    def settle(self) -> None:
        """Waits until no data is being copied."""

    @abc.abstractmethod
    def has_resharded(self) -> bool:
        """Whether the collection's shards are changing, or have changed since the last call."""

    @abc.abstractmethod
    def nodes_with_primaries(self) -> int: ...

    def may_choose_key(self) -> bool:
        """Whether it chooses placement keys, and has not begun to copy the collection to one."""
        return False


class Psdb(ShardedCluster):
    """Its balancer runs."""

    has_global_indexes = True

    def __init__(self, processes: Processes, program: str, nodes: int) -> None:
        options: list[Word] = ["--insecure", "--disk-reserve-bytes", deployments.DISK_RESERVE_BYTES, "--cache-bytes", deployments.PSDB_CACHE_BYTES]
        self.cluster = Cluster(processes, program, count=nodes, options=options)
        self.cluster.await_replicas()
        super().__init__([[node] for node in self.cluster])
        self.client[DATABASE].command("profile", 0, slowms=SLOW_MS)
        self.known_shards: set[str] = set()

    def shard(self, key: str) -> None:
        if key == NO_KEY:
            self.client[DATABASE].create_collection(COLLECTION)
            # Each release has its own way to ask for shards without a key, and its own program knows it.
            words = [self.cluster.program, "reshard", NAMESPACE, "--shards", str(self.shards), "--uri", self.cluster[0].address]
            subprocess.run(words, check=True, stdout=subprocess.DEVNULL, env={"PATH": os.environ["PATH"]})
        else:
            unique_ids = {} if key == "_id" else {"uniqueIds": True}
            self.client.admin.command({"shardCollection": NAMESPACE, "key": {key: "hashed"}, "numInitialChunks": self.shards, **unique_ids})
        self.known_shards = self.current_shards()

    def current_shards(self) -> set[str]:
        return {each["shard"] for each in status(self.client)["shards"] if each["collection"] == NAMESPACE}

    def is_resharding(self) -> bool:
        return any(each["collection"] == NAMESPACE for each in status(self.client)["reshards"])

    def settle(self) -> None:
        until(lambda: not self.is_resharding(), "the end of a reshard", interval_s=0.5)
        self.cluster.await_replicas()

    def has_resharded(self) -> bool:
        is_resharding = self.is_resharding()
        before, self.known_shards = self.known_shards, self.current_shards()
        return is_resharding or before != self.known_shards

    def may_choose_key(self) -> bool:
        if not self.client.admin.command("psdbBalancer").get("automaticKeys") or self.is_resharding():
            return False
        (state,) = (each for each in self.client.admin.command("psdbHealth", shards=True)["collections"] if each["name"] == NAMESPACE)
        return not state["placementKey"]

    def nodes_with_primaries(self) -> int:
        return len({node for _, node in primaries(status(self.client), NAMESPACE).values()})


class Mongodb(ShardedCluster):
    """Each node has a mongos, the primary of one replica set, and secondaries of the two sets before it. The config server is one more
    mongod, without a quota. The balancer is stopped, so chunks never move."""

    has_global_indexes = False

    def __init__(self, processes: Processes, mongod: str, nodes: int) -> None:
        # Its diagnostics would take a good part of so small a quota.
        quiet: list[Word] = ["--slowms", SLOW_MS, "--setParameter", "diagnosticDataCollectionEnabled=false"]
        options: list[Word] = [*quiet, "--wiredTigerCacheSizeGB", MONGOD_CACHE_GB]
        replicas = min(nodes, REPLICAS_MAX)
        self.sets = [replica_set(processes, mongod, f"set{n}-", replicas, [*options, "--shardsvr"]) for n in range(nodes)]
        for members in self.sets:
            delay_elections(members[0])
        (config,) = replica_set(processes, mongod, "config", 1, [*options, "--configsvr"])
        routers = [Mongos(processes, mongos_beside(mongod), f"router{n}", ["--configdb", f"config/{config.address}", *quiet]).start() for n in range(nodes)]
        super().__init__([[routers[n], *(self.sets[n - rank][rank] for rank in range(replicas))] for n in range(nodes)])
        for n, members in enumerate(self.sets):
            self.client.admin.command("addShard", f"set{n}-/{members[0].address}")
        self.client.admin.command("balancerStop")

    def shard(self, key: str) -> None:
        self.client.admin.command("shardCollection", NAMESPACE, key={key: "hashed"}, numInitialChunks=self.shards)

    def settle(self) -> None:
        for members in self.sets:
            with members[0].connect() as client:
                client.admin.command("appendOplogNote", data={"for": "all members"}, writeConcern={"w": len(members)})

    def has_resharded(self) -> bool:
        return False

    def nodes_with_primaries(self) -> int:
        uuid = next(self.client.config.collections.find({"_id": NAMESPACE}))["uuid"]
        return len(self.client.config.chunks.distinct("shard", {"uuid": uuid}))


def delay_elections(primary: Server) -> None:
    """A set that began with this timeout would wait as long for its first primary."""
    with primary.connect() as client:
        config = client.admin.command("replSetGetConfig")["config"]
        config["version"] += 1
        config["settings"]["electionTimeoutMillis"] = MONGOD_ELECTION_TIMEOUT_MS
        client.admin.command("replSetReconfig", config)


def mongos_beside(mongod: str) -> str:
    return str(Path(mongod).with_name("mongos"))
