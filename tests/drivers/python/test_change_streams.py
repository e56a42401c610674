"""The events and errors of change streams. The expected answers are MongoDB 8.0's."""

import pytest
from bson import Int64
from conftest import shard
from pymongo.errors import OperationFailure
from streams import events, failure, take

STREAM = {"$changeStream": {}}
SPLIT = {"$changeStreamSplitLargeEvent": {}}
IMAGES = {"changeStreamPreAndPostImages": {"enabled": True}}
HEAD = ["_id", "operationType", "clusterTime", "wallTime"]
ID_INDEX = {"v": 2, "key": {"_id": 1}, "name": "_id_"}


def kinds(taken):
    return [event["operationType"] for event in taken]


def write_each_kind(coll):
    coll.insert_one({"_id": 1})
    coll.update_one({"_id": 1}, {"$set": {"a": 1}})
    coll.replace_one({"_id": 1}, {"b": 1})
    coll.delete_one({"_id": 1})


def test_events_have_their_fields_in_order_and_each_token_resumes(db, coll):
    with coll.watch() as stream:
        write_each_kind(coll)
        taken = take(stream, 4)
    assert kinds(taken) == ["insert", "update", "replace", "delete"]
    whole, key = [*HEAD, "fullDocument", "ns", "documentKey"], [*HEAD, "ns", "documentKey"]
    assert [list(event) for event in taken] == [whole, [*key, "updateDescription"], whole, key]
    assert all(event["ns"] == {"db": db.name, "coll": coll.name} and event["documentKey"] == {"_id": 1} for event in taken)
    assert taken[1]["updateDescription"] == {"updatedFields": {"a": 1}, "removedFields": [], "truncatedArrays": []}
    tokens = [event["_id"]["_data"] for event in taken]
    assert tokens == sorted(set(tokens))
    for at, event in enumerate(taken[:-1]):
        with coll.watch(resume_after=event["_id"]) as resumed, coll.watch(start_at_operation_time=event["clusterTime"]) as timed:
            assert take(resumed, 3 - at) == taken[at + 1:]
            assert take(timed, 1) == [event]


def test_the_events_of_a_transaction_are_adjacent_and_in_the_order_of_its_statements(client, db, coll):
    coll.insert_one({"_id": "before"})
    with db.watch() as stream, client.start_session() as session:
        with session.start_transaction():
            coll.insert_many([{"_id": number} for number in (3, 1, 2)], session=session)
            coll.insert_one({"_id": "outside"})
            coll.update_one({"_id": 1}, {"$set": {"a": 1}}, session=session)
            coll.delete_one({"_id": 3}, session=session)
        outside, *inside = take(stream, 6)
        assert all(event["lsid"]["id"] == session.session_id["id"] for event in inside)
    assert "lsid" not in outside and outside["documentKey"] == {"_id": "outside"}
    assert [(event["operationType"], event["documentKey"]["_id"]) for event in inside] == [
        ("insert", 3), ("insert", 1), ("insert", 2), ("update", 1), ("delete", 3)]
    assert len({(event["clusterTime"], event["txnNumber"]) for event in inside}) == 1
    assert list(inside[0])[:4] == ["txnNumber", "lsid", "_id", "operationType"]


def test_images(db):
    kept = shard(db.kept)
    kept.insert_one({"_id": 0})
    db.command("collMod", "kept", **IMAGES)
    with kept.watch(full_document="required", full_document_before_change="required") as stream, \
            kept.watch(full_document="updateLookup") as looking:
        write_each_kind(kept)
        kept.insert_one({"_id": 1, "latest": True})
        assert [(event.get("fullDocument"), event.get("fullDocumentBeforeChange")) for event in take(stream, 4)] == [
            ({"_id": 1}, None), ({"_id": 1, "a": 1}, {"_id": 1}), ({"_id": 1, "b": 1}, {"_id": 1, "a": 1}), (None, {"_id": 1, "b": 1})]
        assert take(looking, 2)[1]["fullDocument"] == {"_id": 1, "latest": True}


def test_a_missing_image_fails_only_a_stream_that_requires_and_selects_it(db):
    required = {"full_document_before_change": "required"}
    with db.watch(full_document="whenAvailable", full_document_before_change="whenAvailable") as lenient, \
            db.watch([{"$match": {"ns.coll": "last"}}], **required) as selective, \
            db.watch([{"$match": {"fullDocumentBeforeChange.a": 5}}], **required) as strict:
        write_each_kind(db.plain)
        db.last.insert_one({"_id": 2})
        update = take(lenient, 2)[1]
        assert (update["fullDocument"], update["fullDocumentBeforeChange"]) == (None, None)
        assert take(selective, 1)[0]["documentKey"] == {"_id": 2}
        assert failure(lambda: take(strict, 1)) == 47


