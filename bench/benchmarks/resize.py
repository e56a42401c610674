"""Measures how long it takes to split a shard and to move a replica, and the effect on clients.

    bench/run resize --program target/release/psdb [--gib 1] [--seconds 10] [--cuts 50] [--directory D]

It starts four nodes on loopback, without namespaces, and one collection with documents of 1 KB, whose shard is on three of them.
The balancer is stopped. First, without clients, the shard is split in two, and a replica is moved to the fourth node. Then the
same is done while clients insert, update and read. Finally, a small collection is split and merged several times. The script
prints durations, MiB/s, and the clients' rate relative to the rate before. It also prints how long shards were sealed, according
to the nodes' logs. The exit code is 1 if an operation failed.
"""

import argparse
import os
import re
import shutil
import sys
import tempfile
import time

from cluster import REPLICAS_MAX, Cluster, await_complete, connect, replicas, status
from .rebuild import DOCUMENT_BYTES, TIMEOUT_S, Clients, document, fill, rate
from shards import chunks, is_resharding, left_over

NODES = 4
NAMESPACE = "faults.documents"
SMALL = "faults.small"
SMALL_DOCUMENTS = 2000
POLL_S = 0.05
SEALED = re.compile(r"sealed_ms=(\d+)")
MIB = 1 << 20


def has_left_over(answer):
    """A vacated shard does not count, because it stays for as long as its change log."""
    vacated = {replica["shard"] for _, replica in replicas(answer) if replica.get("vacated")}
    return any(shard not in vacated for _, shard, _ in left_over(answer))


def await_stable(client):
    """Waits until no shard is resharded or moving, and no replica is left over."""
    deadline = time.monotonic() + TIMEOUT_S
    while any(is_resharding(client, namespace) for namespace in (NAMESPACE, SMALL)) or has_left_over(status(client)):
        if time.monotonic() > deadline:
            raise RuntimeError("the shards are still changing")
        time.sleep(POLL_S)
    await_complete(client, REPLICAS_MAX, TIMEOUT_S)


def reshard(client, command, namespace, bounds):
    """Splits or merges shards. Returns when the new ones are in use."""
    client.admin.command({command: namespace, "bounds": bounds})
    while is_resharding(client, namespace):
        time.sleep(POLL_S)


def split_first(client, namespace):
    first = chunks(client, namespace)[0]
    reshard(client, "split", namespace, [first["min"], first["max"]])


def merge_all(client, namespace):
    found = chunks(client, namespace)
    reshard(client, "mergeChunks", namespace, [found[0]["min"], found[-1]["max"]])


def size(answer, shard):
    return max(replica["bytes"] for _, replica in replicas(answer) if replica["shard"] == shard)


def move_replica(client, chunk):
    """Moves the primary's replica of the shard to the node without one. Returns its size in bytes when the move is complete."""
    answer, shard = status(client), chunk["psdbShard"]
    placed = next(each for each in answer["shards"] if each["shard"] == shard)
    held = [replica["node"] for replica in placed["replicas"]]
    taker = next(node["name"] for node in answer["nodes"] if node["node"] not in held)
    client.admin.command({"moveChunk": NAMESPACE, "bounds": [chunk["min"], chunk["max"]], "to": taker})
    await_stable(client)
    return size(answer, shard)


def timed(done, what):
    found = []
    share, seconds = rate(done, lambda: found.append(what()))
    return found[0], share, seconds


def resize(client, done, usual, gib):
    """Splits a shard and moves a replica. With clients, also prints their rate relative to the usual one."""
    def part(rate_meanwhile):
        return f", clients {rate_meanwhile / usual * 100:.0f} % of {usual:.0f} operations/s" if usual else ""

    _, meanwhile, seconds = timed(done, lambda: split_first(client, NAMESPACE))
    print(f"split of {gib} GiB: {seconds:.1f} s, {gib * 1024 / seconds:.1f} MiB/s{part(meanwhile)}", flush=True)
    await_stable(client)
    moved, meanwhile, seconds = timed(done, lambda: move_replica(client, chunks(client, NAMESPACE)[0]))
    print(f"move of a replica of {moved / MIB:.0f} MiB: {seconds:.1f} s, {moved / MIB / seconds:.1f} MiB/s{part(meanwhile)}",
          flush=True)
    merge_all(client, NAMESPACE)
    await_stable(client)


def sealed_ms(cluster):
    found = []
    for number in cluster.numbers():
        found += [int(ms) for ms in SEALED.findall(cluster.log_since(number, 0))]
    return sorted(found)


def percentile(values, percent):
    return values[min(len(values) - 1, len(values) * percent // 100)]


def measure(cluster, gib, seconds, cuts):
    client = connect(cluster.uri())
    client.admin.command({"balancerStop": 1})
    for namespace in (NAMESPACE, SMALL):
        client.admin.command({"shardCollection": namespace, "key": {"_id": "hashed"}, "numInitialChunks": 1})
    client.faults.small.insert_many([document(key) for key in range(SMALL_DOCUMENTS)])
    count = int(gib * (1 << 30) / DOCUMENT_BYTES)
    fill(cluster.uri(), count)
    await_stable(client)
    resize(client, [0], 0, gib)

    clients = Clients(cluster.uri(), count)
    done = clients.done
    usual, _ = rate(done, lambda: time.sleep(seconds))
    resize(client, done, usual, gib)
    for _ in range(cuts):
        split_first(client, SMALL)
        merge_all(client, SMALL)
    errors = clients.end()
    sealed = sealed_ms(cluster)
    print(f"{len(sealed)} shards sealed: p50 {percentile(sealed, 50)} ms, p99 {percentile(sealed, 99)} ms, "
          f"longest {sealed[-1]} ms; {len(errors)} of {sum(done)} operations failed")
    return errors


def main():
    arguments = argparse.ArgumentParser(prog="bench/run resize", description=__doc__)
    arguments.add_argument("--program", default="target/release/psdb")
    arguments.add_argument("--gib", type=float, default=1)
    arguments.add_argument("--seconds", type=float, default=10, help="how long clients work before the first change")
    arguments.add_argument("--cuts", type=int, default=50, help="number of splits and merges of the small collection")
    arguments.add_argument("--directory")
    options = arguments.parse_args()
    directory = options.directory or tempfile.mkdtemp(prefix="psdb-resize-")
    os.makedirs(directory, exist_ok=True)
    cluster = Cluster(os.path.abspath(options.program), directory, NODES)
    try:
        cluster.start_all()
        errors = measure(cluster, options.gib, options.seconds, options.cuts)
    finally:
        cluster.stop_all()
    for each in errors[:3]:
        print("   ", each)
    if not errors and not options.directory:
        shutil.rmtree(directory)
    sys.exit(1 if errors else 0)


if __name__ == "__main__":
    main()
