"""Measures how long a cluster takes to replace a replica that lost its data, and the effect on clients.

    bench/run rebuild --program target/release/psdb [--gib 1] [--seconds 10] [--directory D]

It starts three nodes on loopback, without namespaces, and one collection with documents of 1 KB. Clients insert, update and read
through the routers of two nodes. The third node, a secondary, is killed, loses its data directory, and is restarted, so that it
joins under a new id. The script prints the time from that start until every shard has three complete voters without the old node,
and the clients' rate in that time relative to the rate before. The exit code is 1 if an operation failed.
"""

import argparse
import multiprocessing
import os
import random
import shutil
import sys
import tempfile
import time

from cluster import Cluster, await_complete, connect, is_complete, primary_of, replicas, status

NODES = 3
DOCUMENT_BYTES = 1024
BATCH = 1000
LOADERS = 2
# The operation of each client process.
CLIENTS = ("insert", "update", "update", "read", "read")
WARM_UP_S = 2
# A gibibyte may take long on a machine with two cores.
TIMEOUT_S = 1800


def document(key):
    # Random, so that it cannot be compressed.
    return {"_id": key, "n": 0, "text": random.randbytes((DOCUMENT_BYTES - 32) // 2).hex()}


def load(uri, keys):
    documents = connect(uri).faults.documents
    for start in range(0, len(keys), BATCH):
        documents.insert_many([document(key) for key in keys[start:start + BATCH]], ordered=False)


def work(uri, process, count, done, failures, ends):
    """A client: repeats its operation until `ends` is set, and counts the operations."""
    documents, draw = connect(uri).faults.documents, random.Random(process)
    operation = {
        "insert": lambda: documents.insert_one(document(f"{process}-{done[process]}")),
        "update": lambda: documents.update_one({"_id": draw.randrange(count)}, {"$inc": {"n": 1}}),
        "read": lambda: documents.find_one({"_id": draw.randrange(count)}),
    }[CLIENTS[process]]
    while not ends.is_set():
        try:
            operation()
        except Exception as error:  # Every error is a failure that a client would see.
            failures.put(f"{CLIENTS[process]}: {error!r}")
        done[process] += 1


class Clients:
    """Client processes that use these routers. `done` has the number of operations of each one."""

    def __init__(self, uri, count):
        self.done, self.failures, self.ends = processes.Array("Q", len(CLIENTS)), processes.Queue(), processes.Event()
        each = [(uri, number, count, self.done, self.failures, self.ends) for number in range(len(CLIENTS))]
        self.processes = in_processes(work, each)
        time.sleep(WARM_UP_S)

    def end(self):
        """Stops the clients, and returns their errors."""
        self.ends.set()
        errors = []
        while any(process.is_alive() for process in self.processes) or not self.failures.empty():
            if not self.failures.empty():
                errors.append(self.failures.get())
            time.sleep(0.01)
        return errors


def in_processes(target, arguments):
    # Spawned, because the driver's clients do not support a fork. As daemons, they end with this process.
    started = [processes.Process(target=target, args=each, daemon=True) for each in arguments]
    for process in started:
        process.start()
    return started


def fill(uri, count):
    started = in_processes(load, [(uri, range(loader, count, LOADERS)) for loader in range(LOADERS)])
    for process in started:
        process.join()
        if process.exitcode != 0:
            raise RuntimeError("documents could not be loaded")


def rate(done, wait):
    """Calls `wait`. Returns the clients' operations per second during the call, and its duration in seconds."""
    before, began = sum(done), time.monotonic()
    wait()
    seconds = time.monotonic() - began
    return (sum(done) - before) / seconds, seconds


def node_id(client, name):
    return next(node["node"] for node in status(client)["nodes"] if node["name"] == name)


def has_replaced(answer, gone):
    members = [member["node"] for _, replica in replicas(answer) for member in replica.get("members", [])]
    return gone not in members and all(is_complete(answer, shard["shard"], NODES) for shard in answer["shards"])


def await_replaced(client, gone):
    deadline = time.monotonic() + TIMEOUT_S
    while not has_replaced(answer := status(client), gone):
        if time.monotonic() > deadline:
            raise RuntimeError(f"the lost replicas were not replaced: {answer}")
        time.sleep(0.1)


def measure(cluster, gib, seconds):
    """Returns the line to print, and the errors of clients."""
    client = connect(cluster.uri())
    client.faults.documents.insert_one({"_id": "first"})
    await_complete(client, NODES)
    # Otherwise a gibibyte would be split during the rebuild.
    client.admin.command({"psdbBalancer": 1, "splitBytes": int((gib + 1) * (1 << 31))})
    count = int(gib * (1 << 30) / DOCUMENT_BYTES)
    _, load_s = rate([0], lambda: fill(cluster.uri(), count))
    await_complete(client, NODES, TIMEOUT_S)
    lost_node = next(number for number in range(1, NODES + 1) if number != primary_of(client, "faults.documents"))
    routers = cluster.uri([number for number in range(1, NODES + 1) if number != lost_node])
    client = connect(routers)
    gone = node_id(client, f"n{lost_node}")

    clients = Clients(routers, count)
    done = clients.done
    before, _ = rate(done, lambda: time.sleep(seconds))
    cluster.kill(lost_node)
    cluster.wipe(lost_node)
    cluster.start(lost_node)
    meanwhile, rebuild_s = rate(done, lambda: await_replaced(client, gone))
    errors = clients.end()
    return (f"{gib} GiB in {count} documents, loaded in {load_s:.1f} s: replicas complete again after {rebuild_s:.1f} s; "
            f"clients {meanwhile:.0f} operations/s meanwhile, {meanwhile / before * 100:.0f} % of {before:.0f} before; "
            f"{len(errors)} of {sum(done)} failed"), errors


def main():
    arguments = argparse.ArgumentParser(prog="bench/run rebuild", description=__doc__)
    arguments.add_argument("--program", default="target/release/psdb")
    arguments.add_argument("--gib", type=float, default=1)
    arguments.add_argument("--seconds", type=float, default=10, help="how long clients work before the fault")
    arguments.add_argument("--directory")
    options = arguments.parse_args()
    directory = options.directory or tempfile.mkdtemp(prefix="psdb-rebuild-")
    os.makedirs(directory, exist_ok=True)
    cluster = Cluster(os.path.abspath(options.program), directory, NODES)
    try:
        cluster.start_all()
        line, errors = measure(cluster, options.gib, options.seconds)
    finally:
        cluster.stop_all()
    print(line)
    for each in errors[:3]:
        print("   ", each)
    # Keep the data and the logs only after a failure.
    if not errors and not options.directory:
        shutil.rmtree(directory)
    sys.exit(1 if errors else 0)


processes = multiprocessing.get_context("spawn")

if __name__ == "__main__":
    main()
