"""Measures transactions on PSDB and on a MongoDB replica set, each with one node and with three, and prints one table.

Every write is acknowledged after an fsync on a majority of the nodes. CPU is the sum of all server processes. Operations that
are compared with each other take turns, so that other load on the machine affects them equally. Needs Linux.
"""

import functools
import itertools
import json
import os
import statistics
import subprocess
import sys
import tempfile
import time

import bson
from bson.raw_bson import RawBSONDocument
from pymongo import UpdateOne

from bench.common.deployments import INSTALL_MONGODB, mongodb, psdb
from bench.common.options import parser_of

CLIENTS = 16
# The number of accounts, for low and for high contention.
ACCOUNTS = (10_000, 20)
TURNS = 11
COMMITS_PER_TURN = 50
SHARDS = 12
UNIQUE_SHARDS = (1, 12, 48)
INSERT_TURNS = 5
# The documents in one batch of inserts, and the batches in one turn.
INSERT_BATCHES = {100: 30, 1_000: 10, 5_000: 3, 20_000: 1}
# Time for the work that follows a reply, such as applying entries on secondaries.
SETTLE_S = 0.02
INSERT_SETTLE_S = 0.3


def transfers(options, servers):
    for accounts in ACCOUNTS:
        words = [options.psdb, "bench", "--workload", "transfer", "--uri", servers.uri, "--json"]
        words += ["--namespace", f"bench.accounts{accounts}", "--documents", str(accounts), "--clients", str(CLIENTS)]
        words += ["--seconds", str(options.seconds), "--warm-up", "1"]
        report = json.loads(subprocess.check_output(words))
        if report["errors"]:
            raise RuntimeError(f"transfers have failed: {report['error_messages']}")
        (row,) = report["operations"]
        yield f"{accounts:,} accounts: transfers per second", f"{row['per_second']:,.0f}"
        yield f"{accounts:,} accounts: conflicts per transfer", f"{report['conflicts'] / row['count']:.2f}"
        yield f"{accounts:,} accounts: p50 / p99", f"{row['p50_us'] / 1000:.1f} / {row['p99_us'] / 1000:.1f} ms"


def measure(servers, actions, settle_s=SETTLE_S):
    """Runs the actions in sequence. Returns their median latency and their mean CPU time, in microseconds."""
    time.sleep(SETTLE_S)
    latencies, before = [], servers.cpu_us()
    for action in actions:
        began = time.perf_counter()
        action()
        latencies.append((time.perf_counter() - began) * 1e6)
    time.sleep(settle_s)
    return statistics.median(latencies), (servers.cpu_us() - before) / len(latencies)


def increment(key):
    return UpdateOne({"_id": key}, {"$inc": {"n": 1}})


def plain_writes(collection):
    """Retryable writes of two documents each."""
    batches = [[increment(2 * pair), increment(2 * pair + 1)] for pair in range(COMMITS_PER_TURN)]
    return [lambda batch=batch: collection.bulk_write(batch) for batch in batches]


def open_transactions(sessions, first, second):
    """Writes the same documents in transactions, and returns their commits."""
    for pair, session in enumerate(sessions):
        session.start_transaction()
        first.bulk_write([increment(2 * pair)], session=session)
        second.bulk_write([increment(2 * pair + 1)], session=session)
    return [session.commit_transaction for session in sessions]


def commits(_options, servers):
    first, second = servers.client.bench.first, servers.client.bench.second
    for collection in (first, second):
        collection.insert_many({"_id": key, "n": 0, "text": os.urandom(500).hex()} for key in range(2 * COMMITS_PER_TURN))
    servers.await_replicas()
    sessions = [servers.client.start_session() for _ in range(COMMITS_PER_TURN)]
    kinds = {"plain write": lambda: plain_writes(first), "commit, one shard": lambda: open_transactions(sessions, first, first)}
    if servers.has_shards:
        kinds["commit, two shards"] = lambda: open_transactions(sessions, first, second)
    turns = [{kind: measure(servers, prepare()) for kind, prepare in kinds.items()} for _ in range(TURNS)]
    for position, quantity in enumerate(("latency", "CPU")):
        medians = {kind: statistics.median(turn[kind][position] for turn in turns) for kind in kinds}
        for kind, median in medians.items():
            change = "" if kind == "plain write" else f" ({median / medians['plain write'] - 1:+.0%})"
            yield f"{kind}: {quantity}", f"{median:,.0f} µs{change}"


