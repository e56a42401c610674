"""Moves the only replica of a collection between two nodes: once without clients, and back beside clients that use half of the CPU.

The clients begin their operations on a schedule, and a latency counts from the scheduled time. So a stall shows in all that it delays."""

import argparse
import contextlib
import os
import select
import shutil
import statistics
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from bench.common import usage
from bench.common.accounts import Operation
from bench.common.clients import POLL_S, Clients, RawClient
from bench.common.deployments import DISK_RESERVE_BYTES, Deployment
from bench.common.table import progress
from tests.harness import Cluster, Node, Processes, Word

from .server import Figures, Server

MIX = Operation("nine reads and an update", [lambda orders, session: orders.read_by_id(session)] * 9 + [lambda orders, session: orders.update_by_id(session)])
CALIBRATIONS, CALIBRATION_S, FIRST_RATE = 4, 2, 1_000.0
# A store begins the last compactions of a load 10 to 20 s after it. They are no cost of the move.
CALM_S = 20


def after(seconds: float) -> Callable[[], bool]:
    end = time.monotonic() + seconds
    return lambda: time.monotonic() > end


def serve(clients: Clients, rate: float, has_ended: Callable[[], bool]) -> tuple[float, float]:
    """Returns the rate that the clients have reached, and their p99 in milliseconds."""
    idle, schedule, latencies = list(clients.by_descriptor.values()), MIX.schedule(), []
    busy: dict[RawClient, float] = {}
    began = due = time.monotonic()
    while (goes_on := not has_ended()) or busy:
        while goes_on and idle and due <= time.monotonic():
            client = idle.pop()
            client.begin(next(schedule)(clients.accounts, client.session))
            busy[client], due = due, due + 1 / rate
        # The timeout of epoll has whole milliseconds.
        select.select([clients.poll], [], [], max(due - time.monotonic(), 0) if goes_on and idle else POLL_S)
        for descriptor, _ in clients.poll.poll(0):
            if (client := clients.by_descriptor[descriptor]).advance():
                latencies.append(time.monotonic() - busy.pop(client))
                idle.append(client)
    return len(latencies) / (time.monotonic() - began), statistics.quantiles(latencies, n=100)[-1] * 1000


def move(server: Server, to: Node) -> float:
    """Returns its seconds."""
    began = time.monotonic()
    with to.connect(socketTimeoutMS=None) as client:
        client.admin.command("moveChunk", server.orders.collection.full_name, find={"_id": 0}, to=to.name)
    return time.monotonic() - began


def alone(server: Server, pids: list[int], to: Node) -> Figures:
    collection = server.orders.collection
    stored = collection.database.command("collStats", collection.name)["totalSize"]
    tables = sum(file.stat().st_size for file in to.data.parent.rglob("*.tables"))
    before, written = [usage.cpu_seconds(pid) for pid in pids], sum(map(usage.written_bytes, pids))
    seconds = move(server, to)
    with ThreadPoolExecutor(len(pids)) as threads:
        sender, receiver = threads.map(lambda pid, cpu: usage.cpu_seconds(pid) - cpu + usage.await_idle(pid), pids, before)
    return {
        "documents and indexes on disk, MB": stored / 1e6,
        "stored, with the change log, MB": tables / 1e6,
        "s for a move": seconds,
        "s of CPU, sender": sender,
        "s of CPU, receiver": receiver,
        "bytes written for a stored byte": (sum(map(usage.written_bytes, pids)) - written) / tables,
    }


def beside_clients(server: Server, pids: list[int], source: Node, to: Node) -> Figures:
    def cpu_seconds() -> float:
        return time.process_time() + sum(map(usage.cpu_seconds, pids))

    with contextlib.ExitStack() as resources, ThreadPoolExecutor(1) as thread:
        clients = Clients(resources, server.orders, [(server.address[0], source.port)] * server.options.clients)
        rate, cores = FIRST_RATE, len(os.sched_getaffinity(0))
        for _ in range(CALIBRATIONS):
            before = cpu_seconds()
            reached, _ = serve(clients, rate, after(CALIBRATION_S))
            rate = reached * CALIBRATION_S * cores / 2 / (cpu_seconds() - before)
        before = cpu_seconds()
        usual_rate, usual_p99 = serve(clients, rate, after(server.options.seconds))
        share = (cpu_seconds() - before) / server.options.seconds / cores
        moving = thread.submit(move, server, to)
        moving_rate, moving_p99 = serve(clients, rate, moving.done)
        return {
            "share of the CPU that clients use, with their own": share,
            "s for a move beside clients": moving.result(),
            "clients' operations a second, usually": usual_rate,
            "clients' operations a second, during the move": moving_rate,
            "clients' p99, usually, ms": usual_p99,
            "clients' p99, during the move, ms": moving_p99,
        }


def moves_of(options: argparse.Namespace, psdb: str, directory: Path, has_clients: bool) -> Figures:
    directory.mkdir()
    words: list[Word] = ["--insecure", "--disk-reserve-bytes", DISK_RESERVE_BYTES, "--cache-bytes", options.cache_mib * usage.MIB]
    with Processes(directory, os.environ) as processes:
        cluster = Cluster(processes, psdb, options=words)
        with cluster[0].connect() as client:
            client.admin.command("psdbReplication", factor=1)
            client.admin.command("balancerStop")
            server = Server(options, Deployment(list(cluster), client))
            server.load()
            cluster.add(words)
            client.admin.command("fsync")
            time.sleep(CALM_S)
            server.settle()
            pids = [node.process.pid for node in cluster]
            progress("without clients")
            figures = alone(server, pids, cluster[1])
            if has_clients:
                progress("beside clients")
                figures |= beside_clients(server, pids, cluster[1], cluster[0])
            server.orders.check_totals()
    shutil.rmtree(directory)
    return figures


def measure(options: argparse.Namespace, _is_psdb: bool, directory: Path) -> Figures:
    figures = moves_of(options, options.psdb, directory / "nodes", has_clients=True)
    if options.baseline:
        progress("the baseline")
        older = moves_of(options, options.baseline, directory / "nodes", has_clients=False)
        cpu, older_cpu = (each["s of CPU, sender"] + each["s of CPU, receiver"] for each in (figures, older))
        figures |= {f"baseline: {name}": value for name, value in older.items()}
        figures["CPU of both nodes, against the baseline"] = cpu / older_cpu
    return figures
