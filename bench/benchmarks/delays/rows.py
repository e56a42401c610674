"""The rows of the table."""

import dataclasses
import functools
import random
from collections.abc import Callable
from typing import Any, Generic, TypeVar

from .application import Application, Outcome, Turn, repeat
from .plain import Events, Queue, Site, Visitors
from .standard import TPCC_CLIENTS_MAX, Records, Warehouses
from .transactions import Bank, Market

A = TypeVar("A", bound=Application)
CLIENTS = 16


@dataclasses.dataclass(frozen=True)
class Row(Generic[A]):
    title: str
    application: type[A]
    measure: Callable[[A, Turn], Outcome]
    clients: int = 1
    # Multiplies the measured time, for rows with few or very unequal operations.
    length: int = 1

    @property
    def name(self) -> str:
        return f"{self.title}, {self.clients} clients" if self.clients > 1 else self.title

    @property
    def is_tpcc(self) -> bool:
        return self.application is Warehouses

    @property
    def is_latency(self) -> bool:
        """Whether it shows the mean time of an operation, and counts in the geometric mean."""
        return self.clients == 1 and not self.is_tpcc


def repeated(title: str, application: type[A], operation: Callable[[A, random.Random], None], clients: int = 1, length: int = 1) -> Row[A]:
    return Row(title, application, lambda instance, turn: repeat(functools.partial(operation, instance), turn), clients, length)


ROWS: list[Row[Any]] = [
    repeated("read by `_id`", Site, Site.read_by_id),
    repeated("read by a unique field", Site, Site.read_by_email),
    repeated("a user's newest ten", Site, Site.newest_posts),
    repeated("a page of 20 with a join", Site, Site.page_with_authors),
    repeated("insert", Events, Events.insert),
    repeated("update by `_id`", Visitors, Visitors.update_by_id),
    repeated("upsert by a unique field, half of them new", Visitors, Visitors.upsert_by_email),
    repeated("ordered insert of 20", Events, Events.insert_batch),
    repeated("a write and a read in a session", Visitors, Visitors.write_and_read),
    repeated("transfer: two reads, two updates", Bank, Bank.transfer),
    repeated("checkout: a read, six increments and an insert in four collections", Market, Market.checkout),
    repeated("checkouts", Market, Market.checkout, CLIENTS),
    repeated("checkouts that all increment one shop's total", Market, Market.checkout_in_one_shop, CLIENTS, length=2),
    repeated("transfers from one account", Bank, Bank.transfer_from_one, CLIENTS),
    Row("jobs, taken by `findOneAndUpdate` with a sort", Queue, Queue.work, CLIENTS),
    *(Row(f"YCSB {workload}", Records, functools.partial(Records.work, workload=workload), CLIENTS) for workload in "ABE"),
    Row("TPC-C, one client", Warehouses, Warehouses.work, length=2),
    Row("TPC-C", Warehouses, Warehouses.work, TPCC_CLIENTS_MAX, length=2),
]
