"""TPC-H's orders as documents, each with its lines and some fields of its customer."""

import itertools
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from datetime import datetime
from pathlib import Path
from random import Random

from bench.benchmarks.queries.answers import ORDERED

from .workload import COUNT, Document, Statement, Workload, best, count_if, period

ORDERS_AT_FACTOR_1 = 1_500_000
YEARS = period("1992-01-01", "1998-08-03")
SEGMENTS = ["AUTOMOBILE", "BUILDING", "FURNITURE", "HOUSEHOLD", "MACHINERY"]
MODES = ["AIR", "FOB", "MAIL", "RAIL", "REG AIR", "SHIP", "TRUCK"]
UNWIND: Document = {"$unwind": "$lines"}
REVENUE = {"$multiply": ["$lines.price", {"$subtract": [1, "$lines.discount"]}]}
REVENUE_SQL = "sum(price * (1 - discount))"
JOINED = "orders JOIN lines USING (id)"
UPDATE = {"$inc": {"total": 10, "lines.0.quantity": 1}}
UPDATE_SQL = "UPDATE orders SET total = total + 10 WHERE id IN {ids}; UPDATE lines SET quantity = quantity + 1 WHERE number = 1 AND id IN {ids}"
TABLES = """
CREATE TABLE orders AS SELECT _id AS id, customer.id AS customer, customer.segment, customer.nation, status, total, date, priority, clerk, comment FROM source;
CREATE TABLE lines AS SELECT _id AS id, unnest(lines, recursive := true) FROM source;
"""


def rows(folder: str, table: str) -> Iterator[list[str]]:
    with Path(folder, f"{table}.tbl").open() as file:
        yield from (text.split("|") for text in file)


def line(row: list[str]) -> Document:
    return {
        **dict(zip(["part", "supplier", "number", "quantity"], map(int, row[1:5]), strict=True)),
        **dict(zip(["price", "discount", "tax"], map(float, row[5:8]), strict=True)),
        **dict(zip(["flag", "status"], row[8:10], strict=True)),
        **dict(zip(["shipped", "promised", "received"], map(datetime.fromisoformat, row[10:13]), strict=True)),
        **dict(zip(["instructions", "mode", "comment"], row[13:16], strict=True)),
    }


def documents(count: int) -> Iterator[Document]:
    with tempfile.TemporaryDirectory() as folder:
        words = [f"--scale-factor={count / ORDERS_AT_FACTOR_1}", "--tables=nation,customer,orders,lineitem", f"--output-dir={folder}"]
        subprocess.run([Path(sys.executable).with_name("tpchgen-cli"), *words], check=True)
        nations = {row[0]: row[1] for row in rows(folder, "nation")}
        customers = {row[0]: {"id": int(row[0]), "segment": row[6], "nation": nations[row[3]]} for row in rows(folder, "customer")}
        for row, (_, lines) in zip(rows(folder, "orders"), itertools.groupby(rows(folder, "lineitem"), lambda row: row[0]), strict=True):
            head = {"_id": int(row[0]), "customer": customers[row[1]], "status": row[2], "total": float(row[3]), "date": datetime.fromisoformat(row[4])}
            yield {**head, "priority": row[5], "clerk": row[6], "comment": row[8], "lines": list(map(line, lines))}


ORDERS = Workload("orders", 150_000, documents, TABLES, update=UPDATE, update_sql=UPDATE_SQL)


@ORDERS.report(ORDERED)
def sums_by_flag(random: Random) -> Statement:
    """Like query 1 of TPC-H."""
    day = YEARS.moment(random.uniform(0.97, 1))
    sums = {"quantity": {"$sum": "$lines.quantity"}, "price": {"$sum": "$lines.price"}, "revenue": {"$sum": REVENUE}}
    more = {"charge": {"$sum": {"$multiply": [REVENUE, {"$add": [1, "$lines.tax"]}]}}, "discount": {"$avg": "$lines.discount"}, "n": COUNT}
    return [
        UNWIND,
        {"$match": {"lines.shipped": {"$lte": day}}},
        {"$group": {"_id": {"flag": "$lines.flag", "status": "$lines.status"}, **sums, **more}},
        {"$sort": {"_id": 1}},
    ], f"""SELECT struct_pack(flag, status) AS _id, sum(quantity) AS quantity, sum(price) AS price, {REVENUE_SQL} AS revenue,
        sum(price * (1 - discount) * (1 + tax)) AS charge, avg(discount) AS discount, count(*) AS n
        FROM lines WHERE shipped <= '{day}' GROUP BY flag, status ORDER BY 1"""


