"""A time series of 100 hosts. Each reports ten percentages that follow random walks, at scale 1 every ten seconds. The ids are as a driver makes them."""

from collections.abc import Iterator
from random import Random

from bson import ObjectId

from bench.benchmarks.queries.answers import ORDERED

from .workload import COUNT, Document, Statement, Workload, best, period, truncated

HOURS = period("2026-03-01", "2026-03-01 13:53:20")
HOUR = 0.072
HOSTS = [f"host-{number}" for number in range(100)]
REGIONS = ["africa", "america", "asia", "europe", "oceania"]
METRICS = [f"cpu_{name}" for name in ("user", "system", "idle", "nice", "iowait", "irq", "softirq", "steal", "guest", "guest_nice")]
TABLES = f"CREATE TABLE series AS SELECT time, unnest(meta), {', '.join(f'{name}::INTEGER AS {name}' for name in METRICS)} FROM source"
IDS_PER_SECOND = 50_000


def documents(count: int) -> Iterator[Document]:
    random, steps = Random(2), count // len(HOSTS)
    sources = [{"host": host, "region": random.choice(REGIONS), "rack": random.randrange(20)} for host in HOSTS]
    levels, process = [[random.randint(0, 100) for _ in METRICS] for _ in HOSTS], random.randbytes(5)
    for number in range(steps * len(HOSTS)):
        step, host = divmod(number, len(HOSTS))
        changes = random.choices([-2, -1, 0, 1, 2], k=len(METRICS))
        levels[host] = [level + change if 0 <= level + change <= 100 else level for level, change in zip(levels[host], changes, strict=True)]
        key = ObjectId((1_772_000_000 + number // IDS_PER_SECOND).to_bytes(4) + process + (number % 2**24).to_bytes(3))
        yield {"_id": key, "time": HOURS.moment(step / steps), "meta": sources[host], **dict(zip(METRICS, levels[host], strict=True))}


SERIES = Workload("series", 500_000, documents, TABLES, options={"timeseries": {"timeField": "time", "metaField": "meta"}}, shard_key="meta.host")


def each(function: str, metrics: list[str]) -> tuple[Document, str]:
    return {name: {f"${function}": f"${name}"} for name in metrics}, ", ".join(f"{function}({name}) AS {name}" for name in metrics)


@SERIES.report(ORDERED)
def one_host_by_minute(random: Random) -> Statement:
    host, hours, (fields, columns) = random.choice(HOSTS), HOURS.part(random, 6 * HOUR), each("max", random.sample(METRICS, 1))
    return [
        {"$match": {"meta.host": host, "time": hours.range}},
        {"$group": {"_id": truncated("$time", "minute"), **fields}},
        {"$sort": {"_id": 1}},
    ], f"SELECT date_trunc('minute', time) AS _id, {columns} FROM series WHERE host = '{host}' AND {hours.sql('time')} GROUP BY 1 ORDER BY 1"


@SERIES.report()
def last_point(random: Random) -> Statement:
    metric = random.choice(METRICS)
    return [
        {"$sort": {"meta.host": 1, "time": -1}},
        {"$group": {"_id": "$meta.host", "time": {"$first": "$time"}, "level": {"$first": f"${metric}"}}},
    ], f"SELECT host AS _id, max(time) AS time, arg_max({metric}, time) AS level FROM series GROUP BY 1"


@SERIES.report()
def last_point_in_a_region(random: Random) -> Statement:
    metric, region = random.choice(METRICS), random.choice(REGIONS)
    return [
        {"$match": {"meta.region": region}},
        {"$group": {"_id": "$meta.host", "level": {"$bottom": {"sortBy": {"time": 1}, "output": f"${metric}"}}}},
    ], f"SELECT host AS _id, arg_max({metric}, time) AS level FROM series WHERE region = '{region}' GROUP BY 1"


@SERIES.report()
def maximum_by_region(random: Random) -> Statement:
    fields, columns = each("max", random.sample(METRICS, 1))
    return [{"$group": {"_id": "$meta.region", **fields}}], f"SELECT region AS _id, {columns} FROM series GROUP BY 1"


@SERIES.report()
def eight_hosts_by_hour(random: Random) -> Statement:
    hosts, hours, (fields, columns) = random.sample(HOSTS, 8), HOURS.part(random, 8 * HOUR), each("max", METRICS)
    return [
        {"$match": {"meta.host": {"$in": hosts}, "time": hours.range}},
        {"$group": {"_id": truncated("$time", "hour"), **fields}},
    ], f"SELECT date_trunc('hour', time) AS _id, {columns} FROM series WHERE host IN {tuple(hosts)} AND {hours.sql('time')} GROUP BY 1"


@SERIES.report()
def means_by_host_and_hour(random: Random) -> Statement:
    hours, (fields, columns) = HOURS.part(random, 12 * HOUR), each("avg", random.sample(METRICS, 5))
    return [
        {"$match": {"time": hours.range}},
        {"$group": {"_id": {"host": "$meta.host", "start": truncated("$time", "hour")}, **fields}},
    ], f"""SELECT {{host: host, start: date_trunc('hour', time)}} AS _id, {columns}
        FROM series WHERE {hours.sql("time")} GROUP BY host, date_trunc('hour', time)"""


@SERIES.report()
def alarms_by_rack(random: Random) -> Statement:
    metric, level = random.choice(METRICS), random.randint(90, 95)
    return [
        {"$match": {metric: {"$gt": level}}},
        {"$group": {"_id": "$meta.rack", "n": COUNT}},
    ], f"SELECT rack AS _id, count(*) AS n FROM series WHERE {metric} > {level} GROUP BY 1"


@SERIES.report(best("busy"))
def busiest_hosts(random: Random) -> Statement:
    hour = HOURS.part(random, HOUR)
    return [
        {"$match": {"time": hour.range}},
        {"$group": {"_id": "$meta.host", "busy": {"$avg": {"$add": ["$cpu_user", "$cpu_system"]}}}},
        {"$sort": {"busy": -1}},
        {"$limit": 10},
    ], f"SELECT host AS _id, avg(cpu_user + cpu_system) AS busy FROM series WHERE {hour.sql('time')} GROUP BY 1 ORDER BY 2 DESC LIMIT 10"


@SERIES.report(ORDERED)
def newest_of_a_host(random: Random) -> Statement:
    host = random.choice(HOSTS)
    return [
        {"$match": {"meta.host": host}},
        {"$sort": {"time": -1}},
        {"$limit": 20},
        {"$project": {"_id": 0, "meta": 0}},
    ], f"SELECT time, {', '.join(METRICS)} FROM series WHERE host = '{host}' ORDER BY time DESC LIMIT 20"


@SERIES.report()
def count_in_a_period(random: Random) -> Statement:
    hours = HOURS.part(random, 4 * HOUR)
    return [{"$match": {"time": hours.range}}, {"$count": "n"}], f"SELECT count(*) AS n FROM series WHERE {hours.sql('time')}"


@SERIES.report(ORDERED)
def moving_mean(random: Random) -> Statement:
    host, hour, metric = random.choice(HOSTS), HOURS.part(random, HOUR), random.choice(METRICS)
    return [
        {"$match": {"meta.host": host, "time": hour.range}},
        {"$setWindowFields": {"sortBy": {"time": 1}, "output": {"mean": {"$avg": f"${metric}", "window": {"documents": [-5, 0]}}}}},
        {"$project": {"_id": 0, "time": 1, "mean": 1}},
    ], f"SELECT time, avg({metric}) OVER (ORDER BY time ROWS 5 PRECEDING) AS mean FROM series WHERE host = '{host}' AND {hour.sql('time')} ORDER BY time"
