"""Measures how long clients wait when the node of a primary fails, over many runs of each fault.

    bench/run failover --print --program target/release/psdb [--runs 10] [--faults kill,pause,partition,handover]

In each run, one client for each router and one that knows all routers update their own documents continuously. The fault is
injected into the node of the primary, and lasts until every client works without that node: an earlier end would release a
waiting client, and cut its pause short. Then all replicas become complete again. The pause of a run is the longest
operation of the clients that use other routers than that of the faulted node. The pause of the client that knows all routers is
shown separately, because it includes the time that the driver needs to find another router. The exit code is 1 if an operation
failed, or if a client did not recover while the fault lasted.
"""

import argparse
import sys
import tempfile
import threading
import time

import faults
from cluster import await_complete, connect, primary_of
from faults import percentile

NODES = 3
# The faults with their least durations in seconds, which are longer than an election.
FAULTS = {faults.kill: 1.6, faults.pause: 2.5, faults.partition: 2.5, faults.handover: 0.5}
# By default, pymongo gives up a silent server after 30 s at most: its heartbeat interval plus its connect timeout.
RECOVERY_TIMEOUT_S = 90


class Writer(threading.Thread):
    """Updates one document continuously, and records the start and the end of each operation."""

    def __init__(self, uri, name):
        super().__init__(daemon=True)
        self.name, self.client = name, connect(uri)
        self.ends, self.operations, self.failures = False, [], []

    def run(self):
        lists = self.client.faults.lists
        while not self.ends:
            start = time.monotonic()
            try:
                lists.update_one({"_id": self.name}, {"$inc": {"n": 1}}, upsert=True)
            except Exception as error:  # Every error is a failure that a client would see.
                self.failures.append(repr(error))
            self.operations.append((start, time.monotonic()))
            time.sleep(0.002)

    def longest_ms(self, since):
        return max((end - start for start, end in self.operations if end > since), default=0) * 1000

    def has_progressed(self, since):
        """Whether an operation that started after `since` has ended."""
        return any(start > since for start, _ in self.operations[-50:])


def await_recovery(writer, node, deadline):
    """Whether the writer has completed an operation, by the deadline, after its driver gave up the node. An earlier operation
    proves nothing, because the driver may send the next one to the node."""
    given_up = None
    while time.monotonic() < deadline:
        if (node.host, node.port) not in writer.client.nodes:
            given_up = given_up or time.monotonic()
            if writer.has_progressed(given_up):
                return True
        time.sleep(0.01)
    return False


def run(cluster, client, fault, totals):
    node = primary_of(client, "faults.lists")
    others = [other.number for other in cluster.nodes if other.number != node]
    writers = [Writer(cluster.uri([router]), f"router-{router}") for router in others]
    everywhere = Writer(cluster.uri(), "all routers")
    for writer in [*writers, everywhere]:
        writer.start()
    time.sleep(0.5)
    began = time.monotonic()
    for wait in fault(cluster, node, others, FAULTS[fault]):
        time.sleep(wait)
        for writer in [*writers, everywhere]:
            if not await_recovery(writer, cluster.node(node), began + RECOVERY_TIMEOUT_S):
                sys.exit(f"{fault.__name__}: the client '{writer.name}' has not recovered within {RECOVERY_TIMEOUT_S} s")
    for writer in [*writers, everywhere]:
        after = time.monotonic()
        while not writer.has_progressed(after):
            time.sleep(0.01)
        writer.ends = True
    for writer in [*writers, everywhere]:
        writer.join()
        totals["failures"] += writer.failures
        totals["operations"] += len(writer.operations)
        writer.client.close()
    totals["by others"].append(max(writer.longest_ms(began) for writer in writers))
    totals["by all"].append(everywhere.longest_ms(began))
    await_complete(client, len(cluster.nodes))
    # A restarted node votes only after a while, so wait before the next fault.
    time.sleep(0.8)


def report(fault, totals):
    print(f"{fault.__name__}: {len(totals['by all'])} runs, {totals['operations']} operations, "
          f"{len(totals['failures'])} failed {totals['failures'][:3] or ''}")
    for whose in ("by others", "by all"):
        pauses = sorted(totals[whose])
        print(f"  longest pause {whose:9}: p50 {percentile(pauses, 50):7.1f}  p90 {percentile(pauses, 90):7.1f}  "
              f"p99 {percentile(pauses, 99):7.1f}  longest {pauses[-1]:7.1f} ms", flush=True)


def main():
    arguments = argparse.ArgumentParser(prog="bench/run failover", description=__doc__)
    arguments.add_argument("--program", default="target/release/psdb")
    arguments.add_argument("--runs", type=int, default=10)
    arguments.add_argument("--faults", default=",".join(fault.__name__ for fault in FAULTS))
    options = arguments.parse_args()
    chosen = faults.named(arguments, options.faults, FAULTS)
    directory = tempfile.mkdtemp(prefix="psdb-failover-")
    failed = 0
    with faults.running_cluster(options.program, directory, NODES, chosen) as (cluster, possible):
        client = connect(cluster.uri())
        client.faults.lists.update_one({"_id": "warm"}, {"$inc": {"n": 1}}, upsert=True)
        await_complete(client, NODES)
        for fault in possible:
            totals = {"failures": [], "operations": 0, "by others": [], "by all": []}
            for _ in range(options.runs):
                run(cluster, client, fault, totals)
            report(fault, totals)
            failed += len(totals["failures"])
    sys.exit(1 if failed else 0)


if __name__ == "__main__":
    main()