def test_a_large_event_is_split(db):
    large = db.create_collection("large", **IMAGES)
    large.insert_one({"_id": 1, "a": "x" * 8_400_000})
    options = {"full_document": "required", "full_document_before_change": "required"}
    with large.watch([SPLIT], **options) as stream, large.watch(**options) as unsplit:
        large.update_one({"_id": 1}, {"$set": {"b": 1}})
        first, second = take(stream, 2)
        assert failure(lambda: take(unsplit, 1)) == 10334
    assert list(first) == ["_id", "splitEvent", "wallTime", "clusterTime", "operationType", "documentKey", "ns", "updateDescription",
                           "fullDocument"]
    assert list(second) == ["_id", "splitEvent", "fullDocumentBeforeChange"]
    assert [first["splitEvent"], second["splitEvent"]] == [{"fragment": 1, "of": 2}, {"fragment": 2, "of": 2}]
    with large.watch([SPLIT], resume_after=first["_id"], **options) as resumed:
        assert take(resumed, 1)[0]["_id"] == second["_id"]
    assert failure(lambda: large.watch(resume_after=first["_id"], **options)) == 280
    assert failure(lambda: take(large.watch([{"$unset": "fullDocument"}, SPLIT], resume_after=first["_id"], **options), 1)) == 280


def test_rename_drop_and_drop_database_end_their_streams(client, db):
    db.a.insert_one({"_id": 1})
    db.b.insert_one({"_id": 1})
    source, target, dropped, database = db.a.watch(), db.b.watch(), db.c.watch(), db.watch()
    with client.watch([{"$match": {"ns.db": db.name}}]) as cluster:
        db.a.rename("b", dropTarget=True)
        db.c.insert_one({"_id": 1})
        db.c.drop()
        client.drop_database(db)
        db.a.insert_one({"_id": 2})
        assert kinds(take(cluster, 6)) == ["rename", "insert", "drop", "drop", "dropDatabase", "insert"]
    rename, invalidate = events(source)
    assert list(rename) == ["to", *HEAD, "ns"] and list(invalidate) == HEAD
    assert (rename["ns"]["coll"], rename["to"]) == ("a", {"db": db.name, "coll": "b"})
    assert kinds(events(target)) == ["rename", "invalidate"]
    assert kinds(events(dropped)) == ["insert", "drop", "invalidate"]
    assert kinds(events(database)) == ["rename", "insert", "drop", "drop", "dropDatabase", "invalidate"]
    assert list(events(db.a.watch(resume_after=rename["_id"]))) == [invalidate]
    assert failure(lambda: db.a.watch(resume_after=invalidate["_id"])) == 260
    with db.a.watch(start_after=invalidate["_id"]) as continued:
        assert take(continued, 1)[0]["fullDocument"] == {"_id": 2}


def test_expanded_events(db):
    index = {"v": 2, "key": {"x": 1}, "name": "x_1", "expireAfterSeconds": 5}
    with db.watch(show_expanded_events=True) as stream:
        db.create_collection("a", **IMAGES)
        uuid = next(db.list_collections())["info"]["uuid"]
        db.a.create_index("x", expireAfterSeconds=5)
        db.command("collMod", "a", index={"name": "x_1", "expireAfterSeconds": 9})
        db.a.drop_index("x_1")
        db.command("collMod", "a", changeStreamPreAndPostImages={"enabled": False})
        db.a.rename("b")
        db.create_collection("view", viewOn="b", pipeline=[])
        db.command("collMod", "view", viewOn="b", pipeline=[{"$limit": 1}])
        db.view.drop()
        taken = take(stream, 9)
    assert [(event["operationType"], event.get("nsType"), event.get("operationDescription")) for event in taken] == [
        ("create", "collection", {**IMAGES, "idIndex": ID_INDEX}),
        ("createIndexes", None, {"indexes": [index]}),
        ("modify", None, {"index": {"name": "x_1", "expireAfterSeconds": 9}}),
        ("dropIndexes", None, {"indexes": [{**index, "expireAfterSeconds": 9}]}),
        ("modify", None, {"changeStreamPreAndPostImages": {"enabled": False}}),
        ("rename", None, {"to": {"db": db.name, "coll": "b"}}),
        ("create", "view", {"viewOn": "b", "pipeline": []}),
        ("modify", None, {"viewOn": "b", "pipeline": [{"$limit": 1}]}),
        ("drop", None, None)]
    assert [event.get("collectionUUID") for event in taken] == [uuid] * 6 + [None] * 3
    assert taken[2]["stateBeforeChange"] == {"collectionOptions": {"uuid": uuid, **IMAGES}, "indexOptions": {"expireAfterSeconds": 5}}
    assert isinstance(taken[2]["operationDescription"]["index"]["expireAfterSeconds"], Int64)


def test_stages_shape_events_but_must_keep_their_tokens(db):
    shaping = [{"$match": {"fullDocument.name": "Ada"}}, {"$project": {"key": "$documentKey._id"}},
               {"$fill": {"output": {"absent": {"value": 0}}}}]
    with db.a.watch(shaping) as stream, db.a.watch([{"$unset": "_id"}]) as broken:
        db.a.insert_many([{"_id": 0, "name": "Bob"}, {"_id": 1, "name": "Ada"}])
        [event] = take(stream, 1)
        assert event == {"_id": event["_id"], "key": 1, "absent": 0}
        with pytest.raises(OperationFailure) as failed:
            take(broken, 1)
    assert failed.value.code == 280 and failed.value.has_error_label("NonResumableChangeStreamError")


