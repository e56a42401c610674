"""What a migration must notice or refuse. These run with any supported MongoDB. Those named `long` are left to the long run."""

import concurrent.futures
import contextlib
import datetime
import threading

import bson
import mongodb
import pymongo
import pytest
from bson.raw_bson import RawBSONDocument
from migrating import DIFFERS, Migration, assert_equal, change, forced, remove
from processes import TIMEOUT_S, Cluster, Processes, stop, until


@pytest.fixture(scope="module")
def host(tmp_path_factory):
    started = Processes(tmp_path_factory.mktemp("source"))
    try:
        yield mongodb.replica_set(started, "old", options=["--setParameter", "enableTestCommands=1", "--setParameter", "ttlMonitorSleepSecs=1"])[0]
    finally:
        started.close()


@pytest.fixture
def sides(processes, host):
    """The database `shop` of the source and of the target, and their migration."""
    source, target = pymongo.MongoClient(host), Cluster(processes, "new")
    source.drop_database("shop")
    source.shop.orders.insert_many({"_id": n, "u": n // 2} for n in range(10))
    of_application = "readPreference=secondary&maxIdleTimeMS=1&maxPoolSize=1&socketTimeoutMS=1&authMechanism=DEFAULT"
    return source.shop, target.client.shop, Migration(processes, f"mongodb://{host}/?{of_application}", target.uri)


def copy(migration, *words):
    migration.start(*words)
    migration.await_current()
    assert stop(migration.process) == 1


def finish(old, new, migration):
    migration.start()
    migration.await_current()
    migration.cut_over()
    assert_equal(old.client, new.client, "shop")


def later(seconds):
    return datetime.datetime.now(datetime.UTC) + datetime.timedelta(seconds=seconds)


@contextlib.contextmanager
def repeating(write):
    stopped = threading.Event()

    def run():
        while not stopped.wait(0.05):
            write()

    with concurrent.futures.ThreadPoolExecutor() as threads:
        writer = threads.submit(run)
        try:
            yield
        finally:
            stopped.set()
        writer.result()


def latin_1(document):
    return RawBSONDocument(bson.encode(document).replace(b"cafe", b"caf\xe9"))


def test_bad_documents_narrower_selections_and_other_writers_are_named(sides):
    old, new, migration = sides
    old.orders.insert_many([{"_id": bson.DBRef("users", 1)}, latin_1({"_id": "old one", "name": "cafe"})])
    migration.run(1, 'the document "old one" cannot be read in its field name: invalid BSON: text is not UTF-8')
    old.orders.delete_one({"_id": "old one"})
    copy(migration)
    migration.run(1, "has copied shop.orders", "--exclude", "shop.orders")
    change(new, "orders", {"_id": 3}, {"$set": {"u": "trial"}})
    migration.run(DIFFERS, "shop.orders differs in 1 documents, such as 3", "cutover")
    finish(old, new, migration)


def test_an_index_whose_build_will_fail_is_not_copied(sides):
    old, new, migration = sides
    admin = old.client.admin
    admin.command("configureFailPoint", "hangAfterInitializingIndexBuild", mode="alwaysOn")
    with concurrent.futures.ThreadPoolExecutor() as threads:
        try:
            build = threads.submit(old.orders.create_index, "u", unique=True)
            until(lambda: "u_1" in old.orders.index_information(), "the start of the build")
            migration.start()
            migration.await_current()
            assert (new.orders.count_documents({}), list(new.orders.index_information())) == (10, ["_id_"])
            migration.run(1, "still building the index u_1 of shop.orders", "cutover")
        finally:
            admin.command("configureFailPoint", "hangAfterInitializingIndexBuild", mode="off")
        assert isinstance(build.exception(), pymongo.errors.DuplicateKeyError)
    migration.cut_over()
    assert_equal(old.client, new.client, "shop")


def test_a_cutover_notices_the_writers_of_a_time_series(sides):
    old, new, migration = sides
    heat = old.create_collection("heat", timeseries={"timeField": "at", "metaField": "room"}, expireAfterSeconds=3_600)
    # Without an _id, which the target adds.
    old.command("insert", "heat", documents=[{"at": later(0), "room": n % 3, "degrees": n} for n in range(50)])
    copy(migration)
    with repeating(lambda: heat.insert_one({"at": later(0), "room": 0})):
        migration.run(1, "shop.heat is still being written", "cutover")
    old.client.admin.command("setParameter", ttlMonitorEnabled=False)
    try:
        heat.insert_one({"at": later(-86_400), "room": "expired"})
        count = heat.count_documents({})
        migration.run(0, "Start the application", "cutover")
    finally:
        old.client.admin.command("setParameter", ttlMonitorEnabled=True)
    assert new.heat.count_documents({"room": {"$ne": "expired"}}) == count - 1
    until(lambda: heat.count_documents({}) == count - 1, "the expiry")
    new.heat.insert_one({"at": later(0), "room": "of the application"})
    migration.run(0, "Start the application", "cutover")
    # An earlier release has stored no digest.
    stored = new.client.admin["psdb.migration"]
    whole = stored.find_one("shop.heat")
    earlier = {name: value for name, value in bson.decode(whole["entry"]).items() if name != "digest"}
    stored.replace_one({"_id": "shop.heat"}, {"entry": bson.encode(earlier)})
    migration.run(1, "writes to the time series shop.heat cannot be noticed", "cutover")
    stored.replace_one({"_id": "shop.heat"}, whole)
    heat.update_many({"room": 1}, {"$set": {"room": 5}})
    migration.run(DIFFERS, "shop.heat was written in the source after the cutover", "cutover")


def test_a_cutover_tells_deletes_from_expiry(sides):
    old, new, migration = sides
    for name in ("sessions", "carts"):
        old[name].insert_many({"_id": n, "at": later(0)} for n in range(3_000))
        old[name].create_index("at", expireAfterSeconds=3_600)
    copy(migration)
    with repeating(lambda: old.carts.delete_one({"_id": {"$gt": 0}})):
        migration.run(1, "shop.carts is still being written", "cutover")
    old.client.admin.command("setParameter", ttlMonitorEnabled=False)
    try:
        new.client.admin.command("setParameter", ttlMonitorEnabled=False)
        old.sessions.update_many({"_id": {"$lt": 10}}, {"$set": {"at": later(-7_200)}})
        migration.run(0, "Start the application", "cutover")
        new.sessions.update_one({"_id": 1}, {"$set": {"at": later(0)}})
    finally:
        old.client.admin.command("setParameter", ttlMonitorEnabled=True)
    until(lambda: old.sessions.count_documents({}) == 2_990, "the expiry")
    migration.run(0, "Start the application", "cutover")
    new.carts.update_one({"_id": 0}, {"$set": {"items": 1}})
    old.carts.delete_one({"_id": 0})
    migration.run(DIFFERS, "the source: shop.carts was written in the source after the cutover", "cutover")


@pytest.mark.parametrize("is_replaced", [False, True])
def test_a_renewal_in_the_target_excuses_expiry_and_no_delete(sides, is_replaced):
    old, new, migration = sides

    def renew(key):
        for seconds in (1, 2):
            if is_replaced:
                new.sessions.replace_one({"_id": key}, {"at": later(seconds)})
            else:
                new.sessions.update_one({"_id": key}, {"$set": {"at": later(seconds)}})

    old.client.admin.command("setParameter", ttlMonitorEnabled=False)
    try:
        new.client.admin.command("setParameter", ttlMonitorEnabled=False)
        old.sessions.create_index("at", expireAfterSeconds=3_600)
        old.sessions.insert_many({"_id": key, "at": later(age)} for key, age in [("due", -7_200), ("again", -7_200), ("revoked", 0)])
        copy(migration)
        migration.run(0, "Start the application", "cutover")
        new.sessions.update_one({"_id": "due"}, {"$set": {"page": 1}})
        renew("due")
        new.sessions.delete_one({"_id": "again"})
        new.sessions.insert_one({"_id": "again", "at": later(0)})
    finally:
        old.client.admin.command("setParameter", ttlMonitorEnabled=True)
    until(lambda: old.sessions.count_documents({}) == 1, "the expiry")
    migration.run(0, "Start the application", "cutover")
    old.sessions.delete_one({"_id": "revoked"})
    renew("revoked")
    migration.run(DIFFERS, "shop.sessions was written in the source after the cutover", "cutover")


def test_users_and_collections_in_admin_are_not_passed_over(sides):
    old, new, migration = sides
    try:
        old.client.admin.jobs.insert_one({})
        for database, actions in ((old, ["find"]), (new, ["find", "remove"])):
            database.command("createRole", "clerk", privileges=[{"resource": {"db": "shop", "collection": ""}, "actions": actions}], roles=[])
        refused = migration.run(1, "admin.jobs cannot be moved")
        assert "the target has another role shop.clerk" in refused.stderr
        new.command("revokePrivilegesFromRole", "clerk", privileges=[{"resource": {"db": "shop", "collection": ""}, "actions": ["remove"]}])
        copy(migration, "--exclude", "admin.jobs")
        old.client.admin.invoices.insert_one({})
        migration.run(1, "admin.invoices cannot be moved", "cutover")
        old.client.admin.invoices.drop()
        migration.run(0, "Start the application", "cutover")
        old.client.admin.invoices.insert_one({})
        migration.run(DIFFERS, "admin.invoices cannot be moved", "cutover")
        old.client.admin.invoices.drop()
        old.command("createUser", "late", pwd="password", roles=["clerk"])
        migration.run(DIFFERS, "users or roles were changed in the source", "cutover")
    finally:
        old.client.admin.jobs.drop()
        old.client.admin.invoices.drop()
        old.command("dropAllUsersFromDatabase")
        old.command("dropAllRolesFromDatabase")


def lose_history(new):
    new.client.admin.command("setParameter", changeLogEnabled=False)
    change(new, "orders", {}, {"$set": {"u": "trial"}})


TRIALS = {
    "emptied": lambda new: remove(new, "orders", {}, limit=0),
    "exchanged": lambda new: (remove(new, "orders", {}), forced(new, "insert", "orders", documents=[{}])),
    "dropped": lambda new: forced(new, "dropDatabase"),
    "replaced": lambda new: forced(new, "aggregate", "orders", pipeline=[{"$set": {"u": 0}}, {"$out": "orders"}], cursor={}),
    "unlogged": lambda new: (forced(new, "collMod", "orders", psdbChangeLog=False), change(new, "orders", {}, {"$set": {"u": 9}})),
    "no log": lose_history,
    "new log": lambda new: (lose_history(new), new.client.admin.command("setParameter", changeLogEnabled=True)),
}


@pytest.mark.parametrize("trial", TRIALS)
def test_long_a_trial_on_the_target_fails_the_cutover_and_is_repaired(sides, trial):
    old, new, migration = sides
    copy(migration)
    TRIALS[trial](new)
    migration.run(DIFFERS, "shop.orders", "cutover")
    finish(old, new, migration)


def test_long_counts_find_what_no_event_names(sides):
    old, new, migration = sides
    copy(migration)
    remove(new, "orders", {})
    with new.client.watch() as stream:
        new.client.admin["psdb.migration"].update_one({"_id": "state"}, {"$set": {"targetToken": stream.resume_token}})
    migration.run(DIFFERS, "shop.orders has 9 documents in the target, but 10 in the source", "cutover")
    finish(old, new, migration)


def test_long_counts_find_a_surplus_also_where_documents_expire(sides):
    old, new, migration = sides
    old.orders.create_index("at", expireAfterSeconds=60)
    copy(migration)
    forced(new, "insert", "orders", documents=[{}])
    with new.client.watch() as stream:
        new.client.admin["psdb.migration"].update_one({"_id": "state"}, {"$set": {"targetToken": stream.resume_token}})
    migration.run(DIFFERS, "shop.orders has 11 documents in the target, but 10 in the source", "cutover")
    finish(old, new, migration)


def test_long_changed_definitions_of_the_target_are_restored(sides):
    old, new, migration = sides
    old.orders.create_index("u")
    old.create_collection("view", viewOn="orders", pipeline=[])
    copy(migration)
    forced(new, "collMod", "orders", index={"name": "u_1", "expireAfterSeconds": 1})
    forced(new, "collMod", "orders", validator={"never": 1})
    forced(new, "collMod", "view", viewOn="orders", pipeline=[{"$limit": 1}])
    migration.run(0, "Start the application", "cutover")
    assert new.orders.index_information()["u_1"] == {"v": 2, "key": [("u", 1)]}
    assert not new.orders.options().get("validator")
    assert new.view.count_documents({}) == 10


def test_long_another_source_drops_nothing_and_a_dropped_copy_may_be_left_out(sides, processes):
    old, new, migration = sides
    old.create_collection("view", viewOn="orders", pipeline=[])
    copy(migration, "--namespace", "shop.view")
    other = Migration(processes, mongodb.replica_set(processes, "other")[0], migration.to[1])
    other.run(1, "not the deployment")
    other.run(1, "not the deployment", "cutover")
    assert "view" in new.list_collection_names()
    migration.run(0, "dropped shop.view", "abandon", "--namespace", "shop.view", "--yes")
    copy(migration, "--exclude", "shop.view")
    migration.run(0, "has all 1 collections", "cutover")


def test_long_documents_that_cannot_be_moved_end_the_command_until_they_are_gone(sides):
    old, new, migration = sides
    old.orders.create_index("tags")
    many = {"_id": "many", "tags": list(range(100_001))}
    old.orders.insert_one(many)
    migration.run(1, '"many"')
    old.orders.delete_one({"_id": "many"})
    for document, part in [(many, '"many"'), ({"_id": "x" * 70_000}, '"xxx'), (latin_1({"_id": "cafe"}), r'"caf\xe9"')]:
        migration.start()
        migration.await_current()
        old.command("insert", "orders", documents=[{}, document])
        assert migration.process.wait(TIMEOUT_S) == 1
        assert f"the document {part}" in migration.processes.log("migrate").splitlines()[-1]
        old.orders.delete_many({"_id": {"$type": "string"}})
    finish(old, new, migration)


def test_long_collations_and_capped_collections_are_followed(sides):
    old, new, migration = sides
    old.create_collection("tags", collation={"locale": "en", "strength": 2}).insert_many({"_id": tag} for tag in ("art", "🥰", "music"))
    old.create_collection("log", capped=True, size=4096, max=5).insert_many({"_id": -n} for n in range(5))
    migration.start()
    migration.await_current()
    old.log.insert_many({"_id": n} for n in range(1, 4))
    old.later.insert_one({"_id": bson.Binary(b"old", 2)})
    forced(new, "insert", "tags", documents=[{"_id": "trial"}])
    until(lambda: new.tags.count_documents({}) == 3 and new.later.find_one(), "the repair and the new collection")
    migration.await_current()
    migration.cut_over()
    assert_equal(old.client, new.client, "shop")
    assert migration.processes.log("migrate").count("differs") == 1


def test_long_both_sides_refuse_ids_that_only_resemble_a_dbref(sides):
    reference = {"$ref": "a", "$id": 1}
    ids = [{"to": reference | {"$db": "b", "c": 1}}, {"$ref": "a"}, {"c": 1} | reference, reference | {"c": 1, "$db": "b"}]
    for database in sides[:2]:
        reply = database.command("insert", "orders", documents=[{"_id": each} for each in ids], ordered=False)
        assert [error["index"] for error in reply["writeErrors"]] == [1, 2, 3]
