"""Measures reports and time series on one node, beside MongoDB and DuckDB, and prints Markdown tables. Exits with 1 if an answer is wrong."""

import argparse
import dataclasses
import sys
from importlib.metadata import version
from pathlib import Path

from bench.benchmarks.search.measure import WrongAnswer
from bench.common.options import parser_of, positive, program

from .dataset import Dataset
from .events import EVENTS
from .figures import Figures
from .orders import ORDERS
from .parts import PARTS, Run
from .series import SERIES

WORKLOADS = [ORDERS, EVENTS, SERIES]
SCALE_MIN = 0.01


def parse_options() -> argparse.Namespace:
    parser = parser_of("reports", __doc__)
    add, peers = parser.add_argument, parser.add_mutually_exclusive_group()
    peers.add_argument("--mongod", type=program, help="a release build; without it, MongoDB's figures are those of an earlier run, if any")
    peers.add_argument("--no-peers", dest="peers", action="store_false", help="leave out MongoDB and DuckDB, and so the check of the answers")
    add("--baseline", type=program, metavar="PROGRAM", help="a release of PSDB without columns, for the cost of writes")
    add("--only", action="append", choices=PARTS, help="a part to run besides `repeated`; can be repeated")
    add("--query", action="append", metavar="TEXT", help="a part of the names of the queries to run, such as series. or by_month; can be repeated")
    add("--scale", type=float, default=1, help="multiplies the numbers of documents (default: %(default)s)")
    add("--cache-mib", type=positive, default=1024, metavar="N", help="of PSDB and of MongoDB (default: %(default)s)")
    add("--perf", type=Path, metavar="FOLDER", help="record each repeated query for a second, for `perf report --input`")
    add("--keep", action="store_true", help="keep the node of each workload running until Ctrl-C")
    options = parser.parse_args()
    options.only, options.query = options.only or PARTS, options.query or [""]
    if not options.scale >= SCALE_MIN:
        parser.error(f"--scale must be at least {SCALE_MIN}")
    names = [query.name for workload in WORKLOADS for query in workload.queries]
    for text in options.query:
        if not any(text in name for name in names):
            parser.error(f"--query: no name contains {text}. The queries are {', '.join(names)}")
    return options


def main() -> None:
    options, figures = parse_options(), Figures()
    print(f"Scale: {options.scale:g}; cache: {options.cache_mib:,} MiB; DuckDB {version('duckdb')}.\n", flush=True)
    try:
        for workload in WORKLOADS:
            if queries := [query for query in workload.queries if any(text in query.name for text in options.query)]:
                Run(options, Dataset(dataclasses.replace(workload, queries=queries), options.scale), figures).measure()
    except WrongAnswer as error:
        sys.exit(f"A wrong answer: {error}")
    figures.print_costs()
    figures.print_targets(WORKLOADS)


if __name__ == "__main__":
    main()
