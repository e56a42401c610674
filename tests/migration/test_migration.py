"""Migrations from a live MongoDB. With -s, they print how long each cutover has taken."""

import datetime
import json
import signal

import bson
import mongodb
import pymongo
import pytest
from bson import Decimal128, Int64, MaxKey, MinKey, ObjectId, Timestamp
from migrating import DIFFERS, Migration, assert_equal, change, forced, remove
from processes import TIMEOUT_S, Cluster, stop, until

GERMAN = {"locale": "de", "strength": 2}
NOW = datetime.datetime.now(datetime.UTC)


def fill(client):
    shop = client.shop
    shop.orders.insert_many({"_id": n, "customer": n % 100, "text": "x" * 2_000} for n in range(12_000))
    shop.orders.create_index([("customer", 1), ("at", -1)])
    shop.orders.create_index("at", expireAfterSeconds=86_400)
    shop.seats.insert_many({"_id": n, "guest": n} for n in range(50))
    shop.seats.create_index("guest", unique=True)
    shop.create_collection("log", capped=True, size=102_400, max=30).insert_many({"_id": 37 * n % 101} for n in range(60))
    shop.log.create_index("line", unique=True, sparse=True)
    keys = [MinKey(), None, 1, 2.5, Int64(3), Decimal128("4.0"), "a", "$text", {"b": 1}, b"x", ObjectId(), True, NOW, Timestamp(1, 1), MaxKey()]
    # So large that batches end between ids of different types.
    shop.mixed.insert_many({"_id": key, "$field": "$value", "a.b": 1, "text": "y" * 3_000_000} for key in keys)
    shop.command("insert", "mixed", documents=[{"_id": "empty", "time": Timestamp(0, 0)}], bypassEmptyTsReplacement=True)
    shop.checked.insert_one({"_id": 1, "n": "not a number", "place": [1, 2]})
    shop.checked.create_index([("n", "text")], weights={"n": 3})
    shop.checked.create_index([("place", "2dsphere")])
    shop.create_collection("words", collation=GERMAN).insert_many({"_id": word, "w": word} for word in ["Äpfel", "apfel", "Zebra", "b"])
    shop.words.create_index("w", collation={"locale": "simple"}, unique=True)
    shop.create_collection("sorted", viewOn="words", pipeline=[{"$sort": {"w": 1}}], collation=GERMAN)
    shop.create_collection("clustered", clusteredIndex={"key": {"_id": 1}, "unique": True}, expireAfterSeconds=9).insert_one({"_id": 1})
    shop.create_collection("series", timeseries={"timeField": "t", "metaField": "m"}, expireAfterSeconds=86_400)
    # Otherwise a round of expiry adds it to the target, at any time after the cutover.
    shop.series.create_index("t")
    shop.series.insert_many({"t": NOW, "m": n % 3, "value": n} for n in range(100))
    shop.pairs.insert_many({"_id": n, "u": 1} for n in range(2))
    shop.command("collMod", "pairs", index={"name": shop.pairs.create_index("u"), "prepareUnique": True})
    for name in ("dropped", "old", "back"):
        shop[name].insert_one({"was": name})
    client.other.gone.insert_one({})


def change_definitions(client):
    shop = client.shop
    shop.dropped.drop()
    shop.pairs.update_one({"_id": 0}, {"$set": {"v": 1}})
    shop.old.rename("new")
    shop.old.insert_one({"is": "another one"})
    shop.back.rename("away")
    shop.away.insert_one({})
    shop.away.rename("back")
    client.drop_database("other")
    shop.seats.aggregate([{"$out": "report"}])
    shop.command("collMod", "checked", validator={"n": {"$type": "int"}}, validationLevel="moderate")
    shop.checked.drop_index("place_2dsphere")
    shop.command("collMod", "checked", index={"name": "n_text", "hidden": True})
    shop.orders.create_index("n", sparse=True)
    shop.words.delete_one({"_id": "b"})
    shop.words.insert_one({"_id": "B"})
    shop.command("collMod", "sorted", viewOn="words", pipeline=[{"$match": {"w": "zebra"}}])
    shop.series.insert_one({"t": NOW, "m": "late"})


