"""Measures what a busy cluster serves while nodes join and leave, and prints a Markdown table. For each cluster, it keeps a plot of throughput and
p99, a timeline of what the cluster did, and the logs."""

import argparse
import math
import os
import resource
import statistics
from collections.abc import Sequence
from pathlib import Path

from bench.benchmarks.disks.server import Figures
from bench.common import deployments, usage
from bench.common.options import parser_of, positive, program
from bench.common.quotas import PERCENT_MIN
from bench.common.table import markdown
from tests.faults.cluster import REPLICAS_MAX

from . import join, new_key
from .application import WORKLOADS
from .timeline import SILENT, SLOW

# The smallest of 40 collections then has the orders of one user.
DOCUMENTS_MIN = 4_000
# Each tenant then has ten orders.
TENANT_DOCUMENTS_MIN = 30_000
# A median would hide these.
SUMMED = (join.FAILED, new_key.ELECTIONS, SILENT, SLOW)
CLUSTERS = ("grown", "by-hand", "baseline")


def parse_options() -> argparse.Namespace:
    parser, default = parser_of("growth", __doc__), "(default: %(default)s)"
    parser.add_argument("--baseline", type=program, metavar="PROGRAM", help="another PSDB to compare with")
    parts = parser.add_subparsers(required=True, dest="part")
    joins = parts.add_parser("join", help="nodes with CPU quotas join a saturated cluster; usually needs root")
    add = joins.add_argument
    add("--workloads", choices=WORKLOADS, nargs="+", default=["mix"], help="(default: mix)")
    add("--only", choices=CLUSTERS, nargs="+", help="the clusters to measure (default: all)")
    add("--nodes", type=positive, nargs=2, default=[3, 9], metavar=("BEFORE", "AFTER"), help="(default: 3 9)")
    add("--quota", type=positive, default=16, metavar="PERCENT", help=f"of a core, for each node {default}")
    add("--clients", type=positive, default=32, help=f"for each node {default}")
    add("--before", type=positive, default=90, metavar="SECONDS", help=f"of work before the joins {default}")
    add("--after", type=positive, default=600, metavar="SECONDS", help=f"of work after them {default}")
    add("--window", type=positive, default=60, metavar="SECONDS", help=f"a rate is the mean of so long a time {default}")
    add("--until-settled", action="store_true", help="end a workload that can scale after a window in which the layout has not changed")
    add("--shrink", action="store_true", help="after these three, drain and remove the new nodes under a lower load")
    add("--control-group", type=Path, metavar="DIRECTORY", help="where the nodes' groups are created (default: in that of this process)")
    key = parts.add_parser("new-key", help="a collection with two shards for each node gets a placement key")
    key.add_argument("--nodes", type=positive, default=9, help=default)
    for add in (joins.add_argument, key.add_argument):
        add("--documents", type=positive, default=600_000, help=f"of 1 KB {default}")
        add("--cache-mib", type=positive, default=deployments.PSDB_CACHE_BYTES // usage.MIB, help=f"of each node {default}")
        add("--runs", type=positive, default=1, help=f"a figure is their median, but failures and false alarms are added up {default}")
        add("--output", type=Path, default=Path("target/figures/growth"), metavar="DIRECTORY", help=f"gets a folder for each cluster {default}")
        add("--directory", type=Path, help="has the data during the run (default: that of temporary files)")
    options = parser.parse_args()
    if options.documents < DOCUMENTS_MIN:
        parser.error(f"--documents must be at least {DOCUMENTS_MIN}")
    if options.directory and not options.directory.is_dir():
        parser.error(f"there is no directory {options.directory}")
    if options.part == "join":
        check_join(parser, options)
    elif options.nodes < REPLICAS_MAX:
        parser.error(f"--nodes must be at least {REPLICAS_MAX}")
    return options


def check_join(parser: argparse.ArgumentParser, options: argparse.Namespace) -> None:
    small, large = options.nodes
    options.only = options.only or [name for name in CLUSTERS if name != "baseline" or options.baseline]
    if "baseline" in options.only and not options.baseline:
        parser.error("--only baseline needs --baseline")
    if not REPLICAS_MAX <= small < large:
        parser.error(f"--nodes must begin with at least {REPLICAS_MAX}, and grow")
    if options.documents < TENANT_DOCUMENTS_MIN and any(WORKLOADS[name].first_tenant for name in options.workloads):
        parser.error(f"--documents must be at least {TENANT_DOCUMENTS_MIN} for tenants")
    if options.window > min(options.before, options.after):
        parser.error("--window must not be above --before or --after")
    if options.quota < PERCENT_MIN:
        parser.error(f"--quota must be at least {PERCENT_MIN}, because Linux has no quota below a millisecond")
    if large * options.quota >= 100 * (cores := len(os.sched_getaffinity(0))):
        parser.error(f"the quotas of {large} nodes leave nothing of {cores} cores to the clients: lower --quota or --nodes")


def cell(row: str, runs: Sequence[Figures]) -> str:
    if not (values := [run[row] for run in runs if not math.isnan(run.get(row, math.nan))]):
        return ""
    value = sum(values) if row in SUMMED else statistics.median(values)
    return f"{value:,.0f}" if isinstance(value, int) or value >= 20 else f"{value:.2f}"


def main() -> None:
    options = parse_options()
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    columns: dict[str, list[Figures]] = {}
    for number in range(1, options.runs + 1):
        if options.part == "join":
            measured = {WORKLOADS[name].title: join.measure(options, name, number) for name in options.workloads}
        else:
            programs = {"PSDB": options.psdb, "baseline": options.baseline}
            measured = {name: new_key.measure(options, path, f"new-key-{number}-{name.lower()}") for name, path in programs.items() if path}
        for title, figures in measured.items():
            columns.setdefault(title, []).append(figures)
    rows = dict.fromkeys(row for runs in columns.values() for row in runs[0])
    print(markdown(["", *columns], [[row, *(cell(row, runs) for runs in columns.values())] for row in rows]), end="")


if __name__ == "__main__":
    main()
