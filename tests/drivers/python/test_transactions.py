"""Tests multi-document transactions of pymongo, over several documents, collections and shards. Needs PSDB_URI."""

import os
import random
import threading

import pymongo
import pytest
from bson import Int64
from pymongo import InsertOne, UpdateOne
from pymongo.errors import BulkWriteError, DuplicateKeyError, InvalidOperation, OperationFailure
from pymongo.read_concern import ReadConcern
from pymongo.write_concern import WriteConcern

from conftest import shard

ACCOUNTS = 20


@pytest.fixture
def session(client):
    with client.start_session() as session:
        yield session


def test_writes_of_several_collections_appear_together_or_not_at_all(client, db, coll, session):
    other = shard(client[db.name + "_other"]["others"])
    coll.insert_many([{"_id": i, "n": 0} for i in range(ACCOUNTS)])
    other.insert_one({"_id": 1})
    try:
        with session.start_transaction():
            assert coll.update_many({}, {"$inc": {"n": 1}}, session=session).modified_count == ACCOUNTS
            assert coll.delete_one({"_id": 3}, session=session).deleted_count == 1
            other.insert_many([{"_id": i} for i in range(2, ACCOUNTS)], session=session)
            assert coll.count_documents({"n": 1}) == 0 and other.count_documents({}) == 1
        assert coll.count_documents({"n": 1}) == ACCOUNTS - 1
        assert other.count_documents({}) == ACCOUNTS - 1

        session.start_transaction()
        coll.delete_many({}, session=session)
        other.insert_one({"_id": "never"}, session=session)
        session.abort_transaction()
        assert coll.count_documents({}) == ACCOUNTS - 1
        assert other.find_one({"_id": "never"}) is None
    finally:
        client.drop_database(other.database.name)


def test_a_transaction_reads_its_own_writes_and_nothing_newer(coll, session):
    coll.create_index("a")
    coll.insert_many([{"_id": i, "a": i % 3, "n": i} for i in range(30)])
    with session.start_transaction(read_concern=ReadConcern("snapshot")):
        coll.insert_one({"_id": 100, "a": 7}, session=session)
        coll.update_one({"_id": 1}, {"$set": {"a": 8}}, session=session)
        coll.delete_one({"_id": 2}, session=session)
        coll.insert_one({"_id": 200, "a": 7})
        coll.update_one({"_id": 4}, {"$set": {"a": 9}})
        assert coll.find_one({"a": 7}, session=session) == {"_id": 100, "a": 7}
        assert coll.find_one({"_id": 4}, session=session)["a"] == 1
        assert coll.find_one({"_id": 2}, session=session) is None
        assert sorted(coll.distinct("a", session=session)) == [0, 1, 2, 7, 8]
        ids = [found["_id"] for found in coll.find({}, session=session, batch_size=4).sort("_id", 1)]
        assert ids == [0, 1, *range(3, 30), 100]
        grouped = coll.aggregate([{"$group": {"_id": "$a", "n": {"$sum": 1}}}, {"$sort": {"_id": 1}}],
                                 session=session)
        assert {row["_id"]: row["n"] for row in grouped} == {0: 10, 1: 9, 2: 9, 7: 1, 8: 1}
        found = coll.find_one_and_update({"a": 8}, {"$inc": {"n": 5}}, session=session,
                                         return_document=pymongo.ReturnDocument.AFTER)
        assert found == {"_id": 1, "a": 8, "n": 6}
    assert coll.find_one({"_id": 1}) == {"_id": 1, "a": 8, "n": 6}
    assert coll.count_documents({}) == 31


def test_a_cursor_in_a_transaction_does_not_see_its_later_writes(coll, session):
    coll.insert_many([{"_id": i} for i in range(30)])
    with session.start_transaction():
        cursor = coll.find({}, session=session, batch_size=5)
        first = next(cursor)["_id"]
        coll.insert_one({"_id": 99}, session=session)
        assert sorted([first] + [found["_id"] for found in cursor]) == list(range(30))


def test_a_write_of_a_document_that_was_changed_since_the_snapshot_conflicts(coll, session):
    coll.insert_one({"_id": 1, "n": 0})
    session.start_transaction()
    assert coll.find_one({"_id": 1}, session=session)["n"] == 0
    coll.update_one({"_id": 1}, {"$inc": {"n": 1}})
    with pytest.raises(OperationFailure) as failure:
        coll.update_one({"_id": 1}, {"$inc": {"n": 1}}, session=session)
    assert failure.value.code == 112 and failure.value.has_error_label("TransientTransactionError")
    with pytest.raises(OperationFailure) as failure:
        coll.find_one({}, session=session)
    assert failure.value.code == 251 and failure.value.has_error_label("TransientTransactionError")
    session.abort_transaction()
    assert coll.find_one({"_id": 1})["n"] == 1


