"""Clients saturate a small cluster, and then further nodes join with clients of their own. The references are a large cluster that was laid out
by hand, and a small one of another program.

Invariant: the growing cluster gets no command and no setting that concerns its layout."""

import argparse
import contextlib
import math
import statistics
from collections.abc import Iterator

from bench.benchmarks.disks.server import Figures
from bench.common.accounts import Accounts
from bench.common.quotas import quotas
from bench.common.rounds import ratio

from .application import WORKLOADS
from .testbed import Run, Testbed

BEFORE, AFTER = "operations a second before the joins", "operations a second at the end"
BY_HAND, BASELINE = "operations a second, laid out by hand", "operations a second, baseline before the joins"
FAILED = "failed operations"
WORST_S = 30
# After a change, caches and the key directory fill for so long before a window may begin.
RAMP_S = 20
# While nodes leave, the clients ask for this part of what the remaining nodes have served in the large cluster.
SHRINK_LOAD = 0.6
SHRINK_S_MAX = 1800


@contextlib.contextmanager
def running(options: argparse.Namespace, workload: str, name: str, program: str, is_by_hand: bool = False) -> Iterator[Run]:
    small, large = options.nodes
    with quotas(options.control_group, large, options.quota) as groups, contextlib.ExitStack() as resources:
        testbed = Testbed(resources, options, program, name, groups)
        testbed.load(large if is_by_hand else small, WORKLOADS[workload])
        if is_by_hand:
            for namespace in testbed.split_by_hand():
                if Accounts.read_newest in testbed.workload.operation.actions:
                    testbed.place_by_user(namespace)
            testbed.rest()
        with testbed.limited():
            run = Run(testbed)
            yield run
            run.traffic.disconnect()
        testbed.check_totals()


def has_settled(run: Run, since_s: int) -> bool:
    return bool(run.second >= max(run.timeline.unsettled_s, since_s) + RAMP_S + run.testbed.options.window)


def quota_percent(run: Run, window: range) -> float:
    cores = run.cores_since(window.start)
    return float(100 * statistics.mean(cores[node.name] for node in run.testbed.cluster) / (run.testbed.options.quota / 100))


def grow(run: Run) -> Figures:
    testbed, timeline, traffic, options = run.testbed, run.timeline, run.traffic, run.testbed.options
    before = run.work(options.before)
    joining = options.nodes[1] - len(testbed.cluster)
    timeline.mark(f"the cluster grows from {len(testbed.cluster)} to {options.nodes[1]} nodes")
    for _ in range(joining):
        run.connect([testbed.add_node()])
    joined = int(timeline.now())
    after = run.work(options.after, lambda: options.until_settled and testbed.workload.can_scale and has_settled(run, joined))
    figures: Figures = {}
    if testbed.workload.is_steady:
        figures = {
            BEFORE: traffic.throughput(before),
            AFTER: traffic.throughput(after),
            "the end against before": ratio(traffic.throughput(after), traffic.throughput(before)),
            "the worst half minute against before": ratio(traffic.worst_throughput(range(before.stop, after.stop), WORST_S), traffic.throughput(before)),
            "p99 before the joins, ms": traffic.p99_ms(before),
            "p99 at the end, ms": traffic.p99_ms(after),
            "% of the quotas used at the end": quota_percent(run, after),
        }
    return {
        **figures,
        "s from the joins to the end": after.stop - joined,
        "s from the joins to the last change": max(timeline.unsettled_s - joined, 0),
        "shards at the end": sum(map(len, timeline.shards.values())),
        **timeline.changes,
    }


def shrink(run: Run, large_rate: float) -> Figures:
    """The clients leave the nodes first, as an operator would arrange it."""
    admin, (small, large), nodes = run.testbed.client.admin, run.testbed.options.nodes, list(run.testbed.cluster)
    leaving = [node.name for node in nodes[small:]]

    def are_empty() -> bool:
        states = (admin.command("psdbNode", progress=name) for name in leaving)
        return not any(state["replicas"] or state["votesInCatalog"] for state in states)

    run.traffic.disconnect()
    run.connect(nodes[:small])
    run.traffic.rate = run.rate = SHRINK_LOAD * large_rate * small / large
    began = run.timeline.now()
    run.timeline.mark(f"the load falls to {run.rate:,.0f} a second, and all but {small} nodes are drained")
    admin.command("psdbNode", drain=leaving)
    run.work(SHRINK_S_MAX, are_empty)
    seconds = math.inf
    if are_empty():
        for node in nodes[small:]:
            admin.command("psdbNode", remove=node.name)
        seconds = run.timeline.now() - began
        run.timeline.mark("they are removed")
        for node in nodes[small:]:
            node.stop()
    span = range(math.ceil(began), run.work(run.testbed.options.window).stop)
    return {
        "s to drain and remove the nodes": seconds,
        "operations a second that are due meanwhile": run.rate,
        "the worst half minute against the due rate": ratio(run.traffic.worst_throughput(span, WORST_S), run.rate),
        "p99 meanwhile, ms": run.traffic.p99_ms(span),
    }


def incidents(run: Run) -> Figures:
    collections = run.testbed.application.collections
    return {
        FAILED: sum(orders.failures for orders in collections),
        "repeated commands": sum(orders.retries for orders in collections),
        "longest operation, s": run.traffic.longest_s(),
        **run.timeline.suspect_counts(),
    }


def measure(options: argparse.Namespace, workload: str, number: int) -> Figures:
    """One cluster at a time, because even an idle one would take CPU time that the quotas of another need."""
    figures: Figures = {}
    name, can_scale = f"{workload}-{number}", WORKLOADS[workload].can_scale
    if "grown" in options.only:
        with running(options, workload, f"{name}-grown", options.psdb) as run:
            figures |= grow(run)
            figures |= shrink(run, figures[AFTER]) if options.shrink and can_scale else {}
        figures |= incidents(run)
        run.testbed.keep_figures(figures)
    if "by-hand" in options.only and can_scale:
        with running(options, workload, f"{name}-by-hand", options.psdb, is_by_hand=True) as run:
            window = run.work(options.after, lambda: has_settled(run, 0))
            figures |= {BY_HAND: run.traffic.throughput(window), "% of the quotas used by that layout": quota_percent(run, window)}
            figures |= shrink(run, figures[BY_HAND]) if options.shrink and AFTER not in figures else {}
        figures[FAILED] = figures.get(FAILED, 0) + incidents(run)[FAILED]
        run.testbed.keep_figures(figures)
    if "baseline" in options.only and can_scale:
        with running(options, workload, f"{name}-baseline", options.baseline) as run:
            figures[BASELINE] = run.traffic.throughput(run.work(options.before))
        run.testbed.keep_figures(figures)
    for reference, title in ((BY_HAND, "the layout by hand"), (BASELINE, "the baseline")):
        if AFTER in figures and reference in figures:
            figures[f"the end against {title}"] = ratio(figures[AFTER], figures[reference])
    return figures
