"""Either program with an empty collection of orders, and clients on it. The collection stays one shard."""

import argparse
import contextlib
import itertools
from collections.abc import Iterator
from pathlib import Path

from bench.common import deployments, usage
from bench.common.accounts import COLLECTION, Operation
from bench.common.clients import Clients
from bench.common.connection import DATABASE
from bench.common.orders import INDEXES, Orders
from tests.harness import HOST

# By the names of their rows.
Figures = dict[str, float]

READS = Operation("reads by `_id`", [lambda orders, session: orders.read_by_id(session)])
NEWEST = Operation("reads of a user's newest ten", [lambda orders, session: orders.read_newest(session)])
UPDATES = Operation("updates by `_id`", [lambda orders, session: orders.update_by_id(session)])
# Updates are last, because they leave work behind.
OPERATIONS = (READS, NEWEST, UPDATES)


class Server:
    def __init__(self, options: argparse.Namespace, deployment: deployments.Deployment) -> None:
        self.options, self.client, self.pid = options, deployment.client, deployment.pids[0]
        self.address, self.is_psdb = (HOST, deployment.servers[0].port), deployment.has_shards
        self.deployment = deployment
        self.orders = Orders(self.client[DATABASE][COLLECTION], options.megabytes)

    def load(self) -> None:
        """MongoDB gets its indexes afterwards: scattered inserts into B-trees beyond its cache would take most of the run."""
        if self.is_psdb:
            self.orders.collection.create_indexes(INDEXES)
        self.orders.load()
        if not self.is_psdb:
            self.orders.collection.create_indexes(INDEXES)

    def settle(self) -> float:
        """Returns the server's seconds of CPU at the end of the work that writes have left."""
        self.client.admin.command("fsync")
        return usage.cpu_seconds(self.pid) + usage.await_idle(self.pid)

    @contextlib.contextmanager
    def serving(self, operation: Operation) -> Iterator[Clients]:
        addresses = [(HOST, server.port) for server in self.deployment.servers] if self.is_psdb else [self.address]
        with contextlib.ExitStack() as resources:
            clients = Clients(resources, self.orders, list(itertools.islice(itertools.cycle(addresses), self.options.clients)))
            with clients.running(operation):
                yield clients


@contextlib.contextmanager
def running(options: argparse.Namespace, is_psdb: bool, directory: Path, preamble: str, nodes: int = 1) -> Iterator[Server]:
    """`preamble` is a command of the shell that then becomes the server. So it applies from the first instruction, and to no client."""
    launcher = deployments.launcher(directory, options.psdb if is_psdb else options.mongod, preamble)
    programs = argparse.Namespace(psdb=launcher, mongod=launcher)
    start = deployments.psdb if is_psdb else deployments.mongodb
    with start(programs, str(directory), nodes, options.cache_mib * usage.MIB) as deployment:
        if is_psdb:
            deployment.client.admin.command("balancerStop")
        yield Server(options, deployment)
