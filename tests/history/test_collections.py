"""The undo of drops, renames, conversions and views: whole, repeatable, and while the application writes."""

import contextlib
import datetime
import itertools
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from pymongo.errors import OperationFailure

from tests.harness import Cluster, Node, until
from tests.history.support import PROGRAM, application, history, psdb, shard, undo

FIGURES = ("outcome", "collections", "conflicts", "leftOut", "reverted", "reinserted", "removed", "merged", "undo")
NUMBERS = itertools.count()


@pytest.fixture
def db(client):
    return client[f"collections{next(NUMBERS)}"]


def now():
    """A date between the commands before and after it, which has only milliseconds."""
    time.sleep(0.01)
    moment = datetime.datetime.now(datetime.UTC)
    time.sleep(0.01)
    return moment


def fill(collection, count=5):
    collection.insert_many({"_id": n, "mail": f"{collection.name}{n}"} for n in range(count))


def state(db):
    views = db.list_collection_names(filter={"type": "view"})
    return {name: (list(db[name].find().sort("_id")), name in views or db[name].index_information()) for name in db.list_collection_names()}


def period(db, *steps):
    since = now()
    for step in steps:
        step(db)
    return {"scope": db.name, "since": since, "until": now()}


def as_previewed(db, statements=1, **options):
    preview = undo(db.client, statements, dryRun=True, **options)
    reply = undo(db.client, statements, asOf=preview["asOf"], **options)
    assert {name: reply[name] for name in FIGURES} == {name: preview[name] for name in FIGURES}
    return reply


def reasons(reply):
    return sorted({each["reason"] for each in reply["conflicts"]})


@contextlib.contextmanager
def young(client):
    client.admin.command("setParameter", historyDropMinAgeSeconds=3600)
    try:
        yield
    finally:
        client.admin.command("setParameter", historyDropMinAgeSeconds=0)


def drop(db):
    db.a.drop()


def seed(db):
    db.a.insert_one({"_id": "seed"})


def copy(db):
    db.fresh.insert_many({**each, "new": True} for each in db.a.find())


def out(name):
    return lambda db: db.b.aggregate([{"$out": name}])


def rename(old, new):
    return lambda db: db[old].rename(new, dropTarget=True)


def update(change):
    return lambda db: db.a.update_many({}, change)


def cap(db):
    db.command("convertToCapped", "a", size=4096)


def abroad(db):
    db.client.admin.command("renameCollection", db.a.full_name, to=f"{db.name}x.a")
    db.client[f"{db.name}x"].a.delete_one({})


SCRIPTS = {
    "migration": [copy, drop, rename("fresh", "a")],
    "migration with a spare": [copy, rename("a", "spare"), rename("fresh", "a")],
    "exchange": [rename("a", "t"), rename("b", "a"), rename("t", "b")],
    "seeded twice": [drop, seed, drop, seed],
    "out twice": [out("a"), out("a")],
    "archive": [out("archive"), lambda db: db.b.delete_many({})],
    "out of the scope": [abroad],
    "capped": [lambda db: db.a.delete_one({}), cap, seed],
    "database": [lambda db: db.client.drop_database(db)],
    "view in its place": [rename("a", "t"), lambda db: db.create_collection("a", viewOn="t")],
    "view defined again": [lambda db: db.v.drop(), lambda db: db.create_collection("v", viewOn="b")],
}


def prepare(db):
    fill(db.a)
    fill(db.b)
    db.a.create_index("mail", unique=True)
    db.create_collection("v", viewOn="a", pipeline=[{"$match": {"_id": 1}}])
    return state(db)


@pytest.mark.parametrize("script", SCRIPTS)
def test_a_script_is_undone_again_and_back(client, db, script):
    right = prepare(db)
    choice = period(db, *SCRIPTS[script])
    wrong = state(db)
    first = as_previewed(db, **choice)
    assert (state(db), first["outcome"]) == (right, "all"), first
    for force in (False, True):
        again = undo(client, 1, force=force, **choice)
        assert (state(db), again["outcome"], again["collections"], again["undo"] != first["undo"]) == (right, "all", [], force)
    assert undo(client, first["undo"], since=choice["since"])["outcome"] == "all"
    assert state(db) == wrong
    undo(client, 1, **choice)
    assert state(db) == right


