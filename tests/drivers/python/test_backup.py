"""Tests the database tools: dump, restore, export and import. Needs PSDB_URI, and the tools in PSDB_TOOLS."""

import datetime
import os
import pathlib
import subprocess

import bson
import pymongo
import pytest
from bson import Binary, Decimal128, Int64, ObjectId, Regex, Timestamp
from pymongo.errors import BulkWriteError, OperationFailure

from conftest import shard

EMPTY = Timestamp(0, 0)
DAY = datetime.datetime(2024, 2, 29)


def run_tool(name, uri, *arguments):
    """Runs a database tool and returns its log. Fails with the log if the tool fails."""
    program = pathlib.Path(os.environ["PSDB_TOOLS"]) / name
    done = subprocess.run([program, f"--uri={uri}", *arguments], capture_output=True, text=True, timeout=120)
    assert done.returncode == 0, done.stderr
    return done.stderr


def contents(db):
    """All documents and indexes of a database. Documents are encoded, so that the order of fields and the types are compared."""
    return {
        name: (
            {bson.encode({"_id": found["_id"]}): bson.encode(found) for found in db[name].find()},
            {index["name"]: index for index in db[name].list_indexes()},
        )
        for name in db.list_collection_names()
    }


def fill(db):
    """Creates collections with all types of values and of indexes."""
    types = shard(db["types"])
    types.insert_many([
        {"_id": ObjectId(), "double": 1.5, "nested": {"a": [1, {"b": None}]}, "binary": b"\x00", "at": Timestamp(5, 6)},
        {"_id": "text", "regex": Regex("^a", "i"), "decimal": Decimal128("1.10"), "long": Int64(5), "int": 5},
        {"_id": {"compound": 1}, "min": bson.MinKey(), "max": bson.MaxKey(), "uuid": Binary(b"0" * 16, 4)},
    ])
    db.command("insert", "types", documents=[{"_id": 1, "at": EMPTY}], bypassEmptyTsReplacement=True)
    types.create_index([("int", 1), ("nested.a", -1)])
    many = shard(db["many"])
    many.insert_many({"_id": n, "n": n % 100, "text": "x" * 100} for n in range(5_000))
    many.create_index("n", name="by number")
    db["unique"].create_index("key", unique=True)
    db["unique"].insert_many({"key": n} for n in range(10))
    db.create_collection("empty")


@pytest.mark.parametrize("form", ["directory", "archive"])
def test_a_dump_replaces_changed_data(uri, db, tmp_path, form):
    fill(db)
    before = contents(db)
    place = f"--archive={tmp_path / 'dump'}" if form == "archive" else str(tmp_path / "dump")
    run_tool("mongodump", uri, f"--db={db.name}", place if form == "archive" else f"--out={place}")
    db["many"].delete_many({"n": {"$lt": 50}})
    db["many"].drop_indexes()
    db["types"].update_many({}, {"$set": {"changed": True}})
    db["empty"].insert_one({"late": True})
    run_tool("mongorestore", uri, "--drop", f"--nsInclude={db.name}.*", place)
    assert contents(db) == before


def time_series(db):
    return shard(db.create_collection("weather", timeseries={"timeField": "t", "metaField": "at", "granularity": "minutes"}))


def bucket(*ids):
    """An uncompressed bucket with a measurement for each id."""
    data = {"_id": {str(row): value for row, value in enumerate(ids)}, "t": {str(row): DAY for row in range(len(ids))}}
    return {"_id": ObjectId(), "control": {"version": 1, "min": {"t": DAY}, "max": {"t": DAY}}, "meta": "here", "data": data}


def test_a_dump_restores_a_time_series(uri, db, tmp_path):
    weather = time_series(db)
    weather.insert_many({"t": DAY + datetime.timedelta(seconds=n), "at": {"city": n % 4}, "degrees": n / 2} for n in range(3_000))
    weather.insert_many({"_id": n / 4, "t": datetime.datetime(1960, 1, 1, 1, 1), "deep": {"a": [n, None]}} for n in range(4))
    weather.create_index([("at.city", 1), ("t", -1)])
    before = contents(db)
    ids = [found["_id"] for found in db["system.buckets.weather"].find()]
    assert len(set(ids)) == db["system.buckets.weather"].estimated_document_count() == 3_004
    assert db["system.buckets.weather"].count_documents({"meta.city": 1}) == 750
    run_tool("mongodump", uri, f"--db={db.name}", f"--out={tmp_path}")
    weather.insert_one({"t": DAY})
    run_tool("mongorestore", uri, "--drop", f"--nsInclude={db.name}.*", str(tmp_path))
    assert contents(db) == before


def test_equal_measurements_get_buckets_with_different_ids(db):
    """MongoDB refuses a second bucket with the same id, and mongorestore then goes on without it."""
    time_series(db).insert_many([{"_id": 1, "t": DAY, "degrees": degrees} for degrees in (1.2, 1.2, 1.7) * 100])
    assert len({found["_id"] for found in db["system.buckets.weather"].find()}) == 300


