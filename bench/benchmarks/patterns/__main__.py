"""Runs patterns of applications on PSDB and on a replica set of MongoDB, in turns, and prints a Markdown table. Both acknowledge a write after
an fsync on a majority, and have a cache of 256 MiB. Exits with 1 if their answers differ."""

import argparse
import contextlib
import statistics
import sys
import tempfile
import time
from dataclasses import dataclass

from bench.common import deployments, usage
from bench.common.options import parser_of, positive, program
from tests.harness import Client

from . import reads, writes
from .pattern import Application, Pattern

CACHE_BYTES = 256 << 20
# For secondaries to apply what a majority has acknowledged.
SETTLE_S = 0.1
QUIET_BYTES = 1 << 20
QUIET_ROUNDS_MAX = 60


@dataclass(frozen=True)
class Cost:
    cpu_s: float
    time_s: float
    written_mb: float
    answer: object

    def __str__(self) -> str:
        return f"{self.cpu_s:.2f} / {self.time_s:.2f} / {self.written_mb:,.0f}"


def measure(pattern: Pattern, app: Application) -> Cost:
    def written() -> int:
        return sum(map(usage.written_bytes, app.servers.pids))

    work = pattern.prepare(app)
    # The flushes and compactions of the loaded documents are no cost of the pattern.
    for _ in range(QUIET_ROUNDS_MAX):
        loaded = written()
        time.sleep(5 * SETTLE_S)
        if written() - loaded < QUIET_BYTES:
            break
    written_before, cpu_before, started = written(), app.servers.cpu_us(), time.monotonic()
    answer = work()
    time_s = time.monotonic() - started
    time.sleep(SETTLE_S)
    return Cost((app.servers.cpu_us() - cpu_before) / 1e6, time_s, (written() - written_before) / 1e6, answer)


def parse_options() -> argparse.Namespace:
    parser = parser_of("patterns", __doc__)
    parser.add_argument("--mongod", type=program, help=f"without it, only PSDB is measured; to get one: {deployments.INSTALL_MONGODB}")
    parser.add_argument("--nodes", type=int, choices=(1, 3), default=3, help="default: %(default)s")
    parser.add_argument("--shards", type=positive, help="of each collection (default: 12 on three nodes, and 1 on one)")
    parser.add_argument("--only", metavar="TEXT", action="append", help="the patterns whose names have this text")
    options = parser.parse_args()
    options.shards = options.shards or (12 if options.nodes > 1 else 1)
    options.patterns = [each for each in reads.PATTERNS + writes.PATTERNS if any(text in each.name for text in options.only or [""])]
    if not options.patterns:
        parser.error("no pattern has such a name")
    return options


def main() -> None:
    options = parse_options()
    with contextlib.ExitStack() as stack:
        apps = []
        for start in [deployments.psdb, deployments.mongodb] if options.mongod else [deployments.psdb]:
            servers = stack.enter_context(start(options, stack.enter_context(tempfile.TemporaryDirectory()), options.nodes, CACHE_BYTES))
            if servers.has_shards:
                # Otherwise the weekly scrub begins three seconds after the start, and counts as a cost of the first pattern.
                servers.client.admin.command("psdbScrub")
            apps.append(Application(servers, stack.enter_context(Client(servers.uri, w="majority", journal=True)), options.shards))
        print("| pattern | PSDB: s of CPU / s / MB written | MongoDB | ratio of CPU | of time |\n|---|--:|--:|--:|--:|")
        ratios = []
        for pattern in options.patterns:
            ours, *peer = [measure(pattern, app) for app in apps]
            compared = " | | "
            for theirs in peer:
                if ours.answer != theirs.answer:
                    sys.exit(f"The answers to '{pattern.name}' differ:\n{ours.answer!s:.500}\n{theirs.answer!s:.500}")
                ratios.append((ours.cpu_s / theirs.cpu_s, ours.time_s / theirs.time_s))
                compared = f"{theirs} | {ratios[-1][0]:.2f} | {ratios[-1][1]:.2f}"
            print(f"| {pattern.name} | {ours} | {compared} |", flush=True)
        if ratios:
            cpu, elapsed = map(statistics.geometric_mean, zip(*ratios, strict=True))
            print(f"| **geometric mean** | | | **{cpu:.2f}** | **{elapsed:.2f}** |")


if __name__ == "__main__":
    main()
