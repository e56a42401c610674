"""The target refuses other writers until the migration ends, and needs no source to end it. The source is another PSDB."""

import datetime
import json

import pymongo
import pytest
from migrating import DIFFERS, REFUSAL, Migration, remove
from processes import PROGRAM, TIMEOUT_S, Cluster, stop, until

NOW = datetime.datetime.now(datetime.UTC)


def begin(processes, count=1):
    source, target = Cluster(processes, "old"), Cluster(processes, "new", count)
    shop = source.client.shop
    shop.orders.insert_many({"_id": n} for n in range(10))
    shop.orders.create_index("at", expireAfterSeconds=3_600)
    shop.create_collection("log", capped=True, size=4_096, max=5).create_index("line", unique=True)
    shop.create_collection("heat", timeseries={"timeField": "at"}).insert_one({"at": NOW})
    shop.create_collection("view", viewOn="orders", pipeline=[])
    target.client.shop.own.insert_one({})
    migration = Migration(processes, source.uri, target.uri)
    migration.start()
    migration.await_current()
    return source, target, migration


def assert_refused(write, *arguments, **options):
    with pytest.raises(pymongo.errors.OperationFailure, match=REFUSAL):
        write(*arguments, **options)


def test_each_node_refuses_each_kind_of_write_also_after_a_restart(processes):
    source, target, migration = begin(processes, 3)
    assert stop(migration.process) == 1
    target.kill(2)
    target.start(2)
    clients = [pymongo.MongoClient("127.0.0.1", port, directConnection=True, serverSelectionTimeoutMS=TIMEOUT_S * 1000) for port in target.ports]
    for client in clients:
        assert_refused(client.shop.orders.insert_one, {})
    client = target.client
    shop = client.shop
    for write in (
        lambda: shop.orders.update_many({}, {"$set": {"n": 1}}),
        lambda: shop.orders.delete_one({}),
        lambda: shop.orders.find_one_and_delete({}),
        lambda: shop.heat.insert_one({"at": NOW}),
        lambda: shop["system.buckets.heat"].insert_one({}),
        lambda: client.admin.command("bulkWrite", ops=[{"insert": 1, "document": {}}], nsInfo=[{"ns": "shop.own"}, {"ns": "shop.log"}]),
        lambda: client.start_session().with_transaction(lambda session: shop.orders.insert_one({}, session=session)),
        lambda: shop.own.aggregate([{"$merge": "orders"}]),
        lambda: client.other.any.aggregate([{"$out": {"db": "shop", "coll": "orders"}}]),
        lambda: shop.command("mapReduce", "own", map="function() {}", reduce="function() {}", out="orders"),
        lambda: shop.own.rename("orders", dropTarget=True),
        lambda: shop.orders.rename("away"),
        lambda: shop.orders.create_index("n"),
        shop.orders.drop_indexes,
        lambda: shop.command("collMod", "orders", validator={"n": 1}),
        lambda: shop.command("convertToCapped", "orders", size=4_096),
        shop.view.drop,
        lambda: client.drop_database("shop"),
        lambda: client.admin.command("psdbUndo", since=NOW, scope="shop.orders"),
    ):
        assert_refused(write)
    shop.own.insert_one({})
    shop.orders.aggregate([{"$out": "report"}])
    assert shop.report.count_documents({}) == 10

    source.client.shop.later.insert_one({})
    source.client.shop.log.drop()
    migration.start()
    migration.await_current()
    assert_refused(shop.later.insert_one, {})
    shop.log.insert_one({})
    migration.cut_over()
    for client in clients:
        client.shop.orders.insert_one({})


def test_a_finish_without_the_source_says_what_is_missing_and_keeps_later_writes(processes):
    source, target, migration = begin(processes)
    shop = target.client.shop
    source.kill(0)
    assert_refused(shop.orders.insert_one, {})
    # As if the command had died between the two steps of a change.
    order = shop.orders.find_one(7)
    remove(shop, "orders", {"$and": [{"_id": 7}]}, limit=0)
    remove(shop, "orders", {"_id": 8})
    missing = json.loads(migration.run(1, "nothing was changed", "finish", "--json").stdout)["missing"]
    parts = ["the source's changes from", "shop.heat has 0 measurements", "shop.orders lacks 2 documents that were changed or deleted last", "users"]
    assert len(missing) == len(parts) and all(sentence.startswith(part) for sentence, part in zip(missing, parts, strict=True)), missing
    assert_refused(shop.orders.insert_one, {})
    migration.run(0, "shop.orders has earlier versions of 1 documents", "finish", "--yes")
    assert (shop.orders.find_one(7), shop.orders.find_one(8)) == (order, None)
    assert migration.process.wait(TIMEOUT_S) == 1
    shop.orders.insert_one({"_id": "paid"})
    assert shop.orders.index_information()["at_1"]["expireAfterSeconds"] == 3_600
    assert shop.log.index_information()["line_1"]["unique"] and shop.log.options()["max"] == 5

    source.start(0)
    source.client.shop.orders.insert_one({"_id": "late"})
    migration.run(1, "is complete")
    migration.run(1, "is complete", "abandon", "--yes")
    migration.run(DIFFERS, "shop.orders was written in the source", "cutover")
    migration.run(0, "finished without its source", "status")
    assert shop.orders.distinct("_id", {"_id": {"$type": "string"}}) == ["paid"]


def test_a_small_copy_that_the_migration_drops_is_kept(processes):
    source, target, migration = begin(processes)
    source.client.shop.orders.rename("sales")
    migration.await_current()
    assert [each["collection"] for each in target.client.admin.command("psdbHistory", "shop")["dropped"]] == ["shop.orders"]


def test_abandoning_drops_only_copies_and_frees_their_names(processes):
    source, target, migration = begin(processes)
    shop = target.client.shop
    migration.run(1, "nothing that matches shop.own", "abandon", "--namespace", "shop.own", "--yes")
    migration.run(0, "dropped shop.log", "abandon", "--namespace", "shop.log", "--yes")
    shop.log.insert_one({"_id": "mine"})
    source.client.shop.log.insert_one({})
    migration.await_current()
    source.client.shop.command("collMod", "orders", psdbChangeLog=False)
    assert migration.process.wait(TIMEOUT_S) == 1
    migration.run(1, "shop.orders has no change log in the source", "--exclude", "shop.log")
    source.kill(0)
    migration.run(1, "would drop shop.orders", "abandon")
    assert_refused(shop.orders.insert_one, {})
    migration.run(0, "dropped shop.orders", "abandon", "--yes")
    assert sorted(shop.list_collection_names(filter={"name": {"$not": {"$regex": "^system"}}})) == ["log", "own"]
    assert list(shop.log.find()) == [{"_id": "mine"}]
    shop.orders.insert_one({})
    migration.run(1, "no migration", "status")


def test_a_cutover_waits_for_an_open_transaction_of_the_source(processes):
    source, target, migration = begin(processes)
    with source.client.start_session() as session, session.start_transaction():
        source.client.shop.orders.insert_one({"_id": "late"}, session=session)
        cutover = processes.start("cutover", [PROGRAM, "migrate", "cutover", *migration.sides])
        until(lambda: "open transactions (1)" in processes.log("cutover"), "the wait")
    assert cutover.wait(TIMEOUT_S) == 1 and "shop.orders is still being written" in processes.log("cutover")
    migration.run(0, "Start the application", "cutover")
    assert target.client.shop.orders.find_one("late")
