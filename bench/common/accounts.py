"""Accounts with a unique `email` and an index `{user, at}`, and the operations of bench/run capacity on them.

The clients share the cores with the servers. So each command is encoded once, as a template with slots of fixed width, and a reply is searched
for bytes. An operation is a generator that yields requests and is sent their replies. It retries what drivers retry.
Invariant: any other error, and a reply without the expected result, end the benchmark."""

import itertools
import random
import re
import struct
import uuid
from collections.abc import Callable, Generator, Iterator, Sequence
from dataclasses import dataclass

import bson
from bson import Binary, Int64
from pymongo import IndexModel
from pymongo.collection import Collection

from .connection import (
    BODY_OFFSET,
    DATABASE,
    SUCCESS,
    Document,
    message,
)

COLLECTION = "accounts"
NAMESPACE = f"{DATABASE}.{COLLECTION}"
ACCOUNTS_OF_A_USER = 20
NEWEST = 10
LOAD_BATCH = 10_000
# That of YCSB.
ZIPF_EXPONENT = 0.99
# So many keys are drawn beforehand, and then used in a cycle.
DRAWS = 1 << 18
# The codes after which drivers repeat a read or a write, and those of a mongos that finds no primary in time (133 and 202).
RETRYABLE_CODES = {6, 7, 89, 91, 133, 134, 189, 202, 262, 9001, 10107, 11600, 11602, 13435, 13436}

Steps = Generator[bytes, bytes, None]
Values = dict[bytes, bytes]
int32, int64 = struct.Struct("<i").pack, struct.Struct("<q").pack

# A slot is a name in angle brackets, exactly as wide as its value.
ID, USER = int.from_bytes(b"<id>", "little"), int.from_bytes(b"<us>", "little")
EMAIL = "user<address>@example.com"
SESSION = {"lsid": {"id": Binary(b"<client_session>", 4)}}
RETRYABLE = {**SESSION, "txnNumber": Int64(int.from_bytes(b"<number>", "little"))}
IN_TRANSACTION = {**RETRYABLE, "autocommit": False}


def template(command: Document, database: str = DATABASE) -> bytes:
    """A message for the operator `%`."""
    return re.sub(rb"<([a-z_]+)>", rb"%(\1)b", message(command, database).replace(b"%", b"%%"))


def increment(query: Document, **options: bool) -> Document:
    return {"update": COLLECTION, "updates": [{"q": query, "u": {"$inc": {"n": 1}}, **options}]}


FIND_BY_ID = template({"find": COLLECTION, "filter": {"_id": ID}, "limit": 1, "singleBatch": True, **SESSION})
FIND_BY_EMAIL = template({"find": COLLECTION, "filter": {"email": EMAIL}, "limit": 1, "singleBatch": True, **SESSION})
FIND_NEWEST = template({"find": COLLECTION, "filter": {"user": USER}, "sort": {"at": -1}, "limit": NEWEST, **SESSION})
UPDATE_BY_ID = template(increment({"_id": ID}) | RETRYABLE)
UPDATE_BY_EMAIL = template(increment({"email": EMAIL}) | RETRYABLE)
UPDATE_MANY_BY_EMAIL = template(increment({"email": EMAIL}, multi=True) | SESSION)
INSERT = template({"insert": COLLECTION, "documents": [{"_id": ID, "email": EMAIL, "user": USER, "at": ID, "n": 0}], **RETRYABLE})
FIRST_UPDATE = template(increment({"_id": ID}) | IN_TRANSACTION | {"startTransaction": True})
SECOND_UPDATE = template(increment({"_id": ID}) | IN_TRANSACTION)
COMMIT = template({"commitTransaction": 1, **IN_TRANSACTION}, "admin")
ABORT = template({"abortTransaction": 1, **IN_TRANSACTION}, "admin")
INSERTED_ONE, MODIFIED_ONE = b"\x10n\0" + int32(1), b"\x10nModified\0" + int32(1)


class Session:
    def __init__(self) -> None:
        self.id, self.numbers = uuid.uuid4().bytes, itertools.count(1)


def has_failed(reply: bytes) -> bool:
    return SUCCESS not in reply or b"writeErrors" in reply or b"writeConcernError" in reply


def is_retryable(reply: bytes) -> bool:
    answer = bson.decode(reply[BODY_OFFSET:])
    errors = [answer, answer.get("writeConcernError", {}), *answer.get("writeErrors", [])]
    has_label = {"RetryableWriteError", "TransientTransactionError"} & set(answer.get("errorLabels", []))
    return bool(has_label) or any(error.get("code") in RETRYABLE_CODES for error in errors)


def check_retryable(reply: bytes) -> None:
    if not is_retryable(reply):
        raise RuntimeError(f"A command has failed: {bson.decode(reply[BODY_OFFSET:])}")


def check_result(request: bytes, reply: bytes, expected: bytes, times: int = 1) -> None:
    if reply.count(expected) != times:
        raise RuntimeError(f"A wrong reply to {bson.decode(request[BODY_OFFSET:])}: {bson.decode(reply[BODY_OFFSET:])}")


def draw_keys(count: int, is_zipf: bool) -> list[int]:
    draw, numbers = random.Random(1), list(range(count))
    draw.shuffle(numbers)
    return draw.choices(numbers, [rank**-ZIPF_EXPONENT for rank in range(1, count + 1)] if is_zipf else None, k=DRAWS)


