"""Stages get the order and the metadata that earlier stages give."""

import pathlib
import random
import sys

import pytest
from conftest import shard
from pymongo.errors import OperationFailure

from tests.harness import until

sys.path.append(str(pathlib.Path(__file__).parents[2] / "compat" / "differ"))
import orders
from servers import equal

SCORE = {"$meta": "textScore"}
SORT_KEY = {"$meta": "sortKey"}


def column(rows, name):
    return [row.get(name) for row in rows]


def test_pairs_of_a_giver_and_a_user_agree_with_their_models(db, coll):
    seed = random.randrange(1 << 32)
    source = random.Random(seed)
    coll.insert_many(orders.documents(source))
    shard(db[orders.OTHER]).insert_many(orders.others())
    db.command("createIndexes", coll.name, indexes=[index for index in orders.INDEXES if "key" in index])
    db.command("createSearchIndexes", coll.name, indexes=[index for index in orders.INDEXES if "key" not in index])
    until(lambda: set(column(coll.list_search_indexes(), "status")) == {"READY"}, "the search indexes")
    # Plain sorts and groups are their own models, and only the comparison with MongoDB tells something about them.
    others = [(given, model) for given, model in orders.cases(source, 1 + seed % 2) if given != model]
    always = [orders.pipelines(pair) for pair in orders.PAIRS if pair[0] in ("$text", "$geoNear in the plane")]
    for given, model in always + source.sample(others, 60):
        assert equal(list(coll.aggregate(given)), list(coll.aggregate(model))), (seed, given)


def test_the_first_of_a_group_is_the_nearest_on_a_view_too(db, coll):
    coll.insert_many({"_id": number, "town": number % 2, "at": [30 - number, 0]} for number in range(30))
    coll.create_index([("at", "2d")])
    near = {"$geoNear": {"near": [0, 0], "distanceField": "far", "uniqueDocs": True}}
    first = [{"$group": {"_id": "$town", "shop": {"$first": "$_id"}}}, {"$sort": {"_id": 1}}]
    assert column(coll.aggregate([near, *first]), "shop") == [28, 29]
    db.command("create", "near", viewOn=coll.name, pipeline=[near])
    assert column(db.near.aggregate([{"$sort": {"far": {"$meta": "geoNearDistance"}}}, *first]), "shop") == [0, 1]


def test_a_lookup_searches_near_each_of_its_rows(coll):
    coll.insert_many({"_id": number, "at": [number * number, 0], "reach": 2 * number} for number in range(4))
    coll.create_index([("at", "2d")])
    near = {"$geoNear": {"near": "$$at", "maxDistance": {"$add": ["$$reach", 1]}, "distanceField": "far"}}
    lookup = {"$lookup": {"from": coll.name, "let": {"at": "$at", "reach": "$reach"}, "pipeline": [near], "as": "around"}}
    found = coll.aggregate([lookup, {"$sort": {"_id": 1}}])
    assert [column(row["around"], "_id") for row in found] == [[0, 1], [1, 0, 2], [2, 1, 0, 3], [3, 2]]


@pytest.mark.parametrize("stage", [
    {"$facet": {"best": [{"$sort": {"score": SCORE}}]}},
    {"$group": {"_id": None, "best": {"$top": {"sortBy": {"score": SCORE}, "output": "$_id"}}}},
    {"$setWindowFields": {"sortBy": {"score": SCORE}, "output": {"rank": {"$rank": {}}}}},
])
def test_a_sort_by_a_score_needs_a_search(coll, stage):
    coll.insert_one({"_id": 1})
    with pytest.raises(OperationFailure) as refused:
        coll.aggregate([stage])
    assert refused.value.code == 40218


def test_arrays_have_the_rank_of_the_element_by_which_they_sort(coll):
    coll.insert_many({"_id": number, "sizes": sizes} for number, sizes in enumerate(([9, 2], 9, [], None, [4, 9], 2)))
    for direction, ranks in ((1, [3, 6, 1, 2, 5, 3]), (-1, [1, 1, 6, 5, 1, 4])):
        ranked = {"$setWindowFields": {"sortBy": {"sizes": direction}, "output": {"rank": {"$rank": {}}}}}
        assert column(coll.aggregate([ranked, {"$sort": {"_id": 1}}]), "rank") == ranks


def test_an_automatic_bucket_has_its_rows_in_the_order_of_the_input(coll):
    coll.insert_many({"_id": number, "price": price} for number, price in enumerate((3, 9, 1, 8, 2, 7)))
    buckets = {"$bucketAuto": {"groupBy": "$price", "buckets": 2, "output": {"prices": {"$push": "$price"}}}}
    assert column(coll.aggregate([{"$sort": {"_id": -1}}, buckets]), "prices") == [[2, 1, 3], [7, 8, 9]]


def test_projections_show_the_keys_of_the_sort_and_of_the_index(coll):
    coll.insert_many([{"_id": 1, "a": [5, 7], "b": "x"}, {"_id": 2, "a": 6}, {"_id": 3, "a": 1, "b": "y"}])
    order, keys = {"a": -1, "b": 1}, [[7, "x"], [6, None], [1, "y"]]
    assert column(coll.find({}, {"key": SORT_KEY}).sort(order), "key") == keys
    assert column(coll.aggregate([{"$sort": order}, {"$unset": "a"}, {"$set": {"key": SORT_KEY}}]), "key") == keys
    assert column(coll.aggregate([{"$sort": order}, {"$skip": 1}, {"$limit": 1}, {"$set": {"key": SORT_KEY}}]), "key") == keys[1:2]
    coll.create_index({"b": 1, "_id": -1})
    assert list(coll.find({"b": "y"}, {"_id": 0, "b": 1, "key": {"$meta": "indexKey"}})) == [{"b": "y", "key": {"b": "y", "_id": 3}}]


def test_a_slice_does_not_reach_into_an_array_in_an_array(coll):
    coll.insert_one({"_id": 1, "a": [{"b": [1, 2]}, [{"b": [3, 4]}]]})
    assert coll.find_one({}, {"a.b": {"$slice": -1}})["a"] == [{"b": [2]}, [{"b": [3, 4]}]]
