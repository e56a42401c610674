"""The queries of the shop, as the commands that drivers send. Each returns documents at every size of the shop."""

import dataclasses
import datetime
from collections.abc import Iterator

from .answers import ANY_ORDER, ORDERED, Document, Rules
from .data import COUNTRIES, TOWNS, Shop, email, order_number

NEWEST = {"createdAt": -1}
COUNT = {"$sum": 1}
REVENUE = {"$sum": "$total"}
SUMMARY = {"number": 1, "total": 1}
# The queries of `--many-shards`.
UNIQUE_LOOKUP = "find by a unique field"
NEWEST_20 = "newest 20"
# PSDB reads a stored number where MongoDB scans, which would distort a mean.
STORED_COUNT = "countDocuments with no filter"


@dataclasses.dataclass(frozen=True)
class Query:
    name: str
    command: Document
    rules: Rules = ANY_ORDER
    # The documents are chosen at random, so only their properties can be compared.
    is_sample: bool = False


def find(name: str, condition: Document, collection: str = "orders", **options: object) -> Query:
    """A `sort` must define the position of every document."""
    return Query(name, {"find": collection, "filter": condition, **options}, ORDERED if "sort" in options else ANY_ORDER)


def aggregate(name: str, *stages: Document, collection: str = "orders", rules: Rules = ANY_ORDER) -> Query:
    return Query(name, {"aggregate": collection, "pipeline": list(stages), "cursor": {}}, rules)


def count_documents(name: str, condition: Document) -> Query:
    return aggregate(f"countDocuments {name}", {"$match": condition}, {"$group": {"_id": 1, "n": COUNT}})


def distinct(name: str, key: str, condition: Document) -> Query:
    return Query(f"distinct {name}", {"distinct": "orders", "key": key, "query": condition})


def latest(shop: Shop, count: int) -> Document:
    """Matches the last `count` orders."""
    return {"createdAt": {"$gte": shop.created_at(shop.order_count - count)}}


