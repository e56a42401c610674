"""Patterns that read a web shop. They share their collections, and change none."""

import random

from pymongo import IndexModel
from pymongo.collection import Collection

from bench.common.connection import Document

from .pattern import Application, Pattern, Work

USERS, ORDERS, PRODUCTS, CATEGORIES = 5_000, 50_000, 10_000, 5_461
ATTRIBUTES = 20


def email(user: int) -> str:
    return f"user{user}@example.com"


def some(count: int, below: int) -> list[int]:
    return random.Random(count).choices(range(below), k=count)


def users(app: Application) -> Collection[Document]:
    documents = ({"_id": n, "email": email(n), "name": f"User {n}", "about": "text " * 30} for n in range(USERS))
    return app.collection("users", documents, [IndexModel("email", unique=True)])


def orders(app: Application) -> Collection[Document]:
    documents = (
        {"_id": n, "user": user, "email": email(user), "at": n, "status": f"s{n % 7}", "total": n * 37 % 1000, "note": "text " * 30}
        for n, user in enumerate(some(ORDERS, USERS // 2))
    )
    return app.collection("orders", documents, [IndexModel([("user", 1), ("at", -1)]), IndexModel("at")])


def by_id(app: Application) -> Work:
    collection = users(app)
    return lambda: [collection.find_one({"_id": n}) for n in some(2000, USERS)]


def logins(app: Application) -> Work:
    collection = users(app)
    return lambda: [collection.find_one({"email": email(n)}) for n in some(2000, USERS * 5 // 4)]


def batches(app: Application) -> Work:
    collection = users(app)
    return lambda: [sorted(user["_id"] for user in collection.find({"_id": {"$in": list(range(n, n + 50))}})) for n in some(500, USERS)]


def newest(app: Application) -> Work:
    collection = orders(app)
    filters = [{"user": n} for n in some(1000, USERS // 2)]
    return lambda: [(list(collection.find(each).sort("at", -1).limit(10)), collection.count_documents(each)) for each in filters]


def pages(app: Application) -> Work:
    collection = orders(app)
    return lambda: [list(collection.find({"at": {"$gt": n * 20}}).sort("at").limit(20)) for n in range(1000)]


def candidates(app: Application) -> Work:
    draw = random.Random(1)
    documents = (
        {"_id": n, "shop": n % 10, "price": n * 7919 % PRODUCTS, **{f"a{a}": draw.randrange(50) for a in range(ATTRIBUTES)}} for n in range(PRODUCTS)
    )
    collection = app.collection("products", documents, [IndexModel(["shop", f"a{a}"]) for a in range(ATTRIBUTES)])
    return lambda: [list(collection.find({"shop": n % 10, f"a{n % 3}": n % 50}).sort("price").limit(10)) for n in range(500)]


def totals(app: Application) -> Work:
    collection = orders(app)
    stages: list[Document] = [{"$group": {"_id": "$status", "total": {"$sum": "$total"}}}, {"$sort": {"_id": 1}}]
    return lambda: [list(collection.aggregate([{"$match": {"at": {"$gte": n, "$lt": n + 1000}}}, *stages])) for n in some(200, ORDERS)]


def joins(app: Application) -> Work:
    collection = orders(app)
    join = {"from": users(app).name, "localField": "email", "foreignField": "email", "as": "buyer"}
    stages: list[Document] = [{"$sort": {"at": 1}}, {"$limit": 20}, {"$lookup": join}]
    return lambda: [list(collection.aggregate([{"$match": {"at": {"$gte": n}}}, *stages])) for n in some(300, ORDERS)]


def subtrees(app: Application) -> Work:
    collection = app.collection("categories", ({"_id": n, "parent": (n - 1) // 4} for n in range(CATEGORIES)), [IndexModel("parent")])
    walk = {"from": collection.name, "startWith": "$_id", "connectFromField": "_id", "connectToField": "parent", "as": "below"}
    stages: list[Document] = [{"$graphLookup": walk}, {"$project": {"count": {"$size": "$below"}}}]
    return lambda: [list(collection.aggregate([{"$match": {"_id": n}}, *stages])) for n in some(150, 85)]


def export(app: Application) -> Work:
    collection = orders(app)
    return lambda: [sum(order["total"] for order in collection.find(batch_size=1000)) for _ in range(5)]


def headlines(app: Application) -> Work:
    draw = random.Random(1)
    documents = ({"_id": n, "title": f"Post {n}", "body": draw.randbytes(25_000).hex(), "likes": n % 7} for n in range(1000))
    collection = app.collection("posts", documents)
    return lambda: [sum(post["likes"] for post in collection.find({}, {"title": 1, "likes": 1})) for _ in range(100)]


PATTERNS = [
    Pattern("2,000 reads by `_id`", by_id),
    Pattern("2,000 logins by a unique field, a fifth unknown", logins),
    Pattern("500 reads of 50 ids", batches),
    Pattern("1,000 times a user's newest ten and their count", newest),
    Pattern("1,000 pages along an index", pages),
    Pattern("500 times filter, sort and limit with twenty candidate indexes", candidates),
    Pattern("200 groups of a range", totals),
    Pattern("300 pages with a `$lookup` by a unique field", joins),
    Pattern("150 times `$graphLookup` down a tree", subtrees),
    Pattern("5 exports of 50,000 documents", export),
    Pattern("100 times two small fields of 1,000 documents of 50 KB", headlines),
]
