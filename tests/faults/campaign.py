"""The fault campaign: runs real clients on a cluster of real processes, injects faults, and checks the results.

    campaign.py --program target/release/psdb [--nodes 3] [--rounds 2] [--seconds 12] [--faults kill,pause,...] [--directory D]
                [--work split,merge,...] [--rust-client target/debug/fault-client] [--plain] [--witnesses spread|alone]

Clients use TLS and sign in, unless `--plain` is given.

Each round of a fault has these steps: clients work for a while, the fault is injected into the node of a primary, it ends, and
all replicas become complete again. With `--work`, a round combines one kind of administrative work with one fault. In the middle
of the work, the fault is injected into the node of the affected shard's primary, or into that of the catalog's leader. At the end
of a round, every document must be in the shard that owns it, and in no other one. The copy that a follower keeps from the
collection's change stream must equal the collection. Unique keys must be unique, and their directory must answer.

The histories are in DIRECTORY/history-*.jsonl and transactions-*.jsonl, for the checker in this directory. The exit code is 1 if an operation or a check
failed, if work was not completed, or if a primary stayed on a disk that accepts no writes, and otherwise 0. Faults that need
network namespaces or separate disks are skipped, with a message, if the machine does not provide them.
"""

import argparse
import json
import os
import random
import subprocess
import sys
import tempfile
import threading
import time

import faults
import unique_keys
import work
from cluster import await_complete, await_primaries, connect, primaries, status
from faults import percentile
from follower import Follower
from network import CLIENTS
from shards import catalog_leader, shard_collection, violations

HERE = os.path.dirname(os.path.abspath(__file__))
# The first processes use pymongo, and the others use the Rust driver.
CLIENT_PROCESSES = 3
RUST_CLIENT_PROCESSES = 2
# These run transactions on the same collection.
TRANSACTION_PROCESSES = 2
NAMESPACE = "faults.lists"
# How the names of their files begin.
TRANSACTIONS = "transactions"
DISCOVERY_TIMEOUT_S = 60
# The faults with their durations in seconds.
FAULTS = {faults.kill: 3, faults.pause: 4, faults.handover: 1, faults.rolling: 0.5, faults.partition: 4, faults.deaf: 4,
          faults.mute: 4, faults.wipe: 1, faults.full: 4, faults.scarce: 3, faults.stall: 4}
# With these faults, clients also use the router of the faulted node, because it answers or refuses connections.
BY_ALL_ROUTERS = {faults.kill, faults.handover, faults.rolling, faults.full, faults.scarce, faults.stall}
# The default faults for rounds with work.
WORK_FAULTS = (faults.kill, faults.pause, faults.partition)


class Round:
    """One round, with the results of its clients."""

    def __init__(self, name, number, fault, node):
        self.name, self.number, self.node = name, number, node
        self.must_move, self.stayed = fault in faults.MOVE_THE_PRIMARY, False
        self.operations, self.by_rust, self.longest, self.failed, self.violations = 0, 0, 0, [], []
        self.transactions, self.committed, self.by_key = 0, 0, 0
        self.work_s, self.description, self.refusals = 0, "", []

    def add(self, entry):
        self.operations += 1
        self.by_key += "by_key" in entry
        self.by_rust += entry["process"] > CLIENT_PROCESSES and "by_key" not in entry
        self.longest = max(self.longest, entry["end"] - entry["start"])
        if entry["outcome"] != "ok":
            self.failed.append(entry)

    def add_transaction(self, entry):
        self.transactions += 1
        self.committed += entry["outcome"] == "ok"
        # A client repeats a transaction after a transient error, but not after others.
        if entry["outcome"] != "ok" and not entry["transient"]:
            self.failed.append(entry)

    def note_primary(self, before, after):
        """Records where the primary went. `before` and `after` are its terms and nodes. A different term shows that there was
        another primary in between."""
        self.stayed = self.must_move and before == after
        if after is None:
            went = "its shard was replaced"
        elif after[1] != self.node:
            went = f"moved to n{after[1]}"
        else:
            went = "stayed there" if after == before else "returned"
        self.description = f"primary was on n{self.node} and {went}"

    def note_work(self, task, role, moment):
        self.work_s = task.took_s
        self.description = (f"work on shard {task.shard} took {task.took_s:.2f} s, {len(task.refusals)} requests failed, "
                          f"the fault hit n{self.node} ({role}) {moment}")
        if task.failure:
            self.violations.append(f"the work failed: {task.failure}")
        self.refusals = task.refusals[:2]

    def show(self):
        print(f"{self.name:15} round {self.number}: {self.operations:7} operations, {self.committed:5} of {self.transactions:5} "
              f"transactions committed, {len(self.failed)} failed, "
              f"longest pause {self.longest / 1e6:8.1f} ms, {self.description}", flush=True)
        for entry in self.failed[:3]:
            print("   ", entry, flush=True)
        for refusal in self.refusals:
            print("    a request failed:", refusal, flush=True)
        for wrong in self.violations:
            print("    VIOLATION:", wrong, flush=True)
        if self.stayed:
            print("    THE PRIMARY STAYED, although its disk accepted no writes", flush=True)


