"""What object mappers and frameworks read from replies: errors, lists of indexes, plans, and the ids that the server makes."""

import datetime

import pymongo
import pytest
from pymongo import UpdateOne, WriteConcern, monitoring
from pymongo.errors import OperationFailure

SEATS = list(range(30))


def failure(action, *arguments, **options):
    with pytest.raises(OperationFailure) as failed:
        action(*arguments, **options)
    return failed.value


def seats_by_id(collection):
    return [row["seat"] for row in collection.find().sort("_id")]


def booking(seat):
    return {"seat": seat}, {"$set": {"paid": True}}


def test_a_search_by_distance_names_the_field_without_an_index(coll):
    coll.insert_one({"home": {"at": [1, 2]}})
    point = {"type": "Point", "coordinates": [1, 2]}
    for error in (
        failure(coll.find_one, {"home.at": {"$near": {"$geometry": point}}, "open": True}),
        failure(coll.aggregate, [{"$geoNear": {"near": point, "key": "home.at", "distanceField": "far"}}]),
    ):
        assert error.code == 291
        assert " field=home.at " in str(error) and "unable to find index for $geoNear query" in str(error)


@pytest.mark.parametrize(("kind", "given", "listed"), [
    (1, {"sparse": False, "unique": False, "hidden": False}, {"sparse": False}),
    (1, {"sparse": 0, "background": 1, "dropDups": True}, {"sparse": False, "background": True}),
    (1, {"background": False, "v": 1, "2dsphereIndexVersion": 2}, {"background": False, "v": 1}),
    ("2dsphere", {"2dsphereIndexVersion": 2, "finestIndexedLevel": 20}, {"2dsphereIndexVersion": 2, "finestIndexedLevel": 20}),
])
def test_an_index_is_listed_with_its_options_that_have_no_effect(db, kind, given, listed):
    coll = db.places
    plain = {"key": {"place": kind}, "name": "by_place"}
    db.command("createIndexes", coll.name, indexes=[plain | given])
    assert db.command("createIndexes", coll.name, indexes=[plain])["note"] == "all indexes already exist"
    for hidden in (True, False):
        db.command("collMod", coll.name, index={"name": "by_place", "hidden": hidden})
    assert list(coll.list_indexes())[1].to_dict() == {"v": 2} | plain | listed


def test_an_index_without_such_options_counts_as_one_with_them(db):
    coll = db.places
    coll.create_index("place")
    coll.create_index("place", sparse=False, background=True)
    assert coll.index_information()["place_1"] == {"v": 2, "key": [("place", 1)]}


def test_the_weights_of_a_text_index_can_name_all_fields(coll):
    coll.insert_one({"_id": 1, "inner": {"remark": "walnut"}})
    name = coll.create_index([("heading", "text")], weights="$**")
    assert coll.index_information()[name]["weights"] == {"$**": 1, "heading": 1}
    assert coll.count_documents({"$text": {"$search": "walnut"}}) == 1


@pytest.mark.parametrize(("collation", "code"), [
    ({"tongue": "de"}, 40415), ({"locale": "zz", "tongue": "de"}, 40415), ({"locale": 1, "tongue": "de"}, 14),
    ({"strength": "high"}, 14), ({"strength": 9}, 2), ({"strength": 1}, 40414),
])
def test_the_fields_of_a_collation_are_checked_before_its_locale(db, collation, code):
    assert failure(db.command, "find", "things", collation=collation).code == code


@pytest.mark.parametrize(("options", "stage"), [
    ({"projection": {"a": 1}, "limit": 1, "sort": {"a": 1}}, "EXPRESS_IXSCAN"), ({"projection": {"a.b": 0}}, "PROJECTION_DEFAULT"),
])
def test_a_read_by_id_has_one_stage_unless_its_projection_is_complex(db, options, stage):
    db.plain.insert_one({"_id": 1})
    explained = db.command("explain", {"find": "plain", "filter": {"_id": 1}, **options})
    assert explained["queryPlanner"]["winningPlan"]["stage"] == stage


@pytest.mark.parametrize("last", [{"$out": "copy"}, {"$merge": {"into": {"coll": "copy"}}}])
def test_a_pipeline_that_writes_obeys_its_write_concern(db, coll, last):
    coll.insert_one({"_id": 1})
    impossible = coll.with_options(write_concern=WriteConcern(w=20))
    assert failure(impossible.aggregate, [last]).code == 100
    assert db.copy.count_documents({}) == 1
    assert "writeConcernError" not in db.command("aggregate", coll.name, pipeline=[], cursor={}, writeConcern={"w": 20})
    nodes = len(db.client.admin.command("listShards")["shards"])
    coll.with_options(write_concern=WriteConcern(w=nodes)).aggregate([last])


def test_a_new_client_learns_the_cluster_time_from_its_handshake(uri):
    commands = []

    class Listener(monitoring.CommandListener):
        def started(self, event):
            commands.append(event.command)

        def succeeded(self, event):
            pass

    with pymongo.MongoClient(uri, event_listeners=[Listener()]) as client:
        client.admin.command("ping")
    assert "$clusterTime" in commands[0]


def test_ids_of_inserts_and_upserts_ascend_together(db, coll):
    began = datetime.datetime.now(datetime.UTC).replace(microsecond=0)
    for seat in SEATS[::3]:
        db.command("insert", coll.name, documents=[{"seat": seat}])
        coll.update_many(*booking(seat + 1), upsert=True)
        coll.find_one_and_update(*booking(seat + 2), upsert=True)
    assert seats_by_id(coll) == SEATS
    assert began <= coll.find_one()["_id"].generation_time <= datetime.datetime.now(datetime.UTC)


@pytest.mark.parametrize("key", ["_id", "seat"])
@pytest.mark.parametrize("ordered", [True, False])
def test_ids_of_a_batch_of_upserts_have_its_order(db, key, ordered):
    db.client.admin.command("shardCollection", f"{db.name}.seats", key={key: "hashed"}, numInitialChunks=3)
    db.seats.bulk_write([UpdateOne(*booking(seat), upsert=True) for seat in SEATS[:20]], ordered=ordered)
    with db.client.start_session() as session:
        rest = [UpdateOne(*booking(seat), upsert=True) for seat in SEATS[20:]]
        session.with_transaction(lambda _: db.seats.bulk_write(rest, ordered=ordered, session=session))
    assert seats_by_id(db.seats) == SEATS


@pytest.mark.parametrize(("target", "last"), [
    ("new", {"$out": "new"}), ("things", {"$merge": "things"}), ("things", {"$merge": {"into": "things", "on": "seat"}}),
])
def test_ids_of_the_rows_of_a_pipeline_have_their_order(db, coll, target, last):
    db.source.insert_many([{"seat": seat} for seat in reversed(SEATS)])
    coll.create_index("seat", unique=True)
    db.source.aggregate([{"$sort": {"seat": 1}}, {"$unset": "_id"}, last])
    assert seats_by_id(db[target]) == SEATS


@pytest.mark.parametrize("preference", [{"mode": "primary", "tags": [{}], "maxStalenessSeconds": 0}, {"mode": "nearest", "tags": []}])
def test_a_read_preference_may_spell_out_its_defaults(db, preference):
    assert db.command({"count": "things", "$readPreference": preference})["n"] == 0
