"""The date operators around changes of the clock.

A group has one zone, and dates around its changes in one year. The zone of an expression is a constant, for which whole columns are
computed, or a field, for which each row is. The changes come from the time zone database of this machine.
"""

import datetime
import itertools
import zoneinfo

from expressions import UNITS

# Each zone with a year: both hemispheres, changes of half an hour, of two hours and at midnight, changes without summer time,
# a skipped and a repeated day, offsets with seconds, and no changes. Servers may have different versions of the rules for later years.
YEARS = (
    ("Europe/Vienna", 2025), ("America/New_York", 2024), ("Australia/Sydney", 2025), ("America/Santiago", 2025), ("Europe/London", 2021),
    ("Australia/Lord_Howe", 2025), ("America/Havana", 2015), ("America/Sao_Paulo", 2017), ("Atlantic/Azores", 2023), ("Asia/Beirut", 2024),
    ("Pacific/Apia", 2011), ("Pacific/Kiritimati", 1994), ("Pacific/Kwajalein", 1969), ("Europe/Moscow", 2014), ("America/Caracas", 2007),
    ("Asia/Pyongyang", 2015), ("Asia/Tehran", 2021), ("America/St_Johns", 2006), ("Pacific/Chatham", 2025), ("Antarctica/Troll", 2025),
    ("Australia/Hobart", 1968), ("Africa/Monrovia", 1972), ("Europe/Berlin", 1945), ("America/Los_Angeles", 2050), ("Asia/Kathmandu", 1985),
    ("Europe/Dublin", 2025), ("Africa/Casablanca", 2016), ("Africa/Cairo", 2023), ("UTC", 2020), ("+05:45", 2020), ("-0930", 2021), ("+14", 1999),
)
HOUR, DAY = 3600, 86400
# Seconds from a change.
NEAR = (-1, 0, -900, 900, -1800, 1800, -HOUR, HOUR, -5400, 2 * HOUR)
PARTS = ("$year", "$month", "$dayOfMonth", "$dayOfWeek", "$dayOfYear", "$hour", "$minute", "$second", "$millisecond", "$week", "$isoWeek",
         "$isoWeekYear", "$isoDayOfWeek")
CLOCK = {"hour": "$hour", "minute": "$minute", "second": "$second"}


def offset(zone, seconds):
    if zone[0] in "+-":
        return 0
    return int(datetime.datetime.fromtimestamp(seconds, zoneinfo.ZoneInfo(zone)).utcoffset().total_seconds())


def date(seconds):
    return datetime.datetime.fromtimestamp(seconds, datetime.UTC)


def changes(zone, year):
    """The beginning of the year, and the first second with each new offset."""
    start = int(datetime.datetime(year, 1, 1, tzinfo=datetime.UTC).timestamp())
    yield start
    for low, high in itertools.pairwise(range(start, start + 367 * DAY, DAY)):
        if offset(zone, low) != offset(zone, high):
            while high - low > 1:
                middle = (low + high) // 2
                low, high = (middle, high) if offset(zone, middle) == offset(zone, low) else (low, middle)
            yield high


def documents(random, zone, year):
    """Dates near the changes, and whole days and months from these. The parts are those of the clock before a change, also if it skips them."""
    found = []
    for change in itertools.islice(changes(zone, year), 4):
        for near, days in itertools.product(NEAR, (0, random.choice((-1, 1, -1, 1, -7, 7, -30, 31)))):
            seconds = change + near + days * DAY
            local = date(seconds + offset(zone, change - 1))
            found.append({
                "_id": len(found), "date": date(seconds), "other": date(change + random.choice(NEAR) + random.randint(-40, 40) * HOUR), "zone": zone,
                "text": local.strftime("%Y-%m-%dT%H:%M:%S"), "isoText": local.strftime("%G-%V-%u %H:%M"), "iso": list(local.isocalendar()),
                **{name: getattr(local, name) for name in ("year", "month", "day", *CLOCK)},
            })
    return found


def expressions(random, zone):
    """Every operator with every unit."""
    def call(name, **arguments):
        return {name: arguments | {"timezone": zone if random.random() < 0.6 else "$zone"}}

    for unit in UNITS:
        week = {"startOfWeek": random.choice(("monday", "sunday", "saturday"))} if unit == "week" else {}
        yield [call("$dateTrunc", date="$date", unit=unit, binSize=size, **week) for size in (1, 2, 6, random.randint(3, 90))]
        yield [call(name, startDate="$date", unit=unit, amount=amount) for name in ("$dateAdd", "$dateSubtract") for amount in (0, 1, 7)]
        yield [call("$dateDiff", startDate=start, endDate=end, unit=unit, **week) for start, end in (("$date", "$other"), ("$other", "$date"))]
    yield [call(name, date="$date") for name in PARTS]
    yield [call("$dateToParts", date="$date", iso8601=iso) for iso in (False, True)]
    yield [call("$dateToString", date="$date", format=text) for text in ("%Y-%m-%d", "%G-%V-%u %U %j %w", "%d %H", "%H:%M:%S.%L %z %Z")]
    yield [call("$dateFromParts", year="$year", month="$month", day="$day", **CLOCK),
           call("$dateFromParts", year="$year", month="$month", day={"$subtract": ["$day", 2]}, **CLOCK | {"hour": {"$add": ["$hour", 48]}})]
    yield [call("$dateFromParts", **{name: {"$arrayElemAt": ["$iso", at]} for at, name in enumerate(("isoWeekYear", "isoWeek", "isoDayOfWeek"))}, **CLOCK)]
    yield [call("$dateFromString", dateString="$text"), call("$dateFromString", dateString="$isoText", format="%G-%V-%u %H:%M")]
    yield [{"$toDate": {"$concat": ["$text", " ", random.choice(("CET", "CEST", "EET", "EST", "AEDT", "+05:30", "GMT-0800"))]}}]


def pipelines(random, zone):
    """Pipelines with a defined order."""
    by_id = {"$sort": {"_id": 1}}
    for several in expressions(random, zone):
        yield [by_id, {"$project": {f"x{number}": expression for number, expression in enumerate(several)}}]
        yield [{"$group": {"_id": random.choice(several), "n": {"$sum": 1}}}, by_id]
    for unit in UNITS:
        window = {"range": [random.randint(-2, 0), random.randint(0, 2)], "unit": unit}
        yield [{"$setWindowFields": {"sortBy": {"date": 1}, "output": {"n": {"$count": {}, "window": window}}}}, by_id, {"$project": {"n": 1}}]
    for unit, step in (("month", 1), ("quarter", 1), ("week", 5), ("day", 17), ("hour", 500)):
        densify = {"field": "date", "range": {"step": step, "unit": unit, "bounds": "full"}}
        yield [{"$densify": densify}, {"$group": {"_id": "$date"}}, by_id, {"$group": {"_id": None, "dates": {"$push": "$_id"}}}]
