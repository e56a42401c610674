"""Sends generated scripts and values to PSDB and to MongoDB 8.0, and compares answers, BSON types and error codes.

    "$(tests/python)" -m tests.javascript.compare PSDB-URI MONGODB-URI [--cases 1000] [--seed 1] [--shards 12]

It replaces the database `js_compare` on both. The generator leaves out the differences that docs/use/JAVASCRIPT.md lists.
"""

import argparse
import collections
import math
import random
import struct
import sys

import bson
import pymongo
from bson.raw_bson import RawBSONDocument

SCALARS = [
    0, 1, -7, 2**31 - 1, 1.5, -0.0, 3.0, 1e300, math.inf, math.nan, bson.Int64(5), bson.Int64(-(2**60) - 1), bson.Decimal128("1.50"),
    "", "a", "12", "Straße 😀", "a\0b", True, False, None, bson.ObjectId("0123456789abcdef01234567"), bson.DatetimeMS(1577934245678),
    bson.DatetimeMS(-1000), bson.Timestamp(2**31, 6), b"abcd", bson.Binary(bytes(range(16)), 4), bson.MinKey(), bson.MaxKey(),
]  # fmt: skip
LEAVES = ["a", "b"] * 8 + [
    "1", "0.5", "'x'", "null", "undefined", "NumberInt(3)", "NumberLong('9007199254740993')", "NumberDecimal('0.10')", "NumberDecimal(2.5)",
    "ISODate('2020-02-03T04:05:06.7+01:00')", "ObjectId('0123456789abcdef01234567')", "Timestamp(1, 2)", "HexData(0, '00ff')", "/n+/i.test(typeof a)",
]  # fmt: skip
FORMS = [
    "[@, @]", "({x: @, _id: @})", "typeof @", "(@ ? @ : @)", "(@ ?? @)", "!@", "(@ * @)", "(@ - 1)", "(@ < 2)", "(@ == 5)", "(@ === @)", "(@ | 0)",
    "@?.x", "@.y", "[].concat(@, @)", "Array.isArray(@)", "Math.max(@, @)", "JSON.stringify(@)", "tojson(@)", "(@ instanceof Date)",
    "(@ instanceof NumberLong)", "(@ instanceof ObjectId)", "Array.sum([+@, +@])", "Array.avg([+@, 1])", "hex_md5(typeof @)", "@?.str",
    "Math.sign(bsonWoCompare({v: @}, {v: @}))", "Object.bsonsize({v: @})", "(d.x = @, d)", "(delete d.y, d)", "({...d, z: @})", "Object.keys(d)",
    "Object.entries(d)", "('x' in d)", "d.hasOwnProperty('y')", "d", "(d.x, d)", "(d.n += 1, d)", "(d.n /= 2, d)", "l.map(e => [e, @])", "l.reverse()",
    "Array.from(tojson([@, d])).sort((x, y) => x > y)", "Array.from(tojson(@)).sort((x, y) => (x > 'a') > (y > 'a') ? 1 : -1)",
]  # fmt: skip
BODIES = ["function () { PREFIX return @ }", "PREFIX return @;", "PREFIX @", "/* a; b */ function named() { PREFIX return @ };", "PREFIX\n@;\n"]
FIELDS = "var a = this.a, b = this.b, d = this.d, l = this.l;"
ARGUMENTS = ["$a", "$b", "$d", "$l"]


def value(rng, depth=2):
    kind = rng.randrange(6) if depth else 2
    if kind == 0:
        return [value(rng, depth - 1) for _ in range(rng.randrange(4))]
    return document(rng, depth - 1) if kind == 1 else rng.choice(SCALARS)


def document(rng, depth):
    return {name: value(rng, depth) for name in rng.sample(["x", "y", "2", "é"], rng.randrange(4))}


def expression(rng, depth=2):
    if depth == 0 or rng.random() < 0.2:
        return f"({rng.choice(LEAVES)})"
    first, *parts = rng.choice(FORMS).split("@")
    return "(" + first + "".join(expression(rng, depth - 1) + part for part in parts) + ")"


def command(rng):
    first, script = rng.randrange(200), expression(rng)
    some = {"_id": {"$gte": first, "$lt": first + rng.choice([1, 8])}}
    kind = rng.randrange(5)
    if kind == 0:
        return {"find": "c", "filter": {**some, "$where": rng.choice(BODIES).replace("PREFIX", FIELDS).replace("@", script)}, "projection": {"_id": 1}}
    if kind == 1:
        script = script.replace("NumberInt", "Number")
        reduce = "function (key, values) { return values.sort((x, y) => x.id - y.id)[0] }"
        emit = f"function () {{ {FIELDS} emit(this._id % groups, {{id: this._id, v: {script}}}) }}"
        return {"mapReduce": "c", "query": some, "map": emit, "reduce": reduce, "scope": {"groups": 3}, "out": {"inline": 1}}
    stage = {"$project": {"v": {"$function": {"body": f"function (a, b, d, l) {{ return {script} }}", "args": ARGUMENTS, "lang": "js"}}}}
    if kind == 2:
        functions = {
            "init": "function () { return [] }",
            "accumulate": f"function (all, id, a, b, d, l) {{ return [...all, {{id, v: {script}}}] }}",
            "merge": "function (left, right) { return left.concat(right) }",
            "finalize": "function (all) { return all.sort((x, y) => x.id - y.id) }",
        }
        stage = {"$group": {"_id": {"$mod": ["$_id", 2]}, "v": {"$accumulator": {**functions, "accumulateArgs": ["$_id", *ARGUMENTS], "lang": "js"}}}}
    return {"aggregate": "c", "pipeline": [{"$match": some}, stage], "cursor": {}}


def answer(database, sent):
    """The code of the error, or the bytes of the documents."""
    try:
        reply = database.command(sent, codec_options=bson.CodecOptions(RawBSONDocument))
    except pymongo.errors.OperationFailure as error:
        return error.code
    documents = reply["results"] if "results" in reply else reply["cursor"]["firstBatch"]
    # The sign of a NaN depends on the instruction that has made it.
    return sorted(bytes(found.raw).replace(struct.pack("<d", -math.nan), struct.pack("<d", math.nan)) for found in documents)


def first_difference(own, other):
    if isinstance(own, int):
        return f"error {own}"
    return next((bson.decode(raw) for raw in own if isinstance(other, int) or raw not in other), None)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("uris", nargs=2)
    for name, default in [("cases", 1000), ("seed", 1), ("shards", 1)]:
        parser.add_argument(f"--{name}", type=int, default=default)
    options = parser.parse_args()
    rng, counts = random.Random(options.seed), collections.Counter()
    stored = [{"_id": n, "a": value(rng), "b": value(rng), "d": {"n": n, **document(rng, 2)}, "l": [value(rng), n]} for n in range(200)]
    databases = [pymongo.MongoClient(uri).js_compare for uri in options.uris]
    for database in databases:
        database.client.drop_database(database)
        if options.shards > 1 and database is databases[0]:
            database.client.admin.command("shardCollection", "js_compare.c", key={"_id": "hashed"}, numInitialChunks=options.shards)
        database.c.insert_many(stored)
    for _ in range(options.cases):
        sent = command(rng)
        ours, theirs = (answer(database, sent) for database in databases)
        counts["different" if ours != theirs else "equal errors" if isinstance(ours, int) else "equal answers"] += 1
        if ours != theirs:
            print(f"{sent}\n  PSDB:    {first_difference(ours, theirs)}\n  MongoDB: {first_difference(theirs, ours)}")
    print(dict(counts))
    sys.exit(counts["different"] > 0)


if __name__ == "__main__":
    main()
