"""What the commands tell the operator and the cluster, and what they refuse."""

import contextlib
import os
import shutil

import bson
import pymongo
from processes import Backup

NOBODY = 65534


def test_the_cluster_learns_of_verifications_and_of_lost_files(source, backup):
    def health():
        reply = source.client.admin.command("psdbHealth")
        return reply["level"], sorted(known["newestRestorable"] is not None for known in reply["backups"])

    source.client.shop.orders.insert_one({})
    backup.ok("create", source)
    assert backup.ok("list")["verified"] is None and backup.ok("verify")["intact"] and backup.ok("list")["verified"]
    shutil.rmtree(backup.location / "bases")
    backup.fails(4, "is missing", "list")
    assert len(backup.ok("create", source)["damage"]) == 2 and health() == ("warning", [True])
    backup.ok("prune", "--keep", "0s")
    assert backup.ok("create", source)["damage"] == [] and health() == ("ok", [True])
    assert source.client.admin.command("psdbHealth")["backups"][0]["verified"]
    shutil.rmtree(backup.location)
    assert len(backup.ok("create", source)["damage"]) == 1 and health() == ("warning", [False, True])
    shutil.rmtree(backup.location / "manifests")
    backup.fails(4, "without a manifest", "create", source)
    assert health() == ("warning", [False, False])


def test_patterns_and_dropped_collections(source, backup):
    shop = source.client.shop
    for collection in (shop.orders, shop.items, source.client.old.one, source.client.old.two):
        collection.insert_one({})
    backup.ok("create", source)
    shop.items.insert_one({})
    shop.items.drop()
    source.client.drop_database("old")
    backup.ok("create", source)
    shop.orders.insert_one({})
    backup.fails(1, "shop.orders would be replaced", "restore", source, "--replace", "--exclude", "orders")
    backup.fails(1, "shop.orders would lose", "restore", source, "--replace", "--namespace", "shop.items", "--namespace", "shop.orders")
    backup.fails(0, "orders matches nothing", "list", "--exclude", "orders")
    backup.fails(0, "leaves out newer data", "restore", source, "--namespace", "shop.items")
    backup.fails(0, "--exclude none matches nothing", "restore", source, "--namespace", "old", "--exclude", "none")
    assert [shop.orders.count_documents({}), shop.items.count_documents({}), len(source.client.old.list_collection_names())] == [2, 2, 2]


def test_rare_and_equal_ids_are_restored(source, target, backup):
    shop = source.client.shop
    shop.old.insert_one({"_id": bson.Binary(b"old", 2)})
    shop.code.insert_one({"_id": bson.Code("f")})
    backup.ok("create", source)
    source.client.admin.command("shardCollection", "shop.spread", key={"a.k": "hashed"}, numInitialChunks=3)
    with contextlib.suppress(pymongo.errors.BulkWriteError):
        shop.spread.insert_many([{"_id": 0}] + [{"_id": n % 4, "a": {"k": n}} for n in range(40)], ordered=False)
    backup.ok("create", source)
    backup.ok("restore", target)
    assert shop.spread.count_documents({}) > 8 and target.state("shop") == source.state("shop")


def test_ids_stay_unique_after_a_restore(source, target, backup):
    source.client.admin.command("shardCollection", "shop.posts", key={"user": 1}, numInitialChunks=3)
    source.client.shop.posts.insert_one({"_id": 1})
    backup.ok("create", source)
    source.client.admin.command("reshardCollection", "shop.posts", key={"user": 1}, uniqueIds=True)
    backup.ok("create", source)
    backup.ok("restore", target)
    with contextlib.suppress(pymongo.errors.BulkWriteError):
        target.client.shop.posts.insert_many([{"_id": 1, "user": n} for n in range(20)], ordered=False)
    assert target.client.shop.posts.count_documents({}) == 1


def test_what_root_writes_belongs_to_the_owner_of_the_backup(processes, source):
    source.client.shop.orders.insert_one({})
    backup, elsewhere = Backup(processes, processes.directory / "owned"), processes.directory / "elsewhere"
    backup.location.mkdir()
    os.chown(backup.location, NOBODY, NOBODY)
    for command in (["create"], ["create", "--full"], ["prune", "--keep", "0s"]):
        backup.ok(*command, source)
    assert {path.stat().st_uid for path in backup.location.rglob("*")} == {NOBODY}
    shutil.rmtree(backup.location / "notes")
    elsewhere.mkdir()
    (backup.location / "notes").symlink_to(elsewhere)
    backup.ok("verify")
    assert [path.stat().st_uid for path in elsewhere.iterdir()] == [0]
