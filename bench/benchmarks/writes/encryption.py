"""The CPU time that encryption at rest adds. A plain node and an encrypted one take turns, with data of ten times their cache."""

import contextlib
import secrets
import statistics
from collections.abc import Iterator, Sequence

from bench.common import deployments

from .operations import (
    BULK_DOCUMENTS,
    CACHED_WORKLOADS,
    CLIENTS,
    DOCUMENT_BYTES,
    NAMES,
    measure,
)
from .run import Run
from .server import counting
from .table import Row, microseconds
from .wire_server import WireServer

LOADS = 5
RATIO_MAX = 1.1


def row(name: str, cpu_us: Sequence[float]) -> Row:
    plain, encrypted = cpu_us
    cells = [f"{microseconds(plain)} / {microseconds(encrypted)}"]
    return Row(f"{name}: CPU, plain / encrypted", cells, f"{RATIO_MAX} times", encrypted <= RATIO_MAX * plain, f"{encrypted / plain:.2f}")


def costs(run: Run) -> Iterator[Row]:
    documents = run.scaled(BULK_DOCUMENTS)

    @contextlib.contextmanager
    def started(is_encrypted: bool) -> Iterator[WireServer]:
        with run.directory() as directory:
            (key := directory / "key").touch(0o600)
            key.write_text(secrets.token_hex())
            with deployments.psdb(run.options, str(directory), 1, documents * DOCUMENT_BYTES // 10, key if is_encrypted else None) as servers:
                yield WireServer(servers, directory, run.options.psdb)

    def load(server: WireServer) -> float:
        with counting(server) as cost:
            server.load_for_clients(documents)
        return cost.us_each(documents)

    loads = []
    for turn in range(1, LOADS + 1):
        with started(False) as plain, started(True) as encrypted:
            loads.append((load(plain), load(encrypted)))
            for workload in CACHED_WORKLOADS if turn == LOADS else ():
                yield row(NAMES[workload], [each.cpu_us for each in measure(run, [plain, encrypted], workload, CLIENTS, documents)])
    yield row("bulk load, for a document", list(map(statistics.median, zip(*loads, strict=True))))
