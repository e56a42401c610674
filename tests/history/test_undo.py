"""Conflicts, drops, rights, lost history and interruptions."""

import contextlib
import datetime
import json
import shutil
import signal
import subprocess

import pytest
from pymongo.errors import OperationFailure

from tests.harness import ENVIRONMENT, Cluster, Node, until
from tests.history.support import PROGRAM, application, history, last, psdb, shard, undo


def contents(collection):
    return list(collection.find().sort("_id"))


def reasons(reply):
    return sorted((each.get("id"), each["reason"]) for each in reply["conflicts"])


def refusal(action, *arguments, **options):
    with pytest.raises(OperationFailure) as raised:
        action(*arguments, **options)
    return raised.value


def dropping(db):
    return history(db)["dropped"][0]["statement"]


@pytest.mark.parametrize("atomic", [True, False])
@pytest.mark.parametrize("shards", [1, 12])
def test_unique_keys_and_validators_are_conflicts(client, db, atomic, shards):
    users = db[f"users{atomic}{shards}"]
    shard(users, shards)
    users.create_index("mail", unique=True)
    users.insert_many({"_id": n, "mail": f"m{n}", "age": n} for n in range(4))
    users.delete_many({})
    statement = last(users, 0)
    users.insert_many([{"_id": 9, "mail": "m1", "age": 9}, {"_id": 2, "mail": "other", "age": 9}])
    db.command("collMod", users.name, validator={"age": {"$gt": 0}})
    preview = undo(client, statement, atomic=atomic, dryRun=True)
    reply = undo(client, statement, atomic=atomic, asOf=preview["asOf"])
    assert reasons(reply) == reasons(preview) == [(0, "validator"), (1, "uniqueKey"), (2, "idTaken")]
    assert [each["mail"] for each in contents(users)] == ["other", "m3", "m1"]


def test_a_write_after_the_preview_is_not_overwritten(client, db):
    db.c.insert_many({"_id": n, "v": "right"} for n in range(3))
    db.c.update_many({}, {"$set": {"v": "wrong"}})
    statement = last(db.c, 0)
    db.c.update_one({"_id": 1}, {"$set": {"v": "seen"}})
    preview = undo(client, statement, force=True, dryRun=True)
    db.c.update_one({"_id": 2}, {"$set": {"v": "unseen"}})
    reply = undo(client, statement, force=True, asOf=preview["asOf"])
    assert [each["v"] for each in contents(db.c)] == ["right", "right", "unseen"]
    assert sorted((each["id"], each["overwritten"], each["by"]["application"]) for each in reply["conflicts"]) == [(1, True, application(db.client)), (2, False, application(db.client))]


def test_a_transaction_is_one_statement_and_its_undo_has_plain_events(client, db):
    shard(db.a, 3)
    db.a.insert_many({"_id": n, "v": 0} for n in range(20))
    db.create_collection("b")
    with client.start_session() as session:
        session.with_transaction(lambda own: (db.a.update_many({}, {"$inc": {"v": 1}}, session=own), db.b.insert_one({"_id": 0}, session=own)))
    with db.b.watch() as stream:
        reply = undo(client, last(db.a, 3)[:12])
        event = next(stream)
    assert (reply["reverted"], reply["removed"], reply["atomic"], db.a.distinct("v"), contents(db.b)) == (20, 1, True, [0], [])
    assert set(event) <= {"_id", "operationType", "clusterTime", "wallTime", "ns", "documentKey", "lsid", "txnNumber"}
    again = undo(client, reply["statements"][0]["statement"])
    assert (again["reverted"], again["alreadyUndone"], again["conflicts"]) == (0, 21, [])


REPLACEMENTS = {
    "drop": lambda db: db.c.drop(),
    "dropDatabase": lambda db: db.client.drop_database(db.name),
    "out": lambda db: db.other.aggregate([{"$out": "c"}]),
    "rename": lambda db: db.other.rename("c", dropTarget=True),
}


