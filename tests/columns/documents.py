"""Documents with regular paths, which take the fast loops, and with every oddity that a column must keep."""

import math
from datetime import UTC, datetime, timedelta

from bson import Binary, Decimal128, Int64, MaxKey, MinKey, ObjectId, Timestamp

MISSING = object()
START = datetime(1969, 12, 30, tzinfo=UTC)
WORDS = ["", "a", "A", "á", "ab", "B", "b", "a\0b", "10", "9", "é" * 40 + "x", "é" * 40 + "y"]
SMALL = [0, 1, -1, 2, 1.0, -0.0, 2.5, Int64(1), Int64(7), Decimal128("1.0"), Decimal128("2.50"), None]
WIDE = [2**31 - 1, -(2**31), 2**53 + 1, 2**62, 2**63 - 1, 3]
SPECIAL = [math.nan, math.inf, -math.inf, Decimal128("NaN"), float(2**53), None]
OTHERS = [True, False, None, START, ObjectId(bytes(12)), Binary(b"x", 5), Timestamp(1, 2), MinKey(), MaxKey()]
FIELDS = ["time", "rank", "level", "price", "wide", "number", "word", "any", "inner", "tags", "lines", "rare"]


def moment(number):
    return START + timedelta(minutes=7 * number)


def present(fields):
    return {name: value for name, value in fields.items() if value is not MISSING}


def anything(random, depth=2):
    kind = random.randrange(7 if depth else 4)
    if kind < 4:
        return random.choice([SMALL, WORDS, OTHERS, SPECIAL + WIDE][kind])
    if kind == 4:
        return {name: anything(random, depth - 1) for name in random.sample(["x", "y", "0"], random.randrange(3))}
    return [anything(random, depth - 1) for _ in range(random.randrange(3))]


def document(random, number, oddness):
    """`time` and `rank` grow with the number, so that the extremes of blocks decide filters. `oddness` is the share of unusual values."""

    def mostly(usual, odd):
        return random.choice([MISSING, *odd]) if random.random() < oddness else usual

    def line():
        parts = [{"x": random.randrange(4)} for _ in range(random.randrange(3))]
        return present({"count": mostly(random.randrange(9), SMALL), "word": mostly(random.choice(WORDS), [None]), "parts": mostly(parts, [[parts], {"x": []}])})

    fields = {
        "time": moment(number - random.choice([0, 0, 0, 1, 30])),
        "rank": mostly(number, [None]),
        "level": random.randrange(-3, 12),
        "price": mostly(random.randrange(-40, 400) / 4, SPECIAL),
        "wide": random.choice(WIDE),
        "number": random.choice([MISSING, *SMALL]),
        "word": mostly(random.choice(WORDS), [None]),
        "any": mostly(anything(random), []),
        "inner": mostly({"x": random.randrange(5), "y": {"x": random.choice(WORDS)}}, [{}, [{"x": 1}, {}], anything(random)]),
        "tags": mostly(random.choices(WORDS, k=random.randrange(3)), ["a", None, [["a"], None]]),
        "lines": mostly([line() for _ in range(random.randrange(4))], [None, line(), [None, line(), 5], [{}]]),
        "rare": anything(random) if random.random() < 0.01 else MISSING,
    }
    return present(dict(random.sample(list(fields.items()), len(fields))) if random.random() < oddness else fields)
