"""Writes to a time series, and the expiry of its measurements."""

import datetime
import time

import pytest
from bson import Timestamp
from pymongo import InsertOne

from tests.harness import until

PACKING_TIMEOUT_S = 60


def await_buckets(series):
    deadline = time.monotonic() + PACKING_TIMEOUT_S
    while series.database.command("collStats", series.name)["timeseries"]["psdbLooseMeasurements"]:
        assert time.monotonic() < deadline, "The series is not packed."
        time.sleep(0.1)


def test_an_update_of_many_sources_changes_each_measurement_once(db):
    at = datetime.datetime(2026, 1, 1, tzinfo=datetime.UTC)
    series = db.create_collection("loads", timeseries={"timeField": "at", "metaField": "host"})
    series.insert_many({"_id": n, "at": at, "host": n % 50} for n in range(1500))
    await_buckets(series)
    assert series.update_many({}, {"$inc": {"host": 50}}).modified_count == 1500
    await_buckets(series)
    assert [row["host"] for row in series.find().sort("_id")] == [n % 50 + 50 for n in range(1500)]
    assert db.command("validate", "loads")["valid"]


def test_an_update_stores_a_source_as_it_was_written_and_a_copy_keeps_it(db):
    series = db.create_collection("loads", timeseries={"timeField": "at", "metaField": "host"})
    series.insert_one({"at": datetime.datetime(2026, 1, 1), "host": {"zone": 1, "name": 2}})
    assert list(series.find_one()["host"]) == ["name", "zone"]
    series.update_many({}, {"$set": {"host": {"zone": 3, "name": 4}}})
    db.command("insert", "loads", documents=[series.find_one()], psdbSortedSources=False)
    # As mongoimport inserts.
    db.command("insert", "loads", documents=[series.find_one()], bypassEmptyTsReplacement=True)
    assert series.count_documents({"host": {"zone": 3, "name": 4}}) == 2


def test_only_measurements_keep_an_empty_timestamp(db):
    empty = {"at": datetime.datetime(2026, 1, 1), "mark": Timestamp(0, 0)}
    series = db.create_collection("loads", timeseries={"timeField": "at"})
    for collection in (series, db.plain):
        collection.insert_one(dict(empty))
        db.client.bulk_write([InsertOne(dict(empty), namespace=collection.full_name)])
    assert [each.count_documents({"mark": Timestamp(0, 0)}) for each in (series, db.plain)] == [2, 0]


@pytest.fixture
def frequent_expiry(client):
    before = client.admin.command("setParameter", ttlMonitorSleepSecs=1)["was"]
    yield
    client.admin.command("setParameter", ttlMonitorSleepSecs=before)


def test_expiry_leaves_the_names_of_indexes_to_clients(db, frequent_expiry):
    now = datetime.datetime.now(datetime.UTC)
    series = db.create_collection("loads", timeseries={"timeField": "at", "metaField": "host"}, expireAfterSeconds=86_400)
    series.create_index("at", partialFilterExpression={"host": "spare"}, expireAfterSeconds=60)
    series.insert_many({"at": now - datetime.timedelta(days=days), "host": host} for days in (0, 9) for host in ("a", "b"))
    until(lambda: series.count_documents({}) == 2, "the expiry")
    assert series.create_index("at", name="by_time") == "by_time"
    assert sorted(series.index_information()) == ["at_1", "by_time", "host_1_at_1"]


def test_health_says_that_expiry_is_switched_off(db):
    db.create_collection("loads", timeseries={"timeField": "at"}, expireAfterSeconds=60)
    admin = db.client.admin
    admin.command("setParameter", ttlMonitorEnabled=False)
    try:
        assert any("do not expire" in problem["what"] for problem in admin.command("psdbHealth")["problems"])
    finally:
        admin.command("setParameter", ttlMonitorEnabled=True)
    assert not any("expire" in problem["what"] for problem in admin.command("psdbHealth")["problems"])


@pytest.mark.parametrize("key", ["place", "host.place"])
def test_geo_near_sorts_packed_and_loose_measurements(db, key):
    series = db.create_collection("loads", timeseries={"timeField": "at", "metaField": "host"})

    def insert(numbers):
        places = ((n, {"type": "Point", "coordinates": [n // 5, 0]}) for n in numbers)
        series.insert_many({"_id": n, "at": datetime.datetime(2026, 1, 1), "place": at, "host": {"place": at}} for n, at in places)

    insert(range(5, 40))
    await_buckets(series)
    insert([0])
    stage = {"$geoNear": {"near": {"type": "Point", "coordinates": [-1, 0]}, "key": key, "distanceField": "m", "maxDistance": 400_000}}
    for _ in range(2):
        assert [row["_id"] // 5 for row in series.aggregate([stage])] == [0] + 5 * [1] + 5 * [2]
        assert [row["_id"] for row in series.aggregate([stage, {"$limit": 1}])] == [0]
        series.create_index([(key, "2dsphere")])
