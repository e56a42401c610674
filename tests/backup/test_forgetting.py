"""A backup that has not read a history before it was removed."""

import datetime
import time

from processes import Backup, Cluster


def test_only_the_forgotten_collections_have_a_gap(source: Cluster, backup: Backup) -> None:
    admin, shop = source.client.admin, source.client.shop
    for name in ("people", "gone", "orders"):
        shop[name].insert_many({"_id": number} for number in range(10))
    backup.ok("create", source)
    for name in ("people", "gone", "orders"):
        shop[name].insert_one({"_id": "early"})
    admin.command("psdbReshard", "shop.people", shards=2)
    time.sleep(0.1)
    moment = datetime.datetime.now(datetime.UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")
    time.sleep(0.1)
    shop.people.delete_many({"_id": {"$in": [7, "early"]}})
    shop.gone.drop()
    for name in ("people", "gone"):
        admin.command("psdbHistory", f"shop.{name}", forget=True)
    shop.people.insert_one({"_id": "late"})
    backup.ok("create", source)

    assert backup.ok("list", "--namespace", "shop.orders")["gaps"] == []
    backup.ok("restore", source, "--namespace", "shop.orders", "--as", "before", "--at", moment)
    assert shop.before.count_documents({}) == 11
    backup.fails(1, "history of shop.people was removed", "restore", source, "--namespace", "shop.people", "--as", "lost", "--at", moment)
    backup.ok("restore", source, "--namespace", "shop.people", "--as", "after")
    assert source.documents("shop.after") == source.documents("shop.people")
    backup.ok("verify")
