"""Measures `psdb import` into one node, beside `mongoimport` into a MongoDB replica set of one member. Both get the same generated orders
of about 300 bytes, with their default options, and wait until these are durable. Needs Linux, and free space in $TMPDIR of about four times
the largest size."""

import argparse
import gzip
import json
import os
import random
import subprocess
import sys
import tempfile
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from bench.common import deployments
from bench.common.options import parser_of
from bench.common.servers import Start, running
from bench.common.table import Table

from .backup import measure

FORMATS = ["csv", "jsonl"]
WAYS = ["file", "gzip", "pipe"]
COLUMNS = ["number", "customer", "status", "placed", "total", "paid", "city", "mail", "note"]
LINES_IN_WRITE = 2_000


def line_ends(extension: str) -> list[str]:
    """Formatting is the slow part, so each line is its own number followed by one of many endings."""
    chance, ends = random.Random(1), []
    words = [chance.randbytes(chance.randrange(2, 5)).hex() for _ in range(5_000)]
    for _ in range(20_000):
        placed = f"2025-{chance.randint(1, 12):02}-{chance.randint(1, 28):02}T{chance.randrange(24):02}:{chance.randrange(60):02}:00Z"
        status, city = chance.choice(["new", "paid", "sent"]), chance.choice(["Köln", "Oslo", "São Paulo"])
        customer, total, paid = chance.randrange(100_000), chance.randrange(100_000) / 100, chance.random() < 0.5
        mail, note = f"{chance.randbytes(6).hex()}@example.com", f"{chance.choice(words)}, {' '.join(chance.choices(words, k=28))}"
        if extension == "csv":
            ends.append(f',{customer},{status},{placed},{total:.2f},{str(paid).lower()},{city},{mail},"{note}"\n')
        else:
            fields = dict(zip(COLUMNS[1:], [customer, status, {"$date": placed}, total, paid, city, mail, note], strict=True))
            ends.append(f", {json.dumps(fields, ensure_ascii=False)[1:]}\n")
    return ends


def generate(path: Path, extension: str, megabytes: int) -> int:
    """Returns the number of records."""
    chance, ends, count = random.Random(2), line_ends(extension), 0
    start = "" if extension == "csv" else '{"number": '
    with path.open("wb") as file:
        if extension == "csv":
            file.write(f"{','.join(COLUMNS)}\n".encode())
        while file.tell() < megabytes * 1_000_000:
            lines = (f"{start}{number}{end}" for number, end in enumerate(chance.choices(ends, k=LINES_IN_WRITE), count))
            file.write("".join(lines).encode())
            count += LINES_IN_WRITE
    return count


def compress(path: Path) -> Path:
    packed = path.with_name(f"{path.name}.gz")
    with path.open("rb") as plain, gzip.open(packed, "wb", compresslevel=1) as file:
        while block := plain.read(1 << 20):
            file.write(block)
    return packed


@contextmanager
def piped(program: list[str], path: Path) -> Iterator[Path]:
    """A named pipe with the output of `program` for `path`."""
    pipe = path.with_name("pipe")
    os.mkfifo(pipe)

    def feed() -> None:
        with pipe.open("wb") as output:
            subprocess.run([*program, str(path)], stdout=output, check=False)

    # A daemon, because it waits for ever if the importer fails before it opens the pipe.
    threading.Thread(target=feed, daemon=True).start()
    try:
        yield pipe
    finally:
        pipe.unlink()


@contextmanager
def readable(path: Path, way: str, is_psdb: bool) -> Iterator[Path]:
    """The name under which an importer gets the file. mongoimport does not read gzip."""
    if way == "pipe" or (way == "gzip" and not is_psdb):
        with piped(["cat"] if way == "pipe" else ["gzip", "--decompress", "--stdout"], path) as pipe:
            yield pipe
    else:
        yield path


def load(options: argparse.Namespace, start: Start, path: Path, way: str, count: int) -> list[str]:
    is_psdb = start is deployments.psdb
    words = [options.importer or options.psdb, "import", "shop.orders"]
    if not is_psdb:
        words = [str(options.tools / "mongoimport"), "--db=shop", "--collection=orders"]
        words += ["--type=csv", "--headerline"] if ".csv" in path.suffixes else []
    with running(start, options, 1) as servers, readable(path, way, is_psdb) as name:
        cost = measure(servers, [*words, f"--uri={servers.uri}", f"--file={name}"])
        if servers.client.shop.orders.estimated_document_count() != count:
            sys.exit(f"the import into {servers.version} is not complete")
    return ["psdb import" if is_psdb else "mongoimport", f"{count / cost.seconds:,.0f}", *cost.cells()]


def main() -> None:
    parser = parser_of("imports", __doc__)
    parser.add_argument("--importer", help="another psdb for the import itself (default: the program)")
    parser.add_argument("--mongod", help=f"without it, only PSDB is measured; to get one: {deployments.INSTALL_MONGODB}")
    parser.add_argument("--tools", type=Path, default=Path("/usr/bin"), help="the folder with mongoimport (default: %(default)s)")
    parser.add_argument("--megabytes", type=int, nargs="+", default=[300, 3_000], help="the sizes of the files (default: %(default)s)")
    parser.add_argument("--formats", nargs="+", choices=FORMATS, default=FORMATS, help="default: both")
    parser.add_argument("--ways", nargs="+", choices=WAYS, default=WAYS[:1], help="how the importer gets the file (default: file)")
    options = parser.parse_args()
    columns = ["input", "command", "documents per second", "time", "CPU of the command", "CPU of the server", "peak memory of the command"]
    costs = Table("Import", "One run each.", columns)
    for megabytes in options.megabytes:
        for extension in options.formats:
            with tempfile.TemporaryDirectory() as folder:
                plain = Path(folder) / f"orders.{extension}"
                count = generate(plain, extension, megabytes)
                for way in options.ways:
                    path = compress(plain) if way == "gzip" else plain
                    for start in (deployments.psdb, deployments.mongodb) if options.mongod else (deployments.psdb,):
                        costs.add(f"{megabytes:,} MB, {extension}, {way}", *load(options, start, path, way, count))
    print(costs.markdown())


if __name__ == "__main__":
    main()
