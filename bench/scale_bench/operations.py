"""Accounts with a unique index and an index `{user, at}`, six operations on them, and clients that send these as drivers do, with retryable
writes. The clients share the cores with the servers, so they use raw sockets. Invariant: a reply without the expected result ends the benchmark."""

import contextlib
import itertools
import random
import selectors
import struct
import uuid
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from bson import Binary, Int64
from pymongo import IndexModel

from bench.stream_bench.connection import (
    DATABASE,
    TIMEOUT_S,
    Address,
    Connection,
    Document,
    message,
)
from tests.harness import Client

from .reads import email

COLLECTION = "accounts"
NAMESPACE = f"{DATABASE}.{COLLECTION}"
ACCOUNTS_OF_A_USER = 20
LOAD_BATCH = 10_000
WROTE_ONE = b"\x10n\0" + struct.pack("<i", 1)
FOUND = b"\x02email\0"


@dataclass(frozen=True)
class Operation:
    name: str
    command: Callable[[], Document]
    # The reply has these bytes so many times.
    expected: bytes
    times: int = 1

    def is_read(self) -> bool:
        return self.expected == FOUND


class Accounts:
    def __init__(self, client: Client, shards: int, count: int) -> None:
        self.count, self.draw, self.new = count, random.Random(1), itertools.count(count)
        client.admin.command("shardCollection", NAMESPACE, key={"_id": "hashed"}, numInitialChunks=shards)
        collection = client[DATABASE][COLLECTION]
        collection.create_indexes([IndexModel("email", unique=True), IndexModel([("user", 1), ("at", -1)])])
        for first in range(0, count, LOAD_BATCH):
            collection.insert_many([self.account(n) for n in range(first, min(count, first + LOAD_BATCH))], ordered=False)

    def account(self, number: int) -> Document:
        return {"_id": number, "email": email(number), "user": number // ACCOUNTS_OF_A_USER, "at": number, "n": 0}

    def any(self, field: str) -> Document:
        return {field: self.account(self.draw.randrange(self.count))[field]}

    def read(self, field: str) -> Operation:
        return Operation(f"read by `{field}`", lambda: {"find": COLLECTION, "filter": self.any(field), "limit": 1, "singleBatch": True}, FOUND)

    def update(self, field: str) -> Operation:
        change = {"$inc": {"n": 1}}
        return Operation(f"update by `{field}`", lambda: {"update": COLLECTION, "updates": [{"q": self.any(field), "u": change}]}, WROTE_ONE)

    def newest(self) -> Operation:
        return Operation("newest ten of a user", lambda: {"find": COLLECTION, "filter": self.any("user"), "sort": {"at": -1}, "limit": 10}, FOUND, 10)

    def insert(self) -> Operation:
        return Operation("insert", lambda: {"insert": COLLECTION, "documents": [self.account(next(self.new)) | self.any("user")]}, WROTE_ONE)

    def operations(self) -> list[Operation]:
        return [self.read("_id"), self.update("_id"), self.read("email"), self.update("email"), self.newest(), self.insert()]


class Session(Connection):
    def __init__(self, address: Address) -> None:
        super().__init__(address)
        self.id, self.numbers = {"id": Binary.from_uuid(uuid.uuid4())}, itertools.count(1)

    def send(self, command: Document) -> None:
        retryable = {} if "find" in command else {"txnNumber": Int64(next(self.numbers))}
        self.socket.sendall(message({**command, "lsid": self.id, **retryable}))


def run(operation: Operation, clients: Sequence[Address], count: int) -> None:
    """Each client sends its next command when it has a reply, until all together have sent `count`."""
    with contextlib.ExitStack() as stack:
        waiting = stack.enter_context(selectors.DefaultSelector())
        for address in clients[:count]:
            session = Session(address)
            waiting.register(stack.enter_context(session.socket), selectors.EVENT_READ, session)
            session.send(operation.command())
        unsent = count - len(clients)
        while waiting.get_map():
            if not (ready := waiting.select(TIMEOUT_S)):
                raise TimeoutError(f"No reply to '{operation.name}'.")
            for key, _ in ready:
                if (reply := key.data.receive()).count(operation.expected) != operation.times:
                    raise RuntimeError(f"A wrong reply to '{operation.name}': {reply!r:.500}")
                if unsent > 0:
                    unsent -= 1
                    key.data.send(operation.command())
                else:
                    waiting.unregister(key.fileobj)
