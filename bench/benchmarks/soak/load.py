"""Documents of 1 KB with an index, accounts in two collections, and clients that use them at a fixed rate.

A latency counts from the time at which the operation was due, so a stall also counts for the operations that it delays. Invariant: each
client owns a window of documents, of which it replaces the oldest. So the data keeps its size, and every operation finds its document.
"""

import collections
import random
import threading
import time
from collections.abc import Callable

from pymongo.client_session import ClientSession
from pymongo.database import Database
from pymongo.read_concern import ReadConcern

from .changes import END, WRITTEN, Changes, Document

CLIENTS = 8
ITEMS = "items"
BANKS = ("checking", "savings")
ACCOUNTS = 1_000
OPENING_BALANCE = 1_000
TEXT_BYTES = 960
RANGE_DOCUMENTS = 10
BATCH_DOCUMENTS = 1_000


def item(chance: random.Random, key: int) -> Document:
    return {"_id": key, "rank": chance.random(), WRITTEN: time.time_ns(), "text": chance.randbytes(TEXT_BYTES // 2).hex()}


def fill(database: Database[Document], documents: int) -> None:
    chance = random.Random(0)
    database[ITEMS].create_index("rank")
    for first in range(0, documents, BATCH_DOCUMENTS):
        database[ITEMS].insert_many([item(chance, key) for key in range(first, min(documents, first + BATCH_DOCUMENTS))], ordered=False)
    for bank in BANKS:
        database[bank].insert_many({"_id": account, "balance": OPENING_BALANCE} for account in range(ACCOUNTS))
    database.create_collection(END)


def expect(count: int, what: str) -> None:
    if count != 1:
        raise RuntimeError(f"{what} has found {count} documents instead of one.")


class Client:
    def __init__(self, database: Database[Document], number: int, documents: int) -> None:
        self.database, self.items, self.number = database, database[ITEMS], number
        self.chance, self.changes = random.Random(number + 1), Changes()
        self.keys = range(number, documents, CLIENTS)
        # What its transfers have added to each account.
        self.ledger: collections.Counter[tuple[str, int]] = collections.Counter()

    def read(self) -> None:
        key = self.chance.choice(self.keys)
        expect(self.items.find_one({"_id": key}) is not None, f"The read of {key}")

    def read_range(self) -> None:
        ranks = [each["rank"] for each in self.items.find({"rank": {"$gte": self.chance.random() / 2}}).sort("rank").limit(RANGE_DOCUMENTS)]
        if len(ranks) != RANGE_DOCUMENTS or ranks != sorted(ranks):
            raise RuntimeError(f"A range of the index has the values {ranks}.")

    def update(self) -> None:
        key, written = self.chance.choice(self.keys), time.time_ns()
        expect(self.items.update_one({"_id": key}, {"$set": {"rank": self.chance.random(), WRITTEN: written}}).modified_count, f"The update of {key}")
        self.changes.add("update", ITEMS, key, written)

    def replace_oldest(self) -> None:
        oldest, newest = self.keys[0], item(self.chance, self.keys[-1] + CLIENTS)
        self.items.insert_one(newest)
        self.changes.add("insert", ITEMS, newest["_id"], newest[WRITTEN])
        expect(self.items.delete_one({"_id": oldest}).deleted_count, f"The delete of {oldest}")
        self.changes.add("delete", ITEMS, oldest, None)
        self.keys = range(oldest + CLIENTS, newest["_id"] + 1, CLIENTS)

    def transfer(self) -> None:
        amount, written = self.chance.randint(1, 100) * self.chance.choice((-1, 1)), time.time_ns()
        postings = [(bank, self.chance.randrange(ACCOUNTS), change) for bank, change in zip(BANKS, (amount, -amount), strict=True)]

        def post(session: ClientSession) -> None:
            for bank, account, change in postings:
                self.database[bank].update_one({"_id": account}, {"$inc": {"balance": change}, "$set": {WRITTEN: written}}, session=session)

        with self.database.client.start_session() as session:
            session.with_transaction(post)
        for bank, account, change in postings:
            self.ledger[bank, account] += change
            self.changes.add("update", bank, account, written)

    def run(self, began: float, rate: float, stop: threading.Event, record: Callable[[str, float], None]) -> None:
        """`rate` is that of all clients together. Any error ends it."""
        mix = {
            ("read", self.read): 40,
            ("read", self.read_range): 10,
            ("write", self.update): 25,
            ("write", self.replace_oldest): 15,
            ("transfer", self.transfer): 10,
        }
        due = began + self.number / rate
        while not stop.wait(max(0, due - time.monotonic())):
            ((kind, operation),) = self.chance.choices(list(mix), list(mix.values()))
            operation()
            record(kind, time.monotonic() - due)
            due += CLIENTS / rate


def balances(database: Database[Document]) -> dict[tuple[str, int], int]:
    """From one snapshot."""

    def read(session: ClientSession) -> dict[tuple[str, int], int]:
        return {(bank, each["_id"]): each["balance"] for bank in BANKS for each in database[bank].find(session=session)}

    with database.client.start_session() as session:
        return session.with_transaction(read, ReadConcern("snapshot"))


def wrong_accounts(database: Database[Document], clients: list[Client]) -> int:
    """How many differ from the acknowledged transfers. The clients must have ended."""
    found = balances(database)
    accounts = [(bank, account) for bank in BANKS for account in range(ACCOUNTS)]
    return sum(found.get(key) != OPENING_BALANCE + sum(client.ledger[key] for client in clients) for key in accounts)


def surplus(database: Database[Document]) -> int:
    """The money that has appeared."""
    return sum(balances(database).values()) - len(BANKS) * ACCOUNTS * OPENING_BALANCE