def test_of_two_transactions_that_write_a_document_one_fails(client, coll, session):
    coll.insert_one({"_id": 1, "n": 0})
    with client.start_session() as other:
        session.start_transaction()
        other.start_transaction()
        coll.update_one({"_id": 1}, {"$set": {"n": 1}}, session=session)
        with pytest.raises(OperationFailure) as failure:
            coll.update_one({"_id": 1}, {"$set": {"n": 2}}, session=other)
        assert failure.value.code == 112 and failure.value.has_error_label("TransientTransactionError")
        session.commit_transaction()
        other.abort_transaction()
        with other.start_transaction():
            coll.update_one({"_id": 1}, {"$inc": {"n": 2}}, session=other)
    assert coll.find_one({"_id": 1})["n"] == 3


def test_the_first_statement_waits_for_nobody_and_sees_every_acknowledged_write(client, coll, session):
    coll.insert_one({"_id": 1, "n": 0})
    for expected in range(1, 50):
        with session.start_transaction():
            coll.update_one({"_id": 1}, {"$inc": {"n": 1}}, session=session)
        assert coll.find_one({"_id": 1})["n"] == 2 * expected - 1
        coll.update_one({"_id": 1}, {"$inc": {"n": 1}})


def test_an_error_of_a_statement_aborts_the_transaction(coll, session):
    coll.insert_one({"_id": 1})
    session.start_transaction()
    coll.insert_one({"_id": 2}, session=session)
    with pytest.raises(DuplicateKeyError) as failure:
        coll.insert_one({"_id": 1}, session=session)
    assert not failure.value.has_error_label("TransientTransactionError")
    with pytest.raises(OperationFailure, match="has been aborted"):
        session.commit_transaction()
    assert coll.count_documents({}) == 1


def test_documents_can_swap_their_unique_values(coll, session):
    coll.create_index("place", unique=True)
    coll.insert_many([{"_id": 1, "place": "a"}, {"_id": 2, "place": "b"}])
    with session.start_transaction():
        coll.update_one({"_id": 1}, {"$set": {"place": "c"}}, session=session)
        coll.update_one({"_id": 2}, {"$set": {"place": "a"}}, session=session)
        coll.update_one({"_id": 1}, {"$set": {"place": "b"}}, session=session)
    assert {found["_id"]: found["place"] for found in coll.find()} == {1: "b", 2: "a"}
    assert coll.find_one({"place": "a"})["_id"] == 2
    assert coll.database.validate_collection(coll)["valid"]


def test_a_transaction_can_create_collections(db, session):
    with session.start_transaction():
        db.create_collection("first", session=session)
        db["first"].create_index("a", session=session)
        db["first"].insert_one({"_id": 1}, session=session)
        db["second"].insert_one({"_id": 1}, session=session)
        assert db["second"].find_one({}, session=session) == {"_id": 1}
    assert db["first"].count_documents({}) == db["second"].count_documents({}) == 1


def test_a_commit_can_be_repeated(client, coll, session):
    session.start_transaction()
    coll.insert_many([{"_id": i} for i in range(ACCOUNTS)], session=session)
    number = session._server_session.transaction_id
    session.commit_transaction()
    session.commit_transaction()
    commit = {"commitTransaction": 1, "lsid": session.session_id, "txnNumber": Int64(number), "autocommit": False}
    assert client.admin.command(commit, session=session)["ok"] == 1
    assert coll.count_documents({}) == ACCOUNTS


def test_bulk_writes_in_a_transaction(coll, session):
    coll.insert_one({"_id": 1, "n": 1})
    with session.start_transaction(write_concern=WriteConcern("majority")):
        requests = [InsertOne({"_id": i}) for i in range(2, 30)]
        requests.append(UpdateOne({"n": 1}, {"$set": {"n": 2}}))
        requests.append(UpdateOne({"_id": 77}, {"$set": {"n": 7}}, upsert=True))
        result = coll.bulk_write(requests, session=session)
        assert (result.inserted_count, result.modified_count, result.upserted_count) == (28, 1, 1)
    assert coll.count_documents({}) == 30
    with pytest.raises(BulkWriteError), session.start_transaction():
        coll.bulk_write([InsertOne({"_id": 500}), InsertOne({"_id": 1})], session=session)
    assert coll.find_one({"_id": 500}) is None


