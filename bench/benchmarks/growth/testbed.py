"""A cluster with the application's data, and a run of clients on it.

Invariants: a node has its quota from its first instruction, as in a container. The logs, the timeline and the plot are kept also if a run fails."""

import argparse
import contextlib
import math
import os
import tempfile
import time
from collections.abc import Callable, Iterable
from pathlib import Path

from bench.common import deployments, usage
from bench.common.clusters import SHARDS_OF_A_NODE, SLOW_MS
from bench.common.connection import DATABASE
from bench.common.quotas import Quotas
from bench.common.rounds import machine_seconds
from bench.common.table import progress
from tests.harness import Cluster, Node, Processes

from .application import Application, Workload
from .plot import plot
from .timeline import Timeline
from .traffic import SATURATING, Traffic

LOOK_S = 5


class Testbed:
    def __init__(self, resources: contextlib.ExitStack, options: argparse.Namespace, program: str, name: str, quotas: Quotas | None = None) -> None:
        """It has no nodes yet. `resources` stops them, and removes their data."""
        self.resources, self.options, self.quotas = resources, options, quotas
        self.output: Path = options.output / name
        self.output.mkdir(parents=True, exist_ok=True)
        progress(f"{name}: see {self.output}")
        directory = Path(resources.enter_context(tempfile.TemporaryDirectory(dir=options.directory))).resolve()
        resources.callback(deployments.keep_logs, directory, self.output)
        if quotas:
            program = deployments.launcher(directory, program, 'echo $$ >"$CONTROL_GROUP/cgroup.procs"')
        self.cluster = Cluster(resources.enter_context(Processes(directory, os.environ)), program, count=0)

    def add_node(self) -> Node:
        environment = {"CONTROL_GROUP": str(self.quotas.groups[len(self.cluster)])} if self.quotas else {}
        return self.cluster.add(["--insecure", "--cache-bytes", self.options.cache_mib * usage.MIB], environment)

    def limited(self) -> contextlib.AbstractContextManager[None]:
        return self.quotas.enforced() if self.quotas else contextlib.nullcontext()

    def load(self, nodes: int, workload: Workload) -> None:
        """Starts the nodes, and loads them without their quotas."""
        with self.limited():
            for _ in range(nodes):
                self.add_node()
        self.cluster.await_replicas()
        self.client = self.resources.enter_context(self.cluster[0].connect())
        deployments.refuse_debug_build(self.cluster[0], self.client)
        self.client[DATABASE].command("profile", 0, slowms=SLOW_MS)
        self.workload, self.application = workload, Application(self.client, workload, self.options.documents)
        for orders in self.application.collections:
            orders.load()
        self.rest()

    def cpu_seconds(self) -> float:
        return sum(usage.cpu_seconds(node.process.pid) for node in self.cluster)

    def rest(self) -> float:
        """Returns the CPU time of all nodes at the end of the work that was left."""
        return usage.cpu_seconds_at_rest([node.process.pid for node in self.cluster])

    def split_by_hand(self) -> list[str]:
        """Gives each collection its part, by its load, of two shards for each node. Returns those that it has split."""
        split = []
        for orders, share in zip(self.application.collections, self.application.load_shares, strict=True):
            if (shards := math.ceil(share * SHARDS_OF_A_NODE * len(self.cluster))) > 1:
                self.client.admin.command("psdbReshard", orders.collection.full_name, shards=shards)
                split.append(orders.collection.full_name)
        return split

    def place_by_user(self, namespace: str) -> None:
        self.client.admin.command("psdbReshard", namespace, placementKey="user")

    def begin_timeline(self) -> Timeline:
        timeline = Timeline(self.cluster, self.client, self.resources.enter_context((self.output / "timeline.txt").open("w")))
        self.resources.callback(timeline.copy_logs)
        timeline.look()
        return timeline

    def check_totals(self) -> None:
        for orders in self.application.collections:
            orders.check_totals()

    def keep_figures(self, figures: dict[str, float]) -> None:
        """The table has only medians, and a later failure loses it."""
        (self.output / "figures.txt").write_text("".join(f"{row}: {value:,.2f}\n" for row, value in figures.items()))


class Run:
    """Clients on each node of a loaded testbed. They begin with the first `work`."""

    def __init__(self, testbed: Testbed) -> None:
        self.testbed, self.timeline = testbed, testbed.begin_timeline()
        self.traffic = Traffic(testbed.resources, testbed.application, self.timeline.now)
        self.rate, self.second = SATURATING, 0
        # The time of each look, with the CPU time of the running nodes and of the machine.
        self.clocks: list[tuple[float, dict[str, float]]] = []
        self.read_clocks()
        self.connect(testbed.cluster)
        testbed.resources.callback(self.write_plot)

    def connect(self, nodes: Iterable[Node]) -> None:
        self.traffic.connect([node.port for node in nodes] * self.testbed.options.clients)

    def work(self, seconds: float, has_ended: Callable[[], bool] = lambda: False) -> range:
        """Lets time pass. Returns the seconds of the last window."""
        end, minutes = self.timeline.now() + seconds, self.testbed.workload.minutes
        while self.second < int(end) and not has_ended():
            self.traffic.rate = self.rate if minutes[self.second // 60 % len(minutes)] else 0
            time.sleep(LOOK_S - self.timeline.now() % LOOK_S)
            self.look()
        return range(max(self.second - self.testbed.options.window, 0), self.second)

    def look(self) -> None:
        self.traffic.check()
        span = range(self.second, max(int(self.timeline.now()), self.second + 1))
        self.second = span.stop
        self.read_clocks()
        self.timeline.look()
        while self.traffic.failures:
            self.timeline.note(f"FAILED {self.traffic.failures.popleft()}")
        cores = " ".join(f"{name}={100 * used:.0f}" for name, used in self.cores_since(span.start).items())
        self.timeline.note(f"-- {self.traffic.throughput(span):,.0f} a second, p99 {self.traffic.p99_ms(span):,.0f} ms; % of a core: {cores}")

    def read_clocks(self) -> None:
        nodes = {node.name: usage.cpu_seconds(node.process.pid) for node in self.testbed.cluster if node.is_running()}
        idle, stolen = machine_seconds()
        self.clocks.append((self.timeline.now(), nodes | {"clients": time.process_time(), "idle": idle, "stolen": stolen}))

    def cores_since(self, second: int) -> dict[str, float]:
        """From the look that is nearest to it, until the last."""
        (then, before), (now, after) = min(self.clocks[:-1], key=lambda look: abs(look[0] - second)), self.clocks[-1]
        return {name: (used - before.get(name, 0)) / (now - then) for name, used in after.items()}

    def write_plot(self) -> None:
        (self.testbed.output / "plot.svg").write_text(plot(self.traffic, max(self.second, 1), self.timeline.marks))
