"""Moves the data of a MongoDB server to PSDB with `mongodump` and `mongorestore`, and compares every document and index.

Needs `micromamba`, which installs the tools, and also a MongoDB server unless MONGOD names one, or `mongod` is on the PATH.
"""

import datetime
import os
import pathlib
import re
import shutil
import socket
import subprocess
import uuid

import bson
import pymongo
import pytest
from bson import Binary, Code, Decimal128, Int64, MaxKey, MinKey, ObjectId, Regex, Timestamp
from pymongo import GEO2D, GEOSPHERE, HASHED, TEXT, IndexModel
from pymongo.errors import DuplicateKeyError

WORK = pathlib.Path(os.environ["PSDB_WORK"])
TOOLS = pathlib.Path(subprocess.check_output([pathlib.Path(__file__).parents[2] / "drivers" / "database-tools"], text=True).strip())
SERVER = "mongodb=8.0"
SHARDS = 6
DAY = datetime.datetime(2024, 2, 29, 12)


def mongod():
    if program := os.environ.get("MONGOD") or shutil.which("mongod"):
        return program
    place = WORK / "mongodb"
    if not place.exists():
        subprocess.run(["micromamba", "create", "--yes", "--quiet", "--prefix", place, "--channel", "conda-forge", SERVER], check=True)
    return place / "bin" / "mongod"


@pytest.fixture(scope="module")
def source():
    """A client of a new MongoDB server with data of all kinds."""
    data = WORK / f"mongodb-data-{uuid.uuid4().hex[:8]}"
    data.mkdir()
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        port = listener.getsockname()[1]
    words = [mongod(), "--dbpath", data, "--port", str(port), "--bind_ip", "127.0.0.1", "--wiredTigerCacheSizeGB", "0.25"]
    with open(data / "log", "w") as log:
        server = subprocess.Popen(words, stdout=log)
    try:
        with pymongo.MongoClient("127.0.0.1", port, serverSelectionTimeoutMS=120_000) as client:
            fill(client.get_database("museum"))
            yield client
    finally:
        server.terminate()
        server.wait(timeout=120)
        shutil.rmtree(data)


def fill(db):
    """Every type of value, every kind of index and every kind of collection."""
    values = [
        1.5, -0.0, float("inf"), float("nan"), "Zürich \U0001f9ed", {}, {"b": 1, "a": {"": [None]}}, [], [1, [2, {"c": 3}]],
        Binary(b"\x00\xff"), Binary(b"x", 128), Binary.from_uuid(uuid.UUID(int=7)), ObjectId(), True, DAY, datetime.datetime(1901, 1, 1), None,
        Regex("^a.*\\d$", "im"), Code("function() { return 1; }"), Code("x", {"x": 1}), 7, -2**31, Int64(7), Int64(2**62),
        Timestamp(5, 6), Decimal128("1.100"), Decimal128("NaN"), Decimal128("-1E+6000"), MinKey(), MaxKey(),
        bson.DBRef("types", 1),
    ]
    types = db.get_collection("types")
    types.insert_many({"_id": number, "value": value} for number, value in enumerate(values))
    ids = [2.5, "text", {"b": 1, "a": [1]}, Binary(b"x"), ObjectId(), False, DAY, None, Int64(2**62), Timestamp(5, 6), MinKey(), MaxKey()]
    types.insert_many({"_id": value} for value in ids)
    types.create_index("$**")

    people = db["people"]
    people.insert_many({
        "_id": n, "name": f"Person {n % 300}", "email": f"p{n}@example.org", "age": n % 90, "tags": [f"t{n % 7}", f"u{n % 5}"],
        "at": {"type": "Point", "coordinates": [n % 360 - 180, n % 170 - 85]}, "flat": [n % 100, n % 50],
        "text": ["red wine", "white wine", "brick"][n % 3], "since": DAY + datetime.timedelta(hours=n), "deep": {"a": {"b": n}},
    } for n in range(5_000))
    german = pymongo.collation.Collation("de", strength=2)
    people.create_indexes([
        IndexModel([("name", 1), ("age", -1)]), IndexModel("tags", sparse=True), IndexModel([("at", GEOSPHERE)]),
        IndexModel([("flat", GEO2D)], min=-200, max=200, bits=20), IndexModel([("email", HASHED)]),
        IndexModel([("text", TEXT), ("name", TEXT)], weights={"text": 5}, default_language="german", name="words"),
        IndexModel("since", expireAfterSeconds=10**9), IndexModel("name", name="german", collation=german),
        IndexModel("age", partialFilterExpression={"age": {"$gt": 50}}, name="old"), IndexModel("deep.a.b", hidden=True),
        IndexModel("$**", wildcardProjection={"deep": 1}, name="wild"), IndexModel([("deep.$**", 1)]),
    ])

    db["rules"].create_index("key", unique=True)
    db["rules"].insert_many({"key": n} for n in range(20))
    db.create_collection("checked", validator={"$jsonSchema": {"required": ["a"]}}, validationLevel="moderate", validationAction="warn")
    db["checked"].insert_one({"a": 1, "text": "x" * 1_000_000})
    db.create_collection("names", collation={"locale": "fr", "strength": 1}).insert_many([{"name": "Éva"}, {"name": "eva"}])
    db["names"].create_index("name")
    db.create_collection("capped", capped=True, size=8192, max=50).insert_many({"_id": -n, "n": n} for n in range(80))
    db.create_collection("clustered", clusteredIndex={"key": {"_id": 1}, "unique": True}).insert_many({"_id": n} for n in range(9))
    db.create_collection("empty")
    db.create_collection("odd name.with ü and -").insert_one({"a": 1})
    db.create_collection("adults", viewOn="people", pipeline=[{"$match": {"age": {"$gte": 18}}}, {"$project": {"name": 1, "age": 1}}])
    db.create_collection("by_name", viewOn="names", pipeline=[{"$sort": {"name": 1}}], collation={"locale": "fr", "strength": 1})
    weather = db.create_collection("weather", timeseries={"timeField": "t", "metaField": "at", "granularity": "minutes"})
    weather.insert_many({"t": DAY + datetime.timedelta(minutes=n), "at": {"city": f"c{n % 4}"}, "degrees": n % 30 - 5.5} for n in range(2_000))
    weather.create_index([("at.city", 1), ("t", -1)])


