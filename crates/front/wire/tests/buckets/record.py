"""Records buckets of a MongoDB server with the measurements that it returns for them, for the tests of `insert_buckets`.

Usage: record.py URI FILE [ROUNDS]. Each round has other random values. `recorded.bson` has one round of MongoDB 8.0.
"""

import datetime
import random
import sys

import bson
import pymongo
from bson import Binary, Code, Decimal128, Int64, MaxKey, MinKey, ObjectId, Regex, Timestamp

START = datetime.datetime(2024, 2, 29)
MISSING = object()
pick, bits = random.choice, random.getrandbits

SCALARS = [
    lambda n: n * n - 50,
    lambda n: bits(32) - 2**31,
    lambda n: Int64(bits(pick([1, 3, 6, 12, 25, 62])) - 3),
    lambda n: Int64(bits(pick([2, 4, 9])) << 14),
    lambda n: Int64(bits(pick([3, 8, 20])) << 40),
    lambda n: round(random.uniform(-50, 50), pick([0, 1, 1, 2, 4, 8])),
    lambda n: pick([1 + random.random() / 1e6] * 9 + [-0.0, float("inf"), float("nan")]),
    lambda n: pick(["", "a", "ab", "Zürich", f"sensor {n}", f"{n % 9} of sixteen byt", "\0a", "longer than sixteen bytes"]),
    lambda n: f"{bits(2)}{'x' * 14}",
    lambda n: Code(f"f({n % 7})"),
    lambda n: Binary(bytes([n % 5] * pick([3, 3, 3, 16, 17]))[:-1] + bytes([bits(3)]), pick([0, 0, 0, 128])),
    lambda n: Decimal128(f"{n - 9}.{bits(3)}"),
    lambda n: ObjectId((1_700_000_000 + n * 77).to_bytes(4, "big") + b"fixed" + (bits(9) + 65_300).to_bytes(3, "big")),
    lambda n: START - datetime.timedelta(milliseconds=n * 1_000 + bits(1)),
    lambda n: Timestamp(1_000 + n // 3, n % 3),
    lambda n: bool(bits(1)),
    lambda n: pick([None, None, None, Regex("a", "i"), MinKey(), MaxKey()]),
]


def sometimes(make):
    return lambda n: MISSING if bits(2) == 0 else make(n)


def document_of(fields):
    return lambda n: {name: value for name, make in fields.items() if (value := make(n)) is not MISSING}


def nested(depth):
    """Makes documents or arrays whose structure changes now and then."""
    parts = [nested(depth - 1) if depth and bits(1) else pick(SCALARS + [lambda n: {}, lambda n: []]) for _ in range(3)]
    if bits(1):
        return lambda n: [make(n) for make in parts[:pick([3, 3, 3, 2, 0])]]
    return document_of({name: sometimes(make) if bits(1) else make for name, make in zip("abc", parts)})


def series():
    """The number of measurements and the fields of each bucket."""
    for make in SCALARS:
        yield 40, {"v": make, "w": sometimes(make)}
    for _ in range(8):
        first, second = nested(2), pick(SCALARS)
        yield 25, {"v": sometimes(first), "w": lambda n: second(n) if n % 9 > 6 else {"a": n, "b": [n / 4]}}
    yield 400, {"v": lambda n: {"a": 1.5, "b": n}, "w": lambda n: n if n % 399 == 0 else MISSING, "x": lambda n: "same"}


def record(db, out):
    for number, (count, fields) in enumerate(series()):
        db.drop_collection("series")
        collection = db.create_collection("series", timeseries={"timeField": "t", "metaField": "m", "granularity": "hours"})
        for start in range(0, count, 20):
            # Times that do not ascend result in version 3.
            times = {n: START + datetime.timedelta(seconds=bits(9) if number % 2 else n) for n in range(start, min(count, start + 20))}
            collection.insert_many({"_id": n, "t": at, "m": {"s": number}, **document_of(fields)(n)} for n, at in times.items())
        for bucket in db["system.buckets.series"].find():
            unpack = {"$_internalUnpackBucket": {"timeField": "t", "metaField": "m", "bucketMaxSpanSeconds": 2_592_000, "exclude": []}}
            found = db["system.buckets.series"].aggregate([{"$match": {"_id": bucket["_id"]}}, unpack])
            out.write(bson.encode({"bucket": bucket, "measurements": [{"_id": one["_id"], **one} for one in found]}))


if __name__ == "__main__":
    random.seed(1)
    with pymongo.MongoClient(sys.argv[1]) as client, open(sys.argv[2], "wb") as file:
        for _ in range(int(sys.argv[3]) if len(sys.argv) > 3 else 1):
            record(client["recorded_buckets"], file)
        client.drop_database("recorded_buckets")
