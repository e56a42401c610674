"""No stage is ignored: in each position, it either does what it does alone, or is refused."""

import re
import time
from pathlib import Path

import pytest
from conftest import shard
from pymongo.errors import OperationFailure

SEARCH = {"index": "words", "text": {"query": "red", "path": "colour"}}
INPUTS = {"input": {"pipelines": {"best": [{"$sort": {"n": -1}}, {"$limit": 2}]}}}
# Each changes the documents of `things`.
ARGUMENTS = {
    "$addFields": {"new": 1},
    "$bucket": {"groupBy": "$n", "boundaries": [0, 5, 100]},
    "$bucketAuto": {"groupBy": "$n", "buckets": 2},
    "$changeStreamSplitLargeEvent": {},
    "$count": "n",
    "$densify": {"field": "n", "range": {"step": 1, "bounds": "full"}},
    "$documents": [{"made": 1}],
    "$facet": {"all": [{"$count": "n"}]},
    "$fill": {"output": {"absent": {"value": 1}}},
    "$geoNear": {"near": [0, 0], "distanceField": "distance", "maxDistance": 2.5},
    "$graphLookup": {"from": "things", "startWith": "$_id", "connectFromField": "none", "connectToField": "_id", "as": "found"},
    "$group": {"_id": "$colour"},
    "$limit": 2,
    "$lookup": {"from": "things", "localField": "_id", "foreignField": "_id", "as": "found"},
    "$match": {"$text": {"$search": "red"}},
    "$merge": {"into": "merged"},
    "$out": "written",
    "$project": {"n": 1},
    "$rankFusion": INPUTS,
    "$redact": "$$PRUNE",
    "$replaceRoot": {"newRoot": {"n": "$n"}},
    "$replaceWith": {"n": "$n"},
    "$sample": {"size": 2},
    "$score": {"score": "$n"},
    "$scoreFusion": {"input": {"pipelines": {"best": [{"$score": {"score": "$n"}}, {"$limit": 2}]}, "normalization": "none"}},
    "$search": SEARCH,
    "$searchMeta": SEARCH,
    "$set": {"new": 1},
    "$setWindowFields": {"sortBy": {"n": 1}, "output": {"rank": {"$rank": {}}}},
    "$skip": 2,
    "$sort": {"n": -1},
    "$sortByCount": "$colour",
    "$unionWith": "things",
    "$unset": "n",
    "$unwind": "$at",
    "$vectorSearch": {"index": "places", "path": "at", "queryVector": [0, 0], "limit": 2, "exact": True},
}
# These describe the server, and take an empty argument.
REPORTS = [
    "$changeStream", "$collStats", "$currentOp", "$indexStats", "$listClusterCatalog", "$listLocalSessions", "$listSearchIndexes",
    "$listSessions", "$planCacheStats", "$querySettings", "$queryStats", "$shardedDataDistribution",
]
# These show their effect only with a further stage.
FOLLOWERS = {"$score": [{"$set": {"score": {"$meta": "score"}}}]}
DOCUMENTS = [{"_id": n, "n": 2 * n, "at": [n, 0], "colour": ["red", "blue"][n % 2]} for n in range(6)]
EMPTY = {"$match": {}}


def stage_names():
    page = (Path(__file__).parents[3] / "docs/reference/COMPATIBILITY.md").read_text()
    return re.findall(r"`(\$\w+)`", re.search(r"## Aggregation stages\n\n(.*)", page)[1])


@pytest.fixture(scope="module")
def things(client):
    client.drop_database("stage_positions")
    things = shard(client.stage_positions.things)
    things.insert_many(DOCUMENTS)
    things.create_index([("at", "2d")])
    things.create_index([("colour", "text")])
    vectors = {"fields": [{"type": "vector", "path": "at", "numDimensions": 2, "similarity": "euclidean"}]}
    things.database.command("createSearchIndexes", "things", indexes=[
        {"name": "words", "definition": {"mappings": {"dynamic": True}}},
        {"name": "places", "type": "vectorSearch", "definition": vectors},
    ])
    while not all(index["queryable"] for index in things.list_search_indexes()):
        time.sleep(0.05)
    things.database.command("create", "unfiltered", viewOn="things", pipeline=[EMPTY])
    yield things
    client.drop_database("stage_positions")


