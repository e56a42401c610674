"""A witness of many shards, whose memory is limited, page cache included. One copy stays away until small entries have filled the log.

Then the witness restarts, and the other copy is lost as the first returns. Invariant: the measurement fails unless that copy gets all
acknowledged writes from the witness."""

import argparse
import itertools
import time

from pymongo.errors import OperationFailure, PyMongoError

from bench import deployments, usage
from bench.scale_bench.quotas import memory_limit
from bench.write_bench.table import progress
from tests.harness import Cluster, Node, Processes, until

from .layout import Figures, ask, await_survival, fill

OUT_OF_DISK_SPACE = 14031
DOCUMENTS_IN_A_SHARD = 2


def write_until_refused(node: Node) -> int:
    """Returns the last version that all documents have got."""
    versions = itertools.count(1)
    with node.connect() as client:
        while True:
            try:
                client.shop.c.update_many({}, {"$set": {"version": (version := next(versions))}})
            except OperationFailure as error:
                if error.code != OUT_OF_DISK_SPACE:
                    raise
                return version - 1


def count_from(node: Node, version: int) -> list[int]:
    """The number of documents with this version or a later one. Empty while a shard has no primary."""
    with node.connect() as client:
        try:
            return [client.shop.c.count_documents({"version": {"$gte": version}})]
        except PyMongoError:
            return []


def measure(options: argparse.Namespace, outer: Processes) -> Figures:
    documents = options.shards * DOCUMENTS_IN_A_SHARD
    with memory_limit(options.control_group, options.memory_mib * usage.MIB) as group, Processes(outer.directory) as processes:
        present, absent = cluster = Cluster(processes, options.psdb, count=2)
        cluster.program = deployments.launcher(processes.directory, options.psdb, 'echo $$ >"$CONTROL_GROUP/cgroup.procs"')
        witness = cluster.add(["--witness"], {"CONTROL_GROUP": str(group)})
        fill(present, options.shards, documents)
        await_survival(present)
        figures = {f"a witness of {options.shards:,} shards: peak memory, MiB": usage.peak_memory_mib(witness.process.pid)}
        progress("the absence")
        absent.kill()
        until(lambda: count_from(present, 0), "the failover")
        version = write_until_refused(present)
        (log,) = (node["witnessLog"] for node in ask(present, {"psdbHealth": 1})["nodes"] if node["name"] == witness.name)
        figures[f"the same with a full log of {log['entries']:,} entries"] = usage.peak_memory_mib(witness.process.pid)
        progress("the return")
        present.kill()
        witness.kill()
        began = time.monotonic()
        witness.start()
        absent.start()
        if until(lambda: count_from(absent, version), "the return") != [documents]:
            raise RuntimeError("An acknowledged write is missing.")
        figures["the same while it restarts, and alone brings a copy up to date"] = usage.peak_memory_mib(witness.process.pid)
        return figures | {"s for that": time.monotonic() - began}
