"""No application can tell a placement key: a collection with one answers like its twin with a single shard."""

import contextlib
import os
import random
from concurrent.futures import ThreadPoolExecutor

import pytest
from pymongo import DeleteOne, InsertOne, ReplaceOne, UpdateMany, UpdateOne
from pymongo.errors import BulkWriteError, DuplicateKeyError, OperationFailure

FIELDS = ["user", "place.city", "tags", "email"]
STEPS = int(os.environ.get("PSDB_STEPS", "120"))


def reshard(collection, **how):
    collection.database.client.admin.command("psdbReshard", collection.full_name, **how)


def placed(collection, field):
    reshard(collection, shards=4)
    reshard(collection, placementKey=field)
    return collection


def shards_asked(collection, query):
    return len(collection.find(query).explain()["queryPlanner"]["winningPlan"]["shards"])


class Steps:
    """Random operations. Each is a function of a collection and a session."""

    def __init__(self, draw):
        self.draw = draw

    def value(self):
        plain = self.draw.choice([0, 1, 2, 3, 1.0, 4, 5, "a", "b", {"x": 1}, None])
        return [plain, self.draw.randrange(6)] if self.draw.random() < 0.1 else plain

    def document(self):
        fields = {"user": self.value(), "place": {"city": self.value()}, "tags": [self.value()], "n": 0}
        return {"_id": self.draw.randrange(60), "email": self.draw.randrange(200), **{k: v for k, v in fields.items() if self.draw.random() < 0.9}}

    def query(self):
        field, value = self.draw.choice(FIELDS), self.value()
        return self.draw.choice([{field: value}, {field: value}, {field: {"$in": [value, self.value()]}}, self.by_id(), {**self.by_id(), field: value}])

    def by_id(self):
        return {"_id": self.draw.randrange(60)}

    def change(self):
        field = self.draw.choice(FIELDS[:3])
        return self.draw.choice([{"$inc": {"n": 1}}, {"$set": {field: self.value()}}, {"$unset": {field: 1}}, [{"$set": {"user": "$n"}}]])

    def request(self):
        query, one, change, document = self.query(), self.by_id(), self.change(), self.document()
        upsert = {**change, "$setOnInsert": {"email": document["email"]}} if isinstance(change, dict) else None
        return self.draw.choice(
            [
                InsertOne(document),
                InsertOne(document),
                UpdateOne(one, upsert or change, upsert=bool(upsert)),
                UpdateMany(query, change),
                ReplaceOne({"_id": document["_id"]}, document, upsert=True),
                DeleteOne(one),
            ]
        )

    def write(self):
        requests, query, change = [self.request() for _ in range(self.draw.choice([1, 1, 8]))], self.query(), self.change()
        return self.draw.choice(
            [
                lambda things, session: things.bulk_write(requests, session=session).bulk_api_result,
                lambda things, session: things.bulk_write(requests, session=session).bulk_api_result,
                lambda things, session: things.find_one_and_update(query, change, sort=[("_id", 1)], session=session),
            ]
        )

    def read(self):
        query, skip = self.query(), self.draw.randrange(3)
        return self.draw.choice(
            [
                lambda things, session: list(things.find(query, session=session, sort=[("_id", -1)], skip=skip, batch_size=2)),
                lambda things, session: things.count_documents(query, session=session),
                lambda things, session: sorted(things.distinct("_id", query, session=session)),
            ]
        )

    def next(self):
        if self.draw.random() < 0.85:
            return self.draw.choice([self.write, self.read])()
        steps = [self.write(), self.read(), self.write(), self.read()]
        return lambda things, session: session.with_transaction(lambda own: [step(things, own) for step in steps])


def outcome(step, things):
    with things.database.client.start_session() as session:
        try:
            return step(things, session)
        except BulkWriteError as error:
            errors = [(each["index"], each["code"], each.get("keyPattern")) for each in error.details["writeErrors"]]
            return {**error.details, "writeErrors": errors}
        except OperationFailure as error:
            return error.code


def events_by_document(stream):
    events = []
    while (event := stream.next())["documentKey"] != {"_id": "end"}:
        events.append([event.get(name) for name in ("documentKey", "operationType", "fullDocument", "updateDescription")])
    return sorted(events, key=lambda event: event[0]["_id"])


def test_replies_and_events_are_those_of_a_single_shard(db):
    seed = int(os.environ.get("PSDB_SEED") or random.randrange(1 << 32))
    print(f"PSDB_SEED={seed}")
    draw = random.Random(seed)
    steps, twins = Steps(draw), [db.plain, placed(db.things, draw.choice(FIELDS))]
    for things in twins:
        things.create_index("email", unique=True)
        things.create_index([("user", 1), ("n", -1)])
    streams = [things.watch() for things in twins]
    for number in range(1, STEPS + 1):
        step = steps.next()
        assert outcome(step, db.things) == outcome(step, db.plain), f"step {number}"
        if number % 40 == 0:
            reshard(db.things, **draw.choice([{"shards": draw.randint(2, 5)}, *({"placementKey": field} for field in [*FIELDS, "_id"])]))
    assert list(db.things.find()) == list(db.plain.find())
    for things in twins:
        things.insert_one({"_id": "end", "email": "end"})
    assert events_by_document(streams[1]) == events_by_document(streams[0])
    assert db.things.index_information() == db.plain.index_information()
    assert db.validate_collection("things")["valid"]