@pytest.mark.parametrize("how", REPLACEMENTS)
def test_a_collection_comes_back_with_its_indexes(client, how):
    db = client[f"back_{how}"]
    if how != "out":
        shard(db.c, 3)
    db.c.create_index("mail", unique=True)
    db.c.insert_many({"_id": n, "mail": f"m{n}"} for n in range(50))
    db.other.insert_one({"_id": "other", "mail": "other"})
    before = contents(db.c), db.c.index_information(), contents(db.other)
    REPLACEMENTS[how](db)
    assert undo(client, dropping(db))["conflicts"] == []
    assert (contents(db.c), db.c.index_information(), contents(db.other)) == before
    assert refusal(db.c.insert_one, {"mail": "m7"}).code == 11000
    with db.c.watch() as stream:
        db.c.update_many({}, {"$set": {"v": 1}})
        assert next(stream)["operationType"] == "update"
    assert undo(client, last(db.c, 7))["reverted"] == 50


def test_a_name_that_is_used_again_is_a_conflict(client, db):
    db.c.insert_one({"_id": "old"})
    db.c.drop()
    statement = dropping(db)
    db.c.insert_one({"_id": "new"})
    assert reasons(undo(client, statement)) == [(None, "nameTaken")]
    undo(client, statement, **{"as": db.earlier.full_name})
    assert (contents(db.c), contents(db.earlier)) == ([{"_id": "new"}], [{"_id": "old"}])


def test_a_write_after_a_rename_is_a_conflict_and_its_former_name_is_not_forgotten(client, db):
    db.c.insert_one({"_id": "old"})
    db.stage.insert_one({"_id": "staged"})
    db.stage.rename("c", dropTarget=True)
    db.c.insert_one({"_id": "later"})
    assert reasons(undo(client, dropping(db))) == [(None, "nameTaken")]
    assert len(contents(db.c)) == 2
    assert "renamed" in str(refusal(history, db.stage, forget=True))


def test_a_kept_drop_outlives_a_lost_disk(processes):
    cluster = Cluster(processes, PROGRAM, count=3)
    cluster.await_replicas()
    with cluster[0].connect() as client:
        client.admin.command("setParameter", historyDropMinAgeSeconds=0)
        client.shop.c.insert_one({})
        cluster.await_replicas()
        client.shop.c.drop()
        assert dropping(client.shop)
        cluster[2].kill()
        shutil.rmtree(cluster[2].data)
        cluster[2].start()
        cluster.await_replicas()
        assert (undo(client, dropping(client.shop))["outcome"], client.shop.c.count_documents({})) == ("all", 1)


def test_forgetting_removes_values_and_drops(cluster, client, db):
    db.c.insert_one({"_id": 1})
    db.c.drop()
    shard(db.c, 3)
    db.c.insert_one({"_id": 1, "secret": "old"})
    db.c.delete_one({})
    statement = last(db.c, 1)
    assert psdb(cluster[1], "history", db.c.full_name, "--forget").returncode == 1
    assert last(db.c, 1) == statement
    assert psdb(cluster[1], "history", db.c.full_name, "--forget", "--yes").returncode == 0
    assert (history(db.c, id=1)["versions"], history(db)["statements"], history(db)["dropped"]) == ([], [], [])
    assert refusal(undo, client, statement).code in (47, 286)
    assert refusal(undo, client, 1, scope=db.name, since=datetime.datetime(2020, 1, 1)).code == 286


def test_what_cannot_be_undone_is_refused_by_name(client, db):
    db.create_collection("series", timeseries={"timeField": "t"})
    db.create_collection("ring", capped=True, size=4096)
    since = db.command("insert", "plain", documents=[{}])["operationTime"]
    db.series.insert_one({"t": datetime.datetime.now()})
    db.ring.insert_one({})
    error = refusal(undo, client, 1, scope=db.name, since=since)
    assert db.series.full_name in str(error) and db.ring.full_name in str(error) and db.plain.count_documents({}) == 1


def test_the_command_line_asks_first(cluster, db):
    db.c.insert_many({"_id": n, "v": "\x1b[2Jright"} for n in range(3))
    db.c.update_many({}, {"$set": {"v": "wrong"}})
    statement = last(db.c, 0)[:12]
    assert statement in psdb(cluster[1], "history", db.name, "--since", "1h").stdout
    assert f"update of v by {application(db.client)}" in psdb(cluster[1], "history", db.c.full_name, "--id", 2).stdout
    asked = psdb(cluster[1], "undo", statement)
    assert (asked.returncode, "Would restore fields of 3 documents" in asked.stdout, "\x1b" in asked.stdout) == (1, True, False)
    assert db.c.distinct("v") == ["wrong"]
    assert json.loads(psdb(cluster[1], "undo", statement, "--yes", "--json").stdout)["reverted"] == 3
    assert psdb(cluster[1], "undo", "--application", "nobody", "--since", "1m", "--yes").returncode == 1