def test_errors(client, db):
    db.create_collection("view", viewOn="a", pipeline=[])
    strict = {"apiVersion": "1", "apiStrict": True}

    def code(pipeline, on="a", database=db, **options):
        return failure(lambda: database.command("aggregate", on, pipeline=pipeline, cursor={}, **options))

    pipelines = [
        ([{"$changeStream": 1}], 6188500), ([STREAM, STREAM], 40602), ([STREAM, {"$limit": 1}], 20), ([STREAM, {"$new": 1}], 40324),
        ([SPLIT], 20), ([STREAM, SPLIT, {"$match": {}}], 7182802), ([STREAM, {"$match": {"$text": {"$search": "a"}}}], 17313),
        ([{"$facet": {"a": [STREAM]}}], 40600), ([{"$lookup": {"from": "a", "as": "a", "pipeline": [STREAM]}}], 51047),
        ([{"$unionWith": {"coll": "a", "pipeline": [STREAM]}}], 31441)]
    options = [
        ({"new": 1}, 40415), ({"fullDocument": "off"}, 2), ({"showExpandedEvents": 1}, 14), ({"allChangesForCluster": True}, 72),
        ({"resumeAfter": {}}, 40647), ({"resumeAfter": {"_data": ""}}, 40649), ({"resumeAfter": {"_data": "zz"}}, 9),
        ({"resumeAfter": {"_data": "00"}}, 50811), ({"resumeAfter": {"_data": "00"}, "startAfter": {"_data": "00"}}, 50865)]
    pipelines += [([{"$changeStream": spec}], expected) for spec, expected in options]
    assert [(pipeline, code(pipeline)) for pipeline, _ in pipelines] == pipelines
    assert [code([STREAM], "view"), code([STREAM], "system.views"), code([STREAM], 1, client.admin)] == [166, 73, 73]
    assert [code([STREAM], readConcern={"level": level}) for level in ("local", "snapshot")] == [72, 72]
    assert [code([{"$changeStream": {"showExpandedEvents": False}}], **strict), code([STREAM, SPLIT], **strict)] == [323, 323]
    assert failure(lambda: db.create_collection("endless", viewOn="a", pipeline=[STREAM])) == 167
    with client.start_session() as session:
        session.start_transaction()
        assert code([STREAM], session=session) == 263


@pytest.mark.parametrize("code, resumes", [(6, True), (43, True), (2, False)])
def test_the_driver_resumes_after_a_transient_error(client, db, code, resumes):
    with db.a.watch() as stream:
        db.a.insert_one({"_id": 1})
        client.admin.command("configureFailPoint", "failGetMoreAfterCursorCheckout", mode={"times": 1}, data={"errorCode": code})
        if resumes:
            assert take(stream, 1)[0]["fullDocument"] == {"_id": 1}
        else:
            assert failure(lambda: take(stream, 1)) == code
    assert client.admin.command("configureFailPoint", "failGetMoreAfterCursorCheckout", mode="off")["count"] > 0


def test_many_selective_streams_each_get_their_own_events(coll):
    """They share what the first one learns of an event. There are more kinds of filter than a node keeps that for."""
    fields = [f"f{number}" for number in range(10)]
    wanted = [(field, value) for field in fields for value in (0, 1.0, Int64(2))]
    streams = [coll.watch([{"$match": {f"fullDocument.{field}": value}}], full_document="updateLookup") for field, value in wanted]
    documents = [{"_id": number, fields[number % 10]: [number % 3, "other"]} for number in range(60)]
    coll.insert_many(documents)
    coll.update_many({}, {"$set": {"seen": True}})
    for stream, (field, value) in zip(streams, wanted, strict=True):
        own = [document["_id"] for document in documents if value in document.get(field, [])]
        taken = sorted((event["operationType"], event["documentKey"]["_id"]) for event in take(stream, 2 * len(own)))
        assert taken == [(kind, key) for kind in ("insert", "update") for key in own]
    coll.drop()
    for stream in streams:
        assert list(events(stream)) == []


def test_an_event_may_exceed_a_document_by_16_kib(db):
    large = db.create_collection("large", **IMAGES)
    options = {"full_document": "required", "full_document_before_change": "required"}
    large.insert_many({"_id": excess, "a": "x" * (8 * 1024 * 1024 + excess * 512)} for excess in (15, 16))
    with large.watch(**options) as stream:
        large.update_one({"_id": 15}, {"$set": {"b": 1}})
        assert take(stream, 1)[0]["documentKey"]["_id"] == 15
        large.update_one({"_id": 16}, {"$set": {"b": 1}})
        assert failure(lambda: take(stream, 1)) == 10334
