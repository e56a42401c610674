"""How connectors such as those of Spark and Flink divide a collection, and read the parts."""

import itertools

import pytest
from bson import MaxKey, MinKey
from pymongo.errors import OperationFailure


def read(coll, hint, low, high, **options):
    return [document["_id"] for document in coll.database.cursor_command("find", coll.name, min=low, max=high, hint=hint, **options)]


def refusal(function, *arguments, **options):
    with pytest.raises(OperationFailure) as refused:
        function(*arguments, **options)
    return refused.value


@pytest.mark.parametrize("key, has_index", [({"_id": "hashed"}, False), ({"a": 1}, False), ({"a": "hashed", "b": 1}, False),
                                            ({"a": "hashed"}, True), ({"_id": 1}, True)])
def test_the_chunks_have_each_document_once_also_after_a_split_and_a_merge(db, key, has_index):
    coll, admin, config = db.things, db.client.admin, db.client.config
    admin.command("shardCollection", coll.full_name, key=key, numInitialChunks=3)
    if "a" in key:
        coll.create_index(list(key.items()), **({} if has_index else {"partialFilterExpression": {"b": {"$lt": 9}}}))
    coll.insert_many([{"_id": n, "a": f"a{n}", "b": n} for n in range(300)], ordered=False)
    chunks = list(config.chunks.find({"uuid": config.collections.find_one({"_id": coll.full_name})["uuid"]}))

    def parts(**options):
        return [read(coll, key, chunk["min"], chunk["max"], batchSize=40, **options) for chunk in chunks]
    before = [sorted(part) for part in parts()]
    assert sorted(itertools.chain(*before)) == list(range(300))
    if has_index:
        return
    assert all(before)
    if key == {"a": 1}:
        admin.command("mergeChunks", coll.full_name, bounds=[chunks[0]["min"], chunks[1]["max"]])
        admin.command("split", coll.full_name, bounds=[chunks[2]["min"], chunks[2]["max"]])
        assert read(coll, key, {"a": "a1"}, {"a": "a2"}, filter={"b": {"$lt": 9}}) == [1]
        coll.drop_indexes()
        assert refusal(read, coll, key, {"a": "a1"}, {"a": "a2"}).code == 51174
        assert refusal(read, coll, key, chunks[1]["max"], chunks[1]["min"]).code == 51175
    options = {"filter": {"b": {"$gte": 100}}, "sort": {"b": -1}, "skip": 2, "limit": 45}
    assert parts(**options) == [[n for n in reversed(part) if n >= 100][2:47] for part in before]


def test_split_vector_cuts_an_index_into_equal_ranges(coll):
    coll.insert_many([{"_id": n, "a": n % 10, "b": n, "t": "x" * 1000} for n in range(3000)], ordered=False)
    coll.create_index([("a", 1), ("b", -1)])

    def keys(field="_id", **options):
        return [key[field] for key in coll.database.command("splitVector", coll.full_name, keyPattern={field: 1}, **options)["splitKeys"]]
    # The answers of MongoDB 8.0.
    assert keys(maxChunkSize=1) == [506, 1013, 1520, 2027, 2534]
    assert keys(maxChunkSize=1, min={"_id": 1000}, max={"_id": 2500}) == [1506, 2013]
    assert keys(maxChunkSizeBytes=1 << 20, maxChunkObjects=100, maxSplitPoints=3) == [100, 201, 302]
    assert keys(force=True) == [1500]
    assert keys(maxChunkSize=64) == []
    assert keys("a", maxChunkSize=1) == [1, 3, 5, 6, 8]
    assert keys("a", maxChunkSize=1, maxChunkObjects=10, min={"a": 2}, max={"a": 5}) == [3, 4]
    edges = [MinKey(), *keys(maxChunkSize=1), MaxKey()]
    parts = [read(coll, {"_id": 1}, {"_id": low}, {"_id": high}) for low, high in itertools.pairwise(edges)]
    assert sorted(itertools.chain(*parts)) == list(range(3000))
    for options, code in [({}, 72), ({"maxChunkSize": 1025}, 72), ({"field": "b", "force": True}, 27), ({"force": True, "min": {"_id": 1}}, 2)]:
        assert refusal(keys, **options).code == code
    assert refusal(coll.database.command, "splitVector", coll.full_name + "_not", keyPattern={"_id": 1}, force=True).code == 26


def test_a_read_of_the_oplog_names_change_streams(client):
    oplog = client.local["oplog.rs"]
    reads = [oplog.find_one, oplog.estimated_document_count, lambda: oplog.count_documents({}), lambda: oplog.distinct("op"),
             lambda: client.local.command("find", "oplog.rs", tailable=True, awaitData=True)]
    assert all("change streams" in str(refusal(attempt)) for attempt in reads)
