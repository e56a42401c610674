"""One transaction with a million documents, against one with a tenth of them. A refusal is a result, and for PSDB a missed target."""

import dataclasses
import time
from collections.abc import Callable, Iterator

from bench.common.table import progress

from .documents import Shape
from .run import Run
from .server import Refused, Server
from .table import Row

DOCUMENTS = 1_000_000
INSERTED = Shape((256 << 20) // DOCUMENTS)
MIGRATED = Shape(128, fields=3)
NEW_VALUES = dict.fromkeys(MIGRATED.fields, "migrated")
# Ten would be exactly linear.
TIMES_TENTH_MAX = 15

# Runs a transaction on a new table with this many documents, and returns its seconds.
Transaction = Callable[[Server, str, int], float]


@dataclasses.dataclass(frozen=True)
class Times:
    # Of the tenth and of the whole, as far as they were committed.
    seconds: list[float]
    refusal: str = ""

    def cell(self) -> str:
        return " / ".join([f"{each:.2f} s" for each in self.seconds] + [f"refused (`{self.refusal}`)"] * bool(self.refusal))


def insert(server: Server, table: str, documents: int) -> float:
    server.create(table, [])
    server.settle()
    began = time.monotonic()
    server.insert_in_transaction(table, INSERTED, range(documents))
    seconds = time.monotonic() - began
    server.expect_count(table, documents)
    return seconds


def migrate(server: Server, table: str, documents: int) -> float:
    server.create(table, MIGRATED.fields)
    server.load(table, MIGRATED, range(documents))
    server.settle()
    began = time.monotonic()
    server.set_in_transaction(table, NEW_VALUES)
    seconds = time.monotonic() - began
    server.expect_count(table, documents, NEW_VALUES)
    return seconds


def times(server: Server, transaction: Transaction, documents: int) -> Times:
    seconds: list[float] = []
    try:
        for table, count in (("tenth", documents // 10), ("whole", documents)):
            seconds.append(transaction(server, table, count))
    except Refused as refused:
        progress(f"{server.name} has refused {count:,} documents: {refused.args[1]}")
        return Times(seconds, refused.args[0])
    if peak := server.peak_memory_mib():
        progress(f"{server.name} has committed {documents:,} documents, with a peak of {peak:,.0f} MiB")
    return Times(seconds)


def row(run: Run, name: str, transaction: Transaction, documents: int) -> Row:
    outcomes = run.on_each(1, lambda server: times(server, transaction, documents))
    name, cells = f"one transaction {name}: a tenth / the whole", [each.cell() for each in outcomes]
    target = f"committed, in {TIMES_TENTH_MAX} times the time of a tenth"
    if outcomes[0].refusal:
        return Row(name, cells, target, False, "refused")
    tenth, whole = outcomes[0].seconds
    return Row(name, cells, target, whole <= TIMES_TENTH_MAX * tenth, f"{whole / tenth:.1f}")


def measure(run: Run) -> Iterator[Row]:
    documents = run.scaled(DOCUMENTS, 10)
    yield row(run, f"inserts {documents:,} documents, {documents * INSERTED.size / 2**20:.3g} MiB", insert, documents)
    yield row(run, f"changes three indexed fields of {documents:,} documents", migrate, documents)