def test_steps_are_undone_one_by_one(client, db):
    right = prepare(db)
    change, push = update({"$set": {"more.list": list(range(200))}}), update({"$push": {"more.list": 2}})
    steps = [drop, seed, out("a"), change, push, out("a"), drop, rename("b", "a")]
    since = now()
    ids = [undo(client, 1, dryRun=True, **period(db, step))["statements"][0]["statement"] for step in steps]
    for statement in reversed(ids):
        assert [as_previewed(db, statement, since=since, removeAnyway=True)["conflicts"] for _ in range(2)] == [[], []]
    assert state(db) == right


def test_a_sharded_collection_comes_back_from_its_conversion(client, db):
    client.admin.command("psdbReshard", db.a.full_name, shards=3)
    fill(db.a, 500)
    right = state(db)
    with db.a.watch() as stream:
        cap(db)
        assert next(stream)["operationType"] == "invalidate"
    assert db.a.count_documents({}) < 500
    (row,) = history(db)["definitions"]
    assert (row["action"], row["undoable"]) == ("convertToCapped", True)
    undo(client, row["statement"])
    client.admin.command("psdbReshard", db.a.full_name, shards=2)
    assert (state(db), db.a.options()) == (right, {})


def test_a_name_that_a_client_has_given_back_is_no_success(db):
    fill(db.a)
    fill(db.b)
    choice = period(db, lambda db: db.a.rename("c"), lambda db: db.b.rename("a"))
    db.c.rename("a", dropTarget=True)
    assert as_previewed(db, **choice)["outcome"] == "nothing"


def test_each_large_version_of_a_young_collection_is_kept(client, db):
    shard(db.b, 4)
    with young(client):
        fill(db.a, 1_000)
        for _ in range(4):
            db.a.aggregate([{"$out": "a"}])
        fill(db.b, 1_000)
        db.b.drop()
    assert [len(history(db[name])["dropped"]) for name in "ab"] == [4, 1]


def test_a_drop_that_was_not_kept_withholds_removals(client, db):
    prepare(db)
    with young(client):
        choice = period(db, *SCRIPTS["migration"], out("extra"), lambda db: db.b.update_many({}, {"$set": {"mail": 0}}))
    assert [(row["action"], row["undoable"]) for row in history(db)["definitions"]] == [("create", True), ("rename", True), ("drop", False)]
    reply = as_previewed(db, **choice)
    assert (reply["outcome"], reply["reverted"], reasons(reply)) == ("part", 5, ["withheld"]) and db.a.full_name in reply["leftOut"][0]
    assert (db.a.count_documents({}), db.extra.count_documents({})) == (5, 5)
    as_previewed(db, removeAnyway=True, **choice)
    assert sorted(state(db)) == ["b", "v"]


def test_what_has_no_history_is_named(client, db):
    prepare(db)
    with young(client):
        scratch = period(db, copy, lambda db: db.fresh.drop(), seed, lambda db: db.a.drop_index("mail_1"))
        reply = as_previewed(db, **scratch)
        assert (reply["removed"], reply["conflicts"], ["mail_1" in each for each in reply["leftOut"]]) == (1, [], [True])
        with pytest.raises(OperationFailure, match=f"{db.a.full_name} was converted"):
            undo(client, 1, **period(db, cap))
        db.b.drop()
        with pytest.raises(OperationFailure, match=f"{db.b.full_name} was dropped"):
            undo(client, history(db)["definitions"][0]["statement"])


def test_a_collection_without_a_log_may_have_had_the_original(db):
    db.create_collection("a", psdbChangeLog=False)
    fill(db.a)
    reply = as_previewed(db, **period(db, copy, lambda db: db.a.delete_many({})))
    assert (reasons(reply), db.fresh.count_documents({})) == (["withheld"], 5) and db.a.full_name in reply["leftOut"][0]
    db.a.drop()


