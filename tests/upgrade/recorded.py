"""The recorded clusters of earlier releases, and their nodes.

A file in `clusters` has the format of `record.py`. Its `files` are the data directories `n1` to `n3`, and perhaps the folder `backup`
and a `key`, which belongs to no real cluster. It has these further fields:

    version       the cluster version
    port          the first of the cluster's ports. The nodes know each other by them, so they cannot change
    time          when the last node was killed, in seconds since 1970
    folders       those without files
    reshard       the `targets` of a paused reshard, its first number of `documents`, and the `expected` pairs of `_id` and `n`
    transactions  prepared ones, each with its `collection` in `bank`, the documents `before` and `after`, and `is_acknowledged`.
                  One that is not acknowledged has no decision in any Raft log
"""

import errno
import gzip
import socket
import subprocess
import time
from collections.abc import Iterable
from pathlib import Path
from typing import Any, Self

import bson

from tests.harness import HOST, TIMEOUT_S, Client, Node, Processes, Word, until
from tests.upgrade.paused_reshard import Document, PausedReshard

FOLDER = Path(__file__).with_name("clusters")
NODES = 3
# A cluster has ten ports: four for clients, four for nodes, and a lock.
PEER_PORTS, LOCK_PORT = 4, 9


def load(name: str) -> Document:
    return bson.decode(gzip.decompress((FOLDER / f"{name}.bson.gz").read_bytes()))


def unpack(recording: Document, directory: Path) -> None:
    for file in recording["files"]:
        path = directory / file["path"]
        path.parent.mkdir(parents=True, exist_ok=True)
        path.touch(0o600)
        with path.open("wb") as created:
            created.write(file["bytes"])
            created.truncate(file["length"])
    for folder in recording["folders"]:
        (directory / folder).mkdir(parents=True)
    for data in directory.glob("n?"):
        data.chmod(0o700)


def clock_at(seconds: int) -> dict[str, str]:
    """Variables with which a wall clock continues from that time. Otherwise certificates, backups and kept drops would age with the file."""
    library = next(Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"), None)
    if library is None:
        raise RuntimeError("these tests need the package libfaketime")
    offset = f"{seconds - int(time.time()):+}"
    return {"LD_PRELOAD": str(library), "FAKETIME": offset, "FAKETIME_DONT_FAKE_MONOTONIC": "1", "NO_FAKE_STAT": "1"}


def paused_reshard(recording: Document, client: Client) -> PausedReshard:
    reshard = PausedReshard(client, recording["reshard"]["documents"])
    reshard.targets, reshard.expected = recording["reshard"]["targets"], dict(recording["reshard"]["expected"])
    return reshard


def accounts(client: Client, collection: str) -> list[Document]:
    return list(client.bank[collection].find().sort("_id"))


class FixedCluster:
    """Three nodes on fixed ports, which do not run yet. Entering it waits until no other run uses the ports. Leaving it kills the nodes."""

    def __init__(self, directory: Path, program: str, port: int, environment: dict[str, str] | None = None) -> None:
        self.processes, self.program, self.port = Processes(directory), program, port
        self.environment = {**self.processes.environment, "PSDB_ADMIN": "off", **(environment or {})}
        self.backup, self.key = directory / "backup", directory / "key"
        self.nodes = [self.plan(number) for number in range(NODES)]
        for node in self.nodes[1:]:
            node.join = self.nodes[0]
        self.lock = socket.socket()

    @classmethod
    def of(cls, recording: Document, directory: Path, program: str) -> Self:
        """Its clocks begin a minute after the recording."""
        unpack(recording, directory)
        return cls(directory, program, recording["port"], clock_at(recording["time"] + 60))

    def __enter__(self) -> Self:
        until(self.takes_lock, f"the release of port {self.port + LOCK_PORT}")
        return self

    def __exit__(self, *_error: object) -> None:
        self.processes.close()
        self.lock.close()

    def takes_lock(self) -> bool:
        try:
            self.lock.bind((HOST, self.port + LOCK_PORT))
        except OSError as error:
            if error.errno != errno.EADDRINUSE:
                raise
            return False
        return True

    def plan(self, number: int) -> Node:
        """A node that joins nobody. There are ports for one more than the cluster has."""
        options: list[Word] = ["--cache-bytes", 64 << 20, "--disk-reserve-bytes", 16 << 20]
        if self.key.exists():
            options += ["--encryption-key-file", self.key]
        node = Node(self.processes, self.program, f"n{number + 1}", options)
        node.port, node.environment = self.port + number, dict(self.environment)
        node.address, node.peer_address = f"{HOST}:{node.port}", f"{HOST}:{node.port + PEER_PORTS}"
        return node

    def run_backup(self, verb: str, *words: Word) -> None:
        key: list[Word] = ["--key-file", self.key] if self.key.exists() else []
        command = [str(word) for word in (self.program, "backup", verb, self.backup, *key, *words)]
        done = subprocess.run(command, env=self.environment, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
        if done.returncode != 0:
            raise RuntimeError(f"backup {verb} has ended with code {done.returncode}:\n{done.stdout}{done.stderr}")


def start_together(nodes: list[Node]) -> None:
    """A member may need the others before it serves."""
    for node in nodes:
        node.spawn()
    until(lambda: all(node.is_serving() for node in nodes) or not all(node.is_running() for node in nodes), "the start of the nodes")
    for node in nodes:
        if not node.is_running():
            raise RuntimeError(f"{node.name} has exited with code {node.process.returncode}:\n{node.processes.log(node.name)[-2000:]}")


def kill_together(nodes: list[Node]) -> None:
    for node in nodes:
        node.process.kill()
    for node in nodes:
        node.process.wait()


def replicas(client: Client) -> Iterable[dict[str, Any]]:
    """Those of the nodes that answer, with the `name` of their node."""
    nodes = client.admin.command("psdbStatus")["nodes"]
    return [{**replica, "name": node["name"]} for node in nodes for replica in node.get("replicas", [])]
