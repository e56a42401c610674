"""A driver's retry is not executed again after its collection has lost its name."""

import os

import pytest
from bson import Int64, Timestamp
from pymongo import MongoClient
from pymongo.errors import OperationFailure

QUERY_PLAN_KILLED = 175


def rename_over(coll):
    coll.database.other.insert_one({"_id": "account", "money": 50})
    coll.database.other.rename(coll.name, dropTarget=True)


def rename_and_create(coll):
    coll.rename("other")
    coll.database.create_collection(coll.name)


def replace_twice(coll):
    rename_and_create(coll)
    coll.drop()


def rename_and_back(coll):
    coll.rename("other")
    coll.insert_one({"_id": "meanwhile"})
    coll.database.other.rename(coll.name, dropTarget=True)


REPLACEMENTS = {
    "drop": lambda coll: coll.drop(),
    "dropDatabase": lambda coll: coll.database.client.drop_database(coll.database),
    "rename": lambda coll: coll.rename("other"),
    "rename and create": rename_and_create,
    "rename over": rename_over,
    "twice": replace_twice,
    "$out": lambda coll: coll.aggregate([{"$out": coll.name}]),
}
DEPOSIT = {"$inc": {"money": 50}}
WRITES = {
    "insert": {"insert": "things", "documents": [{"money": 50} for _ in range(20)]},
    "upsert": {"update": "things", "updates": [{"q": {"_id": "account"}, "u": DEPOSIT, "upsert": True}]},
    "ordered updates": {"update": "things", "updates": [{"q": {"_id": n}, "u": DEPOSIT} for n in range(20)]},
    "findAndModify": {"findAndModify": "things", "query": {"money": {"$gte": 0}}, "update": DEPOSIT},
    "delete": {"delete": "things", "deletes": [{"q": {"money": {"$gte": 0}}, "limit": 1}]},
}


@pytest.fixture
def send(uri, db):
    """Sends a command with a transaction number. It has its own client, because a driver would count from 1 in the same session."""
    with MongoClient(uri) as client, client.start_session() as session:
        yield lambda command, number: client[db.name].command({**command, "txnNumber": Int64(number)}, session=session)


@pytest.fixture
def coll(db):
    """Split without a shard key of a client, which would make `$out` refuse it."""
    things = db.create_collection("things")
    if shards := int(os.environ.get("PSDB_TEST_SHARDS", "0")):
        db.client.admin.command("psdbReshard", things.full_name, shards=shards)
    return things


def contents(db):
    return {name: list(db[name].find().sort("_id")) for name in db.list_collection_names()}


@pytest.mark.parametrize("write", WRITES)
@pytest.mark.parametrize("replacement", REPLACEMENTS)
def test_a_retry_is_refused_and_a_new_write_goes_on(db, coll, send, replacement, write):
    coll.insert_many({"_id": n, "money": 0} for n in range(20))
    send(WRITES[write], 1)
    REPLACEMENTS[replacement](coll)
    before = contents(db)
    with pytest.raises(OperationFailure) as refusal:
        send(WRITES[write], 1)
    assert (refusal.value.code, contents(db)) == (QUERY_PLAN_KILLED, before)
    assert send(WRITES["insert"], 2)["n"] == 20


@pytest.mark.parametrize("replace", [rename_and_back, lambda coll: coll.database.command("convertToCapped", coll.name, size=10**6)])
def test_a_collection_with_the_retry_record_repeats_the_reply(db, send, replace):
    send(WRITES["upsert"], 1)
    replace(db.things)
    assert send(WRITES["upsert"], 1)["retriedStmtIds"] == [0]
    assert db.things.find_one()["money"] == 50


def test_a_retryable_insert_cannot_leave_its_shard_key_to_the_clock(db):
    db.client.admin.command("shardCollection", f"{db.name}.things", key={"at": "hashed"})
    with pytest.raises(OperationFailure, match="empty timestamp in its shard key"):
        db.things.insert_one({"at": Timestamp(0, 0)})
    db.things.insert_one({"at": 1, "other": Timestamp(0, 0)})
    assert [each["other"] > Timestamp(0, 0) for each in db.things.find()] == [True]
