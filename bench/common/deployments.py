"""The servers that a benchmark measures: PSDB, or MongoDB as a replica set. Both acknowledge a write after an fsync on a majority.

They inherit the environment, so that a run can set variables for an allocator or a profiler.
"""

import argparse
import contextlib
import os
import shlex
import shutil
import subprocess
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path

from tests.faults.cluster import REPLICAS_MAX, await_complete, primary_of
from tests.harness import (
    Client,
    Cluster,
    Node,
    Processes,
    Server,
    Word,
    replica_set,
    stop,
)

from . import usage

# The 8.0 and 8.3 servers of this channel are debug builds.
INSTALL_MONGODB = "micromamba create --prefix DIRECTORY --channel conda-forge mongodb=7.0.34"
PSDB_CACHE_BYTES = 64 << 20
MONGODB_CACHE_OPTION_BYTES_MIN = 256 << 20
DISK_RESERVE_BYTES = 16 << 20


def refuse_debug_build(server: Server, client: Client) -> None:
    if client.server_info().get("debug"):
        remedy = "Build it with `cargo build --release`." if isinstance(server, Node) else f"Use a release build: {INSTALL_MONGODB}"
        sys.exit(f"{server.program} is a debug build (buildInfo.debug), whose extra checks would distort every timing. {remedy}")


def launcher(directory: Path, program: str, preamble: str) -> str:
    """A script that runs a command of the shell, and then becomes the program."""
    script = directory / "server"
    script.write_text(f'#!/bin/sh -e\n{preamble}\nexec {shlex.quote(program)} "$@"\n')
    script.chmod(0o700)
    return str(script)


def keep_logs(directory: Path, destination: Path) -> None:
    """Copies the logs of the servers in a directory."""
    destination.mkdir(parents=True, exist_ok=True)
    for log in directory.glob("*.log"):
        shutil.copy(log, destination)


class Deployment:
    """Running servers, and a client of the first one. Exits if they are debug builds."""

    def __init__(self, servers: Sequence[Server], client: Client) -> None:
        refuse_debug_build(servers[0], client)
        self.servers, self.client = servers, client
        self.pids = [server.process.pid for server in servers]
        # Only PSDB has.
        self.has_shards = isinstance(servers[0], Node)
        # Of the servers that accept writes.
        self.addresses = [server.address for server in (servers if self.has_shards else servers[:1])]
        self.uri = f"mongodb://{','.join(self.addresses)}/"
        if self.has_shards:
            self.version = "PSDB " + subprocess.check_output([servers[0].program, "--version"], text=True).split()[1]
        else:
            self.version = "MongoDB " + client.server_info()["version"]

    def cpu_us(self) -> float:
        return sum(map(usage.cpu_seconds, self.pids)) * 1e6

    def await_replicas(self) -> None:
        if self.has_shards:
            await_complete(self.client, min(len(self.pids), REPLICAS_MAX))

    def primary_uri(self, namespace: str) -> str:
        """Of the node that leads the collection's first shard."""
        return f"mongodb://{self.addresses[primary_of(self.client, namespace)]}/" if self.has_shards else self.uri


@contextlib.contextmanager
def psdb(options: argparse.Namespace, directory: str, nodes: int, cache_bytes: int | None = None, key: Path | None = None) -> Iterator[Deployment]:
    words: list[Word] = ["--insecure", "--disk-reserve-bytes", DISK_RESERVE_BYTES, "--cache-bytes", cache_bytes or PSDB_CACHE_BYTES]
    words += ["--encryption-key-file", key] if key else []
    with Processes(Path(directory), os.environ) as processes:
        cluster = Cluster(processes, options.psdb, count=nodes, options=words)
        cluster.await_replicas()
        with cluster[0].connect(w="majority", journal=True) as client:
            yield Deployment(list(cluster), client)
        # A program that counts for profile-guided optimisation writes its counts when it exits.
        for node in cluster:
            stop(node.process)


@contextlib.contextmanager
def mongodb(options: argparse.Namespace, directory: str, nodes: int, cache_bytes: int | None = None) -> Iterator[Deployment]:
    # Its log of slow operations would count as written bytes.
    words: list[Word] = ["--logpath", os.devnull, "--logappend"]
    if cache_bytes and cache_bytes < MONGODB_CACHE_OPTION_BYTES_MIN:
        words += ["--wiredTigerEngineConfigString", f"cache_size={cache_bytes}"]
    elif cache_bytes:
        words += ["--wiredTigerCacheSizeGB", cache_bytes / 2**30]
    with Processes(Path(directory), os.environ) as processes:
        members = replica_set(processes, options.mongod, "bench", nodes, words)
        with members[0].connect(w="majority", journal=True) as client:
            yield Deployment(members, client)
