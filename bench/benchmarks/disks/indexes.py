"""One command builds the nine indexes of the orders of bench/run queries. Work that the build leaves behind counts.

Invariant: a measurement fails unless each index finds every order."""

import argparse
import sys
import time
from pathlib import Path

from bench.benchmarks.queries.data import INDEXES, MIN_ORDERS, Shop
from bench.common.options import positive

from .server import Figures, running


def add_options(parser: argparse.ArgumentParser) -> None:
    # The server's own orders are not loaded.
    parser.set_defaults(measure=measure, megabytes=1)
    parser.add_argument("--orders", type=positive, default=300_000, help="(default: %(default)s)")
    parser.add_argument("--cache-mib", type=positive, default=1024, help="the server's own cache (default: %(default)s)")
    parser.add_argument("--directory", type=Path, help="has the data during the run (default: that of temporary files)")


def measure(options: argparse.Namespace, is_psdb: bool, directory: Path) -> Figures:
    if options.orders < MIN_ORDERS:
        sys.exit(f"--orders must be at least {MIN_ORDERS}")
    with running(options, is_psdb, directory, "") as server:
        orders = server.client.shop.orders
        orders.insert_many(Shop(options.orders).orders())
        cpu, began = server.settle(), time.monotonic()
        orders.database.command("createIndexes", orders.name, indexes=INDEXES["orders"])
        figures = {"s until the reply": time.monotonic() - began, "s of CPU": server.settle() - cpu}
        for index in INDEXES["orders"]:
            if (found := orders.count_documents({}, hint=index["name"])) != options.orders:
                raise RuntimeError(f"The index {index['name']} finds {found} orders instead of {options.orders}.")
    return figures
