"""`psdb backup restore` of orders with three indexes into a new node. With a baseline, both programs restore the baseline's backup into a node of their own.

Invariant: a measurement fails unless the restored index of totals finds the right orders."""

import argparse
import shutil
import subprocess
from pathlib import Path

from bench.benchmarks.backup import measure as measure_command
from bench.common import deployments, usage
from bench.common.options import positive, program
from bench.common.orders import INDEXES

from .server import Figures, Server


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.set_defaults(measure=measure)
    parser.add_argument("--baseline", type=program, help="an older program of PSDB to compare with")
    parser.add_argument("--megabytes", type=positive, default=2000, help="of orders (default: %(default)s)")
    parser.add_argument("--cache-mib", type=positive, default=256, help="the server's own cache (default: %(default)s)")
    parser.add_argument("--directory", type=Path, help="has the data during the run (default: that of temporary files)")


def back_up(options: argparse.Namespace, psdb: str, data: Path, backup: Path) -> None:
    data.mkdir()
    with deployments.psdb(argparse.Namespace(psdb=psdb), str(data), 1, options.cache_mib * usage.MIB) as node:
        orders = Server(options, node).orders
        orders.collection.create_indexes(INDEXES)
        orders.collection.create_index("total")
        orders.load()
        subprocess.run([psdb, "backup", "create", str(backup), "--uri", node.uri], check=True, stdout=subprocess.DEVNULL)
    shutil.rmtree(data)


def restore(options: argparse.Namespace, psdb: str, data: Path, backup: Path) -> Figures:
    data.mkdir()
    with deployments.psdb(argparse.Namespace(psdb=psdb), str(data), 1, options.cache_mib * usage.MIB) as node:
        cost = measure_command(node, [psdb, "backup", "restore", str(backup), "--uri", node.uri])
        Server(options, node).orders.check_index_of_totals("total_1")
    shutil.rmtree(data)
    return {"s for the restore": cost.seconds, "s of the command's CPU": cost.command_cpu_s, "s of the server's CPU": cost.server_cpu_s, "the command's peak memory, MiB": cost.peak_mib}


def measure(options: argparse.Namespace, _is_psdb: bool, directory: Path) -> Figures:
    places = directory / "node", directory / "backup"
    back_up(options, options.baseline or options.psdb, *places)
    figures = restore(options, options.psdb, *places)
    if options.baseline:
        figures |= {f"baseline: {name}": value for name, value in restore(options, options.baseline, *places).items()}
    return figures
