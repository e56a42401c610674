"""The parts of bench/run networks about nodes that are busy: far too many clients, and a long time without a fault."""

import contextlib
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from tests.faults.cluster import primaries, status
from tests.harness import Processes

from .accounts import COLLECTION, NAMESPACE, OPERATIONS, Accounts
from .clients import Clients
from .clusters import NO_KEY, Psdb
from .connection import DATABASE
from .quotas import Quotas, quotas

NODES = 3
DOCUMENTS = 20_000
QUOTA_PERCENT = 15
CALM_QUOTA_PERCENT = 8
CLIENTS_OF_A_NODE = (4, 16, 48, 160, 480)
MEASURED_S = 4


@contextlib.contextmanager
def limited(program: str, percent: int = QUOTA_PERCENT, nodes: int = NODES, documents: int = DOCUMENTS) -> Iterator[tuple[Psdb, Accounts, Quotas]]:
    with quotas(None, nodes, percent) as groups, tempfile.TemporaryDirectory() as directory, Processes(Path(directory)) as processes:
        cluster = Psdb(processes, program, nodes)
        with cluster.client:
            for node, pids in enumerate(cluster.pids):
                groups.assign(node, pids)
            cluster.shard(NO_KEY)
            accounts = Accounts(cluster.client[DATABASE][COLLECTION], documents, is_zipf=False, has_global_indexes=True)
            accounts.load()
            cluster.settle()
            yield cluster, accounts, groups
            accounts.check_totals()


@contextlib.contextmanager
def working(cluster: Psdb, accounts: Accounts, operation: str, count: int) -> Iterator[Clients]:
    """So many clients for each node."""
    addresses = [(host, int(port)) for host, _, port in (router.address.rpartition(":") for router in cluster.routers)]
    with contextlib.ExitStack() as resources:
        clients = Clients(resources, accounts, addresses * count)
        with clients.running(OPERATIONS[operation]):
            yield clients


def overload(program: str) -> None:
    print("| operations a second, by clients of each node | " + " | ".join(map(str, CLIENTS_OF_A_NODE)) + " |")
    print("|---|" + "--:|" * len(CLIENTS_OF_A_NODE))
    with limited(program) as (cluster, accounts, groups):
        for operation in ("read-id", "update-id", "transaction", "mix"):
            rates = []
            for count in CLIENTS_OF_A_NODE:
                with working(cluster, accounts, operation, count) as clients, groups.enforced():
                    clients.run(seconds=2)
                    rates.append(clients.run(seconds=MEASURED_S) / MEASURED_S)
            print(f"| {OPERATIONS[operation].title} | " + " | ".join(f"{rate:,.0f}" for rate in rates) + " |", flush=True)


def calm(program: str, minutes: int, fsync_delay_us: int) -> None:
    with limited(program, CALM_QUOTA_PERCENT) as (cluster, accounts, groups):
        for node in cluster.cluster if fsync_delay_us else []:
            node.stop()
            node.options += ["--fsync-delay-us", fsync_delay_us]
            groups.assign(cluster.routers.index(node), [node.start().process.pid])
        cluster.settle()
        slow: set[str] = set()
        with working(cluster, accounts, "mix", 16) as clients, groups.enforced():
            # The balancer first adapts to the workload.
            clients.run(seconds=60)
            done, changes, known, end = 0, 0, primaries(status(cluster.client), NAMESPACE), time.monotonic() + 60 * minutes
            while time.monotonic() < end:
                done += clients.run(seconds=5)
                slow |= {node["name"] for node in cluster.client.admin.command("psdbHealth")["nodes"] if node["slow"]}
                before, known = known, primaries(status(cluster.client), NAMESPACE)
                changes += sum(before.get(shard) != primary for shard, primary in known.items())
        print(f"{done:,} operations in {minutes} minutes. Nodes called slow: {len(slow)}. Changes of primaries: {changes}.")
