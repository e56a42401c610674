"""Measures change streams: the latency and the servers' CPU time for each event on PSDB and on MongoDB, the cost of many streams on
one collection, and that of one stream on many idle shards. Every write is acknowledged after an fsync on a majority. Needs Linux."""

import argparse
import resource
import shutil

from bench.common import deployments
from bench.common.options import parser_of
from bench.common.servers import Start

from . import idle_shards, latency, many_streams

LATENCY_PARTS: dict[str, tuple[Start, int]] = {
    "psdb-one-node": (deployments.psdb, 1),
    "mongodb-one-node": (deployments.mongodb, 1),
    "psdb-three-nodes": (deployments.psdb, 3),
    "mongodb-three-nodes": (deployments.mongodb, 3),
}
OTHER_PARTS = {"psdb-many-streams": many_streams.measure, "psdb-idle-shards": idle_shards.measure}


def parse_options() -> argparse.Namespace:
    names = [*LATENCY_PARTS, *OTHER_PARTS]
    parser = parser_of("streams", __doc__, epilog=f"The parts: {', '.join(names)}.")
    parser.add_argument("--mongod", default="mongod", help=f"default: the one in PATH; to get one: {deployments.INSTALL_MONGODB}")
    parser.add_argument("--only", metavar="WORD", action="append", help="only the parts whose name contains it; may be repeated")
    parser.add_argument("--seconds", type=float, default=3, help="for each figure, with streams and without (default: %(default)s)")
    parser.add_argument("--streams", type=int, default=1000, help="on one collection (default: %(default)s)")
    parser.add_argument("--shards", type=int, default=1000, help="that are idle (default: %(default)s)")
    options = parser.parse_args()
    options.parts = [name for name in names if any(word.lower() in name for word in options.only or [""])]
    if not options.parts:
        parser.error(f"no part has {' or '.join(options.only)} in its name; the parts are {', '.join(names)}")
    if min(options.seconds, options.streams, options.shards) <= 0:
        parser.error("--seconds, --streams and --shards must be positive")
    if any("mongodb" in name for name in options.parts) and not shutil.which(options.mongod):
        parser.error(f"cannot run {options.mongod}; give --mongod, or --only psdb")
    return options


def main() -> None:
    options = parse_options()
    # Each stream has a socket.
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    tables = [latency.new_table()]
    for name in options.parts:
        if name in LATENCY_PARTS:
            latency.measure(tables[0], *LATENCY_PARTS[name], options)
        else:
            tables.append(OTHER_PARTS[name](options))
    print("\n\n".join(table.markdown() for table in tables if table.rows))


if __name__ == "__main__":
    main()
