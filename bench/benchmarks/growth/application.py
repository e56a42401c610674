"""Collections of orders of 1 KB, with the fields, indexes and operations of bench/run capacity.

Invariants: like a driver, it repeats a command at most once, and only after a retryable error. Otherwise the operation has failed.
A wrong reply ends the benchmark."""

import itertools
import random
from collections.abc import Iterator
from dataclasses import dataclass

import bson
from bson import Binary, Int64
from bson.raw_bson import RawBSONDocument
from pymongo import IndexModel
from pymongo.collection import Collection

from bench.common.accounts import (
    COLLECTION,
    EMAIL,
    OPERATIONS,
    Accounts,
    Operation,
    Session,
    Steps,
    check_result,
    has_failed,
    int32,
    is_retryable,
)
from bench.common.connection import BODY_OFFSET, DATABASE, Document, message
from bench.common.orders import BATCH, CONTENTS, contents
from tests.harness import Client

# So many collections are drawn beforehand. A prime, so that each meets every step of the mix.
DRAWS = 10_007
TEMPLATE_NAME = COLLECTION.encode()
TENANTS = 2_000
KEY_DRAWS = 1 << 20
OF_TENANTS = Operation("newest ten, and updates by `_id`", [Accounts.read_newest] * 7 + [Accounts.update_by_id] * 3)


@dataclass(frozen=True)
class FirstTenant:
    """Its shares. The other tenants are equal."""

    documents: float = 1 / TENANTS
    requests: float = 1 / TENANTS


@dataclass(frozen=True)
class Workload:
    title: str
    operation: Operation = OPERATIONS["mix"]
    first_tenant: FirstTenant | None = None
    collections: int = 1
    has_hot_document: bool = False
    # Whether the clients work, for each minute of a cycle.
    minutes: tuple[bool, ...] = (True,)

    @property
    def is_steady(self) -> bool:
        return all(self.minutes)

    @property
    def can_scale(self) -> bool:
        return self.is_steady and not self.has_hot_document


WORKLOADS = {
    "mix": Workload("the mix"),
    "updates": Workload("updates by `_id`", OPERATIONS["update-id"]),
    "skewed": Workload("40 collections", collections=40),
    "tenants": Workload("equal tenants", OF_TENANTS, FirstTenant()),
    "large-tenant": Workload("one has 28% of the documents", OF_TENANTS, FirstTenant(documents=0.28)),
    "busy-tenant": Workload("and 28% of the requests", OF_TENANTS, FirstTenant(documents=0.28, requests=0.28)),
    "hot": Workload("one hot document", OPERATIONS["update-id"], has_hot_document=True),
    "idle": Workload("idle", minutes=(False,)),
    "on-off": Workload("on and off", minutes=(True, False)),
}


class FailedOperation(Exception):
    pass


class OrderCollection(Accounts):
    def __init__(self, collection: Collection[Document], count: int, has_hot_document: bool) -> None:
        """The name replaces that in the templates, and must be as long."""
        self.name, self.has_hot_document, self.failures = collection.name.encode(), has_hot_document, 0
        super().__init__(collection, count, is_zipf=False, has_global_indexes=True)

    def draw(self, is_zipf: bool) -> Iterator[int]:
        return map(random.Random(1).randrange, itertools.repeat(1 if self.has_hot_document else self.count))

    def order(self, key: int, user: int) -> RawBSONDocument:
        head = {"_id": key, "email": EMAIL.replace("<address>", f"{key:09}"), "user": self.user(user), "at": key, "n": 0}
        body = bson.encode(head)[4:-1] + contents()[key % CONTENTS] + b"\0"
        return RawBSONDocument(int32(4 + len(body)) + body)

    def load(self) -> None:
        self.collection.create_indexes([IndexModel("email", unique=True), IndexModel([("user", 1), ("at", -1)])])
        for first in range(0, self.count, BATCH):
            self.collection.insert_many([self.order(key, key) for key in range(first, min(first + BATCH, self.count))], ordered=False)

    def send(self, request: bytes, expected: bytes, times: int = 1, is_idempotent: bool = True) -> Steps:
        request = request.replace(TEMPLATE_NAME, self.name, 1)
        if has_failed(reply := (yield request)):
            if is_retryable(reply):
                self.retries += 1
                reply = yield request
            if has_failed(reply):
                self.failures += 1
                raise FailedOperation(f"{next(iter(bson.decode(request[BODY_OFFSET:])))}: {bson.decode(reply[BODY_OFFSET:])}")
        check_result(request, reply, expected, times)

    def insert_request(self, session: Session) -> bytes:
        retryable = {"lsid": {"id": Binary(session.id, 4)}, "txnNumber": Int64(next(session.numbers))}
        return message({"insert": COLLECTION, "documents": [self.order(self.count, next(self.keys))], **retryable})

    def check_totals(self) -> None:
        """A write that has failed may or may not have been applied."""
        (found,) = self.collection.aggregate([{"$group": {"_id": None, "count": {"$sum": 1}, "n": {"$sum": "$n"}}}])
        missing = [self.count - found["count"], self.increments - found["n"]]
        if min(missing) < 0 or sum(missing) > self.failures:
            sent = f"{self.count} documents and {self.increments} increments were sent, and {self.failures} operations have failed"
            raise RuntimeError(f"{sent}, but {self.collection.name} has {found}.")


class TenantCollection(OrderCollection):
    """Its users are tenants. It gets no inserts."""

    def __init__(self, collection: Collection[Document], count: int, first: FirstTenant) -> None:
        others = round(count * (1 - first.documents))
        self.first, self.owners = first, [0] * (count - others) + [1 + number % (TENANTS - 1) for number in range(others)]
        random.Random(1).shuffle(self.owners)
        super().__init__(collection, count, has_hot_document=False)

    def draw(self, is_zipf: bool) -> Iterator[int]:
        shares = (self.first.requests / self.first.documents, (1 - self.first.requests) / (1 - self.first.documents))
        return itertools.cycle(random.Random(2).choices(range(self.count), [shares[owner > 0] for owner in self.owners], k=KEY_DRAWS))

    def user(self, key: int) -> int:
        return self.owners[key]


class Application:
    """Loads and sizes both follow Zipf's law, in unrelated orders."""

    def __init__(self, client: Client, workload: Workload, documents: int) -> None:
        draw, weights = random.Random(1), [1 / rank for rank in range(1, workload.collections + 1)]
        self.load_shares = [weight / sum(weights) for weight in weights]

        def orders(number: int, count: int) -> OrderCollection:
            collection, first = client[DATABASE][f"orders{number:02}"], workload.first_tenant
            return TenantCollection(collection, count, first) if first else OrderCollection(collection, count, workload.has_hot_document)

        self.collections = [orders(number, round(documents * share)) for number, share in enumerate(draw.sample(self.load_shares, len(weights)))]
        self.targets = itertools.cycle(draw.choices(self.collections, weights, k=DRAWS))
        self.actions = workload.operation.schedule()

    def next_operation(self, session: Session) -> Steps:
        return next(self.actions)(next(self.targets), session)
