"""The events of a web shop in the order of their arrival. Each kind has its own fields, and old clients send other types and another order of fields.

DuckDB gets them cleaned: a value of an odd type has a column of its own there.
"""

from collections.abc import Iterator
from random import Random

from bson import Int64, ObjectId

from bench.benchmarks.queries.answers import ORDERED

from .workload import (
    COUNT,
    Document,
    Statement,
    Workload,
    best,
    count_if,
    period,
    truncated,
)

MONTH = period("2026-03-01", "2026-03-31")
KINDS = ["view"] * 8 + ["click"] * 4 + ["request"] * 4 + ["search", "purchase", "error", "custom"]
COUNTRIES = ["US", "IN", "DE", "BR", "GB", "FR", "JP", "CA", "ES", "NG", "MX", "PL"]
SYSTEMS = ["android", "ios", "windows", "macos", "linux"]
SECTIONS = ["products", "offers", "help", "blog"]
TAGS = [f"experiment-{number}" for number in range(30)]
UPDATE = {"$set": {"kind": "bot"}, "$inc": {"visitor": 1}}
UPDATE_SQL = "UPDATE events SET kind = 'bot', visitor = visitor + 1 WHERE id IN {ids}"
TABLES = """
CREATE TABLE events AS SELECT _id::VARCHAR AS id, time, kind, visitor, geo.country, device.os, tags, page.path, campaign, items, http.route,
    TRY_CAST(to_json(http.status)::VARCHAR AS INTEGER) AS status, TRY_CAST(to_json(duration)::VARCHAR AS DOUBLE) AS duration,
    CASE WHEN json_type(to_json(http.status)) = 'VARCHAR' THEN to_json(http.status) ->> '$' END AS status_text FROM source;
"""


def popular(random: Random, count: int) -> int:
    return int(count * random.random() ** 3)


def details(random: Random, kind: str, is_old: bool) -> Document:
    if kind in ("view", "click"):
        page = {"path": f"/{random.choice(SECTIONS)}/{popular(random, 2000)}", "scrolled": random.random() < 0.5}
        return {"page": page} if kind == "view" else {"page": page, "position": [random.randrange(1920), random.randrange(1080)]}
    if kind == "request":
        status = random.choice([200] * 12 + [304, 404, 500, 503])
        return {"http": {"route": f"/api/{popular(random, 40)}", "status": str(status) if is_old else status, "bytes": Int64(popular(random, 10**6))}}
    if kind == "purchase":
        prices = [random.choice([random.randint(1, 200), random.randint(100, 20_000) / 100]) for _ in range(random.randrange(5))]
        return {"items": [{"sku": f"sku-{popular(random, 3000)}", "price": price, "quantity": random.randint(1, 4)} for price in prices]}
    if kind == "error":
        return {"error": {"code": random.choice([7, 11, "E_TIMEOUT"]), "stack": [f"app.js:{random.randrange(9000)}" for _ in range(6)]}}
    if kind == "search":
        return {"terms": f"word{popular(random, 5000)}", "results": popular(random, 500)}
    return {"properties": {f"p{popular(random, 100)}": random.choice([1, 2.5, "yes", True, None]) for _ in range(3)}}


