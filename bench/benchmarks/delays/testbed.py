"""PSDB or a replica set of MongoDB, with default settings, behind the proxy and with delayed fsyncs.

Invariant: servers advertise only ports of the proxy, to clients and to each other.
"""

import contextlib
import os
import statistics
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path

from pymongo import MongoClient
from pymongo.collection import Collection
from pymongo.errors import OperationFailure

from bench.common.connection import Document
from bench.common.deployments import Deployment
from bench.common.table import progress
from tests.faults.cluster import REPLICAS_MAX, primaries, status
from tests.harness import (
    HOST,
    TIMEOUT_S,
    Client,
    Mongod,
    Node,
    Processes,
    Server,
    free_ports,
    until,
)
from tests.harness.links import PEER_PORT_OFFSET

from .injection import Delays, Injector

REPLICA_SET = "bench"
PROBES = 20
# The balancer spreads the primaries of new collections. It has finished if none has moved for this long.
STABLE_S = 3


def port_of(address: str) -> int:
    return int(address.rpartition(":")[2])


def durations_ms(work: Callable[[], object]) -> list[float]:
    def duration_ms() -> float:
        began = time.monotonic()
        work()
        return 1000 * (time.monotonic() - began)

    return [duration_ms() for _ in range(PROBES)]


def called_ports(pid: int) -> set[int]:
    """The remote ports of the TCP connections of a process."""
    files = set()
    for descriptor in Path(f"/proc/{pid}/fd").iterdir():
        with contextlib.suppress(FileNotFoundError):
            files.add(os.readlink(descriptor))
    connections = map(str.split, Path(f"/proc/{pid}/net/tcp").read_text().splitlines()[1:])
    return {int(fields[2].rpartition(":")[2], 16) for fields in connections if f"socket:[{fields[9]}]" in files}


class Testbed:
    """Running servers, and a client with pymongo's defaults and all addresses. `resources` is closed before the servers are stopped."""

    def __init__(self, name: str, servers: Sequence[Server], injector: Injector, public_ports: Mapping[int, int], shards: int) -> None:
        self.name, self.injector, self.public_ports, self.shards = name, injector, public_ports, shards
        self.directory, self.resources = injector.processes.directory, contextlib.ExitStack()
        self.addresses = [f"{HOST}:{public_ports[server.port]}" for server in servers]
        self.uri = f"mongodb://{','.join(self.addresses)}/"
        self.client: Client = self.resources.enter_context(MongoClient(self.uri))
        self.deployment = Deployment(servers, self.client)
        self.namespaces: list[str] = []

    def create(self, database: str, name: str) -> Collection[Document]:
        """Its shards have no shard key, like those that the balancer makes."""
        collection = self.client[database].create_collection(name)
        self.namespaces.append(collection.full_name)
        if self.shards > 1:
            self.client.admin.command("psdbReshard", collection.full_name, shards=self.shards)
            until(lambda: not status(self.client)["reshards"], f"the reshard of {collection.full_name}")
        return collection

    def settle(self) -> None:
        if not self.deployment.has_shards:
            return

        def leaders() -> object:
            answer = status(self.client)
            return [primaries(answer, namespace) for namespace in self.namespaces]

        def is_stable() -> bool:
            before = leaders()
            time.sleep(STABLE_S)
            return leaders() == before

        until(is_stable, "the end of the balancer's moves")
        self.deployment.await_replicas()

    def check_shards(self) -> None:
        if self.deployment.has_shards:
            owners = [shard["collection"] for shard in status(self.client)["shards"]]
            if changed := [namespace for namespace in self.namespaces if owners.count(namespace) != self.shards]:
                raise RuntimeError(f"{self.name}: the number of shards has changed in {', '.join(changed)}.")

    def check_delays(self) -> None:
        delays, pings = self.injector.delays, []
        for address in self.addresses:
            with MongoClient[Document](address, directConnection=True) as client:
                pings += durations_ms(lambda: client.admin.command("ping"))
        fsyncs_before = self.injector.fsyncs()
        writes = durations_ms(lambda: self.client.probe.writes.insert_one({}))
        fsyncs = self.injector.fsyncs() - fsyncs_before
        used_ports = {port for _, port in self.client.nodes}.union(*map(called_ports, self.deployment.pids))
        faults = {
            f"a ping took {min(pings):.1f} ms": min(pings) < delays.round_trip_ms,
            f"a durable write took {min(writes):.1f} ms": min(writes) < delays.durable_write_ms,
            f"{PROBES} durable writes had {fsyncs} delayed fsyncs": fsyncs < 2 * PROBES,
            "a connection bypasses the proxy": not used_ports.isdisjoint(self.public_ports),
        }
        if found := [fault for fault, is_present in faults.items() if is_present]:
            raise RuntimeError(f"{self.name} does not have {delays}: {'; '.join(found)}.")
        progress(f"{self.name}, {delays}: a ping takes {statistics.median(pings):.1f} ms, a durable write {statistics.median(writes):.1f} ms")


