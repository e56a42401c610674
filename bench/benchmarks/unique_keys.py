"""Loads millions of unique keys into 12 shards, and restarts one node after the other. Prints the memory of the nodes, and how long the key
directory takes to answer again. Exits with an error if it does not, or if a key can be inserted twice."""

import os
import random
import tempfile
import time
import urllib.request
from pathlib import Path

from pymongo.errors import BulkWriteError

from bench.common import deployments, usage
from bench.common.accounts import LOAD_BATCH
from bench.common.options import parser_of, positive
from tests.harness import HOST, Cluster, Node, Processes, free_ports, until

SHARDS = 12
DUPLICATE_KEY = 11000
# Enough to have a key in each shard's part of the directory.
PROBES = 200


def document(number: int) -> dict[str, str]:
    return {"email": f"user{number:09}@example.com"}


class Nodes:
    def __init__(self, processes: Processes, program: str, count: int) -> None:
        self.cluster = Cluster(processes, program, count=0)
        self.admins = [f"{HOST}:{port}" for port in free_ports(count)]
        for admin in self.admins:
            self.cluster.add(["--insecure", "--cache-bytes", deployments.PSDB_CACHE_BYTES, "--admin", admin])
        self.cluster.await_replicas()

    def metric(self, name: str) -> float:
        """The sum over all nodes."""
        total = 0.0
        for admin in self.admins:
            with urllib.request.urlopen(f"http://{admin}/metrics") as page:
                (line,) = (line for line in page.read().decode().splitlines() if line.startswith(f"psdb_key_directory_{name} "))
            total += float(line.split()[1])
        return total

    def load(self, keys: int) -> None:
        with self.cluster[0].connect() as client:
            deployments.refuse_debug_build(self.cluster[0], client)
            client.admin.command("shardCollection", "bench.users", key={"_id": "hashed"}, numInitialChunks=SHARDS)
            client.bench.users.create_index("email", unique=True)
            for first in range(0, keys, LOAD_BATCH):
                client.bench.users.insert_many(map(document, range(first, min(keys, first + LOAD_BATCH))), ordered=False)

    def directory_refuses_duplicates(self, node: Node, keys: int) -> bool:
        """False if they were refused without the directory."""
        answered, unanswered = self.metric("answered_total"), self.metric("unanswered_total")
        codes = []
        with node.connect() as client:
            try:
                client.bench.users.insert_many(map(document, random.choices(range(keys), k=PROBES)), ordered=False)
            except BulkWriteError as error:
                codes = [each["code"] for each in error.details["writeErrors"]]
        if codes != [DUPLICATE_KEY] * PROBES:
            raise RuntimeError(f"Of {PROBES} duplicates, only {codes.count(DUPLICATE_KEY)} were refused as such.")
        return self.metric("answered_total") > answered and self.metric("unanswered_total") == unanswered

    def report(self, event: str, node: Node, keys: int) -> None:
        started = time.monotonic()
        until(lambda: self.directory_refuses_duplicates(node, keys), "a complete directory", interval_s=0.5)
        peak = max(usage.peak_memory_mib(each.process.pid) for each in self.cluster)
        print(f"| {event} | {time.monotonic() - started:.1f} s | {self.metric('bytes') / usage.MIB:.0f} MiB | {peak:.0f} MiB |", flush=True)


def main() -> None:
    parser = parser_of("unique-keys", __doc__)
    parser.add_argument("--keys", type=positive, default=10_000_000, help="default: %(default)s")
    parser.add_argument("--nodes", type=int, choices=(1, 3), default=1, help="one node has the whole directory (default: %(default)s)")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory, Processes(Path(directory), os.environ) as processes:
        nodes = Nodes(processes, options.psdb, options.nodes)
        nodes.load(options.keys)
        print("| after | until the directory answers | its size on all nodes | peak memory of a node |\n|---|--:|--:|--:|")
        nodes.report("the load", nodes.cluster[0], options.keys)
        for node in nodes.cluster:
            node.stop()
            nodes.report(f"a restart of {node.name}", node.start(), options.keys)


if __name__ == "__main__":
    main()