def measure_inserts(servers, collection, ordered, size, keys):
    """Returns the documents per second, and the CPU time per document in microseconds."""

    def batch():
        # The documents are encoded beforehand, to keep the client's share of the time small.
        documents = ({"_id": key, "text": os.urandom(40).hex()} for key in itertools.islice(keys, size))
        return [RawBSONDocument(bson.encode(document)) for document in documents]

    actions = [functools.partial(collection.insert_many, batch(), ordered=ordered) for _ in range(INSERT_BATCHES[size])]
    latency_us, cpu_us = measure(servers, actions, INSERT_SETTLE_S)
    return size / latency_us * 1e6, cpu_us / size


def inserts(_options, servers):
    kinds = {"one shard": (servers.client.bench.create_collection("unsharded"), True)}
    if servers.has_shards:
        for name, ordered in (("ordered", True), ("unordered", False)):
            servers.client.admin.command("shardCollection", f"bench.{name}", key={"_id": "hashed"}, numInitialChunks=SHARDS)
            kinds[f"{SHARDS} shards, {name}"] = (servers.client.bench[name], ordered)
    servers.await_replicas()
    keys = itertools.count()
    for size in INSERT_BATCHES:
        turns = [[measure_inserts(servers, *kind, size, keys) for kind in kinds.values()] for _ in range(INSERT_TURNS)]
        medians = [tuple(map(statistics.median, zip(*column))) for column in zip(*turns)]
        for position, (kind, (rate, cpu_us)) in enumerate(zip(kinds, medians)):
            share = f" ({rate / medians[0][0]:.0%})" if position else ""
            yield f"batches of {size:,}, {kind}: per second / CPU", f"{rate:,.0f}{share} / {cpu_us:.1f} µs"


def unique_inserts(_options, servers):
    if not servers.has_shards:
        return
    collections = {shards: servers.client.bench[f"unique{shards}"] for shards in UNIQUE_SHARDS}
    for shards, collection in collections.items():
        servers.client.admin.command("shardCollection", collection.full_name, key={"_id": "hashed"}, numInitialChunks=shards)
        collection.create_index("mail", unique=True)
    servers.await_replicas()

    def turn(collection):
        return measure(servers, [lambda: collection.insert_one({"mail": os.urandom(12).hex()})] * COMMITS_PER_TURN)

    turns = [list(map(turn, collections.values())) for _ in range(TURNS)]
    for shards, column in zip(collections, zip(*turns)):
        latency_us, cpu_us = map(statistics.median, zip(*column))
        yield f"unique insert, shards: {shards}, latency / CPU", f"{latency_us:,.0f} / {cpu_us:,.0f} µs"


PARTS = {"commits": commits, "inserts": inserts, "transfers": transfers, "unique": unique_inserts}


def show(columns):
    """Prints a table in Markdown. The first column has all rows."""
    rows = [[name, *(column.get(name, "") for column in columns)] for name in columns[0]]
    widths = [max(map(len, cells)) for cells in zip(*rows)]
    rows.insert(1, ["-" * width for width in widths])
    for row in rows:
        print("| " + " | ".join(cell.ljust(width) for cell, width in zip(row, widths)) + " |")


def main():
    arguments = parser_of("transactions", __doc__)
    arguments.add_argument("--mongod", help=f"without it, only PSDB is measured; to get one: {INSTALL_MONGODB}")
    arguments.add_argument("--only", choices=PARTS, action="append")
    arguments.add_argument("--seconds", type=int, default=6, help="duration of each run of transfers")
    options = arguments.parse_args()
    starts = (psdb, mongodb) if options.mongod else (psdb,)
    # Only a running server says how it was built. Start both before anything is measured.
    for start in reversed(starts):
        with tempfile.TemporaryDirectory() as directory, start(options, directory, 1):
            pass
    columns = []
    for nodes in (1, 3):
        for start in starts:
            with tempfile.TemporaryDirectory() as directory, start(options, directory, nodes) as servers:
                print(f"measuring {servers.version}, nodes: {nodes}", file=sys.stderr)
                column = {"server": servers.version, "nodes": str(nodes), "durability": f"fsync on {nodes // 2 + 1} of {nodes}"}
                for part in options.only or PARTS:
                    column.update(PARTS[part](options, servers))
                columns.append(column)
    show(columns)


if __name__ == "__main__":
    main()