def test_a_replica_set_moves_under_load_and_through_a_failover(processes):
    hosts = mongodb.replica_set(processes, "old", 2)
    source, target = pymongo.MongoClient(hosts, replicaSet="old"), Cluster(processes, "new")
    migration = Migration(processes, f"mongodb://{hosts[1]}/?replicaSet=old", target.uri)
    fill(source)
    migration.run(1, "no migration into this target has begun", "cutover")
    with mongodb.writing(source) as done:
        migration.start()
        migration.await_status(lambda status: any(each["phase"] == "copying" or each["documents"] for each in status["collections"]))
        assert stop(migration.process) == 1
        migration.start()
        migration.await_current()
        migration.run(1, "another 'psdb migrate'")
        assert "expireAfterSeconds" not in target.client.shop.orders.index_information()["at_1"]
        change_definitions(source)
        source.admin.command("replSetStepDown", 30, secondaryCatchUpPeriodSecs=20)
        migration.await_current()
        before = len(done)
        until(lambda: len(done) > before + 20, "writes to the new primary")
        migration.run(1, "is still being written", "cutover")
        migration.await_current()
    # The cutover takes over from a command that is suspended, which must not undo it.
    migration.process.send_signal(signal.SIGSTOP)
    migration.run(0, "did not end properly", "cutover")
    migration.process.send_signal(signal.SIGCONT)
    assert migration.process.wait(TIMEOUT_S) == 0
    assert "differs" not in processes.log("migrate")
    assert_equal(source, target.client, "shop", "other")
    migration.run(0, "", "cutover")
    source.shop.seats.delete_one({})
    migration.run(DIFFERS, "shop.seats was written in the source after the cutover", "cutover")
    migration.run(1, "is complete")
    migration.run(1, "the target has shop.seats already", "--restart")
    assert target.client.shop.seats.count_documents({}) == 50


def test_a_sharded_cluster_moves_while_it_moves_chunks(processes):
    address = mongodb.sharded_cluster(processes)
    source, target = pymongo.MongoClient(address), Cluster(processes, "new", 3)
    source.admin.command("shardCollection", "shop.orders", key={"customer": 1})
    source.admin.command("split", "shop.orders", middle={"customer": 50})
    (other,) = {"config", "shard"} - {source.config.databases.find_one("shop")["primary"]}
    source.admin.command("moveChunk", "shop.orders", find={"customer": 99}, to=other)
    fill(source)
    for shard in source.config.shards.find():
        Migration(processes, shard["host"].split("/")[1], target.uri).run(1, "a part of a sharded cluster", "--check")
    migration = Migration(processes, address, target.uri)
    source.admin.command("shardCollection", "twins.both", key={"key": 1})
    source.admin.command("split", "twins.both", middle={"key": 1})
    (away,) = {"config", "shard"} - {source.config.databases.find_one("twins")["primary"]}
    source.admin.command("moveChunk", "twins.both", find={"key": 1}, to=away)
    source.twins.both.insert_many({"_id": "twin", "key": key} for key in range(2))
    migration.run(DIFFERS, '"twin" of twins.both has the _id', "--namespace", "twins")
    source.drop_database("twins")
    migration.run(1, "'psdb migrate finish' keeps the copies")
    migration.run(1, "would drop the copies of twins.both", "--restart")
    migration.run(0, "dropped twins.both", "abandon", "--yes")
    migration.run(0, "shop.orders has the shard key", "--check", "--restart")
    with mongodb.writing(source):
        migration.start("--restart")
        source.admin.command("split", "shop.orders", middle={"customer": 5})
        source.admin.command("moveChunk", "shop.orders", find={"customer": 0}, to=other)
        migration.await_status(lambda status: any(each["documents"] > 10 for each in status["collections"]))
        migration.process.kill()
        change_definitions(source)
        migration.start()
        migration.await_current()
        target.kill(0)
        migration.await_current()
    migration.cut_over()
    assert_equal(source, target.client, "shop", "other", "twins")


