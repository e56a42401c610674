"""A replay of Meteor's change stream driver (`mongo_connection.js` and `shared_change_stream.js` in its package `mongo`)."""

OPTIONS = {"full_document": "updateLookup", "full_document_before_change": "whenAvailable"}


def test_meteor_chooses_change_streams(db):
    assert int(db.client.admin.command("buildInfo")["version"].split(".")[0]) >= 6
    hello = db.client.admin.command("isMaster")
    assert "setName" in hello or hello["msg"] == "isdbgrid"


def test_each_write_has_an_event_with_its_operation_time(db, orders):
    """A method returns only after an event with at least this time. Meteor waits for it without a limit."""
    writes = [
        *((1, lambda session, key=key: orders.insert_one({"_id": key, "n": 0}, session=session)) for key in "abcdefgh"),
        (1, lambda session: orders.update_one({"_id": "a"}, {"$inc": {"n": 1}}, session=session)),
        (1, lambda session: orders.update_one({"n": 1}, {"$inc": {"n": 1}}, session=session)),
        (1, lambda session: orders.replace_one({"n": 9}, {"_id": "i", "n": 9}, upsert=True, session=session)),
        (7, lambda session: orders.update_many({"n": 0}, {"$set": {"seen": True}}, session=session)),
        # Most shards have nothing to delete.
        (1, lambda session: orders.delete_many({"n": 9}, session=session)),
        (8, lambda session: orders.delete_many({}, session=session)),
    ]
    with orders.watch(start_at_operation_time=db.command("ping")["operationTime"], **OPTIONS) as stream:
        for count, write in writes:
            with db.client.start_session() as session:
                write(session)
                assert [next(stream) for _ in range(count)][-1]["clusterTime"] == session.operation_time


def test_a_stream_restarts_after_its_collection_was_dropped(db, orders):
    with orders.watch(start_at_operation_time=db.command("ping")["operationTime"], **OPTIONS) as stream:
        orders.drop()
        orders.insert_one({"_id": "a"})
        orders.update_one({"_id": "a"}, {"$set": {"n": 1}})
        *_, last = stream
    assert last["operationType"] == "invalidate"
    with orders.watch(start_after=last["_id"], **OPTIONS) as stream:
        assert [next(stream)["fullDocument"] for _ in range(2)] == [{"_id": "a"}, {"_id": "a", "n": 1}]
