"""Measures one operation on one cluster under its quotas, and prints the tables of bench/run capacity."""

import math
import os
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from .accounts import Operation
from .clients import Clients
from .clusters import ShardedCluster
from .quotas import Quotas

# Before replies count, the queues fill under the quotas: for the least time, and then for one more operation of each client.
RAMP_S_MIN, RAMP_S_MAX = 0.5, 10


@dataclass(frozen=True)
class Round:
    rate: float
    # The part of its quota that each node used.
    shares: list[float]
    # CPU time for each second.
    node_cores: float
    client_cores: float
    idle_cores: float
    stolen_cores: float
    retries: int
    nodes_with_primaries: int
    has_resharded: bool


# The rounds of each operation, by its title.
Results = Mapping[str, Sequence[Round]]


def machine_seconds() -> list[float]:
    """The idle and the stolen time of all cores."""
    _, _, _, _, idle, waiting, _, _, stolen, *_ = Path("/proc/stat").read_text().split()
    return [ticks / os.sysconf("SC_CLK_TCK") for ticks in (int(idle) + int(waiting), int(stolen))]


def measure(cluster: ShardedCluster, quotas: Quotas, clients: Clients, operation: Operation, seconds: float, operations: float) -> Round:
    """Counts until one of the two limits is reached."""

    def clocks() -> list[float]:
        return [time.monotonic(), time.process_time(), *machine_seconds(), *cluster.cpu_seconds()]

    cluster.settle()
    with clients.running(operation):
        # What the first use builds, such as connections and the key directory, is built without the quotas.
        clients.run(RAMP_S_MAX, len(clients))
        with quotas.enforced():
            clients.run(RAMP_S_MIN)
            clients.run(RAMP_S_MAX, len(clients))
            before, retries_before = clocks(), clients.accounts.retries
            completed = clients.run(seconds, operations)
            elapsed, *used = (now - then for now, then in zip(clocks(), before, strict=True))
            retries = clients.accounts.retries - retries_before
    client, idle, stolen, *nodes = (each / elapsed for each in used)
    shares = [each / quotas.cores for each in nodes]
    return Round(completed / elapsed, shares, sum(nodes), client, idle, stolen, retries, cluster.nodes_with_primaries(), cluster.has_resharded())


def median(rounds: Sequence[Round]) -> Round:
    """Of an even number, the lower one."""
    return sorted(rounds, key=lambda each: each.rate)[(len(rounds) - 1) // 2]


def ratio(above: float, below: float) -> float:
    return above / below if below else math.nan


def print_table(head: Sequence[str], rows: Sequence[Sequence[str]]) -> None:
    print(f"\n| {' | '.join(head)} |\n|---|{'--:|' * (len(head) - 1)}")
    for row in rows:
        print(f"| {' | '.join(row)} |", flush=True)


def print_cluster(name: str, results: Results) -> None:
    """The median round of each operation. A star marks a round before or during which the shards changed."""
    head = [name, "operations a second", "all rounds", "µs of CPU", "% of each node's quota", "% of a core: clients / idle / stolen"]
    rows = []
    for title, rounds in results.items():
        middle = median(rounds)
        rows.append([
            title,
            f"{middle.rate:,.0f}",
            " / ".join(f"{each.rate:,.0f}{'*' * each.has_resharded}" for each in rounds),
            f"{ratio(middle.node_cores * 1e6, middle.rate):,.0f}",
            " ".join(f"{100 * share:.0f}" for share in middle.shares),
            " / ".join(f"{100 * cores:.0f}" for cores in (middle.client_cores, middle.idle_cores, middle.stolen_cores)),
            str(middle.retries),
            str(middle.nodes_with_primaries),
        ])
    print_table([*head, "retries", "nodes with primaries"], rows)


def print_summary(name: str, by_nodes: Mapping[int, Results], others: Mapping[str, Mapping[int, Results]]) -> None:
    """The rates of one program and key, their gains over the first number of nodes, and their ratios to the rates of `others`."""
    first, *larger = by_nodes
    sizes = " / ".join(map(str, by_nodes))
    head = [name, f"operations a second, {sizes} nodes", "% of the quotas", *(f"gain, {nodes} against {first}" for nodes in larger)]
    rows = []
    for title in by_nodes[first]:
        medians = {nodes: median(results[title]) for nodes, results in by_nodes.items()}
        rows.append([
            title,
            " / ".join(f"{each.rate:,.0f}" for each in medians.values()),
            " / ".join(f"{100 * sum(each.shares) / nodes:.0f}" for nodes, each in medians.items()),
            *(f"{ratio(medians[nodes].rate, medians[first].rate):.2f}" for nodes in larger),
            *(
                " / ".join(f"{ratio(each.rate, median(other[nodes][title]).rate):.2f}" for nodes, each in medians.items())
                for other in others.values()
            ),
        ])
    print_table([*head, *(f"against {other}" for other in others)], rows)