@pytest.mark.parametrize("ordered, inserted, errors, ids", [(True, 2, [(2, 2)], 4), (False, 3, [(2, 2)], 5)])
def test_the_reply_to_an_insert_counts_buckets(db, ordered, inserted, errors, ids):
    weather = time_series(db)
    with pytest.raises(BulkWriteError) as refused:
        db["system.buckets.weather"].insert_many([bucket(1, 2), bucket(3, 1), bucket(), bucket(4)], ordered=ordered)
    assert refused.value.details["nInserted"] == inserted
    assert [(error["index"], error["code"]) for error in refused.value.details["writeErrors"]] == errors
    assert weather.count_documents({"at": "here"}) == ids


def test_a_retry_inserts_no_measurement_twice(uri, db):
    weather = time_series(db)
    buckets = [bucket(*range(start, start + 1_000)) for start in range(0, 12_000, 1_000)]
    del buckets[0]["data"]["_id"]
    # A new client, because the driver does not know that the session has used this number.
    with pymongo.MongoClient(uri) as own, own.start_session() as session:
        for _ in range(2):
            options = {"documents": buckets, "ordered": False, "txnNumber": Int64(1)}
            reply = own[db.name].command("insert", "system.buckets.weather", session=session, **options)
            assert reply["n"] == 12 and "writeErrors" not in reply
    assert weather.count_documents({}) == 12_000


def test_other_commands_on_buckets_are_refused(db):
    time_series(db)
    for name, fields in [
        ("create", {}), ("create", {"viewOn": "weather"}), ("drop", {}), ("listIndexes", {}), ("collStats", {}),
        ("delete", {"deletes": [{"q": {}, "limit": 0}]}), ("findAndModify", {"remove": True}), ("find", {"tailable": True}),
    ]:
        with pytest.raises(OperationFailure, match="does not store a time series in buckets"):
            db.command(name, "system.buckets.weather", **fields)
    for name, fields in [("find", {}), ("count", {}), ("insert", {"documents": [bucket(1)]})]:
        with pytest.raises(OperationFailure, match="is not a time series"):
            db.command(name, "system.buckets.other", **fields)


def test_exported_documents_are_imported(uri, db, tmp_path):
    coll = shard(db["things"])
    coll.insert_many({"_id": n, "name": f"thing {n}"} for n in range(100))
    file = tmp_path / "things.json"
    run_tool("mongoexport", uri, f"--db={db.name}", "--collection=things", f"--out={file}")
    run_tool("mongoimport", uri, f"--db={db.name}", "--collection=copy", "--drop", f"--file={file}")
    run_tool("mongoimport", uri, f"--db={db.name}", "--collection=copy", "--mode=upsert", f"--file={file}")
    assert list(db["copy"].find().sort("_id")) == list(coll.find().sort("_id"))


def test_empty_timestamps_are_replaced_unless_this_is_disabled(db):
    coll = shard(db["things"])

    def stored(**options):
        coll.delete_many({})
        db.command("insert", coll.name, documents=[{"_id": 1, "at": EMPTY, "in": {"at": EMPTY}}], **options)
        replacement = {"q": {"_id": 2}, "u": {"at": EMPTY}, "upsert": True}
        db.command("update", coll.name, updates=[replacement], **options)
        coll.insert_one({"_id": 3})
        db.command("findAndModify", coll.name, query={"_id": 3}, update={"at": EMPTY}, **options)
        assert coll.find_one({"_id": 1})["in"] == {"at": EMPTY}
        return [document["at"] for document in coll.find().sort("_id")]

    assert EMPTY not in stored()
    assert stored(bypassEmptyTsReplacement=True) == [EMPTY] * 3


def test_unsupported_options_are_refused(db):
    with pytest.raises(OperationFailure) as refused:
        db.command("create", "encrypted", encryptedFields={"fields": []})
    assert refused.value.code == 238 and "not supported" in str(refused.value)


def test_options_of_indexes_and_collections_have_an_effect(db, coll):
    coll.insert_many([{"at": 1}, {"other": 1}])
    coll.create_index("at", sparse=True, name="sparse")
    assert coll.count_documents({}, hint="sparse") == 1
    coll.create_index("gone", expireAfterSeconds=0)
    assert coll.index_information()["gone_1"]["expireAfterSeconds"] == 0
    log = db.create_collection("capped", capped=True, size=1000, max=2)
    log.insert_many([{"n": number} for number in range(5)])
    assert [entry["n"] for entry in log.find()] == [3, 4]


def test_a_driver_validates_a_collection(db, coll):
    coll.insert_one({"_id": 1})
    assert db.validate_collection(coll, full=True)["valid"]


def test_an_unsupported_command_has_the_error_of_an_unknown_one(client, db):
    with pytest.raises(OperationFailure) as refused:
        db.command("analyze", "things")
    assert refused.value.code == 59 and str(refused.value).startswith("no such command: 'analyze'")