def start_clients(cluster, routers, directory, tag, seconds, rust_client, mostly_transactions=False, transactions=True, keys=False):
    """Starts the client processes and returns them with their history files. Some use pymongo. If `rust_client` is given, the
    others use the Rust driver."""
    programs = [[sys.executable, os.path.join(HERE, "workload.py")]] * CLIENT_PROCESSES
    if mostly_transactions:
        programs[1:] = [[sys.executable, os.path.join(HERE, "transactions.py")]] * CLIENT_PROCESSES
    elif rust_client:
        programs += [[os.path.abspath(rust_client)]] * RUST_CLIENT_PROCESSES
    if transactions:
        programs += [[sys.executable, os.path.join(HERE, "transactions.py")]] * TRANSACTION_PROCESSES
    if keys:
        # It is the last one, because its threads take the next numbers.
        programs += [[sys.executable, os.path.join(HERE, "unique_keys.py")]]
    clients = []
    for process, program in enumerate(programs, start=1):
        kind = TRANSACTIONS if program[-1].endswith("transactions.py") else "history"
        output = os.path.join(directory, f"{kind}-{tag}-{process}.jsonl")
        uri = cluster.uri(routers)
        uri += ("&" if "?" in uri else "?") + f"appName={application_name(output)}"
        words = [*program, uri, output, str(process), str(seconds), tag]
        if cluster.network:
            words = cluster.network.command(CLIENTS, words)
        # If the campaign is killed, the clients end because their input is closed.
        clients.append((subprocess.Popen(words, stdin=subprocess.PIPE), output))
    return clients


def application_name(output):
    """The name by which the nodes know a client. A connection string cannot have a plus sign."""
    return os.path.basename(output).replace("+", "-")


def warm_up(client, clients, routers, seconds):
    """Lets the clients work for this long, and until each has seen all its routers. A driver that knows only the faulted node has
    no other one for its retry. It shows that it knows a node by an operation there, at least the `hello` that waits for news."""
    time.sleep(seconds)
    seen, deadline = {application_name(output): set() for _, output in clients}, time.monotonic() + DISCOVERY_TIMEOUT_S
    while True:
        for operation in client.admin.command({"currentOp": 1, "appName": {"$in": list(seen)}, "opid": {"$exists": True}})["inprog"]:
            seen[operation["appName"]].add(operation["opid"].partition(":")[0])
        # A client that has ended needs no node.
        if all(len(seen[application_name(output)]) >= len(routers) or process.poll() is not None for process, output in clients):
            return
        if time.monotonic() > deadline:
            raise RuntimeError(f"not all clients have seen {len(routers)} nodes: {seen}")
        time.sleep(0.05)


def routers_of(cluster, fault, node):
    """The nodes whose routers the clients use: all except the faulted node, or all of them if that node answers or refuses
    connections."""
    return [number for number in cluster.numbers() if number != node or fault in BY_ALL_ROUTERS]


def others_than(cluster, node):
    """All other nodes, including the spare one that may join."""
    members = cluster.network.members if cluster.network else cluster.numbers()
    return [number for number in members if number not in (node, CLIENTS)]