def test_a_read_by_one_value_asks_one_shard_until_the_value_has_a_stray(db):
    things = placed(db.things, "user")
    things.insert_many({"_id": n, "user": n % 10} for n in range(100))
    assert [shards_asked(things, query) for query in ({"user": 3}, {"user": None}, {"user": {"$gt": 3}})] == [1, 4, 4]
    things.update_many({}, {"$set": {"user": 3}})
    assert (shards_asked(things, {"user": 3}), things.count_documents({"user": 3}), shards_asked(things, {"user": 4})) == (4, 100, 1)
    reshard(things, shards=3)
    assert (shards_asked(things, {"user": 3}), things.count_documents({"user": 3})) == (1, 100)
    explained = db.client.admin.command("psdbBalancer", explain=True)["keys"]
    assert f"{things.full_name} is placed by user: an administrator has chosen that" in explained


def test_an_id_stays_unique_and_may_be_as_long_as_before(db):
    things, long = placed(db.things, "user"), "x" * 64_000
    things.insert_many([{"_id": long + end, "user": 0} for end in "ab"])
    for user in range(8):
        with pytest.raises(DuplicateKeyError, match="index: _id_ dup key"):
            things.insert_one({"_id": long + "a", "user": user})
    assert things.find_one({"_id": long + "b"})["user"] == 0
    shown = db.client.config.collections.find_one({"_id": things.full_name})
    assert (shown["key"], "uniqueIds" in shown) == ({"_id": "hashed"}, False)


def test_a_shard_key_replaces_it_and_excludes_it(db):
    things = placed(db.things, "user")
    things.insert_many({"_id": n, "user": n % 3, "town": n % 7} for n in range(30))
    db.client.admin.command("shardCollection", things.full_name, key={"town": "hashed"}, numInitialChunks=3)
    assert (shards_asked(things, {"town": 1}), shards_asked(things, {"user": 1}), things.count_documents({})) == (1, 3, 30)
    with pytest.raises(OperationFailure, match="because it has a shard key"):
        reshard(things, placementKey="user")
    with pytest.raises(OperationFailure, match="cannot be a field"):
        reshard(things, placementKey="$user")


@pytest.mark.parametrize("upserts", [False, True])
def test_a_cursor_returns_a_document_once_that_a_transaction_has_deleted_and_inserted(db, upserts):
    things = placed(db.things, "user")
    things.insert_many({"_id": n, "user": n % 20} for n in range(200))
    cursor = things.find(batch_size=4)
    found = [next(cursor)["_id"]]

    def replace_all(session):
        things.delete_many({}, session=session)
        documents = [{"_id": n, "user": n % 20 + 1} for n in range(200)]
        things.bulk_write([ReplaceOne({"_id": each["_id"]}, each, upsert=True) if upserts else InsertOne(each) for each in documents], session=session)

    with db.client.start_session() as session:
        session.with_transaction(replace_all)
    assert sorted(found + [each["_id"] for each in cursor]) == list(range(200))
    assert [things.count_documents({"user": user}) for user in range(21)] == [0] + [10] * 20


def test_an_aborted_change_leaves_a_key_that_reads_use(db):
    things = placed(db.things, "user")
    things.insert_many({"user": n, "town": n} for n in range(2000))
    with ThreadPoolExecutor(1) as threads:
        change = threads.submit(reshard, things, placementKey="town")
        while not change.done():
            with contextlib.suppress(OperationFailure):
                db.client.admin.command("abortReshardCollection", things.full_name)
    assert shards_asked(things, {"user" if change.exception() else "town": 1}) == 1


@pytest.mark.parametrize("query", [{"_id": 1}, {"_id": {"$eq": 1}}], ids=["value", "operator"])
@pytest.mark.parametrize("method", ["update_one", "update_many"])
def test_upserts_by_id_never_fail_for_each_other(db, method, query):
    things = placed(db.things, "user")

    def work(number):
        if number % 3:
            result = getattr(things, method)(query, {"$set": {"user": number}}, upsert=True)
            assert result.matched_count == 1 or result.upserted_id == 1
        else:
            things.delete_one({"_id": 1})

    with ThreadPoolExecutor(6) as threads:
        list(threads.map(work, range(300)))
    things.update_one({"_id": 1}, {"$set": {"user": 1}}, upsert=True)
    with pytest.raises(DuplicateKeyError):
        getattr(things, method)({"_id": 1, "user": 2}, {"$set": {"n": 1}}, upsert=True)


@pytest.mark.parametrize("key", ["_id", "user"])
def test_an_array_as_id_gets_the_same_error_under_each_key(db, key):
    with pytest.raises(OperationFailure) as refusal:
        placed(db.things, key).insert_one({"_id": [1]})
    assert refusal.value.code == 53
