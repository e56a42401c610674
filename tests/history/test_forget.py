"""What `--forget` erases from the files of nodes, what it leaves alone, and which young collections a drop keeps."""

import secrets
import shutil
import subprocess

import pytest
from bson import Int64
from pymongo.errors import OperationFailure

from tests.harness import Cluster, Node, until
from tests.history.support import PROGRAM, history, psdb, undo


def holders(node, mark):
    """The files with a mark. Compression and shared prefixes may hide its first bytes."""

    def has(file):
        try:
            return file.is_file() and file.parent.name != "ballast" and mark[6:].encode() in file.read_bytes()
        except FileNotFoundError:
            return False

    return sorted(str(file.relative_to(node.data)) for file in node.data.rglob("*") if has(file))


def test_no_file_of_any_node_keeps_a_forgotten_value(processes):
    cluster = Cluster(processes, PROGRAM, count=3)
    cluster.await_replicas()
    deleted, overwritten, returned, spared = marks = [secrets.token_urlsafe(24) for _ in range(4)]
    with cluster[0].connect(w=3) as client:
        db = client.shop
        db.people.create_index("passport")
        db.other.insert_many([{"_id": spared}] + [{"_id": n} for n in range(5)])
        db.people.insert_many([{"_id": mark, "passport": mark} for mark in (deleted, returned)] + [{"_id": 1, "passport": overwritten}])
        client.admin.command("psdbReshard", "shop.people", shards=2)
        db.command("compact", "people")
        assert all(holders(node, mark) for node in cluster for mark in marks)
        cluster[2].kill()
    with cluster[0].connect() as client, client.start_session() as session:
        db = client.shop
        cursor = db.other.find(batch_size=2)
        next(cursor)
        db.people.delete_one({"_id": deleted})
        db.people.update_one({"_id": 1}, {"$set": {"passport": "none"}})
        removal = {"findAndModify": "people", "query": {"_id": returned}, "remove": True, "txnNumber": Int64(100)}
        assert db.command(removal, session=session)["value"]["passport"] == returned
        forgotten = psdb(cluster[0], "history", "shop.people", "--forget", "--yes")
        assert forgotten.returncode == 1 and f"the files of {cluster[2].name} may" in forgotten.stderr
        assert [holders(cluster[number], mark) for number in (0, 1) for mark in marks[:3]] == [[]] * 6
        assert len(list(cursor)) == 5
        with pytest.raises(OperationFailure, match="was executed"):
            db.command(removal, session=session)
        cluster[2].start()
        until(lambda: not any(holders(cluster[2], mark) for mark in marks[:3]), "the erasure on the node that was down")
        assert list(db.people.find()) == [{"_id": 1, "passport": "none"}]
        assert len(history(db.other)["statements"]) == 1


def test_search_segments_and_columns_lose_a_forgotten_value(processes):
    node, mark = Node(processes, PROGRAM, "single").start(), secrets.token_hex(16)
    with node.connect() as client:
        people = client.shop.people
        people.insert_many({"_id": n, "mail": mark if n == 7 else secrets.token_hex(16), "n": n % 9} for n in range(20_000))

        def segments():
            return [file for file in holders(node, mark) if file.startswith("segments")]

        def search(mail):
            return [found["_id"] for found in people.aggregate([{"$search": {"equals": {"path": "mail", "value": mail}}}])]

        until(lambda: list(people.aggregate([{"$group": {"_id": "$n", "last": {"$max": "$mail"}}}])) and segments(), "the columns")
        columns = segments()
        people.create_search_index({"definition": {"mappings": {"fields": {"mail": {"type": "token"}}}}})
        until(lambda: set(segments()) - set(columns), "the search index")
        people.delete_one({"_id": 7})
        assert history(people, forget=True)["notErased"] == []
        assert holders(node, mark) == []
        assert (search(mark), search(people.find_one(8)["mail"])) == ([], [8])


def test_forgetting_the_dropped_collections_spares_the_present_one(cluster, db):
    db.people.insert_one({"_id": "old"})
    db.people.drop()
    db.people.insert_one({"_id": "new"})
    assert psdb(cluster[0], "history", db.people.full_name, "--forget", "--dropped", "--yes").returncode == 0
    assert history(db)["dropped"] == []
    assert [len(history(db.people, id=key)["versions"]) for key in ("old", "new")] == [0, 1]


def test_forgetting_refuses_a_name_without_a_history(cluster, db):
    db.people.insert_one({})
    for name, options in (("peple", []), ("people", ["--dropped"])):
        refused = psdb(cluster[0], "history", db[name].full_name, "--forget", "--yes", *options)
        assert refused.returncode == 1 and "Nothing was removed" in refused.stderr


def test_forgetting_empties_the_profile_on_all_nodes(cluster, db):
    with cluster[1].connect() as other:
        there = other[db.name]
        there.command("profile", 2)
        there.people.update_one({"_id": 1}, {"$set": {"passport": "secret"}}, upsert=True)
        there.command("profile", 0)
    assert "secret" in str(list(db.system.profile.find()))
    history(db.people, forget=True)
    assert "secret" not in str(list(db.system.profile.find()))


def test_a_young_collection_is_kept_if_it_is_large(processes):
    with Node(processes, PROGRAM, "single").start().connect() as client:
        db = client.shop
        for name, count in {"small": 999, "dropped": 1_000, "replaced": 1_000, "last": 1_000}.items():
            db[name].insert_many({"_id": n} for n in range(count))
        db.small.drop()
        db.dropped.drop()
        for _ in range(5):
            db.last.aggregate([{"$out": "replaced"}])
        client.drop_database("shop")
        kept = history(db)["dropped"]
        assert sorted(each["collection"] for each in kept) == ["shop.dropped", "shop.last", *["shop.replaced"] * 6]
        undo(client, next(each["statement"] for each in kept if each["collection"] == "shop.dropped"))
        assert db.dropped.count_documents({}) == 1_000


def test_it_names_the_former_name_under_which_the_original_is_kept(cluster, db):
    db.users.insert_many({"_id": n} for n in range(2))
    db.users.aggregate([{"$match": {"_id": 0}}, {"$out": "users"}])
    db.users.rename("people")
    done = psdb(cluster[0], "history", db.people.full_name, "--forget", "--yes")
    assert done.returncode == 1 and f"former name {db.users.full_name}" in done.stderr
    assert psdb(cluster[0], "history", db.users.full_name, "--forget", "--dropped", "--yes").returncode == 0
    assert psdb(cluster[0], "history", db.people.full_name, "--forget", "--yes").returncode == 0


def test_it_names_a_node_with_former_data(processes):
    node = Cluster(processes, PROGRAM, count=1)[0]
    with node.connect() as client:
        client.shop.people.insert_one({})
    node.stop()
    subprocess.run([PROGRAM, "recover", "--data", node.data, "--yes"], capture_output=True, check=True)
    node.start()
    done = psdb(node, "history", "shop.people", "--forget", "--yes")
    assert done.returncode == 1 and "the folder set-aside of" in done.stderr
    shutil.rmtree(node.data / "set-aside")
    assert psdb(node, "history", "shop.people", "--forget", "--yes").returncode == 0
