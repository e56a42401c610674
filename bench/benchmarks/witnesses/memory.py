"""A witness of many shards, whose memory is limited, page cache included. One copy stays away until inserts have filled the log.
The balancer is stopped, so that it merges no shards. The values are zeros and the change log is off, which spares the copies' stores.
The Raft log is not compressed, so the witness stores and sends every byte. Each of the three nodes needs the disk space for that log.

Then the witness restarts, and the other copy is lost as the first returns. Invariant: the measurement fails unless that copy gets all
acknowledged writes from the witness."""

import argparse
import itertools
import time

from pymongo.errors import OperationFailure, PyMongoError

from bench.common import deployments, usage
from bench.common.quotas import memory_limit
from bench.common.table import progress
from tests.harness import Cluster, Node, Processes, until

from .layout import Figures, ask, await_survival, fill

OUT_OF_DISK_SPACE = 14031
# Large values are inserted one by one. Reading an entry reads all that shared its fsync, so larger batches make the return slower.
BATCH_BYTES = 256 << 10
RETURN_S_MAX = 1800
# The limit of bytes moves with the free disk space.
FULL_SHARE = 0.9


def write_until_refused(node: Node, value_bytes: int) -> int:
    """Returns the `_id` below which all documents were acknowledged."""
    batch = max(1, BATCH_BYTES // value_bytes)
    firsts, pad = itertools.count(1, batch), bytes(value_bytes)
    with node.connect() as client:
        while True:
            first = next(firsts)
            try:
                client.shop.c.insert_many([{"_id": key, "pad": pad} for key in range(first, first + batch)], ordered=False)
            except OperationFailure as error:
                if OUT_OF_DISK_SPACE not in [error.code, *(each["code"] for each in (error.details or {}).get("writeErrors", []))]:
                    raise
                return first


def count_below(node: Node, end: int) -> list[int]:
    """Empty while a shard has no primary."""
    with node.connect() as client:
        try:
            return [client.shop.c.count_documents({"_id": {"$lt": end}})]
        except PyMongoError:
            return []


def measure(options: argparse.Namespace, outer: Processes) -> Figures:
    with memory_limit(options.control_group, options.memory_mib * usage.MIB) as group, Processes(outer.directory) as processes:
        present, absent = cluster = Cluster(processes, options.psdb, count=2, options=["--cache-bytes", "256MiB"])
        cluster.program = deployments.launcher(processes.directory, options.psdb, 'echo $$ >"$CONTROL_GROUP/cgroup.procs"')
        witness = cluster.add(["--witness"], {"CONTROL_GROUP": str(group)})
        fill(present, options.shards, documents=1)
        with present.connect() as client:
            client.shop.command("collMod", "c", psdbChangeLog=False)
        ask(present, {"balancerStop": 1})
        await_survival(present)
        figures = {f"a witness of {options.shards:,} shards: peak memory, MiB": usage.peak_memory_mib(witness.process.pid)}
        progress("the absence")
        absent.kill()
        until(lambda: count_below(present, 1), "the failover")
        documents = write_until_refused(present, options.value_bytes)
        (log,) = (node["witnessLog"] for node in ask(present, {"psdbHealth": 1})["nodes"] if node["name"] == witness.name)
        if log["bytes"] <= log["bytesMax"] * FULL_SHARE and log["entries"] <= log["entriesMax"] * FULL_SHARE:
            raise RuntimeError(f"Writes are refused, but the log is not full: {log}")
        figures[f"the same with a full log of {log['bytes'] / 2**30:.1f} GiB in {log['entries']:,} entries"] = usage.peak_memory_mib(witness.process.pid)
        progress(f"the return, after {figures}")
        present.kill()
        witness.kill()
        began = time.monotonic()
        witness.start()
        absent.start()
        while not (counted := count_below(absent, documents)):
            if witness.process.poll() is not None or time.monotonic() > began + RETURN_S_MAX:
                raise RuntimeError("The witness has not brought the copy up to date.")
            time.sleep(1)
        if counted != [documents]:
            raise RuntimeError("An acknowledged write is missing.")
        figures["the same while it restarts, and alone brings a copy up to date"] = usage.peak_memory_mib(witness.process.pid)
        return figures | {"s for that": time.monotonic() - began}