@contextlib.contextmanager
def half_undone_delete(node, collection):
    """Yields the process of an undo that has written to some shards, and waits for an open transaction at another."""
    collection.delete_many({})
    words = [PROGRAM, "undo", last(collection, 0), "--batches", "--yes", "--uri", node.address]
    with collection.database.client.start_session() as blocker:
        blocker.start_transaction()
        collection.insert_one({"_id": 0}, session=blocker)
        with subprocess.Popen(words, env=ENVIRONMENT, stdout=subprocess.DEVNULL) as command:
            until(collection.find_one, "the first write")
            assert collection.database.client.admin.command("psdbHistory", unfinished=True)["unfinished"]
            yield command


def test_batches_continue_after_their_node_and_their_command_are_killed(cluster, client, db):
    shard(db.c, 3)
    db.c.insert_many({"_id": n, "v": n} for n in range(60))
    before = contents(db.c)
    with half_undone_delete(cluster[2], db.c) as command:
        cluster[2].kill()
        command.kill()
    resumed = psdb(cluster[1], "undo", "--resume")
    cluster[2].start()
    cluster.await_replicas()
    assert resumed.returncode == 0 and "Conflicts" not in resumed.stdout, resumed
    assert contents(db.c) == before
    assert client.admin.command("psdbHistory", unfinished=True)["unfinished"] == []


def test_an_undo_that_is_stopped_and_undone_is_not_resumed(cluster, client, db):
    shard(db.c, 2)
    db.c.insert_many({"_id": n} for n in range(60))
    with half_undone_delete(cluster[2], db.c) as command:
        command.send_signal(signal.SIGINT)
        command.wait()
        assert undo(client, last(db.c, db.c.find_one()["_id"]), atomic=False)["outcome"] == "all"
    assert (client.admin.command("psdbHistory", unfinished=True)["unfinished"], contents(db.c)) == ([], [])


def test_rights_and_the_audit_log(processes):
    audit = processes.directory / "audit.log"
    node = Node(processes, PROGRAM, "single", ["--auth", "--audit-log", audit]).start()
    with node.connect() as first:
        first.admin.command("createUser", "root", pwd="root", roles=["root"])
    root = node.connect(username="root", password="root")

    def user(name, *actions, roles=()):
        privileges = [{"resource": {"db": "shop", "collection": "open"}, "actions": list(actions)}] if actions else []
        root.admin.command("createRole", name, privileges=privileges, roles=[{"role": role, "db": "shop"} for role in roles])
        root.admin.command("createUser", name, pwd=name, roles=[name])
        return node.connect(username=name, password=name)

    for name in ("open", "closed"):
        root.shop[name].insert_one({"_id": 1, "v": f"{name} value"})
        root.shop[name].update_one({}, {"$set": {"v": 0}})
    allowed, hidden = last(root.shop.open, 1), last(root.shop.closed, 1)
    for blind in (user("writer", roles=["readWrite"]), user("manager", roles=["dbAdmin"])):
        assert refusal(history, blind.shop.open, id=1).code == 13
        assert refusal(undo, blind, allowed, dryRun=True).code in (13, 47)
    viewer = user("viewer", "find", "psdbHistory")
    assert [each["collections"] for each in history(viewer.shop)["statements"]] == [["shop.open"]] * 2
    assert refusal(undo, viewer, allowed).code == refusal(undo, user("idle", "find", "psdbHistory", "psdbUndo"), allowed).code == 13
    fixer = user("fixer", "find", "update", "psdbHistory", "psdbUndo")
    error = refusal(undo, fixer, hidden, dryRun=True)
    assert "closed" not in str(error) and "root" not in str(error)
    assert undo(fixer, allowed)["reverted"] == 1
    until(lambda: any(allowed in line and "fixer" in line and "reverted" in line for line in audit.read_text().splitlines()), "the audit line")

    root.shop.closed.rename("open", dropTarget=True)
    assert "closed value" not in str(history(viewer.shop.open, id=1))
    root.shop.open.drop()
    assert history(root.shop)["dropped"] == [], "a young collection goes at once"