@ORDERS.report(ORDERED)
def sum_by_month(random: Random) -> Statement:
    days = YEARS.part(random, 0.95)
    return [
        {"$match": {"date": days.range}},
        {"$group": {"_id": {"y": {"$year": "$date"}, "m": {"$month": "$date"}}, "total": {"$sum": "$total"}}},
        {"$sort": {"_id": 1}},
    ], f"SELECT {{y: year(date), m: month(date)}} AS _id, sum(total) AS total FROM orders WHERE {days.sql('date')} GROUP BY year(date), month(date) ORDER BY 1"


@ORDERS.report(best("total"))
def best_customers(random: Random) -> Statement:
    least = random.randrange(5000)
    return [
        {"$match": {"total": {"$gt": least}}},
        {"$group": {"_id": "$customer.id", "total": {"$sum": "$total"}}},
        {"$sort": {"total": -1}},
        {"$limit": 10},
    ], f"SELECT customer AS _id, sum(total) AS total FROM orders WHERE total > {least} GROUP BY 1 ORDER BY 2 DESC LIMIT 10"


@ORDERS.report(best("revenue"))
def unshipped(random: Random) -> Statement:
    """Like query 3 of TPC-H."""
    segment, day = random.choice(SEGMENTS), YEARS.moment(random.uniform(0.45, 0.55))
    return [
        {"$match": {"customer.segment": segment, "date": {"$lt": day}}},
        UNWIND,
        {"$match": {"lines.shipped": {"$gt": day}}},
        {"$group": {"_id": "$_id", "revenue": {"$sum": REVENUE}, "date": {"$first": "$date"}}},
        {"$sort": {"revenue": -1}},
        {"$limit": 10},
    ], f"""SELECT id AS _id, {REVENUE_SQL} AS revenue, first(date) AS date FROM {JOINED}
        WHERE segment = '{segment}' AND date < '{day}' AND shipped > '{day}' GROUP BY 1 ORDER BY 2 DESC LIMIT 10"""


@ORDERS.report()
def late_by_priority(random: Random) -> Statement:
    """Like query 4 of TPC-H."""
    days = YEARS.part(random, 0.04)
    late = {"$anyElementTrue": {"$map": {"input": "$lines", "in": {"$lt": ["$$this.promised", "$$this.received"]}}}}
    return [
        {"$match": {"date": days.range, "$expr": late}},
        {"$group": {"_id": "$priority", "n": COUNT}},
    ], f"SELECT priority AS _id, count(*) AS n FROM orders WHERE {days.sql('date')} AND id IN (SELECT id FROM lines WHERE promised < received) GROUP BY 1"


@ORDERS.report()
def revenue_by_nation(random: Random) -> Statement:
    """Like query 5 of TPC-H."""
    days = YEARS.part(random, 0.15)
    return [
        {"$match": {"date": days.range}},
        UNWIND,
        {"$addFields": {"revenue": REVENUE}},
        {"$group": {"_id": "$customer.nation", "revenue": {"$sum": "$revenue"}}},
    ], f"SELECT nation AS _id, {REVENUE_SQL} AS revenue FROM {JOINED} WHERE {days.sql('date')} GROUP BY 1"


@ORDERS.report()
def cost_of_discounts(random: Random) -> Statement:
    """Like query 6 of TPC-H."""
    days, percent, quantity = YEARS.part(random, 0.15), random.randint(1, 8), random.randint(24, 25)
    low, high = percent / 100, (percent + 2) / 100
    return [
        UNWIND,
        {"$match": {"lines.shipped": days.range, "lines.discount": {"$gte": low, "$lte": high}, "lines.quantity": {"$lt": quantity}}},
        {"$group": {"_id": None, "lost": {"$sum": {"$multiply": ["$lines.price", "$lines.discount"]}}}},
    ], f"SELECT NULL AS _id, sum(price * discount) AS lost FROM lines WHERE {days.sql('shipped')} AND discount BETWEEN {low} AND {high} AND quantity < {quantity}"


