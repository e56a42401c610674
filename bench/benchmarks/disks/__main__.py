"""Measures one node of PSDB, and then one of MongoDB, with orders of 1 KB that do not fit into its memory."""

import argparse
import tempfile
from pathlib import Path

from bench.common.deployments import keep_logs
from bench.common.options import parser_of, positive, program
from bench.common.table import markdown, progress

from . import absence, beyond_memory, fill, indexes, move, restore, slow_disk, split


def parse_options() -> argparse.Namespace:
    parser, default = parser_of("disks", __doc__), "(default: %(default)s)"
    parser.add_argument("--mongod", type=program, help="the server of MongoDB (default: measure only PSDB)")
    parser.add_argument("--logs", type=Path, metavar="DIRECTORY", help="keeps the logs of the servers, also after a failure")
    parts = parser.add_subparsers(required=True)
    slow = parts.add_parser("slow-disk", help="each read of a data file waits; needs `cc`")
    slow.add_argument("--delay-us", type=positive, default=2000, help=f"of each read {default}")
    slow.add_argument("--nodes", type=positive, default=1, help=f"with several, elections are counted {default}")
    slow.add_argument("--warm-up", type=positive, default=10, metavar="SECONDS", help=f"of each operation, without the delay {default}")
    large = parts.add_parser("beyond-memory", help="a control group limits the server's memory; usually needs root")
    large.add_argument("--baseline", type=program, help="an older program of PSDB, which runs only the load")
    large.add_argument("--memory-mib", type=positive, default=1024, help=f"with the page cache {default}")
    large.add_argument("--control-group", type=Path, help="the parent of the server's group (default: the group of this process)")
    moved = parts.add_parser("move", help="a replica moves between two nodes of PSDB")
    moved.add_argument("--baseline", type=program, help="an older program of PSDB, which makes the move without clients too")
    for part, measure, megabytes in ((slow, slow_disk.measure, 900), (large, beyond_memory.measure, 8000), (moved, move.measure, 2150)):
        part.set_defaults(measure=measure)
        part.add_argument("--megabytes", type=positive, default=megabytes, help=f"of orders {default}")
        part.add_argument("--cache-mib", type=positive, default=256, help=f"the server's own cache {default}")
        part.add_argument("--clients", type=positive, default=64, help=default)
        part.add_argument("--seconds", type=positive, default=20, help=f"of each operation {default}")
        part.add_argument("--directory", type=Path, help="has the data during the run (default: that of temporary files)")
    absence.add_options(parts.add_parser("absence", help="one of three nodes of PSDB misses writes; usually needs root"))
    indexes.add_options(parts.add_parser("indexes", help="one command builds nine indexes"))
    restore.add_options(parts.add_parser("restore", help="PSDB restores a backup with three indexes"))
    split.add_options(parts.add_parser("split", help="three nodes of PSDB split a shard"))
    fill.add_options(parts.add_parser("fill", help="PSDB is loaded far beyond its memory, splits meanwhile, and is killed; needs root and 50 GB of disk"))
    options = parser.parse_args()
    if options.measure is restore.measure and options.mongod:
        parser.error("restore takes no --mongod; bench/run backup compares with mongorestore")
    if options.measure is absence.measure and (options.mongod or options.missed_megabytes > options.megabytes):
        parser.error("absence takes no --mongod, and --missed-megabytes must not be above --megabytes")
    if options.measure in (move.measure, split.measure, fill.measure) and options.mongod:
        parser.error("move, split and fill take no --mongod")
    if options.measure is fill.measure and options.megabytes % len(fill.THIRDS):
        parser.error("fill compares thirds, so --megabytes must be a multiple of 3")
    if options.directory and not options.directory.is_dir():
        parser.error(f"there is no directory {options.directory}")
    if "memory_mib" in options and options.memory_mib <= options.cache_mib:
        parser.error("--memory-mib must be above --cache-mib")
    return options


def main() -> None:
    options, columns = parse_options(), {}
    for name in ["PSDB", "MongoDB"] if options.mongod else ["PSDB"]:
        progress(name)
        with tempfile.TemporaryDirectory(dir=options.directory) as directory:
            try:
                columns[name] = options.measure(options, name == "PSDB", Path(directory).resolve())
            finally:
                if options.logs:
                    keep_logs(Path(directory), options.logs)
        # A failure of the next server does not lose these.
        progress("; ".join(f"{row}: {value:,.3f}" for row, value in columns[name].items()))
    rows = [[row, *(f"{figures[row]:,.3f}" if row in figures else "" for figures in columns.values())] for row in columns["PSDB"]]
    print(markdown(["", *columns], rows), end="")


if __name__ == "__main__":
    main()