def test_a_copy_stays_if_its_original_cannot_come_back(db):
    prepare(db)
    choice = period(db, *SCRIPTS["archive"])
    db.b.insert_one({"_id": 0})
    assert (reasons(as_previewed(db, **choice)), db.archive.count_documents({})) == (["idTaken", "withheld"], 5)


def test_a_copy_stays_after_it_has_replaced_its_original(db):
    prepare(db)
    choice = period(db, copy)
    rename("fresh", "a")(db)
    assert (reasons(as_previewed(db, **choice)), db.a.count_documents({})) == (["withheld"], 5)


def rebuild(db):
    db.a.aggregate([{"$out": "a"}])


def migrate(db):
    copy(db)
    db.fresh.rename("a", dropTarget=True)


def transfer(key):
    def step(db):
        with db.client.start_session() as session:
            session.with_transaction(lambda own: [db[name].update_one({"_id": key}, {"$inc": {"n": by}}, session=own) for name, by in [("a", 30), ("b", -30)]])

    return step


@pytest.mark.parametrize(("first", "second", "is_young"), [(rebuild, rebuild, True), (migrate, migrate, False), (rebuild, drop, False)])
def test_a_write_between_two_replacements_stays_or_is_listed(cluster, client, db, first, second, is_young):
    right = prepare(db)["a"]
    with cluster[0].connect(appname="shop") as shop:
        for between in ([], [lambda db: seed(shop[db.name])]):
            since = period(db, first, *between)["since"]
            with young(client) if is_young else contextlib.nullcontext():
                choice = period(db, second) | {"since": since, "application": application(db.client)}
            assert (as_previewed(db, **choice)["outcome"] == "all") == (not between)
            assert db.a.find_one("seed") if between and second is not drop else state(db)["a"] == right
    # The first pair of migrations has dropped a copy, which its undo has not brought back.
    forced = as_previewed(db, force=True, removeAnyway=first is migrate, **choice)
    assert ({(each["by"]["application"], each["overwritten"]) for each in forced["conflicts"]}, state(db)["a"]) == ({("shop", True)}, right)


@pytest.mark.parametrize(("steps", "merge"), [([transfer(0), rebuild], True), ([rebuild, transfer(0), rebuild], False)])
def test_a_transaction_stays_whole_if_the_collection_in_use_has_its_write(db, steps, merge):
    prepare(db)
    choice = period(db, *steps)
    seed(db)
    for _ in range(2):
        assert "transaction" in reasons(as_previewed(db, merge=merge, **choice))
        assert (db.a.distinct("n"), db.b.distinct("n")) == ([30], [-30])


def test_a_merge_takes_back_only_the_transactions_that_it_can_copy(db):
    prepare(db)
    choice = period(db, transfer(0), transfer(1), transfer(2), drop)
    db.a.insert_many([{"_id": 0}, {"_id": 9, "mail": "a1"}])
    for _ in range(2):
        as_previewed(db, merge=True, **choice)
        assert (db.b.distinct("_id", {"n": -30}), db.a.find_one(2)) == ([0, 1], {"_id": 2, "mail": "a2"})


def test_a_preview_finds_the_clashes_between_two_merged_collections(cluster, db):
    prepare(db)
    with cluster[0].connect(appname="shop") as shop:
        choice = period(db, drop, lambda db: shop[db.name].a.insert_many([{"_id": 0, "mail": "new"}, {"_id": 9, "mail": "a1"}]), drop)
    seed(db)
    assert reasons(as_previewed(db, merge=True, application=application(db.client), **choice)) == ["idTaken", "uniqueKey"]


def test_a_merge_copies_nothing_that_a_client_has_deleted_again(db):
    fill(db.a)
    choice = period(db, drop)
    db.a.insert_many([{"_id": 1}, {"_id": "new"}])
    assert [db.a.delete_one({"_id": key}).deleted_count for key in (1, 2)] == [1, 0]
    for _ in range(2):
        reply = as_previewed(db, merge=True, **choice)
        assert (sorted((each["id"], each["reason"]) for each in reply["conflicts"]), db.a.distinct("_id")) == ([(2, "deleted")], [0, 1, 3, 4, "new"])