def collect(clients, result):
    for process, output in clients:
        if process.wait() != 0:
            raise RuntimeError(f"a client ended with {process.returncode}")
        process.stdin.close()
        add = result.add_transaction if os.path.basename(output).startswith(TRANSACTIONS) else result.add
        with open(output) as history:
            for line in history:
                add(json.loads(line))


def run_fault_round(cluster, checks, fault, number, options, directory, random_source):
    client = connect(cluster.uri())
    await_complete(client, cluster.replicas_wanted())
    shard, before = random_source.choice(sorted(await_primaries(client, NAMESPACE).items()))
    node = before[1]
    result = Round(fault.__name__, number, fault, node)
    clients = start_clients(cluster, routers_of(cluster, fault, node), directory, f"{fault.__name__}-{number}", options.seconds,
                            options.rust_client, options.mostly_transactions, keys=True)
    warm_up(client, clients, routers_of(cluster, fault, node), options.seconds / 4)
    # Without the spare node, because `rolling` restarts all of them.
    others = [other for other in cluster.numbers() if other != node]
    for wait in fault(cluster, node, others, FAULTS[fault]):
        time.sleep(wait)
    collect(clients, result)
    await_complete(client, cluster.replicas_wanted())
    result.note_primary(before, primaries(status(client), NAMESPACE).get(shard))
    result.violations += violations(client, NAMESPACE) + [wrong for check in checks for wrong in check.violations(client)]
    result.show()
    client.close()
    return result


def run_work_round(cluster, checks, kind, fault, number, options, directory, random_source, by_catalog):
    """Runs a round with work, and injects the fault into the node of the catalog's leader or of the shard's primary."""
    client = connect(cluster.uri())
    await_complete(client, cluster.replicas_wanted())
    task = kind(cluster, NAMESPACE, random_source)
    task.prepare()
    await_complete(client, cluster.replicas_wanted())
    node, role = faulted_node(client, task, by_catalog)
    name = f"{kind.__name__.lower()}+{fault.__name__}"
    result = Round(name, number, fault, node)
    clients = start_clients(cluster, routers_of(cluster, fault, node), directory, f"{name}-{number}", options.seconds,
                            options.rust_client, options.mostly_transactions, keys=True)
    warm_up(client, clients, routers_of(cluster, fault, node), options.seconds / 4)
    client.close()
    moment = work_and_fault(cluster, task, fault, node, random_source.uniform(0, task.usual_s))
    collect(clients, result)
    result.note_work(task, role, moment)
    finish_work(cluster, checks, task, result)
    result.show()
    return result


def work_and_fault(cluster, task, fault, node, delay):
    """Runs the work, and injects the fault after `delay` seconds. Returns whether the work was still running then, when both are
    done."""
    worker = threading.Thread(target=task.perform, daemon=True)
    worker.start()
    time.sleep(delay)
    moment = "during the work" if worker.is_alive() else "after the work"
    for wait in fault(cluster, node, others_than(cluster, node), FAULTS[fault]):
        time.sleep(wait)
    # Drivers need a while to detect that a router is available again.
    time.sleep(1)
    task.healed.set()
    worker.join()
    return moment


def finish_work(cluster, checks, task, result):
    """Waits for complete replicas, checks the documents, and restores the number of nodes."""
    client = connect(cluster.uri())
    await_complete(client, cluster.replicas_wanted())
    result.violations += violations(client, NAMESPACE) + [wrong for check in checks for wrong in check.violations(client)]
    task.undo()
    task.client.close()
    client.close()


def faulted_node(client, task, by_catalog):
    """The node for the fault, with its role."""
    if by_catalog:
        return catalog_leader(status(client)), "the catalog's leader"
    return await_primaries(client, NAMESPACE)[task.shard][1], "the shard's primary"


