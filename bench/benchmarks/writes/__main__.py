"""Measures writes and transactions on PSDB, MongoDB and PostgreSQL, and prints each figure with its target as a row of a Markdown table.
All have a cache of 256 MiB, and acknowledge a write after an fsync on a majority. Needs Linux, and 25 GB of disk at full scale.
Exits with 1 if something could not be measured; a missed target is a result."""

import argparse
import functools
import os
import shutil
import sys
import tempfile
import traceback
from collections.abc import Callable, Iterator
from pathlib import Path

from bench.common import deployments, usage
from bench.common.options import TPCC_HELP, parser_of, tpcc_checkout

from . import encryption, growth, large_transactions, operations, postgres, tpcc
from .run import Run
from .server import CACHE_BYTES
from .table import Row, Table

PARTS: dict[str, Callable[[Run], Iterator[Row]]] = {
    "load": functools.partial(growth.load_and_delete, deletes=False),
    "deletes": functools.partial(growth.load_and_delete, deletes=True),
    "compact": growth.compact,
    "large-documents": growth.large_documents,
    "operations": operations.cached,
    "large-data": operations.uncached,
    "bulk-load": operations.bulk_load,
    "encryption": encryption.costs,
    "latency": operations.latency,
    "transfers": operations.transfers,
    "tpcc": tpcc.measure,
    "transaction-size": large_transactions.measure,
}
BUILD_FLOOR = "cargo build --release -p psdb-rpc --example floor"


def chosen_parts(text: str) -> list[str]:
    names = text.split(",")
    if unknown := [name for name in names if name not in PARTS]:
        raise argparse.ArgumentTypeError(f"there are no rows called {', '.join(map(repr, unknown))}; choose from {', '.join(PARTS)}")
    return names


def counts_writes(directory: Path) -> bool:
    """Linux does not count writes to a file system in memory."""
    before = usage.written_bytes(os.getpid())
    with tempfile.TemporaryFile(dir=directory, buffering=0) as file:
        file.write(b"probe")
    return usage.written_bytes(os.getpid()) > before


def parse_options() -> argparse.Namespace:
    epilog = f"The rows: {', '.join(PARTS)}. `deletes` includes `load`."
    postgres_help = "with the programs of PostgreSQL 15 or later (default: Debian's; without them, it has no column)"
    parser = parser_of("writes", __doc__, epilog=epilog)
    parser.add_argument("--mongod", default="mongod", help=f"default: the one in PATH; to get one: {deployments.INSTALL_MONGODB}")
    parser.add_argument("--postgres", metavar="FOLDER", type=Path, default=postgres.installed(), help=postgres_help)
    parser.add_argument("--tpcc", metavar="CHECKOUT", type=tpcc_checkout, help=TPCC_HELP)
    parser.add_argument("--floor", metavar="PROGRAM", help=f"made by `{BUILD_FLOOR}` (default: examples/floor beside --program)")
    parser.add_argument("--only", metavar="ROW,...", type=chosen_parts, action="extend", help="default: all")
    parser.add_argument("--no-peers", action="store_true", help="measure only PSDB")
    parser.add_argument("--scale", type=float, default=1, help="multiplies sizes and waits, but not the cache (default: %(default)s)")
    parser.add_argument("--directory", type=Path, default=tempfile.gettempdir(), help="for the servers' temporary data (default: %(default)s)")
    options = parser.parse_args()
    options.parts = [name for name in PARTS if name in (options.only or PARTS)]
    if {"load", "deletes"} <= set(options.parts):
        options.parts.remove("load")
    if not 0 < options.scale <= 100:
        parser.error("--scale must be above 0, and at most 100")
    if not (options.no_peers or shutil.which(options.mongod)):
        parser.error(f"cannot run {options.mongod}; give --mongod or --no-peers")
    if options.postgres and not shutil.which(options.postgres / "pgbench"):
        parser.error(f"{options.postgres} has no pgbench; --postgres takes the folder with PostgreSQL's programs")
    if options.floor and not shutil.which(options.floor):
        parser.error(f"cannot run {options.floor}; build it with `{BUILD_FLOOR}`")
    if not (options.directory.is_dir() and counts_writes(options.directory)):
        parser.error(f"{options.directory} is no folder on a disk whose writes Linux counts; give another with --directory")
    options.floor = options.floor or shutil.which(Path(options.psdb).parent / "examples/floor")
    options.directory, options.postgres = options.directory.resolve(), options.postgres and options.postgres.resolve()
    return options


def note(scale: float) -> str:
    text = f"Caches of {CACHE_BYTES // usage.MIB} MiB. CPU is that of all nodes, until they are idle after a checkpoint."
    return text if scale == 1 else f"{text} **Sizes and waits are scaled by {scale:g}, and the targets are those of the full size.**"


def main() -> int:
    options = parse_options()
    run, status = Run(options), 0
    # Only a running server says how it was built, so this also refuses debug builds before anything is measured.
    table = Table(note(options.scale), run.on_each(1, lambda server: server.name))
    for name in options.parts:
        try:
            for row in PARTS[name](run):
                table.add(row)
        except Exception as error:  # noqa: BLE001
            # The other rows are still worth their time.
            traceback.print_exc()
            table.add(Row(f"`{name}`", [], "", None, f"it has failed: {str(error)[:300]}"))
            status = 1
    return status


if __name__ == "__main__":
    sys.exit(main())