def test_a_merge_copies_nothing_that_would_expire(db):
    db.a.insert_many([{"_id": 0, "at": datetime.datetime(2020, 1, 1, tzinfo=datetime.UTC)}, {"_id": 1}])
    choice = period(db, drop)
    db.a.create_index("at", expireAfterSeconds=60)
    seed(db)
    reply = as_previewed(db, merge=True, **choice)
    (side,) = (name for name in state(db) if "unmerged" in name)
    assert (reply["merged"], reasons(reply), db[side].distinct("_id")) == (1, ["expired"], [0, 1])


@pytest.mark.parametrize("is_created_again", [False, True])
def test_streams_learn_that_a_collection_is_back(client, db, is_created_again):
    fill(db.a)
    choice = period(db, drop)
    if is_created_again:
        db.a.create_index("mail")
    with db.watch() as wide, db.a.watch() as own:
        undo(client, 1, **choice)
        db.end.insert_one({})
        *_, last = itertools.takewhile(lambda event: event["operationType"] != "insert", wide)
        assert (last["operationType"], last["to"]["coll"]) == ("rename", "a")
        assert [event["operationType"] for event in own][-1] == "invalidate"


REPLACEMENTS = {"drop": [drop, lambda db: shard(db.a)], "out": [out("a")], "rename": [rename("b", "a")]}


@pytest.mark.parametrize("how", REPLACEMENTS)
def test_force_takes_only_what_its_preview_has_shown(client, db, how):
    right = prepare(db)["a"]
    choice = {**period(db, *REPLACEMENTS[how]), "force": True}
    seed(db)
    preview = undo(client, 1, dryRun=True, **choice)
    db.a.insert_one({"_id": "paid", "mail": "paid"})
    assert undo(client, 1, asOf=preview["asOf"], **choice)["outcome"] == "nothing" and db.a.find_one("paid")
    assert (as_previewed(db, **choice)["overwritten"], state(db)["a"]) == (1, right)


@pytest.mark.parametrize("how", REPLACEMENTS)
def test_an_open_transaction_cannot_commit_into_a_replaced_collection(cluster, client, db, how):
    prepare(db)
    choice, replies = period(db, *REPLACEMENTS[how]), []

    def pay(session):
        session.client[db.name].a.insert_many([{"_id": f"paid{n}", "mail": n} for n in range(8)], session=session)
        replies.append(replies or undo(client, 1, **choice))

    with cluster[0].connect(appname="payments") as other, other.start_session() as session:
        session.with_transaction(pay)
    assert (replies[0]["outcome"], db.a.count_documents({})) == ("all", 13)


def test_a_merge_lists_its_clashes_and_can_be_repeated_and_undone(client, db):
    shard(db.a, 3)
    indexes = prepare(db)["a"][1]
    with client.start_session() as session:  # The drop meets the commit record of a transaction on several shards.
        session.with_transaction(lambda own: [db.a.update_many({}, {change: {"n": 1}}, session=own) for change in ("$set", "$unset")])
    choice = period(db, drop)
    new = [{"_id": 0, "mail": "new"}, {"_id": 8, "mail": "a1"}, {"_id": 9, "mail": "new"}]
    db.a.insert_many(new)
    reply = as_previewed(db, merge=True, **choice)
    assert (reply["merged"], sorted((each["id"], each["reason"]) for each in reply["conflicts"])) == (3, [(0, "idTaken"), (1, "uniqueKey"), (9, "uniqueKey")])
    (side,) = (name for name in state(db) if "unmerged" in name)
    assert side in reply["conflicts"][-1]["message"] and db[side].find_one(0) == {"_id": 0, "mail": "a0"}
    undo(client, reply["undo"], since=choice["since"])
    assert state(db)["a"][0] == new and side not in state(db)

    undo(client, 1, merge=True, **choice)
    db.a.delete_many({"_id": {"$in": [0, 4]}})
    db[side].update_one({"_id": 1}, {"$set": {"mail": "corrected"}})
    assert (as_previewed(db, merge=True, **choice)["merged"], db.a.distinct("_id")) == (2, [0, 1, 2, 3, 8, 9])
    assert db.a.index_information()["mail_1"] == indexes["mail_1"] and side not in state(db)
    again = undo(client, 1, force=True, **choice)
    assert (again["outcome"], again["collections"]) == ("all", [])


