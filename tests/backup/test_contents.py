"""What a backup has, and what a restore does with it."""

import datetime
import time

import pymongo
import pytest
from bson import Code, Int64, MinKey, ObjectId, Timestamp
from processes import Backup, Cluster, stop, until
from pymongo.operations import SearchIndexModel

GERMAN = {"locale": "de", "strength": 2}
NOW = datetime.datetime.now(datetime.UTC)


def nested(levels):
    return {"a": nested(levels - 1)} if levels > 1 else {"a": 1}


def fill(client, name):
    db = client[name]
    db.plain.insert_many({"_id": key, "n": 1} for key in [MinKey(), None, 1, 2.5, Int64(3), "a", {"b": 1}, ObjectId(), True, NOW])
    db.plain.insert_many([{"_id": "deep", **nested(179)}, {"_id": "$text", "$field": "$value", "a.b": 1}])
    db.command("insert", "plain", documents=[{"_id": "empty", "time": Timestamp(0, 0)}], bypassEmptyTsReplacement=True)
    db.plain.create_index([("n", -1), ("text", "text")], weights={"text": 3})
    db.plain.create_index("n", partialFilterExpression={"n": {"$gt": 5}}, hidden=True)
    db.plain.create_index("expires", expireAfterSeconds=3_600)
    vectors = {"fields": [{"type": "vector", "path": "v", "numDimensions": 2, "similarity": "cosine"}]}
    db.plain.create_search_index(SearchIndexModel(vectors, name="near", type="vectorSearch"))
    synonyms = [{"name": "similar", "analyzer": "lucene.standard", "source": {"collection": "synonyms"}}]
    db.plain.create_search_index(SearchIndexModel({"mappings": {"dynamic": True}, "synonyms": synonyms}))
    db.checked.insert_one({"_id": 1, "n": "not a number"})
    db.command("collMod", "checked", validator={"n": {"$type": "int"}}, changeStreamPreAndPostImages={"enabled": True})
    db.create_collection("words", collation=GERMAN).insert_many({"_id": word, "w": word} for word in ["Äpfel", "apfel", "Zebra", "b"])
    db.words.create_index("w", collation={"locale": "simple"}, unique=True)
    db.create_collection("sorted", viewOn="words", pipeline=[{"$sort": {"w": 1}}], collation=GERMAN)
    db.create_collection("capped", capped=True, size=100_000, max=50).insert_many({"_id": 37 * n % 101} for n in range(60))
    db.create_collection("clustered", clusteredIndex={"key": {"_id": 1}, "unique": True}, expireAfterSeconds=9).insert_one({"_id": 1})
    db.create_collection("series", timeseries={"timeField": "t", "metaField": "m"}, expireAfterSeconds=86_400)
    # Otherwise a round of expiry adds it, at any time, and perhaps to only one of two clusters that are compared.
    db.series.create_index("t")
    db.series.insert_many({"_id": n % 2, "t": NOW, "m": n} for n in range(8))
    db.create_collection("loads", timeseries={"timeField": "t", "metaField": "m"}, psdbSortedSources=False)
    client.admin.command("shardCollection", f"{name}.loads", key={"m.host": "hashed"}, numInitialChunks=2)
    client.admin.command("shardCollection", f"{name}.orders", key={"customer": "hashed"}, numInitialChunks=3)
    db.orders.insert_many({"_id": n, "customer": n % 7, "number": n, "items": [n]} for n in range(300))
    db.orders.create_index("number", unique=True)
    db["system.js"].insert_one({"_id": "add", "value": Code("function (a, b) { return a + b; }")})
    db.create_collection("empty", storageEngine={"wiredTiger": {"configString": "block_compressor=zstd"}})


def change(client, name):
    db = client[name]
    db.plain.update_many({"n": 1}, {"$inc": {"n": 1}, "$push": {"list": {"x": 1}}})
    db.plain.replace_one({"_id": 1.0}, {"replaced": True})
    db.plain.delete_one({"_id": "a"})
    db.capped.insert_many({"_id": 500 - n} for n in range(20))
    db.command("collMod", "capped", cappedMax=10)
    db.command("collMod", "orders", storageEngine={"wiredTiger": {"configString": "block_compressor=zlib"}})
    db.series.delete_many({"m": 2})
    db.series.update_many({"m": 5}, {"$set": {"m": 50}})
    # An ordered insert into several shards is a transaction, which names its events by the keys of the measurements.
    db.loads.insert_many({"t": NOW, "m": {"rack": 1, "host": n}} for n in range(40))
    db.orders.update_many({"customer": 3}, {"$set": {"items.2": "late"}})
    with client.start_session() as session, session.start_transaction():
        db.orders.update_one({"_id": 8, "customer": 1}, {"$set": {"customer": 4}}, session=session)
        db.orders.delete_many({"customer": 6}, session=session)
    client.admin.command("reshardCollection", f"{name}.orders", key={"number": "hashed"}, numInitialChunks=2)
    db.orders.update_one({"number": 9}, {"$unset": {"items": 1}})
    db.orders.aggregate([{"$match": {"customer": 2}}, {"$out": "report"}])
    db.empty.rename("renamed")
    db.series.drop_index("m_1_t_1")
    client.admin.command("shardCollection", f"{name}.converted", key={"_id": "hashed"}, numInitialChunks=3)
    db.converted.insert_many({"_id": n} for n in range(5))
    db.command("convertToCapped", "converted", size=4_096)