def documents(count: int) -> Iterator[Document]:
    random = Random(1)
    for number in range(count):
        kind, is_old, duration = random.choice(KINDS), random.random() < 0.05, random.lognormvariate(4, 1)
        event = {"time": MONTH.moment(max(number - popular(random, 50), 0) / count), "kind": kind, "visitor": popular(random, count // 10)}
        event |= {"session": random.randbytes(12).hex(), "device": {"os": SYSTEMS[popular(random, len(SYSTEMS))], "version": random.randint(9, 18)}}
        event["duration"] = random.choice([None, "unknown", Int64(duration)] if is_old else [int(duration), round(duration, 2)])
        if random.random() < 0.9:
            event["geo"] = {"country": None if is_old else COUNTRIES[popular(random, len(COUNTRIES))], "city": f"city {popular(random, 800)}"}
        if random.random() < 0.4:
            event["tags"] = random.sample(TAGS, random.randrange(4))
        if random.random() < 0.1:
            event["campaign"] = f"campaign-{popular(random, 25)}"
        event |= details(random, kind, is_old)
        yield {"_id": ObjectId(number.to_bytes(12)), **(dict(sorted(event.items())) if is_old else event)}


EVENTS = Workload("events", 200_000, documents, TABLES, update=UPDATE, update_sql=UPDATE_SQL)


@EVENTS.report()
def kinds_by_day(random: Random) -> Statement:
    days = MONTH.part(random, 0.9)
    return [
        {"$match": {"time": days.range}},
        {"$group": {"_id": {"date": {"$dateToString": {"date": "$time", "format": "%Y-%m-%d"}}, "kind": "$kind"}, "n": COUNT}},
    ], f"SELECT {{date: strftime(time::DATE, '%Y-%m-%d'), kind: kind}} AS _id, count(*) AS n FROM events WHERE {days.sql('time')} GROUP BY time::DATE, kind"


@EVENTS.report(ORDERED)
def one_day_by_hour(random: Random) -> Statement:
    day = MONTH.part(random, 1 / 30)
    return [
        {"$match": {"time": day.range}},
        {"$group": {"_id": truncated("$time", "hour"), "n": COUNT, "errors": count_if({"$eq": ["$kind", "error"]})}},
        {"$sort": {"_id": 1}},
    ], f"SELECT date_trunc('hour', time) AS _id, count(*) AS n, count_if(kind = 'error') AS errors FROM events WHERE {day.sql('time')} GROUP BY 1 ORDER BY 1"


@EVENTS.report()
def visitors_by_country(random: Random) -> Statement:
    days = MONTH.part(random, 0.5)
    return [
        {"$match": {"time": days.range}},
        {"$group": {"_id": {"$ifNull": ["$geo.country", "unknown"]}, "visitors": {"$addToSet": "$visitor"}}},
        {"$project": {"visitors": {"$size": "$visitors"}}},
    ], f"SELECT coalesce(country, 'unknown') AS _id, count(DISTINCT visitor) AS visitors FROM events WHERE {days.sql('time')} GROUP BY 1"


@EVENTS.report()
def durations_by_system(random: Random) -> Statement:
    country = random.choice(COUNTRIES[1:])
    return [
        {"$match": {"geo.country": {"$ne": country}}},
        {"$group": {"_id": "$device.os", "mean": {"$avg": "$duration"}, "deviation": {"$stdDevPop": "$duration"}, "least": {"$min": "$duration"}}},
    ], f"""SELECT os AS _id, avg(duration) AS mean, stddev_pop(duration) AS deviation, min(duration) AS least
        FROM events WHERE country IS DISTINCT FROM '{country}' GROUP BY 1"""


@EVENTS.report()
def failures_by_route(random: Random) -> Statement:
    days = MONTH.part(random, 0.8)
    return [
        {"$match": {"kind": "request", "time": days.range}},
        {"$group": {"_id": "$http.route", "n": COUNT, "failed": count_if({"$gte": [{"$toInt": "$http.status"}, 500]})}},
    ], f"""SELECT route AS _id, count(*) AS n, count_if(coalesce(status, status_text::INTEGER) >= 500) AS failed
        FROM events WHERE kind = 'request' AND {days.sql("time")} GROUP BY 1"""


@EVENTS.report(best("count"))
def top_pages(random: Random) -> Statement:
    prefix, country = f"/{random.choice(SECTIONS)}/", random.choice(COUNTRIES[1:])
    return [
        {"$match": {"page.path": {"$regex": f"^{prefix}"}, "geo.country": {"$nin": [country, None]}}},
        {"$sortByCount": "$page.path"},
        {"$limit": 20},
    ], f"SELECT path AS _id, count(*) AS count FROM events WHERE path LIKE '{prefix}%' AND country <> '{country}' GROUP BY 1 ORDER BY 2 DESC LIMIT 20"


@EVENTS.report()
def purchases_by_tag(random: Random) -> Statement:
    days = MONTH.part(random, 0.8)
    return [
        {"$match": {"time": days.range}},
        {"$unwind": "$tags"},
        {"$group": {"_id": "$tags", "n": COUNT, "purchases": count_if({"$eq": ["$kind", "purchase"]})}},
    ], f"""SELECT _id, count(*) AS n, count_if(kind = 'purchase') AS purchases
        FROM (SELECT unnest(tags) AS _id, kind FROM events WHERE {days.sql("time")}) GROUP BY 1"""


@EVENTS.report()
def revenue_by_campaign(random: Random) -> Statement:
    days = MONTH.part(random, 0.8)
    return [
        {"$match": {"time": days.range, "items": {"$exists": True}}},
        {"$unwind": "$items"},
        {"$group": {"_id": "$campaign", "revenue": {"$sum": {"$multiply": ["$items.price", "$items.quantity"]}}}},
    ], f"""SELECT campaign AS _id, sum(item.price * item.quantity) AS revenue
        FROM (SELECT campaign, unnest(items) AS item FROM events WHERE {days.sql("time")}) GROUP BY 1"""


@EVENTS.report(best("duration"))
def slowest(random: Random) -> Statement:
    least = random.randrange(20)
    return [
        {"$match": {"duration": {"$gt": least}}},
        {"$sort": {"duration": -1}},
        {"$limit": 20},
        {"$project": {"_id": 0, "time": 1, "kind": 1, "duration": 1}},
    ], f"SELECT time, kind, duration FROM events WHERE duration > {least} ORDER BY duration DESC LIMIT 20"


@EVENTS.report()
def count_of_an_audience(random: Random) -> Statement:
    tag, countries = random.choice(TAGS), random.sample(COUNTRIES, 3)
    return [
        {"$match": {"$or": [{"tags": tag}, {"campaign": {"$exists": True}, "geo.country": {"$in": countries}}]}},
        {"$group": {"_id": 1, "n": COUNT}},
    ], f"SELECT 1 AS _id, count(*) AS n FROM events WHERE list_contains(tags, '{tag}') OR campaign IS NOT NULL AND country IN {tuple(countries)}"


@EVENTS.report()
def facets(random: Random) -> Statement:
    days, fields = MONTH.part(random, 0.25), {"kind": "$kind", "os": "$device.os"}
    counts = [f"(SELECT list(g ORDER BY _id) FROM (SELECT {name} AS _id, count(*) AS n FROM week GROUP BY 1) g) AS {name}" for name in fields]
    return [
        {"$match": {"time": days.range}},
        {"$facet": {name: [{"$group": {"_id": path, "n": COUNT}}, {"$sort": {"_id": 1}}] for name, path in fields.items()}},
    ], f"WITH week AS (SELECT kind, os FROM events WHERE {days.sql('time')}) SELECT {', '.join(counts)}"