@pytest.mark.parametrize("script", ["seeded twice", "migration"])
def test_the_collection_in_use_keeps_its_documents_with_merge_or_a_new_name(client, db, script):
    fill(db.a)
    db.a.create_index("at", expireAfterSeconds=1)
    choice = period(db, *SCRIPTS[script], lambda db: db.a.insert_one({"_id": "paid"}))
    in_use = list(db.a.find())
    for options in ({"as": db.old.full_name}, {"merge": True}, {"force": True}):
        reply = as_previewed(db, **options, **choice)
        assert all(db.a.find_one(each) for each in in_use), reply
        if "as" in options:
            undo(client, reply["undo"], since=choice["since"])
    assert db.a.find_one(0) and list(db.a.index_information()) == ["_id_"]


def test_a_transaction_stays_whole_if_one_of_its_collections_was_merged(client, db):
    prepare(db)
    with client.start_session() as session:
        change = period(db, lambda db: session.with_transaction(lambda own: [each.update_one({"_id": 0}, {"$set": {"n": 1}}, session=own) for each in (db.a, db.b)]))
    choice = period(db, drop)
    seed(db)
    merge = undo(client, 1, merge=True, **choice)["undo"]
    reply = as_previewed(db, **change)
    assert (reply["outcome"], db.a.distinct("n"), db.b.distinct("n")) == ("nothing", [1], [1]) and merge in reply["leftOut"][0]


def test_the_undo_of_a_forced_undo_merges_the_new_documents_into_the_old_ones(client, db):
    old = prepare(db)["a"][0]
    choice = period(db, out("a"))
    seed(db)
    as_previewed(db, undo(client, 1, force=True, **choice)["undo"], merge=True, since=choice["since"])
    assert state(db)["a"][0] == [*old, {"_id": "seed"}]


def test_a_merge_loses_no_write_of_the_application(client, db):
    fill(db.a, 300)
    db.a.create_index("mail")
    db.command("collMod", "a", validator={"mail": {"$ne": "a0"}})
    choice, stop = period(db, lambda db: db.a.delete_one({"_id": 7}), rename("a", "lost")), threading.Event()
    db.a.insert_one({"_id": "counter", "n": 0})

    def count():
        return sum(1 for _ in iter(stop.is_set, True) if db.a.update_one({"_id": "counter"}, {"$inc": {"n": 1}}).acknowledged)

    with ThreadPoolExecutor() as pool:
        counted = pool.submit(count)
        try:
            reply = undo(client, 1, merge=True, **choice)
        finally:
            stop.set()
    assert (reply["outcome"], reply["merged"], db.a.find_one("counter")["n"]) == ("all", 300, counted.result())
    assert list(state(db)) == ["a"] and "validator" in db.a.options()
    with young(client):
        assert undo(client, 1, **period(db, drop))["outcome"] == "all", "a merged collection is as old as its documents"


def test_a_merge_is_resumed_after_a_kill(processes):
    node = Node(processes, PROGRAM, "single", []).start()
    with node.connect() as client, ThreadPoolExecutor() as pool:
        client.admin.command("setParameter", historyDropMinAgeSeconds=0)
        fill(client.shop.a, 13_000)
        choice = period(client.shop, drop)
        seed(client.shop)
        pool.submit(undo, client, 1, merge=True, **choice)
        until(lambda: client.shop.a.find_one(0), "the first batch", interval_s=0.005)
        node.kill()
        node.start()
    resumed = psdb(node, "undo", "--resume")
    with node.connect() as client:
        assert (client.shop.a.count_documents({}), client.shop.list_collection_names()) == (13_001, ["a"]), resumed
        assert client.admin.command("psdbHistory", unfinished=True)["unfinished"] == []


