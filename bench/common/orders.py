"""The accounts of bench/run capacity, grown into orders of about 1 KB with addresses, lines, prose and tokens, and operations on them.

Invariant: but for its counter `n`, an order depends only on its `_id` and the number of orders. So all servers get the same, and replies can be checked."""

import functools
import itertools
import random
import time
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta

import bson
from bson.raw_bson import RawBSONDocument
from pymongo import IndexModel
from pymongo.collection import Collection

from .accounts import (
    FIND_BY_ID,
    FIND_NEWEST,
    NEWEST,
    Accounts,
    Session,
    Steps,
    int32,
)
from .connection import BODY_OFFSET, Document

ORDERS_IN_A_MEGABYTE = BATCH = 1_000
# Contents are encoded once, to spare the cores. They repeat after 8 MB, far beyond any block that a server compresses.
CONTENTS = 8_191
# A prime above any number of users, so that a product with it permutes them.
SCATTER = 2_654_435_761
TOTALS = 100_000
INDEXES = [IndexModel("reference"), IndexModel([("user", 1), ("at", -1)])]


@functools.cache
def contents() -> list[bytes]:
    """Fields as BSON, without a document's length and end."""
    draw = random.Random(1)
    syllables = [first + second for first in "bcdfghklmnprstvw" for second in ("a", "e", "i", "o", "u", "an", "er")]
    words = ["".join(draw.choices(syllables, k=draw.randint(1, 4))) for _ in range(5_000)]
    zipf = list(itertools.accumulate(1 / rank for rank in range(1, len(words) + 1)))

    def text(length: int) -> str:
        return " ".join(draw.choices(words, cum_weights=zipf, k=length))

    def line() -> Document:
        return {"sku": f"SKU-{draw.randrange(50_000):06}", "title": text(4), "quantity": draw.randint(1, 3), "price": draw.randrange(200) + 0.99}

    def content() -> Document:
        return {
            "status": draw.choices(["delivered", "shipped", "paid", "returned"], [80, 10, 7, 3])[0],
            "placed": datetime(2024, 1, 1, tzinfo=UTC) + timedelta(days=draw.uniform(0, 365)),
            "address": {"name": text(2).title(), "street": f"{draw.randint(1, 200)} {text(2)}", "city": text(1), "zip": f"{draw.randrange(10**5):05}"},
            "payment": {"method": draw.choice(["card", "invoice", "transfer"]), "currency": "EUR", "token": draw.randbytes(16).hex()},
            "lines": [line() for _ in range(draw.randint(2, 7))],
            "note": text(draw.randint(10, 60)),
        }

    return [bson.encode(content())[4:-1] for _ in range(CONTENTS)]


def total(key: int) -> int:
    return key * SCATTER % TOTALS


class Orders(Accounts):
    def __init__(self, collection: Collection[Document], megabytes: int) -> None:
        super().__init__(collection, megabytes * ORDERS_IN_A_MEGABYTE, is_zipf=False, has_global_indexes=True)
        self.loaded_bytes, self.longest_batch_s = 0, 0.0

    def draw(self, is_zipf: bool) -> Iterator[int]:
        """Without a cycle, whose documents a cache could hold."""
        return map(random.Random(1).randrange, itertools.repeat(self.count))

    def user(self, key: int) -> int:
        return key * SCATTER % self.users

    def constant_fields(self, key: int) -> bytes:
        head = {"_id": key, "user": self.user(key), "at": key, "reference": f"{key * SCATTER % 2**32:08X}", "total": total(key)}
        return bson.encode(head)[4:-1] + contents()[key % CONTENTS]

    def insert_batch(self, first: int) -> tuple[int, float]:
        """Returns its bytes and its seconds."""
        end = bson.encode({"n": 0})[4:]
        bodies = (self.constant_fields(key) + end for key in range(first, first + BATCH))
        batch = [RawBSONDocument(int32(4 + len(body)) + body) for body in bodies]
        began = time.monotonic()
        self.collection.insert_many(batch, ordered=False)
        return sum(len(each.raw) for each in batch), time.monotonic() - began

    def load(self) -> None:
        for size, seconds in map(self.insert_batch, range(0, self.count, BATCH)):
            self.loaded_bytes, self.longest_batch_s = self.loaded_bytes + size, max(self.longest_batch_s, seconds)

    def check_complete(self) -> None:
        """Reads all orders and all entries of their indexes, because a stored count would not show a loss."""
        sums = {"count": {"$sum": 1}, "ids": {"$sum": "$_id"}, "bytes": {"$sum": {"$bsonSize": "$$ROOT"}}}
        (found,) = self.collection.aggregate([{"$group": {"_id": None, **sums}}])
        expected = {"_id": None, "count": self.count, "ids": self.count * (self.count - 1) // 2, "bytes": self.loaded_bytes}
        queries: list[Document] = [{"reference": {"$gte": ""}}, {"user": {"$gte": 0}}]
        for index, query in zip(INDEXES, queries, strict=True):
            name = index.document["name"]
            found[name], expected[name] = self.collection.count_documents(query, hint=name), self.count
        if found != expected:
            raise RuntimeError(f"Expected {expected}, but found {found}.")

    def check_reply(self, reply: bytes, keys: list[int]) -> None:
        places = [reply.find(self.constant_fields(key)) for key in keys]
        if -1 in places or places != sorted(places) or reply.count(b"\x02reference\0") != len(keys):
            raise RuntimeError(f"Expected the orders {keys}, but got {bson.decode(reply[BODY_OFFSET:])}")

    def check_scan(self) -> None:
        """A filter that no index serves. It is no report, for which PSDB might build columns."""
        found = sorted(order["_id"] for order in self.collection.find({"total": total(1)}))
        if found != list(range(1, self.count, TOTALS)):
            raise RuntimeError(f"A scan has found the wrong orders: {found}")

    def check_index_of_totals(self, name: str) -> None:
        limit = TOTALS // 10
        found = self.collection.count_documents({"total": {"$lt": limit}}, hint=name)
        if found != (expected := sum(total(key) < limit for key in range(self.count))):
            raise RuntimeError(f"The index {name} finds {found} orders instead of {expected}.")

    def read_by_id(self, session: Session) -> Steps:
        key = next(self.keys)
        self.check_reply((yield FIND_BY_ID % self.values(session, key)), [key])

    def read_newest(self, session: Session) -> Steps:
        key = next(self.keys)
        reply = yield FIND_NEWEST % self.values(session, key)
        self.check_reply(reply, list(range(key % self.users, self.count, self.users)[::-1][:NEWEST]))
