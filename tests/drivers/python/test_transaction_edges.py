"""Tests transactions that are misused, that come near their limits, or whose collections change meanwhile. Needs PSDB_URI."""

from concurrent.futures import ThreadPoolExecutor

import pytest
from bson import Int64
from pymongo import InsertOne, WriteConcern
from pymongo.errors import ClientBulkWriteException, OperationFailure, WriteConcernError


@pytest.fixture
def session(client):
    """A session with a started transaction."""
    with client.start_session() as session:
        session.start_transaction()
        yield session


def code_of(action, *arguments, **options):
    with pytest.raises(OperationFailure) as failure:
        action(*arguments, **options)
    return failure.value.code


def test_an_open_transaction_cannot_be_started_again(db, session):
    """The Node.js driver does this if an application sends the first statements concurrently."""
    db.things.insert_one({"_id": 1}, session=session)
    for code in (117, 251):
        assert code_of(db.command, "insert", "things", documents=[{"_id": 2}], startTransaction=True, session=session) == code
    assert code_of(session.commit_transaction) == 251
    assert db.things.count_documents({}) == 0


@pytest.mark.parametrize("command", [
    {"insert": "things", "documents": [{"_id": 2}, {"_id": [3]}]},
    {"update": "things", "updates": [{"q": {}, "u": {"$unknown": {"n": 1}}}]},
    {"findAndModify": "things", "remove": True, "update": {}},
    {"aggregate": "things", "pipeline": [{"$out": "copy"}], "cursor": {}},
], ids=lambda command: next(iter(command)))
def test_an_invalid_statement_aborts_the_transaction(db, session, command):
    db.things.insert_one({"_id": 1}, session=session)
    reply = db.command(command, session=session, check=False)
    assert not reply["ok"] or reply["writeErrors"]
    assert code_of(session.commit_transaction) == 251
    assert db.things.count_documents({}) == 0


@pytest.mark.parametrize("end", ["abort_transaction", "commit_transaction"])
def test_cursors_end_with_their_transaction(db, session, end):
    db.things.insert_many([{"_id": i} for i in range(10)], session=session)
    cursors = [db.things.find(session=session, batch_size=2), db.things.aggregate([], session=session, batchSize=2)]
    assert [next(cursor) for cursor in cursors] == [{"_id": 0}] * 2
    getattr(session, end)()
    assert [code_of(list, cursor) for cursor in cursors] == [43, 43]


def test_a_document_counts_once_towards_the_size_limit(db, session):
    db.things.insert_one({"_id": 1, "n": 0, "text": "x" * 2**20})
    for _ in range(17):
        db.things.update_one({"_id": 1}, {"$inc": {"n": 1}}, session=session)
    session.commit_transaction()
    assert db.things.distinct("n") == [17]


def test_a_renamed_collection_is_not_taken_for_a_new_and_empty_one(db, session):
    db.before.insert_one({"_id": 1, "name": "Ada"})
    assert db.before.count_documents({}, session=session) == 1
    db.before.rename("after")
    assert code_of(db.after.update_one, {"name": "Ada"}, {"$set": {"n": 1}}, upsert=True, session=session) == 246


def test_nothing_is_committed_after_one_of_the_collections_was_dropped(db, session):
    db.first.insert_one({}, session=session)
    db.second.insert_one({}, session=session)
    db.first.drop()
    assert code_of(session.commit_transaction) == 251
    assert db.second.count_documents({}) == 0


def test_views_and_joins_show_the_writes_of_the_transaction(db, session):
    join = {"$lookup": {"from": "parts", "localField": "_id", "foreignField": "of", "as": "parts"}}
    db.create_collection("joined", viewOn="things", pipeline=[join])
    db.things.insert_one({"_id": 1}, session=session)
    db.parts.insert_one({"_id": 2, "of": 1}, session=session)
    assert list(db.joined.find(session=session)) == [{"_id": 1, "parts": [{"_id": 2, "of": 1}]}]
    assert list(db.joined.find()) == []


def test_a_transaction_that_defines_a_collection_can_be_repeated_until_it_is_committed(db, session):
    for end in (session.abort_transaction, session.commit_transaction):
        db.create_collection("things", session=session).create_index("a", session=session)
        db.things.insert_one({"a": 1}, session=session)
        end()
        session.start_transaction()
    assert code_of(db.create_collection, "things", session=session) == 48


def test_an_older_collection_gets_no_new_index(db, session):
    db.things.create_index("a")
    db.things.create_index("a", session=session)
    assert code_of(db.things.create_index, "b", session=session) == 263


@pytest.fixture
def sharded(db):
    """A collection whose ordered inserts are transactions."""
    db.client.admin.command("shardCollection", f"{db.name}.sharded", key={"_id": "hashed"}, numInitialChunks=4)
    return db.sharded


def test_a_commit_that_is_repeated_while_it_runs_succeeds(client, sharded, session):
    sharded.insert_many([{"_id": i} for i in range(500)], ordered=False, session=session)
    with ThreadPoolExecutor() as threads:
        commits = [threads.submit(client.admin.command, "commitTransaction", session=session) for _ in range(4)]
    assert [commit.result()["ok"] for commit in commits] == [1] * 4
    assert sharded.count_documents({}) == 500


def test_a_commit_has_a_write_concern_like_any_write(client, sharded):
    def outcome(write):
        try:
            write()
        except WriteConcernError as error:
            return error.code

    for nodes in (1, 3, 50):
        concern = WriteConcern(w=nodes)
        with client.start_session() as session:
            session.start_transaction(write_concern=concern)
            sharded.insert_many([{"nodes": nodes} for _ in range(20)], session=session)
            plain = outcome(lambda: sharded.with_options(write_concern=concern).insert_one({}))
            assert outcome(session.commit_transaction) == plain
        assert sharded.count_documents({"nodes": nodes}) == 20
    assert plain == 100