def test_everything_comes_back_from_bases_and_from_the_log(source, target, backup):
    fill(source.client, "early")
    source.client.early.large.insert_many({"_id": n, "text": "x" * (16 * 1024 * 1024 - 25)} for n in range(3))
    assert backup.ok("create", source)["documents"] > 300
    fill(source.client, "late")
    for name in ("early", "late"):
        change(source.client, name)
    source.client.early.large.replace_one({"_id": 0}, {"text": "y" * (16 * 1024 * 1024 - 25)})
    # Only the converted collections are copied again.
    assert backup.ok("create", source)["documents"] == 10
    expected = source.state("early", "late")
    assert backup.ok("verify")["collectionsCompared"] == sum(entry["type"] != "view" for entry in expected.values())
    restored = backup.ok("restore", target)
    assert all(each["backup"] == each["readBack"] for each in restored["collections"]) and restored["views"] == 2
    assert target.state("early", "late") == expected
    assert target.client.admin.list_collection_names() == source.client.admin.list_collection_names()


def test_search_indexes_answer_after_a_restore_and_stay_approximate(source, target, backup):
    books = source.client.shop.books
    books.insert_one({"_id": 1, "title": "Treasure Island"})
    books.create_search_index(SearchIndexModel({"mappings": {"dynamic": True}}))
    vectors = {"fields": [{"type": "vector", "path": "v", "numDimensions": 2, "similarity": "cosine"}]}
    options = {"plain": {}, "exact": {"approximate": False}, "fast": {"approximate": True}}
    books.create_search_indexes([SearchIndexModel(vectors | option, name, "vectorSearch") for name, option in options.items()])
    backup.ok("create", source)
    source.client.admin.command("setParameter", approximateVectorSearch=True)
    backup.ok("create", source)

    def shown(collection):
        listed = [collection.aggregate([{"$listSearchIndexes": {"name": name, "psdbDetails": True}}]).next() for name in options]
        return [(index["latestDefinition"].get("approximate"), index["psdb"]["approximate"]) for index in listed]

    backup.ok("restore", target)
    assert shown(target.client.shop.books) == [(True, True), (False, False), (True, True)]
    assert target.client.shop.books.aggregate([{"$search": {"text": {"query": "island", "path": "title"}}}]).next()["_id"] == 1
    backup.ok("restore", source, "--namespace", "shop.books", "--as", "copy")
    assert shown(source.client.shop.copy) == [(None, True), (False, False), (True, True)]


def test_a_dropped_collection_comes_back_beside_the_live_data(source, backup):
    shop = source.client.shop
    shop.orders.insert_many({"_id": n} for n in range(100))
    shop.orders.create_index("customer")
    follower = backup.follow(source)
    with shop.orders.watch() as stream:
        shop.orders.insert_one({"_id": "last"})
        before_delete, expected = datetime.datetime.now(datetime.UTC), source.documents("shop.orders")
        time.sleep(0.05)
        shop.orders.delete_many({"_id": {"$lt": 50}})
        token = [next(stream) for _ in range(20)][-1]["_id"]["_data"]
    left = source.documents("shop.orders")
    shop.orders.drop()
    shop.orders.insert_one({"_id": "new"})
    backup.await_now()
    (drop,) = backup.ok("list")["drops"]
    assert f"--before {drop['token']}" in backup.run("list").stdout
    only = ["--namespace", "shop.orders"]
    backup.fails(1, "has shop.orders already", "restore", source, *only, "--before", drop["token"])
    backup.ok("restore", source, *only, "--before", drop["token"], "--as", "dropped")
    backup.ok("restore", source, *only, "--before", token, "--as", "other.whole")
    backup.ok("restore", source, "--namespace", "shop.*", "--at", before_delete.isoformat(timespec="milliseconds"), "--as", "copy")
    assert [source.documents(name) for name in ("shop.dropped", "other.whole", "copy.orders")] == [left, expected, expected]
    assert list(shop.orders.find()) == [{"_id": "new"}] and "customer_1" in shop.dropped.index_information()
    backup.ok("restore", source, *only, "--before", drop["token"], "--replace")
    assert source.documents("shop.orders") == left
    # The backup has gone on, and has what was restored.
    backup.await_now()
    assert stop(follower) == 0
    backup.ok("restore", source, "--namespace", "shop", "--as", "again")
    assert source.documents("again.orders") == source.documents("again.dropped") == left
    backup.fails(1, "nothing that matches shop.none", "restore", source, "--namespace", "shop.none")
    backup.fails(1, "the backup begins later", "restore", source, "--at", "1d")
    backup.fails(1, "the backup ends earlier", "restore", source, "--at", "2100-01-01T00:00:00Z")
    for pattern in ("shop.o*", "shop.fs.*"):
        backup.fails(1, "--as needs one --namespace", "restore", source, "--namespace", pattern, "--as", "x")


