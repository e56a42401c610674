"""Measures what applications wait for when each hop has a round trip and each fsync takes time. Prints the figures of a replica set of
three MongoDB servers, and PSDB's speed as a multiple of them. All clusters stay up and take turns. Needs Linux and `cc`."""

import argparse
import contextlib
import re
import shutil
import tempfile
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from bench.common.deployments import INSTALL_MONGODB
from bench.common.options import TPCC_HELP, parser_of, positive, program, tpcc_checkout
from bench.common.table import progress
from tests.faults.cluster import REPLICAS_MAX

from .application import Application, Turn
from .injection import Delays
from .report import Comparison, Report, show_speed
from .rows import ROWS, Row
from .testbed import Testbed, mongodb, psdb

Applications = dict[type[Application], Application]


def milliseconds(text: str) -> float:
    if not 0 < (value := float(text)) <= 1000:
        raise argparse.ArgumentTypeError("must be above 0, and at most 1000")
    return value


def pattern(text: str) -> re.Pattern[str]:
    try:
        return re.compile(text, re.IGNORECASE)
    except re.error as error:
        raise argparse.ArgumentTypeError(str(error)) from error


def parse_options() -> argparse.Namespace:
    default = "(default: %(default)s)"
    parser = parser_of("delays", __doc__, epilog=f"The rows: {'; '.join(row.name for row in ROWS)}.")
    parser.add_argument("--mongod", default="mongod", help=f"default: the one in PATH; to get one: {INSTALL_MONGODB}")
    parser.add_argument("--older", metavar="PROGRAM", type=program, help="compare with this build of PSDB instead of MongoDB")
    parser.add_argument("--tpcc", metavar="CHECKOUT", type=tpcc_checkout, help=TPCC_HELP)
    parser.add_argument("--only", metavar="REGEX", type=pattern, default="", help="the rows in whose names it is found (default: all)")
    parser.add_argument("--nodes", type=positive, default=REPLICAS_MAX, help=f"of PSDB {default}")
    parser.add_argument("--shards", type=positive, nargs="+", default=[1, 12], help="of each collection; a cluster for each number (default: 1 12)")
    parser.add_argument("--runs", type=positive, default=3, help=f"of each row; the table has their medians {default}")
    parser.add_argument("--seconds", type=positive, default=2, help=f"of a run after its warm-up; twice as many for the slowest rows {default}")
    parser.add_argument("--round-trip-ms", metavar="MS", type=milliseconds, default=4, help=f"of each hop, also the client's {default}")
    parser.add_argument("--fsync-ms", metavar="MS", type=milliseconds, default=4, help=default)
    parser.add_argument("--tpcc-delay-ms", metavar="MS", type=milliseconds, default=2, help=f"replaces both delays for TPC-C {default}")
    parser.add_argument("--directory", type=Path, help="a new folder that keeps the servers' data and logs (default: a temporary one)")
    options = parser.parse_args()
    options.rows = [row for row in ROWS if options.only.search(row.name) and (options.tpcc or not row.is_tpcc)]
    if not options.rows:
        parser.error("no row is left; --help lists the rows, and TPC-C needs --tpcc")
    if options.nodes < REPLICAS_MAX:
        parser.error(f"--nodes must be at least {REPLICAS_MAX}")
    if not (options.older or shutil.which(options.mongod)):
        parser.error(f"cannot run {options.mongod}; give --mongod or --older")
    if options.directory and options.directory.exists():
        parser.error(f"{options.directory} exists; --directory takes a new folder")
    return options


def delays_of(row: Row[Any], options: argparse.Namespace) -> Delays:
    return Delays(options.tpcc_delay_ms, options.tpcc_delay_ms) if row.is_tpcc else Delays(options.round_trip_ms, options.fsync_ms)


def start(options: argparse.Namespace, resources: contextlib.ExitStack) -> list[Comparison]:
    root = (options.directory or Path(resources.enter_context(tempfile.TemporaryDirectory()))).resolve()
    delays = delays_of(options.rows[0], options)

    def folder(name: str) -> Path:
        (path := root / re.sub(r"\W+", "-", name)).mkdir(parents=True)
        return path

    def cluster(prefix: str, build: str, shards: int) -> Testbed:
        name = prefix + ("one shard" if shards == 1 else f"{shards} shards")
        return resources.enter_context(psdb(name, folder(name), delays, build, options.nodes, shards))

    candidates = [cluster("", options.psdb, shards) for shards in dict.fromkeys(options.shards)]
    if options.older:
        return [Comparison(cluster("older, ", options.older, each.shards), [each]) for each in candidates]
    return [Comparison(resources.enter_context(mongodb("MongoDB", folder("MongoDB"), delays, options.mongod)), candidates)]


def load(testbed: Testbed, rows: Sequence[Row[Any]], options: argparse.Namespace) -> Applications:
    applications = {kind: kind(testbed, options) for kind in dict.fromkeys(row.application for row in rows)}
    for application in applications.values():
        application.load()
    testbed.settle()
    return applications


def measure(rows: Sequence[Row[Any]], testbeds: Sequence[Testbed], options: argparse.Namespace, report: Report) -> None:
    """The rows have the same delays. These apply during the load too, so the servers have measured their links before the first row."""
    began = time.monotonic()
    for testbed in testbeds:
        testbed.injector.set(delays_of(rows[0], options))
    with ThreadPoolExecutor(len(testbeds)) as threads:
        loaded = list(threads.map(lambda testbed: load(testbed, rows, options), testbeds))
    progress(f"the load took {time.monotonic() - began:.0f} s")
    for testbed in testbeds:
        testbed.check_delays()
    for run in range(options.runs):
        for row in rows:
            turn, figures = Turn(row.clients, options.seconds * row.length, seed=1 + run * len(ROWS) + ROWS.index(row)), []
            for testbed, applications in zip(testbeds, loaded, strict=True):
                outcome = row.measure(applications[row.application], turn)
                applications[row.application].check()
                report.add(row, testbed, outcome)
                figures.append(f"{testbed.name} {show_speed(row, outcome.per_second)}")
            progress(f"{row.name}: {'; '.join(figures)}")
    for testbed in testbeds:
        testbed.check_shards()


def main() -> None:
    options = parse_options()
    by_delays: dict[Delays, list[Row[Any]]] = {}
    for row in options.rows:
        by_delays.setdefault(delays_of(row, options), []).append(row)
    with contextlib.ExitStack() as resources:
        comparisons = start(options, resources)
        testbeds = [testbed for each in comparisons for testbed in (each.reference, *each.candidates)]
        report = Report(options.rows, comparisons)
        for rows in by_delays.values():
            measure(rows, testbeds, options, report)
    reference = comparisons[0].reference.deployment.version
    print(f"{options.nodes} nodes of PSDB, as multiples of {reference}. Runs: {options.runs}. With {', and for TPC-C '.join(map(str, by_delays))}.\n")
    print(report.markdown())


if __name__ == "__main__":
    main()
