"""A restored collection begins with the shards and the placement key of its original."""

import datetime
import time

from processes import Backup, Cluster, until


def layout(cluster: Cluster, name: str) -> tuple[int, str | None]:
    (health,) = (each for each in cluster.client.admin.command("psdbHealth", shards=True)["collections"] if each["name"] == name)
    return len(health["shards"]), health["placementKey"]


def now() -> str:
    """A millisecond without a change."""
    time.sleep(0.01)
    moment = datetime.datetime.now(datetime.UTC).isoformat(timespec="milliseconds")
    time.sleep(0.01)
    return moment


def test_each_moment_has_its_shards_although_the_backup_notices_them_later(source: Cluster, backup: Backup) -> None:
    admin, shop = source.client.admin, source.client.shop
    admin.command("shardCollection", "shop.keyed", key={"user": "hashed"}, numInitialChunks=2)
    for name in ("plain", "keyed"):
        shop[name].insert_many({"user": number % 7} for number in range(30))
    backup.ok("create", source)
    before = now()
    shop.placed.insert_many({"user": number % 7} for number in range(30))
    for name, shards in (("plain", 6), ("keyed", 3), ("placed", 2)):
        admin.command("psdbReshard", f"shop.{name}", shards=shards)
    admin.command("psdbReshard", "shop.placed", placementKey="user")
    admin.command("psdbReshard", "shop.placed", automaticKey=True)
    after = now()
    backup.ok("create", source)
    later = {"plain": (6, None), "keyed": (3, None), "placed": (2, "user")}
    for database, options, expected in (("a", ["--at", before], {"plain": (1, None), "keyed": (2, None)}), ("b", ["--at", after], later), ("c", [], later)):
        backup.ok("restore", source, "--namespace", "shop", "--as", database, *options)
        assert {name: layout(source, f"{database}.{name}") for name in expected} == expected, database


def test_a_large_collection_is_split_before_its_load_and_may_be_merged_later(source: Cluster, backup: Backup) -> None:
    admin, things = source.client.admin, source.client.shop.things
    things.insert_many({"text": "x" * 1000} for _ in range(800))
    backup.ok("create", source)
    things.insert_many({"text": "x" * 1000} for _ in range(800))
    backup.ok("create", source)
    things.drop()
    admin.command("psdbBalancer", splitBytes=1 << 20)
    backup.ok("restore", source)
    assert layout(source, "shop.things") == (2, None)
    assert "it is split" not in backup.processes.log(source[0].name)
    things.delete_many({})
    until(lambda: layout(source, "shop.things") == (1, None), "the merge")
