"""Measures how much more a larger cluster serves. Each node gets the same small CPU quota, and clients of its own that saturate it. Checked replies
are counted. Prints a Markdown table for each cluster, and then one for each program and key. Needs the right to create control groups."""

import argparse
import contextlib
import math
import os
import resource
import shutil
import tempfile
import time
from dataclasses import dataclass
from pathlib import Path

from bench.common import deployments
from bench.common.accounts import (
    ACCOUNTS_OF_A_USER,
    COLLECTION,
    OPERATIONS,
    Accounts,
    Operation,
)
from bench.common.clients import Clients
from bench.common.clusters import NO_KEY, Mongodb, Psdb, ShardedCluster, mongos_beside
from bench.common.connection import DATABASE
from bench.common.options import parser_of, positive, program
from bench.common.quotas import PERCENT_MIN, PERIOD_US, quotas
from bench.common.rounds import Results, Round, measure, print_cluster, print_summary
from tests.harness import HOST, Processes

KEY_WAIT_S, KEY_POLL_S = 300, 5


@dataclass(frozen=True)
class Subject:
    """What is measured with each number of nodes."""

    kind: type[Psdb | Mongodb]
    program: str
    key: str

    def __str__(self) -> str:
        return f"{'MongoDB' if self.kind is Mongodb else self.program}, {'no key' if self.key == NO_KEY else f'key `{self.key}`'}"


def subjects(options: argparse.Namespace) -> list[Subject]:
    found = [Subject(Psdb, each, key) for each in [options.psdb, *options.baseline] for key in options.key]
    if options.mongod:
        # MongoDB cannot shard without a key.
        found += [Subject(Mongodb, options.mongod, "_id" if key == NO_KEY else key) for key in options.key]
    return list(dict.fromkeys(found))


def warm_up_workload(names: list[str]) -> Operation:
    """PSDB may choose a key by it, so it has no operation that the run does not measure."""
    return OPERATIONS["mix"] if "mix" in names else Operation("warm-up", [action for name in names for action in OPERATIONS[name].actions])


def await_key(cluster: ShardedCluster, clients: Clients, workload: Operation) -> None:
    """Works until the cluster takes a placement key, if it may. The copy then ends without clients."""
    deadline = time.monotonic() + KEY_WAIT_S
    with clients.running(workload):
        while time.monotonic() < deadline and cluster.may_choose_key():
            clients.run(KEY_POLL_S)
    cluster.settle()


def run_cluster(subject: Subject, nodes: int, options: argparse.Namespace) -> Results:
    with contextlib.ExitStack() as stack:
        # Entered first, because a group can be removed only after its processes have ended.
        groups = stack.enter_context(quotas(options.control_group, nodes, options.quota))
        directory = Path(tempfile.mkdtemp(prefix=f"capacity-{nodes}-", dir=options.directory))
        if not options.directory:
            stack.callback(shutil.rmtree, directory)
        cluster = subject.kind(stack.enter_context(Processes(directory, os.environ)), subject.program, nodes)
        stack.enter_context(cluster.client)
        for node, pids in enumerate(cluster.pids):
            groups.assign(node, pids)

        cluster.shard(subject.key)
        cluster.settle()
        accounts = Accounts(cluster.client[DATABASE][COLLECTION], options.documents, options.distribution == "zipf", cluster.has_global_indexes)
        accounts.load()
        clients = Clients(stack, accounts, [(HOST, router.port) for router in cluster.routers] * options.clients)
        if subject.key == NO_KEY and {"mix", "newest"} & set(options.only):
            await_key(cluster, clients, warm_up_workload(options.only))
        with clients.running(warm_up_workload(options.only)):
            clients.run(options.warm_up)
        cluster.settle()
        name = f"{subject}, {nodes} nodes{', resharded in the warm-up' * cluster.has_resharded()}"

        limits = (math.inf, options.operations * nodes) if options.operations else (options.seconds, math.inf)
        results: dict[str, list[Round]] = {}
        for _ in range(options.rounds):
            for operation in (OPERATIONS[each] for each in options.only):
                results.setdefault(operation.title, []).append(measure(cluster, groups, clients, operation, *limits))
        accounts.check_totals()
        print_cluster(name, results)
        return results