def test_a_drop_beside_a_dead_node_is_kept(processes):
    cluster = Cluster(processes, PROGRAM, count=3)
    with cluster[0].connect() as client:
        admin = client.admin.command
        admin("setParameter", historyDropMinAgeSeconds=0)
        admin({"psdbBalancer": 1, "nodeDeadAfterSeconds": 5})
        fill(client.shop.a)
        cluster.await_replicas()
        cluster[2].kill()
        until(lambda: admin({"psdbNode": 1, "progress": cluster[2].name})["dead"], "the mark")
        choice = period(client.shop, drop)
        time.sleep(3)  # Nodes look at their kept collections in rounds.
        assert (undo(client, 1, **choice)["outcome"], client.shop.a.count_documents({})) == ("all", 5)


def test_a_removal_that_ends_a_kept_drop_takes_yes_and_leaves_the_history_readable(processes):
    cluster = Cluster(processes, PROGRAM, count=5)
    with cluster[0].connect() as client:
        admin = client.admin.command
        admin("balancerStop")
        admin("setParameter", historyDropMinAgeSeconds=0)
        fill(client.shop.a)
        assert psdb(cluster[0], "node", "replication", 3).returncode == 0
        holders = psdb(cluster[0], "shard", "list", "shop.a").stdout.split()
        lost = [node for node in list(cluster)[1:] if node.name in holders][:2]
        drop(client.shop)
        admin({"psdbBalancer": 1, "nodeDeadAfterSeconds": 5})
        for node in lost:
            node.kill()
        until(lambda: all(admin({"psdbNode": 1, "progress": node.name})["dead"] for node in lost), "the marks")
        names = [node.name for node in lost]
        refused = psdb(cluster[0], "node", "remove", *names)
        assert refused.returncode == 1 and "shop.a" in refused.stderr and "--yes" in refused.stderr, refused
        assert (removed := psdb(cluster[0], "node", "remove", *names, "--yes")).returncode == 0, removed
        until(lambda: psdb(cluster[0], "history", "shop").returncode == 0, "the history")


def test_names_outside_the_privileges_stay_hidden_and_unchanged(processes):
    node = Node(processes, PROGRAM, "single", ["--auth"]).start()
    with node.connect() as first:
        first.admin.command("createUser", "root", pwd="root", roles=["root"])
    with node.connect(username="root", password="root") as root:
        root.admin.command("createUser", "owner", pwd="owner", roles=[{"role": "dbOwner", "db": "shop"}])
        fill(root.shop.a)
        choice = period(root.shop, lambda db: root.admin.command("renameCollection", db.a.full_name, to="shopx.a"))
        with node.connect(username="owner", password="owner") as owner:
            assert [(row["collection"], row.get("to")) for row in history(owner.shop)["definitions"]] == [("shop.a", None)]
            with pytest.raises(OperationFailure) as raised:
                undo(owner, 1, **choice)
        assert raised.value.code == 13 and "shopx" not in str(raised.value) and root.shopx.a.count_documents({}) == 5


def test_a_preview_finds_a_taken_key_in_a_collection_that_is_still_dropped(cluster, db):
    prepare(db)
    with cluster[0].connect(appname="shop") as shop:
        choice = period(db, lambda db: db.a.update_one({"_id": 1}, {"$set": {"mail": "wrong"}}), lambda db: shop[db.name].a.insert_one({"_id": "new", "mail": "a1"}), drop)
    assert reasons(as_previewed(db, application=application(db.client), **choice)) == ["uniqueKey"]


@pytest.mark.parametrize("last", ["c", "d"])
def test_force_removes_no_collection_that_a_rename_has_put_in_the_way(cluster, db, last):
    for name in "abd":
        db[name].insert_one({"_id": name})
    with cluster[0].connect(appname="shop") as shop:
        renames = [(db, "a", "c"), (shop[db.name], "b", "a"), (db if last == "c" else shop[db.name], last, "b")]
        choice = period(db, *(lambda _, each=each: each[0][each[1]].rename(each[2]) for each in renames))
    undo(db.client, 1, application=application(db.client), force=True, **choice)
    found = {name: db[name].find_one()["_id"] for name in db.list_collection_names()}
    assert found == ({"a": "a", "b": "b", "d": "d"} if last == "c" else {"a": "b", "b": "d", "c": "a"})