class Accounts:
    """The collection, and what was written to it. A sharded MongoDB has no global indexes: its `email` cannot be unique, and only
    `updateMany`, which is no retryable write, may filter by it."""

    def __init__(self, collection: Collection[Document], count: int, is_zipf: bool, has_global_indexes: bool) -> None:
        self.collection, self.count, self.has_global_indexes = collection, count, has_global_indexes
        self.users, self.keys = count // ACCOUNTS_OF_A_USER, self.draw(is_zipf)
        self.increments = self.retries = self.unsafe_retries = 0
        # Ends the retries of transactions, which can go on for minutes on a hot key.
        self.is_ending = False

    def draw(self, is_zipf: bool) -> Iterator[int]:
        return itertools.cycle(draw_keys(self.count, is_zipf))

    def load(self) -> None:
        self.collection.create_indexes([IndexModel("email", unique=self.has_global_indexes), IndexModel([("user", 1), ("at", -1)])])
        documents = (
            {"_id": n, "email": EMAIL.replace("<address>", f"{n:09}"), "user": n % self.users, "at": n, "n": 0} for n in range(self.count)
        )
        while batch := list(itertools.islice(documents, LOAD_BATCH)):
            self.collection.insert_many(batch, ordered=False)

    def check_totals(self) -> None:
        """Each acknowledged write was applied once. No operation may be under way."""
        (found,) = self.collection.aggregate([{"$group": {"_id": None, "count": {"$sum": 1}, "n": {"$sum": "$n"}}}])
        if found["count"] != self.count or not 0 <= found["n"] - self.increments <= self.unsafe_retries:
            raise RuntimeError(f"{self.count} documents and {self.increments} increments were acknowledged, but the collection has {found}.")

    def user(self, key: int) -> int:
        return key % self.users

    def values(self, session: Session, key: int) -> Values:
        return {
            b"id": int32(key),
            b"us": int32(self.user(key)),
            b"address": b"%09d" % key,
            b"client_session": session.id,
            b"number": int64(next(session.numbers)),
        }

    def send(self, request: bytes, expected: bytes, times: int = 1, is_idempotent: bool = True) -> Steps:
        while has_failed(reply := (yield request)):
            check_retryable(reply)
            self.retries += 1
            self.unsafe_retries += not is_idempotent
        check_result(request, reply, expected, times)

    def read(self, session: Session, find: bytes) -> Steps:
        values = self.values(session, next(self.keys))
        return self.send(find % values, b"user%b@" % values[b"address"])

    def read_by_id(self, session: Session) -> Steps:
        return self.read(session, FIND_BY_ID)

    def read_by_email(self, session: Session) -> Steps:
        return self.read(session, FIND_BY_EMAIL)

    def read_newest(self, session: Session) -> Steps:
        values = self.values(session, next(self.keys))
        return self.send(FIND_NEWEST % values, b"\x10user\0" + values[b"us"], NEWEST)

    def update(self, session: Session, command: bytes, is_idempotent: bool = True) -> Steps:
        self.increments += 1
        return self.send(command % self.values(session, next(self.keys)), MODIFIED_ONE, is_idempotent=is_idempotent)

    def update_by_id(self, session: Session) -> Steps:
        return self.update(session, UPDATE_BY_ID)

    def update_by_email(self, session: Session) -> Steps:
        return self.update(session, UPDATE_BY_EMAIL if self.has_global_indexes else UPDATE_MANY_BY_EMAIL, self.has_global_indexes)

    def insert_request(self, session: Session) -> bytes:
        return INSERT % (self.values(session, self.count) | {b"us": int32(next(self.keys) % self.users)})

    def insert(self, session: Session) -> Steps:
        request = self.insert_request(session)
        self.count += 1
        return self.send(request, INSERTED_ONE)

    def transaction(self, session: Session) -> Steps:
        # Sorted keys cannot deadlock.
        first, second = sorted((next(self.keys), next(self.keys)))
        while not self.is_ending:
            values = self.values(session, first)
            if (yield from self.attempt(values, second)):
                self.increments += 2
                return
            self.retries += 1
            # This fails if the server has aborted it already.
            yield ABORT % values

    def attempt(self, values: Values, second: int) -> Generator[bytes, bytes, bool]:
        """Returns whether the transaction has committed."""
        for request in (FIRST_UPDATE % values, SECOND_UPDATE % (values | {b"id": int32(second)})):
            if has_failed(reply := (yield request)):
                check_retryable(reply)
                return False
            check_result(request, reply, MODIFIED_ONE)
        while has_failed(reply := (yield COMMIT % values)):
            check_retryable(reply)
            if b"TransientTransactionError" in reply:
                return False
            self.retries += 1
        return True


Action = Callable[[Accounts, Session], Steps]


@dataclass(frozen=True)
class Operation:
    """A row of the tables. Each of its actions is equally frequent."""

    title: str
    actions: Sequence[Action]

    def schedule(self) -> Iterator[Action]:
        actions = list(self.actions) * 100
        random.Random(1).shuffle(actions)
        return itertools.cycle(actions)


MIX: list[Action] = [
    *[Accounts.read_by_id, Accounts.read_by_email] * 2,
    *[Accounts.read_newest] * 3,
    *[Accounts.update_by_id, Accounts.update_by_email, Accounts.insert],
]
OPERATIONS = {
    "mix": Operation("the mix", MIX),
    "read-id": Operation("read by `_id`", [Accounts.read_by_id]),
    "read-unique": Operation("read by a unique field", [Accounts.read_by_email]),
    "newest": Operation("newest ten of a user", [Accounts.read_newest]),
    "update-id": Operation("update by `_id`", [Accounts.update_by_id]),
    "update-unique": Operation("update by a unique field", [Accounts.update_by_email]),
    "insert": Operation("insert", [Accounts.insert]),
    "transaction": Operation("transaction of two updates", [Accounts.transaction]),
}