def parse_options() -> argparse.Namespace:
    parser = parser_of("capacity", __doc__)
    add, default = parser.add_argument, "(default: %(default)s)"
    add("--baseline", type=program, action="append", default=[], metavar="PROGRAM", help="another PSDB to compare with; can be repeated")
    add("--mongod", type=program, help=f"compare with a sharded MongoDB, whose mongos is beside it; to get one: {deployments.INSTALL_MONGODB}")
    add("--nodes", type=positive, nargs="+", default=[6, 18], help="gains are against the first number (default: 6 18)")
    add("--only", choices=OPERATIONS, nargs="+", default=list(OPERATIONS), help="the operations (default: all)")
    keys = parser.add_mutually_exclusive_group()
    keys.add_argument("--key", choices=(NO_KEY, "_id", "user"), nargs="+", default=[NO_KEY, "user"], help="the shard keys (default: none user)")
    keys.add_argument("--no-reshard", dest="key", action="store_const", const=[NO_KEY], help="the same as --key none")
    add("--distribution", choices=("uniform", "zipf"), default="uniform", help=f"of the documents that operations choose {default}")
    add("--documents", type=positive, default=60_000, help=default)
    add("--clients", type=positive, default=48, help=f"for each node {default}")
    add("--quota", type=positive, default=8, metavar="PERCENT", help=f"of a core, for each node {default}")
    add("--warm-up", type=positive, default=10, metavar="SECONDS", help=f"without quotas: the mix, or else the chosen operations {default}")
    add("--rounds", type=positive, default=3, help=f"a figure is their median {default}")
    length = parser.add_mutually_exclusive_group()
    length.add_argument("--seconds", type=positive, default=5, help=f"of each operation in a round {default}")
    length.add_argument("--operations", type=positive, help="for each node in a round, in place of a time")
    add("--directory", type=Path, help="keeps the data and the logs of each cluster (default: a temporary one)")
    add("--control-group", type=Path, metavar="DIRECTORY", help="where the nodes' groups are created (default: in that of this process)")
    options = parser.parse_args()
    options.nodes, options.only = list(dict.fromkeys(options.nodes)), list(dict.fromkeys(options.only))
    if 2 in options.nodes:
        parser.error("--nodes cannot be 2, because only one of two nodes votes")
    if options.documents < ACCOUNTS_OF_A_USER:
        parser.error(f"--documents must be at least {ACCOUNTS_OF_A_USER}, those of one user")
    if options.quota < PERCENT_MIN:
        parser.error(f"--quota must be at least {PERCENT_MIN}, because Linux has no quota below a millisecond")
    if max(options.nodes) * options.quota >= 100 * (cores := len(os.sched_getaffinity(0))):
        parser.error(f"the quotas of {max(options.nodes)} nodes leave nothing of {cores} cores to the clients: lower --quota or --nodes")
    if options.mongod and not shutil.which(mongos_beside(options.mongod)):
        parser.error(f"cannot run {mongos_beside(options.mongod)}")
    return options


def main() -> None:
    options = parse_options()
    if options.directory:
        options.directory.mkdir(parents=True, exist_ok=True)
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    print(
        f"Each node has {options.quota}% of a core in periods of {PERIOD_US // 1000} ms, and {options.clients} clients. "
        f"{options.documents:,} documents, {options.distribution} distribution.",
        flush=True,
    )
    # One cluster at a time: even an idle one would take CPU that the quotas of another need.
    results = {each: {nodes: run_cluster(each, nodes, options) for nodes in options.nodes} for each in subjects(options)}
    for number, (subject, by_nodes) in enumerate(results.items()):
        others = {str(other): theirs for other, theirs in results.items() if number == 0 and other != subject}
        print_summary(str(subject), by_nodes, others)


if __name__ == "__main__":
    main()
