"""Measures `psdb backup` on one node, beside `mongodump --gzip` and `mongorestore` with a MongoDB replica set of one member. Both get the
same orders of about 1 KB with three indexes. Needs Linux."""

import argparse
import dataclasses
import json
import os
import random
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

import bson
from bson.raw_bson import RawBSONDocument
from pymongo import IndexModel

from bench.common import deployments
from bench.common.options import parser_of
from bench.common.servers import Start, running
from bench.common.table import Table

DOCUMENTS_IN_BATCH = 5_000
INDEXES = [IndexModel("customer"), IndexModel([("status", 1), ("placed", -1)]), IndexModel("mail")]
CLIENT_SECONDS = 6


@dataclasses.dataclass
class Cost:
    seconds: float
    command_cpu_s: float
    server_cpu_s: float
    peak_mib: float

    def cells(self) -> list[str]:
        return [f"{self.seconds:.1f} s", f"{self.command_cpu_s:.1f} s", f"{self.server_cpu_s:.1f} s", f"{self.peak_mib:.0f} MiB"]


def orders(megabytes: int) -> Iterator[list[RawBSONDocument]]:
    """Encoding is the slow part, so each order is its own fields followed by one of many encoded bodies."""
    chance = random.Random(1)
    words = [chance.randbytes(chance.randrange(2, 5)).hex() for _ in range(5_000)]
    items = [{"sku": chance.randrange(10**6), "name": " ".join(chance.choices(words, k=4)), "price": chance.random()} for _ in range(5_000)]
    bodies = [bson.encode({"items": chance.choices(items, k=4), "note": " ".join(chance.choices(words, k=85))})[4:] for _ in range(50_000)]
    for first in range(0, megabytes * 1_000, DOCUMENTS_IN_BATCH):
        batch = []
        for number in range(first, first + DOCUMENTS_IN_BATCH):
            own = {"customer": chance.randrange(100_000), "status": number % 5, "placed": number, "mail": chance.randbytes(8).hex()}
            fields = bson.encode({"_id": number, **own})[4:-1] + chance.choice(bodies)
            batch.append(RawBSONDocument((len(fields) + 4).to_bytes(4, "little") + fields))
        yield batch


def await_quiet(servers: deployments.Deployment) -> None:
    """Compactions and checkpoints of the load must not count."""
    while True:
        before = servers.cpu_us()
        time.sleep(2)
        if servers.cpu_us() - before < 200_000:
            return


def measure(servers: deployments.Deployment, words: list[str]) -> Cost:
    before, began, peak_kib = servers.cpu_us(), time.monotonic(), 0
    with tempfile.TemporaryFile() as output:
        process = subprocess.Popen(words, stdout=output, stderr=output)
        # The peak that wait4 reports includes this process's own from before the exec.
        while (ended := os.wait4(process.pid, os.WNOHANG))[0] == 0:
            lines = Path(f"/proc/{process.pid}/status").read_text().splitlines()
            peak_kib = next((int(line.split()[1]) for line in lines if line.startswith("VmHWM:")), peak_kib)
            time.sleep(0.05)
        process.returncode = os.waitstatus_to_exitcode(ended[1])
        if process.returncode != 0:
            output.seek(0)
            sys.exit(f"{words[0]} has failed: {output.read().decode()[-2_000:]}")
    return Cost(time.monotonic() - began, ended[2].ru_utime + ended[2].ru_stime, (servers.cpu_us() - before) / 1e6, peak_kib / 1024)


def client_rate(options: argparse.Namespace, servers: deployments.Deployment) -> float:
    words = [options.psdb, "bench", "--uri", servers.uri, "--json", "--workload", "A", "--documents", "10000", "--clients", "16"]
    report = json.loads(subprocess.check_output([*words, "--seconds", str(CLIENT_SECONDS), "--warm-up", "1"], stderr=subprocess.DEVNULL))
    return float(sum(row["per_second"] for row in report["operations"]))


def kept_shares(options: argparse.Namespace, servers: deployments.Deployment, table: Table) -> None:
    """Clients that keep the cores busy, alone and beside a backup."""
    for extra in ([], ["--max-rate", "20"]):
        alone = client_rate(options, servers)
        with tempfile.TemporaryDirectory() as folder:
            backup = subprocess.Popen([options.psdb, "backup", "create", folder, "--uri", servers.uri, *extra], stderr=subprocess.DEVNULL, stdout=subprocess.DEVNULL)
            beside, has_lasted = client_rate(options, servers), backup.poll() is None
            backup.terminate()
            backup.wait()
        table.add(" ".join(["create", *extra]), f"{alone:,.0f}", f"{beside / alone:.0%}" if has_lasted else "the backup ended too soon")


def compare(options: argparse.Namespace, start: Start, megabytes: int, costs: Table, clients: Table) -> None:
    with tempfile.TemporaryDirectory() as folder:
        is_psdb = start is deployments.psdb
        save = [options.psdb, "backup", "create", folder] if is_psdb else [str(options.tools / "mongodump"), "--gzip", "--db", "shop", "--out", folder]
        load = [options.psdb, "backup", "restore", folder] if is_psdb else [str(options.tools / "mongorestore"), "--gzip", "--dir", folder]
        with running(start, options, 1) as servers:
            for batch in orders(megabytes):
                servers.client.shop.orders.insert_many(batch, ordered=False)
            # Their definitions are all that a backup has of indexes.
            servers.client.shop.orders.create_indexes(INDEXES)
            await_quiet(servers)
            cost, count = measure(servers, [*save, "--uri", servers.uri]), servers.client.shop.orders.estimated_document_count()
            size = sum(path.stat().st_size for path in Path(folder).rglob("*") if path.is_file())
            costs.add(f"{megabytes:,} MB, {'psdb backup create' if is_psdb else 'mongodump --gzip'}", *cost.cells(), f"{size / 1e6:,.0f} MB")
            if is_psdb and megabytes == max(options.megabytes):
                kept_shares(options, servers, clients)
        with running(start, options, 1) as servers:
            cost, restored = measure(servers, [*load, "--uri", servers.uri]), servers.client.shop.orders
            if (restored.estimated_document_count(), len(restored.index_information())) != (count, len(INDEXES) + 1):
                sys.exit(f"the restore into {servers.version} is not complete")
            costs.add(f"{megabytes:,} MB, {'psdb backup restore' if is_psdb else 'mongorestore --gzip'}", *cost.cells(), "")


def main() -> None:
    parser = parser_of("backup", __doc__)
    parser.add_argument("--mongod", help=f"without it, only PSDB is measured; to get one: {deployments.INSTALL_MONGODB}")
    parser.add_argument("--tools", type=Path, default=Path("/usr/bin"), help="the folder with mongodump and mongorestore (default: %(default)s)")
    parser.add_argument("--megabytes", type=int, nargs="+", default=[300, 3_000], help="the sizes of the data (default: %(default)s)")
    options = parser.parse_args()
    costs = Table("Backup and restore", "One run each.", ["", "time", "CPU of the command", "CPU of the server", "its peak memory", "files"])
    clients = Table("Clients", "YCSB A with 16 clients.", ["during", "operations per second before", "kept"])
    for megabytes in options.megabytes:
        for start in (deployments.psdb, deployments.mongodb) if options.mongod else (deployments.psdb,):
            compare(options, start, megabytes, costs, clients)
    print(costs.markdown(), clients.markdown(), sep="\n\n")


if __name__ == "__main__":
    main()