def positions(things, stages):
    """Ways to run stages on the documents of the collection, each with the function that takes its results out."""
    db, one, flat = things.database, {"$documents": [{}]}, list

    def nested(rows):
        return rows[0]["rows"]

    return {
        "after an empty filter": (things, [EMPTY, *stages], flat),
        "after two": (things, [EMPTY, {"$match": {"$comment": "all"}}, *stages], flat),
        "after a filter that all pass": (things, [{"$match": {"n": {"$gte": 0}}}, *stages], flat),
        "after a limit": (things, [{"$limit": 100}, *stages], flat),
        "after a projection": (things, [{"$unset": "absent"}, *stages], flat),
        "on a view": (db.unfiltered, stages, flat),
        "on given documents": (db, [{"$documents": DOCUMENTS}, *stages], flat),
        "in a union": (db, [{"$documents": []}, {"$unionWith": {"coll": "things", "pipeline": [EMPTY, *stages]}}], flat),
        "in a join": (db, [one, {"$lookup": {"from": "things", "pipeline": [EMPTY, *stages], "as": "rows"}}], nested),
        "in a facet": (things, [{"$facet": {"rows": [EMPTY, *stages]}}], nested),
    }


def run(source, pipeline, take=list):
    """The results, or None if the pipeline is refused."""
    try:
        with source.aggregate(pipeline) as cursor:
            # A change stream never ends.
            return take([row for row in iter(cursor.try_next, None)])
    except OperationFailure as failure:
        assert failure.code != 1, f"an internal error: {failure}"
        return None


def outline(name, rows):
    """What does not depend on chance, or on the order in which shards answer."""
    if name in ("$sample", "$limit", "$skip", "$scoreFusion"):
        return len(rows)
    return rows if name in ("$sort", "$geoNear") else sorted(map(repr, rows))


@pytest.mark.parametrize("name", stage_names())
def test_a_stage_has_its_effect_or_is_refused(things, name):
    stages = [{name: {} if name in REPORTS else ARGUMENTS[name]}, *FOLLOWERS.get(name, [])]
    alone = run(things, stages)
    assert alone is not None or name in [*REPORTS, "$documents", "$changeStreamSplitLargeEvent"]
    assert alone != DOCUMENTS
    for position, way in positions(things, stages).items():
        rows = run(*way)
        if rows is not None and (alone is None or name in REPORTS):
            assert not any("colour" in row for row in rows), position
        elif rows is not None:
            assert outline(name, rows) == outline(name, alone), position


@pytest.mark.parametrize("name", ["$geoNear", "$match"])
def test_a_search_may_follow_empty_filters(things, name):
    stages = [{name: ARGUMENTS[name]}, {"$set": {"seen": True}}, {"$sort": {"_id": 1}}]
    expected = run(things, stages)
    assert len(expected) == 3
    for position in ("after an empty filter", "after two", "on a view", "in a union", "in a join"):
        assert run(*positions(things, stages)[position]) == expected, position


@pytest.mark.parametrize("name", ["$geoNear", "$match", "$vectorSearch"])
def test_a_search_in_the_catalog_is_refused(client, things, name):
    assert run(client.config.databases, [{name: ARGUMENTS[name]}]) is None


@pytest.mark.parametrize("name", ["indexKey", "recordId"])
def test_only_a_find_has_the_keys_of_rows(things, name):
    key = {"key": {"$meta": name}}
    assert len({repr(row["key"]) for row in things.find({"_id": {"$gt": 1}}, key)}) == 4
    for stage in ({"$project": key}, {"$group": {"_id": key}}, {"$facet": {"rows": [{"$set": key}]}}):
        with pytest.raises(OperationFailure, match="projection of a find"):
            things.aggregate([{"$match": {"_id": {"$gt": 1}}}, stage])


def test_a_variable_of_a_command_may_be_missing(things):
    shown = {"_id": 0, "value": "$$v", "type": {"$type": "$$v"}}
    assert list(things.aggregate([{"$project": shown}], let={"v": "$$REMOVE"})) == [{"type": "missing"}] * 6
    assert list(things.find({"_id": 1}, shown, let={"v": {"$arrayElemAt": [[], 0]}})) == [{"type": "missing"}]


def test_only_an_expression_redefines_the_current_document(things):
    other, read = {"CURRENT": {"n": 7}}, [{"$project": {"_id": 0, "n": "$n"}}]
    assert run(things, [{"$lookup": {"from": "things", "let": other, "pipeline": read, "as": "rows"}}]) is None
    with pytest.raises(OperationFailure, match="cannot define CURRENT"):
        things.aggregate(read, let=other)
    assert run(things, [{"$project": {"_id": 0, "n": {"$let": {"vars": other, "in": "$n"}}}}]) == [{"n": 7}] * 6
