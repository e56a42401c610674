"""Measures the cost of many shards in real processes: the start time of a node with many replicas, and its load when it is idle.

    bench/run many-shards --program target/release/psdb [--shards 1000] [--shards-each 100] [--seconds 20] [--directory D]

It starts three nodes on loopback, without namespaces, and creates collections with many shards, each with a replica on every
node. It prints the CPU time of each idle node with all nodes up and with one of them down. It also prints the time from the start
of a node's process until `/readyz` reports that it serves clients. All of its replicas are open by then.
"""

import argparse
import os
import shutil
import sys
import tempfile
import time
import urllib.error
import urllib.request

from cluster import Cluster, Node, await_complete, connect

NODES = 3
TIMEOUT_S = 600
# Longer than an idle group stays awake.
REST_S = 30
# By then, every new shard has committed an entry that removes the record of its source.
LONG_REST_S = 90


class AdminCluster(Cluster):
    """A cluster whose nodes have admin addresses. Its ports differ from those of other scripts."""

    def plan(self, number):
        directory = os.path.join(self.directory, f"n{number}")
        return Node(number, "127.0.0.1", 28500 + number, 28600 + number, directory)

    def admin(self, number):
        return f"127.0.0.1:{28700 + number}"

    def start_words(self, node):
        return [*super().start_words(node), "--admin", self.admin(node.number)]


def is_ready(cluster, number):
    try:
        with urllib.request.urlopen(f"http://{cluster.admin(number)}/readyz", timeout=1) as answer:
            return answer.status == 200
    except (urllib.error.URLError, OSError):
        return False


def start_seconds(cluster, number):
    began = time.monotonic()
    cluster.start(number)
    while not is_ready(cluster, number):
        if time.monotonic() - began > TIMEOUT_S:
            raise RuntimeError(f"n{number} does not serve")
        time.sleep(0.01)
    return time.monotonic() - began


def cpu_seconds(pid):
    with open(f"/proc/{pid}/stat") as file:
        fields = file.read().rsplit(")", 1)[1].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def memory_mib(pid):
    with open(f"/proc/{pid}/status") as file:
        kib = next(line.split()[1] for line in file if line.startswith("VmRSS:"))
    return int(kib) // 1024


def idle(cluster, numbers, seconds, what, rest_s=REST_S):
    """Prints the share of a core that each node takes while there are no clients."""
    time.sleep(rest_s)
    before = {number: (cpu_seconds(cluster.pid(number)), cluster.log_bytes(number)) for number in numbers}
    began = time.monotonic()
    time.sleep(seconds)
    elapsed = time.monotonic() - began
    for number in numbers:
        cpu, position = before[number]
        percent = (cpu_seconds(cluster.pid(number)) - cpu) * 100 / elapsed
        # On an overloaded machine, a node may report another one as lost and wake its replicas.
        lost = cluster.log_since(number, position).count("lost another node")
        memory = memory_mib(cluster.pid(number))
        print(f"{what}: n{number} takes {percent:.1f}% of a core, {memory} MiB, lost others {lost} times", flush=True)


def create_shards(client, shards, each):
    began = time.monotonic()
    for number in range(shards // each):
        namespace = f"many.c{number}"
        client.admin.command("shardCollection", namespace, key={"_id": "hashed"}, numInitialChunks=each)
        client.many[f"c{number}"].insert_many([{"_id": key} for key in range(1000)])
    print(f"{shards} shards created in {time.monotonic() - began:.1f} s", flush=True)


def run(cluster, options):
    cluster.start_all()
    client = connect(cluster.uri())
    await_complete(client, NODES)
    create_shards(client, options.shards, options.shards_each)
    await_complete(client, NODES, TIMEOUT_S)
    # The balancer would distribute the primaries during the measurement.
    client.admin.command("balancerStop")
    client.close()
    numbers = cluster.numbers()
    idle(cluster, numbers, options.seconds, "idle, after creation")
    idle(cluster, numbers, options.seconds, "idle", LONG_REST_S)
    for how, end in (("kill -9", cluster.kill), ("a clean stop", cluster.stop)):
        for number in numbers:
            end(number)
            print(f"n{number} serves {start_seconds(cluster, number):.2f} s after its start, after {how}", flush=True)
            client = connect(cluster.uri())
            await_complete(client, NODES, TIMEOUT_S)
            client.close()
    idle(cluster, numbers, options.seconds, "idle, restarted")
    lost = numbers[-1]
    cluster.kill(lost)
    idle(cluster, numbers[:-1], options.seconds, f"idle without n{lost}")


def main():
    parser = argparse.ArgumentParser(prog="bench/run many-shards", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--program", default="target/release/psdb")
    parser.add_argument("--shards", type=int, default=1000)
    parser.add_argument("--shards-each", type=int, default=100)
    parser.add_argument("--seconds", type=float, default=20)
    parser.add_argument("--directory")
    options = parser.parse_args()
    directory = tempfile.mkdtemp(prefix="psdb-many-shards-", dir=options.directory)
    cluster = AdminCluster(os.path.abspath(options.program), directory, NODES)
    try:
        run(cluster, options)
        cluster.stop_all()
        shutil.rmtree(directory, ignore_errors=True)
    except BaseException:
        # The logs may show the reason.
        print(f"the nodes' logs and data are in {directory}", file=sys.stderr)
        cluster.stop_all()
        raise


if __name__ == "__main__":
    sys.exit(main())