def start_proxy(injector: Injector, servers: Sequence[Server], peer_ports: Sequence[int] = ()) -> dict[int, int]:
    """Returns the public port for each port of the servers, which must not run yet."""
    for server in servers:
        server.environment.update(injector.environment)
    ports = [*(server.port for server in servers), *peer_ports]
    public_ports = dict(zip(ports, free_ports(len(ports)), strict=True))
    injector.start_proxy(public_ports)
    return public_ports


@contextlib.contextmanager
def psdb(name: str, directory: Path, delays: Delays, program: str, count: int, shards: int) -> Iterator[Testbed]:
    with Processes(directory, os.environ) as processes:
        injector = Injector(processes, delays)
        # MongoDB's members use no TLS either.
        nodes = [Node(processes, program, f"n{number}", ["--insecure"]) for number in range(count)]
        peer_ports = [port_of(node.peer_address) for node in nodes]
        public_ports = start_proxy(injector, nodes, peer_ports)
        for node, peer_port in zip(nodes, peer_ports, strict=True):
            node.options += ["--advertise", f"{HOST}:{public_ports[peer_port] - PEER_PORT_OFFSET}"]
            node.options += ["--advertise-client", f"{HOST}:{public_ports[node.port]}"]
            node.options += [] if node is nodes[0] else ["--join", f"{HOST}:{public_ports[peer_ports[0]]}"]
            node.start()
        testbed = Testbed(name, nodes, injector, public_ports, shards)
        with testbed.resources:
            testbed.deployment.await_replicas()
            yield testbed


def is_elected(client: Client) -> bool:
    """Calls an election, for which a new set would wait ten seconds."""
    with contextlib.suppress(OperationFailure):
        client.admin.command("replSetStepUp")
    return bool(client.admin.command("hello")["isWritablePrimary"])


@contextlib.contextmanager
def mongodb(name: str, directory: Path, delays: Delays, program: str) -> Iterator[Testbed]:
    with Processes(directory, os.environ) as processes:
        injector = Injector(processes, delays)
        servers = [Mongod(processes, program, f"m{number}", ["--replSet", REPLICA_SET]) for number in range(REPLICAS_MAX)]
        public_ports = start_proxy(injector, servers)
        members = [{"_id": number, "host": f"{HOST}:{public_ports[server.start().port]}"} for number, server in enumerate(servers)]
        with servers[0].connect() as client:
            client.admin.command("replSetInitiate", {"_id": REPLICA_SET, "members": members})
            until(lambda: is_elected(client), "an election", interval_s=0.5)
            client.admin.command("appendOplogNote", data={"for": "all members"}, writeConcern={"w": len(servers), "wtimeout": TIMEOUT_S * 1000})
            # A member that has just joined does not count for a majority yet.
            until(lambda: client.admin.command("replSetGetStatus")["votingMembersCount"] == len(servers), "the votes of all members")
        testbed = Testbed(name, servers, injector, public_ports, shards=1)
        with testbed.resources:
            yield testbed
