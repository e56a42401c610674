"""Three nodes get the same orders with a factor of 3 and of 2. Disk and CPU are the sums of all nodes, with the work that writes leave behind.

The two clusters load together, and take updates in turns, so that both meet the same noise.
The balancer is stopped, so that both keep the same shards."""

import argparse
import contextlib
import time
from concurrent.futures import ThreadPoolExecutor

from bench.benchmarks.disks.server import UPDATES
from bench.common import usage
from bench.common.accounts import COLLECTION
from bench.common.clients import Clients
from bench.common.connection import DATABASE
from bench.common.orders import INDEXES, Orders
from bench.common.table import progress
from tests.harness import HOST, Cluster, Processes

from .layout import Figures, ask, await_survival, shard

CLIENTS_OF_A_NODE = 16
TURNS, UPDATES_IN_A_TURN = 4, 40_000
# For the Raft log to remove its files.
REST_S = 30


class Contender:
    def __init__(self, options: argparse.Namespace, processes: Processes, resources: contextlib.ExitStack, factor: int) -> None:
        self.nodes = Cluster(processes, options.psdb, f"f{factor}n", 3, ["--cache-bytes", "256MiB"])
        first = self.nodes[0]
        ask(first, {"psdbReplication": 1, "factor": factor})
        shard(first, f"{DATABASE}.{COLLECTION}")
        await_survival(first)
        ask(first, {"balancerStop": 1})
        self.orders = Orders(resources.enter_context(first.connect())[DATABASE][COLLECTION], options.megabytes)
        self.orders.collection.create_indexes(INDEXES)

    def cpu_s_of_load(self) -> float:
        self.orders.load()
        return self.cpu_s_at_rest()

    def cpu_s_at_rest(self) -> float:
        return usage.cpu_seconds_at_rest([node.process.pid for node in self.nodes])

    def disk_bytes(self, folder: str = ".") -> int:
        return sum(usage.space_bytes(node.data / folder) for node in self.nodes)

    def cpu_s_of_updates(self) -> float:
        before = sum(usage.cpu_seconds(node.process.pid) for node in self.nodes)
        with contextlib.ExitStack() as resources:
            clients = Clients(resources, self.orders, CLIENTS_OF_A_NODE * [(HOST, node.port) for node in self.nodes])
            with clients.running(UPDATES):
                clients.run(operations=UPDATES_IN_A_TURN)
        return self.cpu_s_at_rest() - before


def measure(options: argparse.Namespace, processes: Processes) -> Figures:
    with contextlib.ExitStack() as resources:
        three, two = (Contender(options, processes, resources, factor) for factor in (3, 2))
        progress("the load")
        with ThreadPoolExecutor(2) as threads:
            of_three, of_two = threads.map(Contender.cpu_s_of_load, (three, two))
        time.sleep(REST_S)
        figures = {
            f"disk at rest against three copies ({three.disk_bytes() / 1e9:.1f} GB)": two.disk_bytes() / three.disk_bytes(),
            "the same without the Raft logs": two.disk_bytes("store") / three.disk_bytes("store"),
            f"CPU of the load against three copies ({of_three:.0f} s)": of_two / of_three,
        }
        progress(f"the updates, after {figures}")
        turns = [(three.cpu_s_of_updates(), two.cpu_s_of_updates()) for _ in range(TURNS)]
        of_three, of_two = map(sum, zip(*turns, strict=True))
        three.orders.check_totals()
        two.orders.check_totals()
        return figures | {f"CPU of an update against three copies ({1e6 * of_three / three.orders.increments:.0f} µs)": of_two / of_three}