@ORDERS.report()
def late_by_mode(random: Random) -> Statement:
    """Like query 12 of TPC-H."""
    days, modes = YEARS.part(random, 0.15), random.sample(MODES, 2)
    return [
        UNWIND,
        {"$match": {"lines.mode": {"$in": modes}, "lines.received": days.range, "$expr": {"$lt": ["$lines.promised", "$lines.received"]}}},
        {"$group": {"_id": "$lines.mode", "urgent": count_if({"$in": ["$priority", ["1-URGENT", "2-HIGH"]]}), "n": COUNT}},
    ], f"""SELECT mode AS _id, count_if(priority IN ('1-URGENT', '2-HIGH')) AS urgent, count(*) AS n FROM {JOINED}
        WHERE mode IN {tuple(modes)} AND {days.sql("received")} AND promised < received GROUP BY 1"""


@ORDERS.report()
def customers_by_orders(random: Random) -> Statement:
    """Like query 13 of TPC-H."""
    first, second = random.choice(["special", "pending", "unusual", "express"]), random.choice(["packages", "requests", "accounts", "deposits"])
    return [
        {"$match": {"comment": {"$not": {"$regex": f"{first}.*{second}"}}}},
        {"$group": {"_id": "$customer.id", "orders": COUNT}},
        {"$group": {"_id": "$orders", "n": COUNT}},
    ], f"SELECT _id, count(*) AS n FROM (SELECT count(*) AS _id FROM orders WHERE comment NOT LIKE '%{first}%{second}%' GROUP BY customer) GROUP BY 1"


@ORDERS.report(best("revenue"))
def best_parts(random: Random) -> Statement:
    """Like query 15 of TPC-H."""
    days = YEARS.part(random, 0.3)
    return [
        UNWIND,
        {"$match": {"lines.shipped": days.range}},
        {"$group": {"_id": "$lines.part", "revenue": {"$sum": REVENUE}}},
        {"$sort": {"revenue": -1}},
        {"$limit": 20},
    ], f"SELECT part AS _id, {REVENUE_SQL} AS revenue FROM lines WHERE {days.sql('shipped')} GROUP BY 1 ORDER BY 2 DESC LIMIT 20"


@ORDERS.report(best("total"))
def large_orders(random: Random) -> Statement:
    """Like query 18 of TPC-H."""
    least = random.randint(220, 240)
    return [
        {"$project": {"total": 1, "date": 1, "quantity": {"$sum": "$lines.quantity"}}},
        {"$match": {"quantity": {"$gt": least}}},
        {"$sort": {"total": -1}},
        {"$limit": 100},
    ], f"""SELECT id AS _id, total, date, quantity FROM orders JOIN (SELECT id, sum(quantity) AS quantity FROM lines GROUP BY 1) USING (id)
        WHERE quantity > {least} ORDER BY total DESC LIMIT 100"""


@ORDERS.report()
def count_with_a_line(random: Random) -> Statement:
    mode, least = random.choice(MODES), random.randint(35, 45)
    return [
        {"$match": {"lines": {"$elemMatch": {"mode": mode, "quantity": {"$gte": least}}}}},
        {"$count": "n"},
    ], f"SELECT count(DISTINCT id) AS n FROM lines WHERE mode = '{mode}' AND quantity >= {least}"


@ORDERS.report()
def histogram_of_totals(random: Random) -> Statement:
    width = random.randrange(50_000, 60_000)
    return [
        {"$bucket": {"groupBy": "$total", "boundaries": list(range(0, 15 * width, width)), "output": {"n": COUNT, "lines": {"$avg": {"$size": "$lines"}}}}},
    ], f"""SELECT floor(total / {width}) * {width} AS _id, count(*) AS n, avg(size) AS lines
        FROM orders JOIN (SELECT id, count(*) AS size FROM lines GROUP BY 1) USING (id) GROUP BY 1"""


@ORDERS.report()
def days_to_ship(random: Random) -> Statement:
    days = YEARS.part(random, 0.3)
    delay = {"$dateDiff": {"startDate": "$date", "endDate": "$lines.shipped", "unit": "day"}}
    return [
        {"$match": {"date": days.range}},
        UNWIND,
        {"$group": {"_id": "$lines.mode", "mean": {"$avg": delay}, "most": {"$max": delay}}},
    ], f"""SELECT mode AS _id, avg(date_diff('day', date, shipped)) AS mean, max(date_diff('day', date, shipped)) AS most
        FROM {JOINED} WHERE {days.sql("date")} GROUP BY 1"""
