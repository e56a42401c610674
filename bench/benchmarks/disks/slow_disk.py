"""Rates and latencies while each read of a data file waits, as on a cloud's disk. The load and the final check do not wait."""

import argparse
import contextlib
import itertools
import statistics
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from bench.common.accounts import FIND_BY_ID, Session
from bench.common.connection import Connection
from bench.common.table import progress

from .delay import Delay
from .server import OPERATIONS, Figures, Server, running

# So few that they stay cached even if each read takes a second.
CACHED_KEYS = range(4)
PAUSE_S = 0.01


@contextlib.contextmanager
def reading_cached(server: Server) -> Iterator[list[float]]:
    """One more client. The list gets the milliseconds of its reads, and of one more when the block ends."""
    connection, session, ended = Connection(server.address), Session(), threading.Event()
    times: list[float] = []

    def read() -> None:
        for key in itertools.cycle(CACHED_KEYS):
            is_last = ended.wait(PAUSE_S)
            began = time.monotonic()
            connection.socket.sendall(FIND_BY_ID % server.orders.values(session, key))
            reply = connection.receive()
            times.append((time.monotonic() - began) * 1000)
            server.orders.check_reply(reply, [key])
            if is_last:
                return

    with connection.socket, ThreadPoolExecutor(1) as thread:
        reader = thread.submit(read)
        try:
            yield times
        finally:
            ended.set()
        reader.result()


def elections(server: Server) -> int:
    """Since the servers started."""
    if not server.is_psdb:
        return int(server.client.admin.command("replSetGetStatus")["term"])
    won = 0
    for node in server.deployment.servers:
        with node.connect() as client:
            won += client.admin.command("serverStatus")["psdb"]["replication"]["electionsWon"]
    return won


def measure(options: argparse.Namespace, is_psdb: bool, directory: Path) -> Figures:
    delay, figures = Delay(directory), {}
    with running(options, is_psdb, directory, delay.preamble, options.nodes) as server:
        server.load()
        server.deployment.await_replicas()
        server.settle()
        earlier_elections = elections(server) if options.nodes > 1 else None
        for operation in OPERATIONS:
            progress(operation.title)
            # Without the delay, so that a slower server does not also begin with a colder cache.
            with server.serving(operation) as clients:
                clients.run(seconds=options.warm_up)
            with delay.enforced(server.deployment.pids, options.delay_us), server.serving(operation) as clients, reading_cached(server) as times:
                # The queues fill.
                clients.run(operations=2 * len(clients))
                times.clear()
                began, reads = time.monotonic(), delay.reads()
                done = clients.run(seconds=options.seconds) or clients.run(operations=1)
                figures[f"{operation.title} a second"] = done / (time.monotonic() - began)
                figures[f"{operation.title}: delayed reads for each"] = (delay.reads() - reads) / done
            figures[f"{operation.title}: a cached read beside them, median, ms"] = statistics.median(times)
        if earlier_elections is not None:
            figures["elections"] = elections(server) - earlier_elections
        server.orders.check_totals()
    return figures
