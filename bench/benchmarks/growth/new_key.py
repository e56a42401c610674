"""A collection with two shards for each node gets a placement key, without clients or quotas. Work that the copy leaves behind counts.

Invariant: the balancer is stopped, so that no transfer of a primary counts as an election."""

import argparse
import concurrent.futures
import contextlib
import math

from bench.benchmarks.disks.server import Figures
from tests.faults.cluster import all_shards, status

from .application import WORKLOADS
from .testbed import Testbed

ELECTIONS = "elections, without the first of each new shard"
LOOK_S = 2


def groups_and_elections(testbed: Testbed) -> tuple[set[int], float]:
    """Older releases do not count elections."""
    won: float = 0
    for node in testbed.cluster:
        with node.connect() as client:
            won += client.admin.command("serverStatus")["psdb"]["replication"].get("electionsWon", math.nan)
    return {shard["shard"] for shard in all_shards(status(testbed.client))}, won


def measure(options: argparse.Namespace, program: str, name: str) -> Figures:
    # The nodes stop first, which ends the thread's command.
    with concurrent.futures.ThreadPoolExecutor(1) as thread, contextlib.ExitStack() as resources:
        testbed = Testbed(resources, options, program, name)
        testbed.load(options.nodes, WORKLOADS["mix"])
        loaded_cpu = testbed.cpu_seconds()
        (namespace,) = testbed.split_by_hand()
        split_cpu = testbed.rest()
        testbed.client.admin.command("balancerStop")
        earlier_groups, earlier_elections = groups_and_elections(testbed)
        timeline = testbed.begin_timeline()
        cpu = testbed.cpu_seconds()
        copy = thread.submit(testbed.place_by_user, namespace)
        while concurrent.futures.wait([copy], LOOK_S).not_done:
            timeline.look()
        copy.result()
        figures = {"s of CPU for the split before it": split_cpu - loaded_cpu, "s for the new key": timeline.now()}
        timeline.look()
        figures["s of CPU for the new key"] = testbed.rest() - cpu
        timeline.look()
        groups, elections = groups_and_elections(testbed)
        figures |= {ELECTIONS: elections - earlier_elections - len(groups - earlier_groups), **timeline.suspect_counts()}
        testbed.check_totals()
        testbed.keep_figures(figures)
    return figures
