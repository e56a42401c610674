"""Measures six operations on clusters of three and nine nodes with two shards for each node, in turns, and prints Markdown tables: with the shard
key `_id`, and then with the key that PSDB suggests. The nodes share this machine's cores, so capacity is the number of operations for a second of
the busiest node's CPU, and three times the capacity would be perfect."""

import argparse
import contextlib
import statistics
import tempfile
import time
from dataclasses import dataclass

from bench import deployments, usage
from bench.stream_bench.servers import addresses

from .operations import NAMESPACE, Accounts, Operation, run
from .options import parser_of, positive

SIZES = (3, 9)
SHARDS_OF_A_NODE = 2
ACCOUNTS = 20_000


@dataclass(frozen=True)
class Cost:
    """CPU for an operation."""

    all_nodes_us: float
    busiest_us: float

    def __str__(self) -> str:
        return f"{1e6 / self.busiest_us:,.0f} / {self.all_nodes_us:,.0f}"


class Subject:
    """A cluster with its accounts. Clients and operations are in proportion to its nodes."""

    def __init__(self, servers: deployments.Deployment, options: argparse.Namespace) -> None:
        self.servers, self.shards = servers, SHARDS_OF_A_NODE * len(servers.pids)
        self.clients, self.count = addresses(servers) * options.clients, options.operations * len(servers.pids)
        self.operations = Accounts(servers.client, self.shards, ACCOUNTS).operations()

    def warm_up(self) -> None:
        self.servers.await_replicas()
        for _ in range(2):
            for operation in self.operations:
                run(operation, self.clients, 5 * len(self.clients))
            time.sleep(1)

    def measure(self, operation: Operation) -> Cost:
        before = list(map(usage.cpu_seconds, self.servers.pids))
        run(operation, self.clients, self.count)
        used = [(usage.cpu_seconds(pid) - then) * 1e6 / self.count for pid, then in zip(self.servers.pids, before, strict=True)]
        return Cost(sum(used), max(used))

    def follow_suggestion(self) -> str:
        admin = self.servers.client.admin
        key = admin.command("psdbSuggestShardKey", NAMESPACE)["suggestion"]["key"]
        admin.command("reshardCollection", NAMESPACE, key=key, numInitialChunks=self.shards, uniqueIds=True)
        return ", ".join(key)


def median(costs: tuple[Cost, ...]) -> Cost:
    return Cost(statistics.median(each.all_nodes_us for each in costs), statistics.median(each.busiest_us for each in costs))


def print_table(key: str, subjects: list[Subject], rounds: int) -> None:
    for subject in subjects:
        subject.warm_up()
    print(f"\n| shard key `{key}` | three nodes: capacity / µs of CPU | nine nodes | capacity, nine against three | CPU of nine against `_id` |")
    print("|---|--:|--:|--:|--:|")
    # The first read and the first write are those by `_id`.
    by_id: dict[bool, Cost] = {}
    for number, operation in enumerate(subjects[0].operations):
        costs = [[subject.measure(subject.operations[number]) for subject in subjects] for _ in range(rounds)]
        three, nine = map(median, zip(*costs, strict=True))
        against_id = nine.all_nodes_us / by_id.setdefault(operation.is_read(), nine).all_nodes_us
        print(f"| {operation.name} | {three} | {nine} | {three.busiest_us / nine.busiest_us:.2f} | {against_id:.2f} |", flush=True)


def main() -> None:
    parser = parser_of("bench/capacity", __doc__)
    parser.add_argument("--clients", type=positive, default=16, help="for each node (default: %(default)s)")
    parser.add_argument("--operations", type=positive, default=600, help="for each node in a round (default: %(default)s)")
    parser.add_argument("--rounds", type=positive, default=3, help="a figure is their median (default: %(default)s)")
    parser.add_argument("--no-reshard", action="store_true", help="only the first table, which earlier releases can run too")
    options = parser.parse_args()
    with contextlib.ExitStack() as stack:
        directories = {nodes: stack.enter_context(tempfile.TemporaryDirectory()) for nodes in SIZES}
        subjects = [Subject(stack.enter_context(deployments.psdb(options, directories[nodes], nodes)), options) for nodes in SIZES]
        print_table("_id", subjects, options.rounds)
        if not options.no_reshard:
            print_table(" or ".join({subject.follow_suggestion() for subject in subjects}), subjects, options.rounds)


if __name__ == "__main__":
    main()