def test_refusals_users_and_repairs(processes):
    key = processes.directory / "key"
    key.write_text("aKeyOfTheTest")
    key.chmod(0o600)
    (host,) = mongodb.replica_set(processes, "old", options=["--keyFile", key])
    new = Cluster(processes, "new", options=["--auth"])
    for client in (pymongo.MongoClient(host), new.client):
        client.admin.command("createUser", "root", pwd="password", roles=["root"])
    source, target = (pymongo.MongoClient(address, username="root", password="password") for address in (host, new.address))
    source.admin.command("createUser", "mover", pwd="password", roles=["backup", "readAnyDatabase"])
    source.shop.command("createRole", "base", privileges=[], roles=[])
    source.shop.command("createRole", "clerk", privileges=[], roles=["base"])
    source.shop.command("updateRole", "base", privileges=[{"resource": {"db": "shop", "collection": "orders"}, "actions": ["find"]}])
    source.shop.command("createUser", "ann", pwd="her password", roles=["clerk"])
    source.shop.orders.insert_many({"_id": n} for n in range(10))
    source.shop.create_collection("scripted", viewOn="orders", pipeline=[{"$set": {"a": {"$function": {"body": "function() {}", "args": [], "lang": "js"}}}}])
    source.shop.taken.insert_one({})
    target.shop.taken.insert_one({"_id": "mine"})
    old_uri, new_uri = f"mongodb://mover:password@{host}/", f"mongodb://root:password@{new.address}/"
    Migration(processes, new_uri, old_uri).run(1, "swapped")
    Migration(processes, f"mongodb://ann:her%20password@{host}/shop", new_uri).run(1, "needs the roles")
    Migration(processes, f"{old_uri}?replicaSet=another", new_uri).run(3, "no member of the replica set another")
    migration = Migration(processes, old_uri, new_uri)
    problems = json.loads(migration.run(1, "nothing was copied", "--json").stdout)["problems"]
    assert len(problems) == 2 and "shop.taken already" in problems[0] and "shop.scripted" in problems[1]
    migration.run(1, "nothing that matches shop.none", "--namespace", "shop.none")
    assert target.shop.list_collection_names() == ["taken"]

    left_out = ["--exclude", "shop.taken", "--exclude", "shop.scripted"]
    migration.start(*left_out)
    migration.await_current()
    assert stop(migration.process) == 1
    # Somebody else has written to the copy, before it is verified.
    remove(target.shop, "orders", {"_id": 1})
    forced(target.shop, "insert", "orders", documents=[{"_id": 99}])
    change(target.shop, "orders", {"_id": 2}, {"n": 1})
    stored = target.admin["psdb.migration"]
    entry = bson.decode(stored.find_one("shop.orders")["entry"]) | {"phase": "verifying"}
    stored.update_one({"_id": "shop.orders"}, {"$set": {"entry": bson.encode(entry)}})
    migration.start(*left_out)
    migration.await_current()
    migration.cut_over()
    # Only now: a command that runs prints its messages a moment after their cause.
    assert "shop.orders differs in 3 documents" in processes.log("migrate")
    for mechanism in ("SCRAM-SHA-1", "SCRAM-SHA-256"):
        ann = pymongo.MongoClient(new.address, username="ann", password="her password", authSource="shop", authMechanism=mechanism).shop
        assert list(ann.orders.find(sort=[("_id", 1)])) == [{"_id": n} for n in range(10)]
    with pytest.raises(pymongo.errors.OperationFailure, match="not authorized"):
        ann.taken.find_one()
    assert list(target.shop.taken.find()) == [{"_id": "mine"}]
