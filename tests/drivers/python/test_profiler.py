"""The entries of `system.profile`, and who sees their values. The test of privileges starts a node with the program in PSDB_PROGRAM."""

import os
import secrets

import pytest
from pymongo import DeleteMany, DeleteOne, UpdateMany, UpdateOne
from pymongo.errors import BulkWriteError

from tests.harness import Node, Processes

SECRET = "4711-0815"


def test_each_statement_has_an_entry_and_commands_without_data_have_none(db, coll):
    coll.insert_many([{"_id": number} for number in range(4)])
    db.command("profile", 2)
    db.command("ping")
    db.list_collection_names()
    with pytest.raises(BulkWriteError):
        coll.bulk_write([
            DeleteOne({"_id": 3}, collation={"locale": "fr"}),
            DeleteMany({"stock": 0}),
            UpdateMany({}, {"$set": {"stock": 1}}, hint="_id_"),
            UpdateOne({"_id": 9}, {"$set": {"stock": "none"}}, upsert=True),
            UpdateOne({"_id": 9}, {"$inc": {"stock": 1}}),
            UpdateOne({"_id": "not reached"}, {"$inc": {"stock": 1}}),
        ], comment="stocktaking")
    coll.find_one_and_delete({"_id": 9})
    db.command("profile", 0)
    *statements, last = db.system.profile.find()
    counts = ("ndeleted", "nMatched", "nModified", "nUpserted", "errCode")
    assert [(entry["op"], {name: entry[name] for name in counts if entry.get(name)}) for entry in statements] == [
        ("remove", {"ndeleted": 1}), ("remove", {}), ("update", {"nMatched": 3, "nModified": 3}), ("update", {"nUpserted": 1}),
        ("update", {"errCode": 14}),
    ]
    assert statements[0]["command"] == {"q": {"_id": 3}, "limit": 1, "collation": {"locale": "fr"}, "comment": "stocktaking"}
    assert statements[2]["command"] == {
        "q": {}, "u": {"$set": {"stock": 1}}, "hint": {"$hint": "_id_"}, "multi": True, "upsert": False, "comment": "stocktaking",
    }
    assert (last["op"], last["ndeleted"]) == ("command", 1)


def test_only_readers_of_a_collection_see_the_values_of_its_statements(tmp_path):
    password = secrets.token_hex(16)
    with Processes(tmp_path) as processes:
        node = Node(processes, os.environ["PSDB_PROGRAM"], "node", ["--auth"]).start()
        node.connect().admin.command("createUser", "root", pwd=password, roles=["root"])
        root = node.connect(username="root", password=password)
        reads = [{"resource": {"db": "bank", "collection": name}, "actions": ["find"]} for name in ("branches", "history")]
        root.admin.command("createRole", "branches", privileges=reads, roles=[])
        root.admin.command("createUser", "keeper", pwd=password, roles=[{"role": "dbAdmin", "db": "bank"}, "clusterMonitor", "branches"])
        keeper = node.connect(username="keeper", password=password)

        def write():
            root.bank.cards.update_one({"pin": SECRET}, [{"$set": {"old": SECRET, "notes": "x" * 60_000}}], upsert=True)
            root.bank.cards.replace_one({"pin": {"$regex": f"^{SECRET}"}}, {"pin": SECRET})
            root.bank.cards.delete_many({"pin": {"$in": [SECRET]}})
            root.bank.cards.find_one({"pin": SECRET})
            root.bank.cards.find_one_and_update({"pin": "none"}, {"$set": {"pin": SECRET}})
            root.bank.command("explain", {"count": "cards", "query": {"pin": SECRET}})
            root.bank.branches.delete_one({"town": "Ghent"})
            cards = {"coll": "cards", "pipeline": [{"$match": {"pin": SECRET}}]}
            root.bank.branches.aggregate([{"$unionWith": cards}])

        # A filter must not reveal a value by what it selects.
        keeper.bank.command("profile", 1, filter={"command.q.pin.$in": SECRET})
        write()
        assert keeper.bank.system.profile.count_documents({}) == 0
        keeper.bank.command("profile", 2, slowms=0, filter="unset")
        write()
        keeper.bank.command("profile", 0, slowms=100)
        root.bank.command("create", "history", viewOn="system.profile", pipeline=[])

        assert [SECRET in str(entry) for entry in root.bank.system.profile.find({"ns": "bank.cards"})] == [True] * 5
        assert [entry["command"]["q"] for entry in keeper.bank.system.profile.find({"op": "remove"})] == [{"pin": {"$in": ["?"]}}, {"town": "Ghent"}]
        seen = [
            list(keeper.bank.system.profile.find()),
            list(keeper.bank.history.find()),
            list(keeper.bank.branches.aggregate([{"$unionWith": "system.profile"}])),
            *(keeper.admin.command(name) for name in ("psdbSlowQueries", "psdbOperations", "currentOp")),
            keeper.admin.command("getLog", "global"),
            processes.log("node"),
        ]
        assert all(seen) and "slow operation" in seen[-1]
        assert SECRET not in str(seen) and "fullCommand" not in str(seen)
        assert keeper.bank.system.profile.count_documents({"command.u.pin": SECRET}) == 0
