"""Dates around changes of the clock, and geospatial indexes. The expected answers are those of MongoDB 8.0."""

import datetime
import pathlib
import random
import sys

import pytest

sys.path.append(str(pathlib.Path(__file__).parents[2] / "compat" / "differ"))
import locations


def utc(text):
    return datetime.datetime.fromisoformat(text)


def trunc(zone, unit, size):
    return {"$dateTrunc": {"date": "$v", "unit": unit, "binSize": size, "timezone": zone}}


def add_days(zone, amount):
    return {"$dateAdd": {"startDate": "$v", "unit": "day", "amount": amount, "timezone": zone}}


def parsed(zone):
    return {"$dateFromString": {"dateString": "$v", "timezone": zone}}


def test_dates_around_changes_of_the_clock_in_single_rows_and_in_columns(coll):
    hours = {"$dateDiff": {"startDate": "$v", "endDate": utc("2025-04-05T15:40"), "unit": "hour", "timezone": "Australia/Lord_Howe"}}
    cases = [
        (trunc("America/Chicago", "hour", 4), utc("2024-07-01T09:30"), utc("2024-07-01T06:00")),
        (trunc("Australia/Sydney", "hour", 12), utc("2024-07-01T01:30"), utc("2024-07-01T01:00")),
        (trunc("America/Sao_Paulo", "day", 1), utc("2017-10-15T12:00"), utc("2017-10-15T03:00")),
        (parsed("America/Chicago"), "2024-11-03 01:30", utc("2024-11-03T07:30")),
        (parsed("Europe/Moscow"), "2014-10-26 01:30", utc("2014-10-25T22:30")),
        (parsed("America/Caracas"), "2007-12-09 02:45", utc("2007-12-09T06:45")),
        (parsed("Pacific/Apia"), "2011-12-30 12:00", utc("2011-12-30T22:00")),
        ({"$toDate": "$v"}, "2024-07-01 12:00 CET", utc("2024-07-01T11:00")),
        (add_days("Europe/Paris", 1), utc("2024-10-26T00:30"), utc("2024-10-27T00:30")),
        (add_days("Europe/Paris", -1), utc("2024-10-28T01:30"), utc("2024-10-27T01:30")),
        (add_days("Europe/Moscow", 0), utc("2014-10-25T21:30"), utc("2014-10-25T21:30")),
        (hours, utc("2025-04-05T14:10"), 1),
        (hours, utc("2025-04-05T13:10"), 2),
    ]
    coll.insert_many({"case": number, "v": value} for number, (_, value, _) in enumerate(cases) for _ in range(100))
    for number, (expression, _, expected) in enumerate(cases):
        for rows in (1, 100):
            found = coll.aggregate([{"$match": {"case": number}}, {"$limit": rows}, {"$project": {"_id": 0, "x": expression}}])
            assert list(found) == [{"x": expected}] * rows, expression


def test_a_2d_index_accepts_documents_of_points_and_empty_points(coll):
    values = [{"coordinates": [1, 2]}, {"home": {"x": 1, "y": 2}, "work": []}, [[3, 4], {}], [{}], [1, 2]]
    coll.insert_many({"_id": number, "at": value} for number, value in enumerate(values))
    coll.create_index([("at", "2d")])
    coll.insert_many({"_id": 10 + number, "at": value} for number, value in enumerate(values))
    coll.delete_many({"_id": {"$lt": 10}})
    assert [found["_id"] for found in coll.find({"at": {"$near": [0, 0]}}).limit(5)] == [14, 12]
    assert coll.database.validate_collection(coll.name)["valid"]


@pytest.mark.parametrize("has_several", [False, True])
@pytest.mark.parametrize("key", locations.KEYS, ids=str)
def test_the_nearest_documents_are_the_first_of_all(coll, key, has_several):
    seed = random.randrange(1 << 32)
    source = random.Random(seed)
    center = source.choice(locations.CENTERS)
    coll.insert_many(locations.documents(source, center, key, has_several))
    coll.create_index(key)
    for limit in (1, 3, 10, 40) * 3:
        near = locations.search(source, center, key)
        assert list(coll.find(near).limit(limit)) == list(coll.find(near))[:limit], (seed, near)