def test_a_retried_ordered_insert_does_not_restore_deleted_documents(client, db, sharded):
    documents = [{"_id": i} for i in range(50)]
    with client.start_session() as session:
        session._materialize()
        session._server_session.inc_transaction_id()
        number = Int64(session._server_session.transaction_id)
        for present in (50, 0):
            assert db.command("insert", sharded.name, documents=documents, txnNumber=number, session=session)["n"] == 50
            assert sharded.delete_many({}).deleted_count == present


@pytest.mark.parametrize("ordered", [True, False])
@pytest.mark.parametrize("name", ["insert", "bulkWrite"])
def test_a_retried_insert_without_ids_is_applied_once(client, db, sharded, name, ordered):
    # Few documents, so that some shards get none, and have no retry record.
    documents = [{"n": n} if n % 3 else {"_id": n, "n": n} for n in range(1, 8)]
    if name == "insert":
        target, command = db, {"insert": sharded.name, "documents": documents}
    else:
        operations = [{"insert": 0, "document": document} for document in documents]
        target, command = client.admin, {"bulkWrite": 1, "ops": operations, "nsInfo": [{"ns": sharded.full_name}]}
    with client.start_session() as session:
        session._materialize()
        session._server_session.inc_transaction_id()
        number = Int64(session._server_session.transaction_id)
        for _ in range(3):
            target.command(command | {"ordered": ordered, "txnNumber": number}, session=session)
    assert sorted(found["n"] for found in sharded.find()) == list(range(1, 8))
    assert sharded.count_documents({"_id": {"$type": "int"}}) == 2


def test_an_ordered_insert_may_have_more_index_entries_than_a_transaction(sharded):
    sharded.create_index("tags")
    sharded.insert_many([{"tags": list(range(2100))} for _ in range(100)])
    assert sharded.count_documents({"tags": 7}) == 100


def test_an_index_that_a_new_collection_gets_meanwhile_hides_no_write(db, session):
    db.fresh.insert_one({"_id": 1, "mail": "a"}, session=session)
    db.fresh.create_index("mail")
    assert db.fresh.update_one({"mail": "a"}, {"$set": {"seen": True}}, session=session).modified_count == 1
    session.commit_transaction()
    assert list(db.fresh.find({"mail": "a"}).hint("mail_1")) == [{"_id": 1, "mail": "a", "seen": True}]


def test_a_validator_that_is_newer_than_the_snapshot_is_not_bypassed(db, session):
    db.things.insert_one({"_id": 1, "n": 1})
    db.others.find_one(session=session)
    db.command("collMod", "things", validator={"n": {"$gte": 0}})
    db.things.insert_one({"_id": 2, "n": -1}, session=session)
    assert code_of(session.commit_transaction) == 112
    assert db.things.count_documents({}) == 1


@pytest.mark.parametrize("remove", [lambda things: things.drop(), lambda things: things.rename("moved")], ids=["drop", "rename"])
def test_a_transaction_does_not_create_a_removed_collection_again(db, session, remove):
    db.things.insert_one({"_id": 1})
    db.things.find_one(session=session)
    remove(db.things)
    assert code_of(db.things.insert_one, {"_id": 2}, session=session) == 246
    assert "things" not in db.list_collection_names()


@pytest.mark.parametrize("ordered", [True, False])
def test_a_bulk_write_of_several_collections_starts_a_transaction(client, db, session, ordered):
    inserts = [InsertOne({"_id": 1}, namespace=each.full_name) for each in (db.things, db.others)]
    assert client.bulk_write(inserts, ordered=ordered, session=session).inserted_count == 2
    with pytest.raises(ClientBulkWriteException) as failure:
        client.bulk_write(inserts, ordered=ordered, session=session)
    assert [(error["idx"], error["code"]) for error in failure.value.write_errors] == [(0, 11000)]
    assert code_of(session.commit_transaction) == 251


def test_an_invalid_document_moves_if_the_validator_is_moderate(client, db):
    client.admin.command("shardCollection", db.things.full_name, key={"team": 1}, numInitialChunks=4)
    db.things.insert_one({"_id": 1, "team": 0})
    db.command("collMod", "things", validator={"name": {"$exists": True}}, validationLevel="moderate")
    for team in range(10):
        assert db.things.update_one({"team": team}, {"$inc": {"team": 1}}).modified_count == 1


def test_each_statement_of_a_long_transaction_sees_the_writes_that_it_depends_on(sharded, session):
    sharded.create_index("mail", unique=True)
    sharded.create_index("group")
    sharded.insert_many([{"_id": n, "mail": n, "group": n % 2} for n in range(400)], session=session)
    for n in range(0, 400, 20):
        assert sharded.update_one({"_id": n}, {"$set": {"group": 2, "mail": -n - 1}}, session=session).modified_count == 1
        assert sharded.find_one({"_id": n}, session=session)["group"] == 2
        assert sharded.delete_one({"_id": n + 1}, session=session).deleted_count == 1
        sharded.insert_one({"_id": n + 1, "mail": n, "group": 3}, session=session)
    assert [sharded.count_documents({"group": group}, session=session) for group in range(4)] == [180, 180, 20, 20]
    assert code_of(sharded.update_one, {"_id": 2}, {"$set": {"mail": 3}}, session=session) == 11000