def test_what_a_transaction_cannot_do_is_refused(client, db, coll, session):
    coll.insert_one({"_id": 1})
    for command, code in [
        ({"count": coll.name}, 263),
        ({"drop": coll.name}, 263),
        ({"aggregate": coll.name, "pipeline": [{"$out": "copy"}], "cursor": {}}, 263),
    ]:
        with pytest.raises(OperationFailure) as failure, session.start_transaction():
            db.command(command, session=session)
        assert failure.value.code == code, command
    with pytest.raises(InvalidOperation):
        session.commit_transaction()


def test_transfers_between_accounts_keep_their_sum(client, coll):
    """Several clients transfer between accounts, which are in different shards. Every snapshot, and every transaction, sees the
    same sum."""
    coll.insert_many([{"_id": i, "money": 100} for i in range(ACCOUNTS)])
    total, failures, transfers = 100 * ACCOUNTS, [], [0] * 4

    def transfer(number):
        choice = random.Random(number)

        def body(session):
            source, target = choice.sample(range(ACCOUNTS), 2)
            money = coll.find_one({"_id": source}, session=session)["money"]
            amount = min(money, choice.randrange(1, 30))
            coll.update_one({"_id": source}, {"$inc": {"money": -amount}}, session=session)
            coll.update_one({"_id": target}, {"$inc": {"money": amount}}, session=session)

        try:
            with client.start_session() as session:
                for _ in range(40):
                    session.with_transaction(body)
                    transfers[number] += 1
        except Exception as error:  # The main thread reports it.
            failures.append(error)

    threads = [threading.Thread(target=transfer, args=(number,)) for number in range(len(transfers))]
    for thread in threads:
        thread.start()
    snapshots = coll.with_options(read_concern=ReadConcern("snapshot"))
    sums = []
    while any(thread.is_alive() for thread in threads):
        sums += [row["sum"] for row in snapshots.aggregate([{"$group": {"_id": None, "sum": {"$sum": "$money"}}}])]
    for thread in threads:
        thread.join()
    assert not failures, failures
    assert transfers == [40] * 4
    assert sums and set(sums) == {total}
    assert sum(found["money"] for found in coll.find()) == total


def customers(db, name="orders"):
    """A collection whose shard key is not the _id."""
    shards = int(os.environ.get("PSDB_TEST_SHARDS", "4"))
    db.client.admin.command("shardCollection", f"{db.name}.{name}", key={"customer": "hashed"}, numInitialChunks=shards)
    return db[name]


def test_an_update_of_the_shard_key_moves_the_document(db, session):
    orders = customers(db)
    names = [f"customer {i}" for i in range(20)]
    orders.insert_many([{"_id": i, "customer": name, "n": 0} for i, name in enumerate(names)])
    for i, name in enumerate(names):
        result = orders.update_one({"customer": name, "_id": i}, {"$set": {"customer": f"new {i}"}, "$inc": {"n": 1}})
        assert (result.matched_count, result.modified_count) == (1, 1)
    assert sorted(found["customer"] for found in orders.find({"n": 1})) == sorted(f"new {i}" for i in range(20))
    for i in range(20):
        assert orders.find_one({"customer": f"new {i}"})["_id"] == i
        before = orders.find_one_and_update({"_id": i}, {"$set": {"customer": f"newer {i}"}})
        assert before == {"_id": i, "customer": f"new {i}", "n": 1}
    with session.start_transaction():
        for i in range(20):
            orders.replace_one({"customer": f"newer {i}"}, {"customer": "one"}, session=session)
        assert orders.count_documents({"customer": "one"}, session=session) == 20
        assert orders.count_documents({"customer": "one"}) == 0
    assert orders.count_documents({"customer": "one"}) == orders.count_documents({}) == 20
    with pytest.raises(OperationFailure, match="Multi-update"):
        orders.update_many({}, [{"$set": {"customer": {"$toString": "$_id"}}}])
    assert db.validate_collection(orders)["valid"]


def test_an_ordered_insert_writes_nothing_behind_the_first_error(db):
    things = db["ordered"]
    db.client.admin.command("shardCollection", f"{db.name}.ordered", key={"_id": "hashed"}, numInitialChunks=4)
    things.insert_one({"_id": 700})
    with pytest.raises(BulkWriteError) as failure:
        things.insert_many([{"_id": i} for i in range(3_000)])
    details = failure.value.details
    assert details["nInserted"] == 700
    assert [error["index"] for error in details["writeErrors"]] == [700]
    assert sorted(found["_id"] for found in things.find()) == list(range(701))
    assert len(things.insert_many([{"_id": i} for i in range(1_000, 6_000)]).inserted_ids) == 5_000
    assert things.count_documents({}) == 5_701