@pytest.fixture(scope="module")
def restored(source, tmp_path_factory):
    """The database in PSDB, where the large collection had several shards before it was restored."""
    dump = tmp_path_factory.mktemp("dump") / "museum.gz"
    host, port = source.address
    run([TOOLS / "mongodump", f"--uri=mongodb://{host}:{port}", "--db=museum", "--gzip", f"--archive={dump}"])
    uri = os.environ["PSDB_URI"]
    with pymongo.MongoClient(uri) as client:
        client.drop_database("museum")
        client.admin.command("shardCollection", "museum.people", key={"_id": "hashed"}, numInitialChunks=SHARDS)
        # The connection string names another database, which the tool would restore alone.
        uri = re.sub(r"(mongodb://[^/]*/)[^?]*", r"\1", uri)
        run([TOOLS / "mongorestore", f"--uri={uri}", "--gzip", f"--archive={dump}"])
        yield client.get_database("museum")
        client.drop_database("museum")


def run(words):
    done = subprocess.run(words, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr[-1000:]


def encoded(collection, **options):
    """The bytes of all documents, so that the order of fields and all types are compared."""
    raw = collection.with_options(codec_options=bson.CodecOptions(document_class=bson.raw_bson.RawBSONDocument))
    return [document.raw for document in raw.find(**options)]


def test_all_collections_have_their_options(source, restored):
    def options(db):
        found = {}
        for entry in db.list_collections():
            found[entry["name"]] = (entry["type"], entry["options"])
        return {name: entry for name, entry in found.items() if not name.startswith("system.")}
    expected = options(source.museum)
    assert options(restored) == expected


def test_all_documents_are_equal(source, restored):
    for name in source.museum.list_collection_names(filter={"type": {"$ne": "view"}}):
        if name == "weather" or name.startswith("system."):
            continue
        expected, found = encoded(source.museum[name]), encoded(restored[name])
        if name != "capped":
            expected, found = sorted(expected), sorted(found)
        assert len(found) == len(expected), name
        assert found == expected, name
    assert len(encoded(restored["people"])) == 5_000


def measurements(collection, query=None):
    """Encoded with sorted fields, because a time series does not keep their order."""
    return sorted(bson.encode(dict(sorted(found.items()))) for found in collection.find(query))


def test_a_time_series_has_the_same_measurements(source, restored):
    assert measurements(restored["weather"]) == measurements(source.museum["weather"])
    assert restored["weather"].count_documents({}) == 2_000


def test_a_time_series_moves_back_to_mongodb(source, restored, tmp_path):
    uri = re.sub(r"(mongodb://[^/]*/)[^?]*", r"\1", os.environ["PSDB_URI"])
    dump = f"--archive={tmp_path / 'weather'}"
    run([TOOLS / "mongodump", f"--uri={uri}", "--db=museum", "--collection=weather", dump])
    host, port = source.address
    run([TOOLS / "mongorestore", f"--uri=mongodb://{host}:{port}", "--nsFrom=museum.*", "--nsTo=returned.*", dump])
    for query in ({}, {"t": {"$gt": DAY + datetime.timedelta(minutes=1_234)}}, {"at.city": "c1", "degrees": {"$lt": 0}}):
        expected = measurements(source.museum["weather"], query)
        assert expected and measurements(source.returned["weather"], query) == expected


def test_views_return_the_same(source, restored):
    for view in ("adults", "by_name"):
        assert sorted(encoded(restored[view])) == sorted(encoded(source.museum[view]))


def test_all_indexes_are_equal(source, restored):
    def indexes(db, name):
        return {index["name"]: index.to_dict() for index in db[name].list_indexes()}
    for name in source.museum.list_collection_names(filter={"type": {"$ne": "view"}}):
        if not name.startswith("system."):
            expected = indexes(source.museum, name)
            assert indexes(restored, name) == expected, name
    assert len(indexes(restored, "people")) >= 13


QUERIES = [
    {"name": "Person 7"}, {"age": {"$gt": 85}}, {"tags": "t3"}, {"$text": {"$search": "wine"}}, {"email": "p77@example.org"},
    {"at": {"$geoWithin": {"$centerSphere": [[0, 0], 0.3]}}}, {"flat": {"$geoWithin": {"$box": [[0, 0], [10, 10]]}}}, {"deep.a.b": 99},
]


@pytest.mark.parametrize("query", QUERIES, ids=str)
def test_queries_find_the_same(source, restored, query):
    expected = sorted(encoded(source.museum["people"], filter=query))
    assert expected and sorted(encoded(restored["people"], filter=query)) == expected


def test_rules_hold_after_the_move(restored):
    with pytest.raises(DuplicateKeyError):
        restored["rules"].insert_one({"key": 3})
    assert restored["names"].count_documents({"name": "EVA"}) == 2
    restored["capped"].insert_many({"n": n} for n in range(5))
    assert restored["capped"].count_documents({}) == 50