def run_all(cluster, possible, kinds, options, directory):
    client, random_source = connect(cluster.uri()), random.Random(options.seed)
    await_complete(client, cluster.replicas_wanted())
    unique_keys.create_index(client)
    shard_collection(client, NAMESPACE)
    client.close()
    rounds, keys = [], unique_keys.DirectoryCheck(cluster)
    with Follower(cluster.uri(), NAMESPACE) as follower:
        checks = (follower, keys)
        for number in range(options.rounds):
            if not kinds:
                rounds += [run_fault_round(cluster, checks, fault, number, options, directory, random_source) for fault in possible]
            for each, (kind, fault) in enumerate((kind, fault) for kind in kinds for fault in possible):
                by_catalog = (each + number) % 2 == 1
                rounds.append(run_work_round(cluster, checks, kind, fault, number, options, directory, random_source, by_catalog))
    print(f"the follower has applied {follower.events} events, with {len(follower.ended_transactions)} transactions")
    print(f"{sum(each.by_key for each in rounds)} operations were by a unique key, and the directory has answered {keys.lookups} lookups")
    if not keys.lookups:
        rounds[-1].violations.append("the clients have not used the directory of keys")
    return rounds


def show_summary(rounds, directory):
    print(f"{'fault':15} {'runs':>5} {'p50':>8} {'p99':>8} {'longest':>8}  longest pause of clients, ms")
    for name in dict.fromkeys(each.name for each in rounds):
        pauses = sorted(each.longest / 1e6 for each in rounds if each.name == name)
        took = max(each.work_s for each in rounds if each.name == name)
        description = f"  work at most {took:.1f} s" if took else ""
        print(f"{name:15} {len(pauses):5} {percentile(pauses, 50):8.1f} {percentile(pauses, 99):8.1f} {pauses[-1]:8.1f}{description}")
    operations, by_rust = sum(each.operations for each in rounds), sum(each.by_rust for each in rounds)
    failed, stayed = sum(len(each.failed) for each in rounds), sum(each.stayed for each in rounds)
    wrong = sum(len(each.violations) for each in rounds)
    committed = sum(each.committed for each in rounds)
    print(f"{operations} operations ({by_rust} with the Rust driver), {committed} transactions, {len(rounds)} faults, "
          f"{failed} failed operations, "
          f"{stayed} primaries that stayed, {wrong} other violations, "
          f"longest pause {max(each.longest for each in rounds) / 1e6:.1f} ms; histories in {directory}")
    return failed + stayed + wrong


def main():
    arguments = argparse.ArgumentParser(description=__doc__)
    arguments.add_argument("--program", default="target/release/psdb")
    arguments.add_argument("--nodes", type=int, default=3)
    arguments.add_argument("--rounds", type=int, default=2)
    arguments.add_argument("--seconds", type=float, default=12)
    arguments.add_argument("--faults", help="names separated by commas; default: all, or with --work kill,pause,partition")
    arguments.add_argument("--work", help=f"names separated by commas: {names(work.KINDS)}; default: none")
    arguments.add_argument("--seed", type=int, default=1, help="seed for the choice of shards, nodes and times")
    arguments.add_argument("--directory")
    arguments.add_argument("--rust-client", help="the client with the Rust driver; without it, all clients use pymongo")
    arguments.add_argument("--plain", action="store_true", help="a cluster without users, and clients without TLS")
    arguments.add_argument("--mostly-transactions", action="store_true", help="more clients with transactions, and one without")
    arguments.add_argument("--witnesses", choices=("spread", "alone"), help="two copies, with witnesses on all nodes or on a last one without data")
    options = arguments.parse_args()
    directory = options.directory or tempfile.mkdtemp(prefix="psdb-faults-")
    os.makedirs(directory, exist_ok=True)
    kinds = faults.named(arguments, options.work, work.KINDS, "work") if options.work else []
    chosen = faults.named(arguments, options.faults or names(WORK_FAULTS if kinds else FAULTS), FAULTS)
    if options.witnesses == "alone" and {work.Move, work.Drain}.intersection(kinds):
        arguments.error("the work move and drain may choose any node, so it needs --witnesses spread")
    spare = int(any(kind.needs_node for kind in kinds))
    running = faults.running_cluster(options.program, directory, options.nodes, chosen, spare, not options.plain, options.witnesses)
    with running as (cluster, possible):
        rounds = run_all(cluster, possible, kinds, options, directory)
    sys.exit(1 if show_summary(rounds, directory) else 0)


def names(known):
    return ",".join(each.__name__.lower() for each in known)


if __name__ == "__main__":
    main()
