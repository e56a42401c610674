"""Patterns that write. Each has collections of its own, and its result shows that every write was applied once."""

import random

from pymongo import IndexModel, ReturnDocument, UpdateOne
from pymongo.client_session import ClientSession
from pymongo.collection import Collection

from bench.common.connection import Document

from .pattern import Application, Pattern, Work, in_parallel
from .reads import email, orders, some, users

UNIQUE_EMAIL = [IndexModel("email", unique=True)]


def total(collection: Collection[Document]) -> list[Document]:
    return list(collection.aggregate([{"$group": {"_id": None, "documents": {"$sum": 1}, "n": {"$sum": "$n"}}}]))


def sign_ups(app: Application) -> Work:
    collection = app.collection("members", indexes=UNIQUE_EMAIL)

    def work() -> object:
        in_parallel(4, lambda worker: [collection.insert_one({"email": email(n)}) for n in range(worker, 1000, 4)])
        return total(collection)

    return work


def visits(app: Application) -> Work:
    collection = app.collection("visitors", ({"email": email(n)} for n in range(5000)), UNIQUE_EMAIL)

    def work() -> object:
        in_parallel(4, lambda worker: [collection.update_one({"email": email(n)}, {"$inc": {"n": 1}}) for n in some(1000, 5000)[worker::4]])
        return total(collection)

    return work


def sequence(app: Application) -> Work:
    collection = app.collection("counters", [{"_id": "invoice", "n": 0}])

    def take() -> object:
        counter = collection.find_one_and_update({"_id": "invoice"}, {"$inc": {"n": 1}}, return_document=ReturnDocument.AFTER)
        return counter and counter["n"]

    return lambda: {number for taken in in_parallel(8, lambda _: [take() for _ in range(125)]) for number in taken}


def events(app: Application) -> Work:
    collection = app.collection("events", indexes=[IndexModel("at")])

    def work() -> object:
        for first in range(0, 20_000, 200):
            collection.insert_many([{"at": n, "n": 1, "text": "text " * 20} for n in range(first, first + 200)])
        return collection.estimated_document_count()

    return work


def upserts(app: Application) -> Work:
    collection = app.collection("contacts", ({"email": email(n)} for n in range(0, 4000, 2)), UNIQUE_EMAIL)
    statements = [UpdateOne({"email": email(n)}, {"$inc": {"n": 1}}, upsert=True) for n in range(4000)]
    return lambda: ([collection.bulk_write(statements[at : at + 500]).upserted_count for at in range(0, 4000, 500)], total(collection))


def inboxes(app: Application) -> Work:
    collection = app.collection("messages", ({"user": n % 500, "read": False} for n in range(10_000)), [IndexModel("user")])
    return lambda: [
        (collection.update_many({"user": n}, {"$set": {"read": True}}).modified_count, collection.delete_many({"user": n}).deleted_count)
        for n in range(150)
    ]


def queue(app: Application) -> Work:
    collection = app.collection("jobs", ({"_id": n, "state": "ready", "due": n} for n in range(1600)), [IndexModel(["state", "due"])])

    def take_all(worker: int) -> list[int]:
        taken = []
        while job := collection.find_one_and_update({"state": "ready"}, {"$set": {"state": "taken", "by": worker}}, sort=[("due", 1)]):
            taken.append(job["_id"])
        return taken

    return lambda: sorted(job for taken in in_parallel(16, take_all) for job in taken)


def large_documents(app: Application) -> Work:
    draw = random.Random(1)
    collection = app.collection("articles", ({"_id": n, "n": 0, "body": draw.randbytes(100_000).hex()} for n in range(20)))

    def work() -> object:
        in_parallel(4, lambda worker: [collection.update_one({"_id": n}, {"$inc": {"n": 1}}) for n in some(1600, 20)[worker::4]])
        return total(collection)

    return work


def checkouts(app: Application) -> Work:
    stock, sales = app.collection("stock", ({"_id": n, "n": 1000} for n in range(1000))), app.collection("sales")

    def buy(session: ClientSession, product: int) -> None:
        with session.start_transaction():
            stock.update_one({"_id": product}, {"$inc": {"n": -1}}, session=session)
            sales.insert_one({"product": product, "n": 1}, session=session)

    def customer(worker: int) -> None:
        with app.client.start_session() as session:
            for product in range(worker, 400, 4):
                buy(session, product)

    return lambda: (in_parallel(4, customer), total(stock), total(sales))


def long_transaction(app: Application) -> Work:
    collection = app.collection("ledger")

    def work() -> object:
        with app.client.start_session() as session, session.start_transaction():
            for n in range(1500):
                previous = collection.find_one({"_id": n - 1}, session=session)
                collection.insert_one({"_id": n, "n": previous["n"] + 1 if previous else 0, "text": "text " * 20}, session=session)
        return total(collection)

    return work


def report(app: Application) -> Work:
    source, target = orders(app), app.collection("report")

    def work() -> object:
        for n in (1, 2):
            source.aggregate([{"$match": {"at": {"$lt": 10_000}}}, {"$set": {"n": n}}, {"$merge": target.name}])
        return total(target)

    return work


def balances(app: Application) -> Work:
    source, target = users(app), app.collection("balances", indexes=UNIQUE_EMAIL)
    rows: Document = {"$project": {"_id": 0, "email": 1, "n": {"$literal": 1}}}

    def work() -> object:
        for matched in ("merge", [{"$set": {"n": {"$add": ["$n", "$$new.n"]}}}]):
            source.aggregate([rows, {"$merge": {"into": target.name, "on": "email", "whenMatched": matched}}])
        return total(target)

    return work


def tenants(app: Application) -> Work:
    collections = [app.database[f"tenant{n}"] for n in range(80)]
    return lambda: [(each.create_index("email", unique=True), each.create_index("at"), each.insert_one({"_id": 1}).inserted_id) for each in collections]


PATTERNS = [
    Pattern("1,000 sign-ups with a unique field", sign_ups),
    Pattern("1,000 updates by a unique field", visits),
    Pattern("8 workers take 1,000 numbers from a counter", sequence),
    Pattern("100 ordered inserts of 200 events", events),
    Pattern("4,000 upserts by a unique field in ordered bulk writes", upserts),
    Pattern("150 times `updateMany` and `deleteMany` of a user's messages", inboxes),
    Pattern("16 workers take 1,600 jobs with `findOneAndUpdate`", queue),
    Pattern("1,600 times `$inc` in documents of 200 KB", large_documents),
    Pattern("400 checkouts in transactions", checkouts),
    Pattern("a transaction of 3,000 finds and inserts", long_transaction),
    Pattern("`$merge` of 10,000 new rows, and of 10,000 changed rows", report),
    Pattern("`$merge` on a unique field of 5,000 new rows, and of 5,000 by a pipeline", balances),
    Pattern("80 new collections with two indexes each, not sharded", tenants),
]