def test_no_expiry_keeps_documents_that_have_expired(source, target, backup):
    source.client.admin.command("setParameter", ttlMonitorEnabled=False)
    source.client.shop.sessions.create_index("at", expireAfterSeconds=1)
    source.client.shop.sessions.insert_one({"at": NOW - datetime.timedelta(days=1)})
    backup.ok("create", source)
    target.client.admin.command("setParameter", ttlMonitorSleepSecs=1)
    backup.ok("restore", target, "--namespace", "shop", "--as", "kept", "--no-expiry")
    backup.ok("restore", target)
    until(lambda: target.client.shop.sessions.count_documents({}) == 0, "the expiry")
    assert target.client.kept.sessions.count_documents({}) == 1


def test_a_collection_without_a_log_is_an_error_unless_it_is_skipped(source, target, backup):
    source.client.shop.create_collection("cache", psdbChangeLog=False).insert_one({})
    source.client.shop.orders.insert_one({})
    backup.fails(1, "shop.cache has no change log", "create", source)
    skipping = backup.ok("create", source, "--skip-unlogged")
    assert backup.ok("list")["skipped"] == ["shop.cache"]
    backup.fails(0, "shop.cache had no change log", "restore", target)
    assert target.client.shop.list_collection_names() == ["orders"]
    source.client.shop.command("collMod", "cache", psdbChangeLog=True)
    assert backup.ok("create", source)["documents"] == 1
    # What was skipped stays so for its moments, although the last run did without the option.
    assert backup.ok("restore", target, "--at", skipping["newest"], "--replace")["skipped"] == ["shop.cache"]
    backup.ok("restore", target, "--exclude", "*.orders")
    assert target.state("shop") == source.state("shop")


def test_the_roles_backup_and_restore_suffice_and_users_come_back(processes):
    def signed_in(cluster, user):
        return f"mongodb://{user}:password@{cluster.address}/"

    source, target = (Cluster(processes, name, options=["--auth"]) for name in ("source", "target"))
    for cluster, role in ((source, "backup"), (target, "restore")):
        cluster.client.admin.command("createUser", "root", pwd="password", roles=["root"])
        cluster.client = pymongo.MongoClient(signed_in(cluster, "root"))
        cluster.client.admin.command("createUser", role, pwd="password", roles=[role])
        cluster.client.admin.command("createUser", "reader", pwd="password", roles=["readAnyDatabase", "clusterManager"])
        cluster.client.admin.command("createUser", "designer", pwd="password", roles=["dbAdminAnyDatabase"])
    fill(source.client, "shop")
    backup = Backup(processes, processes.directory / "backup")
    backup.fails(1, "role 'backup'", "create", "--uri", signed_in(source, "reader"))
    backup.ok("create", "--uri", signed_in(source, "backup"))
    privileges = [{"resource": {"db": "shop", "collection": "orders"}, "actions": ["find"]}]
    source.client.admin.command("createRole", "clerk", privileges=privileges, roles=[])
    source.client.admin.command("createUser", "ann", pwd="password", roles=["clerk"])
    backup.ok("create", "--uri", signed_in(source, "backup"))
    backup.fails(1, "role 'restore'", "restore", "--uri", signed_in(target, "reader"))
    designer = pymongo.MongoClient(signed_in(target, "designer"))
    for database, command in [
        ("admin", {"psdbRestoreAccess": 1, "users": [], "roles": []}),
        ("shop", {"create": "tmp.restore.peek", "viewOn": "orders", "pipeline": []}),
        ("shop", {"find": "tmp.restore.peek"}),
    ]:
        with pytest.raises(pymongo.errors.OperationFailure, match="not authorized"):
            designer[database].command(command)
    backup.fails(0, "keeps its own root@admin", "restore", "--uri", signed_in(target, "restore"))
    assert target.state("shop") == source.state("shop")
    ann = pymongo.MongoClient(signed_in(target, "ann")).shop
    assert ann.orders.count_documents({}) == 300
    with pytest.raises(pymongo.errors.OperationFailure, match="not authorized"):
        ann.plain.find_one()
    backup.ok("restore", "--uri", signed_in(target, "root"), "--replace")
    users = [pymongo.MongoClient(signed_in(cluster, "root")).admin.command("usersInfo", "root")["users"] for cluster in (source, target)]
    assert users[0] == users[1]