def point_reads(shop: Shop) -> Iterator[Query]:
    middle = shop.order_count // 2
    yield find("find by _id", {"_id": shop.order_id(middle)}, limit=1, singleBatch=True)
    yield find(UNIQUE_LOOKUP, {"number": order_number(middle)}, limit=1, singleBatch=True)
    yield find("$in of 100 ids", {"_id": {"$in": [shop.order_id(each * 7919 % shop.order_count) for each in range(100)]}})
    yield find("equality in an array of documents", {"items.productId": shop.product_count // 2})
    yield dataclasses.replace(aggregate("$sample of 100", {"$sample": {"size": 100}}), is_sample=True)


def pages(shop: Shop) -> Iterator[Query]:
    last_seen, skipped = shop.order_count // 10, shop.scaled(10_000)
    yield find(NEWEST_20, {}, sort=NEWEST, limit=20)
    yield find("last 20 orders of a customer", {"customerId": 3}, sort=NEWEST, limit=20)
    yield find("last 20 orders that pass a filter", {"channel": "store", "tags": "gift"}, sort=NEWEST, limit=20)
    yield find("$in with a sort and a limit", {"customerId": {"$in": list(range(0, 100, 2))}}, sort=NEWEST, limit=20)
    yield find(f"skip {skipped:,} along an index", {}, sort=NEWEST, skip=skipped, limit=20)
    time, last_id = shop.created_at(last_seen), shop.order_id(last_seen)
    yield find("keyset pagination by one field", {"status": "delivered", "createdAt": {"$lt": time}}, sort=NEWEST, limit=20)
    after = {"$or": [{"createdAt": {"$lt": time}}, {"createdAt": time, "_id": {"$lt": last_id}}]}
    yield find("keyset pagination with _id for ties", after, sort={**NEWEST, "_id": -1}, limit=20)
    yield find("cheapest products of a category", {"category": "kitchen"}, "products", sort={"price": 1, "_id": 1}, limit=24)
    yield find("top 10 without an index", {}, sort={"payment.risk": -1, "_id": 1}, limit=10)
    units = {"$addFields": {"units": {"$sum": "$items.quantity"}}}
    yield aggregate("top 10 by a computed field", units, {"$sort": {"units": -1, "_id": 1}}, {"$limit": 10}, rules=ORDERED)
    facets = {"page": [{"$sort": NEWEST}, {"$skip": 20}, {"$limit": 20}], "count": [{"$count": "n"}]}
    yield aggregate("$facet with a page and the count", {"$match": {"status": "pending"}}, {"$facet": facets})
    yield find("page of a view", {"country": "DE"}, "openOrders", sort=NEWEST, limit=20)


def prisma_comparison(operator: str, field: str, value: object) -> Document:
    return {"$and": [{operator: [f"${field}", {"$literal": value}]}, {"$ne": [f"${field}", "$$REMOVE"]}]}


def ranges(shop: Shop) -> Iterator[Query]:
    documents, values, middle = shop.scaled(2_000), shop.scaled(20_000), shop.order_count // 2
    yield find(f"{documents:,} documents of an index range", latest(shop, documents))
    yield find(f"{values:,} values of an index (covered)", latest(shop, values), projection={"_id": 0, "createdAt": 1})
    yield find("range of an index, in random places", {"total": {"$gte": 500, "$lt": 520}}, projection=SUMMARY)
    start = shop.created_at(middle)
    day = [prisma_comparison("$gte", "createdAt", start), prisma_comparison("$lt", "createdAt", start + datetime.timedelta(days=1))]
    yield aggregate("range in $expr, as Prisma writes it", {"$match": {"$expr": {"$and": day}}}, {"$project": SUMMARY})
    yield find("range in $expr, with $$NOW", {"$expr": {"$gt": ["$dueAt", "$$NOW"]}}, projection=SUMMARY)
    yield find("regex with a prefix", {"email": {"$regex": "^maria\\.ba"}}, projection=SUMMARY)
    yield find("regex on index keys", {"email": {"$regex": "77@WORK|42@INBOX", "$options": "i"}}, projection=SUMMARY)


def operators(shop: Shop) -> Iterator[Query]:
    either = [{"customerId": 7}, {"email": email(11)}, {"total": {"$gt": 2500}}]
    yield find("$or of three indexes", {"$or": either}, projection=SUMMARY)
    yield find("$or with outer conditions", {"channel": "web", "status": {"$ne": "cancelled"}, "$or": either}, projection=SUMMARY)
    branches = [{"customerId": shop.customer_count - 1 - each, **latest(shop, shop.order_count // 2 + each)} for each in range(50)]
    yield find("$or of 50 branches", {"$or": branches}, projection=SUMMARY)
    yield count_documents("with $ne", {"status": {"$ne": "delivered"}})
    yield find("$nin", {"status": {"$nin": ["delivered", "shipped", "paid", "pending", "cancelled"]}}, projection=SUMMARY)
    yield count_documents("with $type", {"dueAt": {"$type": "date"}})
    yield count_documents("with $exists", {"coupon": {"$exists": True}})


def scans(_shop: Shop) -> Iterator[Query]:
    yield find("scan with a plain filter", {"channel": "store", "coupon": "SAVE5"})
    yield find("scan with a nested filter", {"payment.method": "voucher", "payment.risk": {"$gt": 0.9}})
    yield find("scan with $elemMatch", {"items": {"$elemMatch": {"quantity": 5, "price": {"$gt": 280}}}})
    yield find("scan with a regex", {"note": {"$regex": "urgent", "$options": "i"}}, projection=SUMMARY)
    yield find("scan with $all", {"tags": {"$all": ["gift", "express"]}}, projection=SUMMARY)


def counts_and_distinct_values(_shop: Shop) -> Iterator[Query]:
    yield count_documents("by an index (5% match)", {"status": "pending"})
    yield count_documents("with no filter", {})
    yield count_documents("without an index", {"channel": "phone"})
    yield distinct("of an indexed field", "status", {})
    yield distinct("with a filter on the same index", "shipping.city", {"shipping.country": "DE"})
    yield distinct("with a filter on another index", "customerId", {"status": "returned"})
    first = {"$group": {"_id": "$status", "order": {"$first": "$$ROOT"}}}
    yield aggregate("newest document of each status", {"$sort": {"status": 1, **NEWEST}}, first)


def groups(shop: Shop) -> Iterator[Query]:
    recent = {"$match": latest(shop, shop.scaled(30_000))}
    yield aggregate("$group with few keys", {"$group": {"_id": "$channel", "n": COUNT, "sum": REVENUE, "mean": {"$avg": "$total"}}})
    yield aggregate("$group with many keys", {"$group": {"_id": "$customerId", "sum": REVENUE, "last": {"$max": "$createdAt"}}})
    yield aggregate("$group by an indexed field", {"$group": {"_id": "$status", "n": COUNT}})
    month = {"year": {"$year": "$createdAt"}, "month": {"$month": "$createdAt"}}
    by_key = {"$sort": {"_id": 1}}
    yield aggregate("$group by date parts", {"$group": {"_id": month, "sum": REVENUE}}, by_key, rules=ORDERED)
    day = {"$dateToString": {"format": "%Y-%m-%d", "date": "$createdAt"}}
    yield aggregate("$group of a range by day", recent, {"$group": {"_id": day, "sum": REVENUE}}, by_key, rules=ORDERED)
    sold = {"$group": {"_id": "$items.productId", "units": {"$sum": "$items.quantity"}}}
    best = {"$sort": {"units": -1, "_id": 1}}
    yield aggregate("$unwind and $group", {"$unwind": "$items"}, sold, best, {"$limit": 10}, rules=ORDERED)
    yield aggregate("$sortByCount", {"$sortByCount": "$shipping.country"}, rules=Rules(ranked_by="count"))
    buckets = {"groupBy": "$total", "boundaries": [0, 25, 100, 250, 1000], "default": "more", "output": {"n": COUNT, "sum": REVENUE}}
    yield aggregate("$bucket", {"$bucket": buckets}, rules=ORDERED)


def joins(shop: Shop) -> Iterator[Query]:
    def lookup(collection: str, local: str, foreign: str) -> Document:
        return {"$lookup": {"from": collection, "localField": local, "foreignField": foreign, "as": "joined"}}

    customer = lookup("customers", "customerId", "_id")
    yield aggregate("$lookup by fields", {"$match": latest(shop, shop.scaled(1_000))}, customer)
    last_orders = [{"$match": {"$expr": {"$eq": ["$customerId", "$$id"]}}}, {"$sort": NEWEST}, {"$limit": 3}, {"$project": SUMMARY}]
    joined = {"$lookup": {"from": "orders", "let": {"id": "$_id"}, "pipeline": last_orders, "as": "orders"}}
    yield aggregate("$lookup with a pipeline", {"$match": {"_id": {"$lt": 100}}}, joined, collection="customers")
    # The order of the joined documents is open, so the answer has only what does not depend on it.
    stock = {"$project": {"products": {"$size": "$joined"}, "stock": {"$sum": "$joined.stock"}}}
    yield aggregate("$lookup without an index", {"$match": latest(shop, 20)}, lookup("products", "items.sku", "sku"), stock)
    gold, named = {"$match": {"joined.tier": "gold"}}, {"$project": {**SUMMARY, "name": "$joined.name"}}
    yield aggregate("$lookup, $unwind and $match", {"$match": {"status": "returned"}}, customer, {"$unwind": "$joined"}, gold, named)


def computations(shop: Shop) -> Iterator[Query]:
    recent = {"$match": latest(shop, shop.scaled(10_000))}
    output = {"running": {**REVENUE, "window": {"documents": ["unbounded", "current"]}}, "rank": {"$rank": {}}}
    window = {"$setWindowFields": {"partitionBy": "$shipping.country", "sortBy": {"createdAt": 1}, "output": output}}
    yield aggregate("$setWindowFields", recent, window, {"$project": {"running": 1, "rank": 1}})
    invoice = {
        "label": {"$concat": ["$number", " ", {"$toUpper": "$status"}]},
        "gross": {"$add": [{"$multiply": ["$total", 1.19]}, "$shipping.cost"]},
        "zone": {"$cond": [{"$in": ["$shipping.country", COUNTRIES[:3]]}, "near", "far"]},
        "coupon": {"$ifNull": ["$coupon", "none"]},
        "lines": {"$map": {"input": "$items", "in": {"$multiply": ["$$this.price", "$$this.quantity"]}}},
        "expensive": {"$size": {"$filter": {"input": "$items", "cond": {"$gt": ["$$this.price", 100]}}}},
    }
    yield aggregate("$project with expressions", recent, {"$project": invoice})


def searches(_shop: Shop) -> Iterator[Query]:
    x, y = TOWNS[0]
    centre = {"type": "Point", "coordinates": [x, y]}
    nearest = find("ten nearest points", {"location": {"$near": {"$geometry": centre}}}, "places", limit=10)
    yield dataclasses.replace(nearest, rules=ORDERED)
    ring = [[x - 0.2, y - 0.1], [x + 0.2, y - 0.1], [x + 0.2, y + 0.1], [x - 0.2, y + 0.1], [x - 0.2, y - 0.1]]
    yield find("$geoWithin a polygon", {"location": {"$geoWithin": {"$geometry": {"type": "Polygon", "coordinates": [ring]}}}}, "places")
    score = {"score": {"$meta": "textScore"}}
    text = find("text search, best 10", {"$text": {"$search": "waterproof jacket"}}, "products", projection=score, sort=score, limit=10)
    yield dataclasses.replace(text, rules=Rules(ranked_by="score", limited=True))


def many_indexes(_shop: Shop) -> Iterator[Query]:
    merchant = {"merchantId": 0}
    yield find("20 indexes: find by a unique key", {**merchant, "number": 0}, "tickets", limit=1, singleBatch=True)
    yield find("20 indexes: newest 20 of a tenant", merchant, "tickets", sort=NEWEST, limit=20)
    inbox = {**merchant, "state": {"$in": [0, 1]}, "agentId": 0, "priority": {"$lte": 2}}
    yield find("20 indexes: page with three filters", inbox, "tickets", sort=NEWEST, limit=20)
    waiting = {"$match": {**merchant, "state": 0, "teamId": 1}}
    yield aggregate("20 indexes: count with two filters", waiting, {"$group": {"_id": 1, "n": COUNT}}, collection="tickets")


def queries(shop: Shop) -> list[Query]:
    kinds = (point_reads, pages, ranges, operators, scans, counts_and_distinct_values, groups, joins, computations, searches, many_indexes)
    return [query for kind in kinds for query in kind(shop)]


def means(shop: Shop) -> dict[str, set[str]]:
    """The names of the queries in each mean of the report."""
    return {
        "All but the stored count": {query.name for query in queries(shop)} - {STORED_COUNT},
        "Scans and groups": {query.name for query in (*scans(shop), *groups(shop))},
    }
