"""Runs the ordinary queries of a web shop on PSDB and on MongoDB, compares their answers, and prints the servers' CPU time for each.
Exits with 1 if an answer differs or a query fails. Needs Linux."""

import argparse
import contextlib
import dataclasses
import fcntl
import json
import shutil
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import TypeVar

from bench.common.deployments import INSTALL_MONGODB
from bench.common.options import parser_of

from . import data, vectors, workload, writes
from .answers import ANY_ORDER, Document, Rules
from .load import loaded
from .measure import Outcome, Result, measure
from .report import Row, Table, compare
from .saved import SavedResults
from .servers import Server, Setup

MANY_SHARDS = 100
Named = TypeVar("Named", workload.Query, writes.Write)


def parse_options() -> argparse.Namespace:
    parser = parser_of("queries", __doc__)
    parser.add_argument("--mongod", default="mongod", help=f"default: the one in PATH; to get one: {INSTALL_MONGODB}")
    parser.add_argument("--no-mongodb", action="store_true", help="start only PSDB, and compare with the results saved in --directory")
    parser.add_argument("--directory", type=Path, help="keeps the servers' data and MongoDB's results for later runs")
    parser.add_argument("--orders", type=int, default=data.DEFAULT_ORDERS, help="scales all collections (default: %(default)s)")
    parser.add_argument("--shards", type=int, default=1, help="of each collection of PSDB (default: %(default)s)")
    parser.add_argument("--many-shards", action="store_true", help=f"also compare two queries with {MANY_SHARDS} shards and with one")
    parser.add_argument("--only", metavar="WORD", action="append", help="only the rows whose name contains it; may be repeated")
    parser.add_argument("--seconds", type=float, default=1, help="for each query and server (default: %(default)s)")
    parser.add_argument("--json", metavar="FILE", type=Path, help="also write the results to this file")
    options = parser.parse_args()
    if options.orders < data.MIN_ORDERS:
        parser.error(f"--orders must be at least {data.MIN_ORDERS}")
    if options.shards < 1 or options.seconds <= 0:
        parser.error("--shards and --seconds must be positive")
    if not (options.no_mongodb or shutil.which(options.mongod)):
        parser.error(f"cannot run {options.mongod}; give --mongod or --no-mongodb")
    return options


@contextlib.contextmanager
def data_directory(kept: Path | None, orders: int) -> Iterator[Path]:
    with contextlib.nullcontext(kept) if kept else tempfile.TemporaryDirectory() as root:
        directory = Path(root).resolve() / f"orders-{orders}-{data.fingerprint()}"
        directory.mkdir(parents=True, exist_ok=True)
        with (directory / "lock").open("w") as lock:
            try:
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                sys.exit(f"Another run uses {directory}. Wait for it, or give another --directory.")
            yield directory


def add(table: Table, row: Row) -> None:
    table.rows.append(row)
    print(" | ".join(row.cells()), file=sys.stderr)


class Run:
    def __init__(self, options: argparse.Namespace, directory: Path) -> None:
        self.options, self.directory = options, directory
        self.shop = data.Shop(options.orders)
        self.saved = SavedResults(directory / "mongodb-results")

    def selected(self, candidates: list[Named]) -> list[Named]:
        return [each for each in candidates if any(word.lower() in each.name.lower() for word in self.options.only or [""])]

    def psdb(self, shards: int) -> Setup:
        return Setup(self.options.psdb, self.directory / f"psdb-shards-{shards}", shards)

    def against_mongodb(self, name: str, definition: Document, rules: Rules, servers: list[Server], outcomes: list[Outcome]) -> Row:
        if self.options.no_mongodb:
            reference, origin = self.saved.read(definition) or (None, None)
            return dataclasses.replace(compare(name, rules, outcomes[0], reference), saved_from=origin)
        if isinstance(outcomes[1], Result):
            self.saved.write(definition, servers[1].name, outcomes[1])
        return compare(name, rules, outcomes[0], outcomes[1])

    def measure_writes(self, table: Table, servers: list[Server], chosen: list[writes.Write]) -> None:
        writes.prepare(servers, self.shop, chosen[0])
        for write in chosen:
            outcomes = writes.measure_write(servers, write)
            add(table, self.against_mongodb(write.name, {"commands": write.commands}, ANY_ORDER, servers, outcomes))
        for server in servers:
            server.database.drop_collection(writes.SCRATCH)

    def both_servers(self) -> list[Table]:
        options, shop = self.options, self.shop
        queries, searches = self.selected(workload.queries(shop)), self.selected(vectors.searches(shop))
        chosen_writes = self.selected(writes.writes(shop))
        if not (queries or searches or chosen_writes):
            sys.exit(f"No query has {' or '.join(options.only)} in its name.")
        collections = data.SHOP_COLLECTIONS if queries else []
        needs = {self.psdb(options.shards): collections + [search.command["aggregate"] for search in searches]}
        if not options.no_mongodb:
            needs[Setup(options.mongod, self.directory / "mongodb", None)] = collections
        with loaded(shop, needs) as servers:
            names = " and ".join(server.name for server in servers)
            title = f"Queries: {names}, {shop.order_count:,} orders, shards of each PSDB collection: {options.shards}"
            ordinary, separate = Table(title, "PSDB", "MongoDB", workload.means(shop)), Table("Not in the mean", "PSDB", "MongoDB")
            for query in queries:
                outcomes = measure(servers, query, options.seconds)
                add(ordinary, self.against_mongodb(query.name, query.command, query.rules, servers, outcomes))
            for search in searches:
                (outcome,) = measure(servers[:1], search, options.seconds)
                add(separate, compare(search.name, search.rules, outcome, None, vectors.expected(shop)))
            if chosen_writes:
                self.measure_writes(separate, servers, chosen_writes)
        return [separate, ordinary]

    def many_shards(self) -> Table:
        table = Table("PSDB with many shards, not in the mean", f"{MANY_SHARDS} shards", "1 shard")
        needs = {self.psdb(MANY_SHARDS): ["orders"], self.psdb(1): ["orders"]}
        with loaded(self.shop, needs) as servers:
            for query in workload.queries(self.shop):
                if query.name in (workload.UNIQUE_LOOKUP, workload.NEWEST_20):
                    many, one = measure(servers, query, self.options.seconds)
                    add(table, compare(query.name, query.rules, many, one))
        return table


def main() -> int:
    options = parse_options()
    with data_directory(options.directory, options.orders) as directory:
        run = Run(options, directory)
        tables = run.both_servers()
        if options.many_shards:
            tables.insert(0, run.many_shards())
    tables = [table for table in tables if table.rows]
    print("\n\n".join(table.markdown() for table in tables))
    if options.json:
        report = {"orders": options.orders, "shards": options.shards, "tables": [table.as_json() for table in tables]}
        options.json.write_text(json.dumps(report, indent=2) + "\n")
    return int(any(row.problem for table in tables for row in table.rows))


if __name__ == "__main__":
    sys.exit(main())
