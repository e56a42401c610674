"""Writes to a time series whose measurements are in buckets."""

import datetime
import time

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
