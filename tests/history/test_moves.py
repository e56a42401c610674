"""An undo of half a move keeps the last copy, and an ordinary undo is not held up by the removals of others."""

import contextlib
import itertools
from concurrent.futures import ThreadPoolExecutor

import pytest
from bson import Decimal128
from pymongo import UpdateMany, UpdateOne
from pymongo.errors import OperationFailure

from tests.harness import until
from tests.history.support import application, history, last, psdb, undo

NUMBERS = itertools.count()


@pytest.fixture
def db(client):
    db = client[f"moves{next(NUMBERS)}"]
    db.a.insert_many({"_id": n, "price": 2.5 + n, "tags": [f"t{n}"], "active": True} for n in range(4))
    return db


@pytest.fixture
def other(cluster, db):
    """The database for another author."""
    with cluster[0].connect(appname=f"other{db.name}") as client:
        yield client[db.name]


def chosen(db, action):
    """The choice of the statements that an action sends."""
    since = history(db, limit=0)["asOf"]
    action(db)
    return {"scope": db.name, "since": since, "until": history(db, limit=0)["asOf"]}


def contents(db):
    return {name: documents for name in db.list_collection_names() if (documents := list(db[name].find().sort("_id")))}


def assert_withheld(db, choice):
    before, preview = contents(db), undo(db.client, 1, dryRun=True, **choice)
    reply = undo(db.client, 1, asOf=preview["asOf"], **choice)
    assert (contents(db), reply["outcome"], reply["conflicts"]) == (before, "nothing", preview["conflicts"]) and reply["withheld"]
    assert "last copy" in reply["leftOut"][-1]
    assert undo(db.client, 1, asOf=preview["asOf"], removeAnyway=True, **choice)["withheld"] == 0 and contents(db) != before


def undo_anyway(db, choice):
    """Returns the id of the undo."""
    return undo(db.client, 1, removeAnyway=True, asOf=history(db, limit=0)["asOf"], **choice)["undo"]


@contextlib.contextmanager
def setting(db, name, value, usual):
    db.client.admin.command("setParameter", **{name: value})
    try:
        yield
    finally:
        db.client.admin.command("setParameter", **{name: usual})


def drop_young(db):
    with setting(db, "historyDropMinAgeSeconds", 3600, 0):
        db.a.drop()


def delete_unlogged(db):
    db.command("collMod", "a", psdbChangeLog=False)
    db.a.delete_many({})


def delete_and_forget(db):
    db.a.delete_many({})
    history(db.a, forget=True)


def delete_and_redo(db):
    undo(db.client, undo(db.client, 1, **chosen(db, lambda db: db.a.delete_many({})))["undo"])


COPIES = {
    "new ids": lambda db: db.b.insert_many({"cents": each["price"] * 100} for each in db.a.find()),
    "out": lambda db: db.a.aggregate([{"$out": "b"}]),
    "same ids": lambda db: db.a.aggregate([{"$merge": "b"}]),
}
OWN_REMOVALS = {
    "delete": lambda db: db.a.delete_one({}),
    "unset": lambda db: db.a.update_many({}, {"$unset": {"price": 1}}),
    "null": lambda db: db.a.update_many({}, {"$set": {"price": None}}),
    "pull": lambda db: db.a.update_one({}, {"$pop": {"tags": 1}}),
    "replacement": lambda db: db.a.replace_one({"_id": 0}, {"moved": "b"}),
    "redo": delete_and_redo,
}
ANY_REMOVALS = {"drop": lambda db: db.a.drop(), "young": drop_young, "unlogged": delete_unlogged, "forgotten": delete_and_forget}


@pytest.mark.parametrize(("copy", "removal"), list(zip(itertools.cycle(COPIES), OWN_REMOVALS)))
def test_a_copy_stays_after_any_removal_by_its_author(db, copy, removal):
    choice = chosen(db, COPIES[copy])
    OWN_REMOVALS[removal](db)
    assert_withheld(db, choice)


@pytest.mark.parametrize(("copy", "removal"), list(zip(itertools.cycle(COPIES), ANY_REMOVALS)))
def test_a_copy_stays_after_a_drop_or_a_step_without_history_by_anybody(db, other, copy, removal):
    choice = chosen(db, COPIES[copy])
    ANY_REMOVALS[removal](other)
    assert_withheld(db, choice)


def cents(db):
    return db.a.find_one(1)["price"] * 100


COMPUTATIONS = {
    **COPIES,
    "added": lambda db: db.c.update_one({}, {"$set": {"new": cents(db)}}),
    "replaced": lambda db: db.c.update_one({}, {"$set": {"cents": cents(db)}}),
    "loop": lambda db: [db.c.update_many({"cents": old}, {"$set": {"cents": new}}) for old, new in [(99, 5), (5, 6), (6, cents(db))]],
    "replaced by _id": lambda db: db.c.update_many({"_id": 7}, {"$set": {"cents": cents(db)}}),
}


@pytest.mark.parametrize("computation", COMPUTATIONS)
@pytest.mark.parametrize("loss", ["delete", "unset", "overwrite"])
def test_what_was_computed_stays_if_its_source_is_gone(db, other, computation, loss):
    db.c.insert_one({"_id": 7, "cents": 99})
    choice = chosen(db, COMPUTATIONS[computation])
    if loss == "overwrite":
        other.a.update_one({"_id": 1}, {"$set": {"price": 8}})
    else:
        OWN_REMOVALS[loss](other)
    assert_withheld(db, choice)


@pytest.mark.parametrize("target", ["new", "cents"])
@pytest.mark.parametrize("changes", [[{"$set": {"price": 8}}], [{"$rename": {"price": "old"}}, {"$unset": {"old": 1}}]])
def test_a_computed_field_stays_if_anybody_destroys_a_value_of_its_document(db, other, target, changes):
    db.a.update_many({}, {"$set": {"cents": 99}})
    choice = chosen(db, lambda db: db.a.update_many({}, [{"$set": {target: {"$multiply": ["$price", 100]}}}]))
    for change in changes:
        other.a.update_one({"_id": 1}, change)
    assert (undo(db.client, 1, **choice)["outcome"], db.a.distinct(target, {target: {"$gt": 99}})) == ("part", [350])


@pytest.mark.parametrize("loss", [lambda db: db.a.delete_one({}), lambda db: db.a.drop(), lambda db: db.a.update_one({}, {"$set": {"tags": ["anonymous"]}})])
def test_a_copy_in_another_database_stays_after_another_program_has_destroyed_its_original(client, db, other, loss):
    archive = client[f"{db.name}archive"]
    choice = chosen(archive, lambda archive: archive.a.insert_many(db.a.find({}, {"_id": 0})))
    loss(other)
    assert_withheld(archive, choice)


def test_a_computed_value_stays_after_another_user_has_deleted_its_source_in_another_database(cluster, client, db):
    client.admin.command("createUser", db.name, pwd="purger", roles=["root"])
    archive = client[f"{db.name}archive"]
    choice = chosen(archive, lambda archive: archive.a.insert_one({"cents": cents(db)}))
    with cluster[0].connect(username=db.name, password="purger") as purger:
        purger[db.name].a.delete_one({"_id": 1})
    client.admin.command("dropUser", db.name)
    assert_withheld(archive, choice)


def test_a_copy_stays_if_another_author_has_deleted_its_original_first(db, other):
    taken = other.a.find_one_and_delete({})
    assert undo(db.client, [update(db, 3, {"$set": {"note": "unrelated"}})])["outcome"] == "all"
    assert_withheld(db, chosen(db, lambda db: db.a.update_one({"_id": 3}, {"$set": {"was": taken}})))


def test_a_copied_number_stays_if_another_author_overwrites_its_original(db, other):
    choice = chosen(db, lambda db: db.b.insert_many(db.a.find({}, {"price": 1})))
    other.a.update_many({}, {"$mul": {"price": 10}})
    assert_withheld(db, choice)


@pytest.mark.parametrize("target", ["new", "cents"])
def test_a_computed_value_stays_if_the_other_half_of_its_bulk_write_has_a_conflict(db, other, target):
    db.a.insert_one({"_id": 7, "cents": 99})
    halves = [UpdateOne({"_id": 7}, {"$set": {target: cents(db)}}), UpdateOne({"_id": 1}, {"$set": {"price": 8}})]
    choice = chosen(db, lambda db: db.a.bulk_write(halves))
    other.a.update_one({"_id": 1}, {"$set": {"price": 9}})
    assert ([each["reason"] for each in undo(db.client, 1, **choice)["conflicts"]], db.a.distinct(target)) == (["laterWrite", "withheld"], [350])


def test_a_computed_value_stays_if_its_source_meets_a_conflict_during_a_large_undo(db, other):
    db.b.insert_many({"_id": n} for n in range(10_000))
    db.c.insert_one({"_id": 0, "price": 7.5})
    move = [(db.a, {"$set": {"price": 750}}), (db.c, {"$unset": {"price": 1}})]
    choice = chosen(db, lambda db: [db.b.delete_many({}), *(own.update_one({"_id": 0}, change) for own, change in move)])
    with other.client.start_session() as blocker, ThreadPoolExecutor() as pool:
        blocker.start_transaction()
        other.c.update_one({}, {"$set": {"price": 9}}, session=blocker)
        running = pool.submit(undo, db.client, 1, atomic=False, **choice)
        until(db.b.find_one, "the first write")
        blocker.commit_transaction()
    assert ([each["reason"] for each in running.result()["conflicts"]], db.a.find_one(0)["price"]) == (["laterWrite", "withheld"], 750)


def test_a_computed_value_stays_if_the_chosen_overwrite_of_its_source_cannot_come_back(db, other):
    db.c.insert_one({"_id": 7, "cents": 99})
    choice = chosen(db, lambda db: (COMPUTATIONS["replaced"](db), db.a.update_one({"_id": 1}, {"$set": {"price": 8}})))
    other.a.update_one({"_id": 1}, {"$set": {"price": 9}})
    assert ([each["reason"] for each in undo(db.client, 1, **choice)["conflicts"]], db.c.distinct("cents")) == (["laterWrite", "withheld"], [350])


def test_the_operand_of_an_update_of_many_stays_if_anybody_has_deleted_it(db, other):
    db.b.insert_many({"_id": n, "tag": "old"} for n in range(9))
    choice = chosen(db, lambda db: db.b.update_many({}, {"$set": {"tag": "t2"}}))
    other.a.delete_one({"_id": 2})
    assert_withheld(db, choice)


@pytest.mark.parametrize("mistake", ["update", "delete"])
def test_an_ordinary_mistake_is_undone_while_the_application_writes_and_deletes(db, other, mistake):
    db.b.insert_many({"_id": n, "total": 10 + n, "state": "open"} for n in range(9))
    mistakes = {
        "update": lambda db: db.b.update_many({}, {"$set": {"total": 5, "note": "wrong"}}),
        "delete": lambda db: db.b.delete_many({"_id": {"$gt": 3}}),
    }
    choice = chosen(db, mistakes[mistake])
    other.b.update_one({"_id": 2}, {"$set": {"state": "paid"}})
    other.a.update_many({}, {"$mul": {"price": 2}})
    other.a.update_many({}, {"$unset": {"tags": 1}})
    other.a.delete_many({})
    assert undo(db.client, 1, **choice)["outcome"] == "all"
    assert contents(db)["b"] == [{"_id": n, "total": 10 + n, "state": "paid" if n == 2 else "open"} for n in range(9)]


def test_an_import_stays_if_its_originals_are_gone(cluster, db, other, tmp_path):
    file = tmp_path / "a.jsonl"
    psdb(cluster[0], "export", db.a.full_name, "--file", file).check_returncode()
    choice = chosen(db, lambda db: psdb(cluster[0], "import", db.b.full_name, "--file", file).check_returncode())
    other.a.delete_many({})
    assert_withheld(db, choice)


@pytest.mark.parametrize("loss", ["delete", "overwrite"])
def test_an_insert_stays_if_anybody_has_destroyed_data_of_its_database_just_before(db, other, loss):
    old = other.a.find_one_and_delete({"_id": 1}) if loss == "delete" else other.a.find_one_and_update({"_id": 1}, {"$set": {"price": 77}})
    assert_withheld(db, chosen(db, lambda db: db.b.insert_one({"cents": old["price"] * 100})))


def test_an_update_of_many_that_singles_a_document_out_is_a_later_write(db, other):
    choice = chosen(db, lambda db: db.a.update_many({}, {"$set": {"active": False}}))
    assert other.a.update_many({"tags": "t1"}, {"$set": {"active": False}}).modified_count == 0
    assert [each["id"] for each in undo(db.client, 1, **choice)["conflicts"]] == db.a.distinct("_id", {"active": False}) == [1]


def test_a_delete_that_has_found_nothing_is_a_later_write(db, other):
    choice = chosen(db, lambda db: db.a.delete_many({}))
    with db.a.watch() as stream:
        assert (other.a.delete_one({"_id": 1}).deleted_count, other.a.find_one_and_delete({"_id": 2})) == (0, None)
        db.a.insert_one({"_id": 9})
        assert next(stream)["documentKey"] == {"_id": 9}
    for _ in range(2):
        assert ([each["id"] for each in undo(db.client, 1, **choice)["conflicts"]], sorted(db.a.distinct("_id"))) == ([1, 2], [0, 3, 9])
    assert (undo(db.client, 1, force=True, **choice)["outcome"], db.a.count_documents({})) == ("all", 5)


@pytest.mark.parametrize("shards", [1, 4])
def test_a_delete_that_has_found_nothing_is_a_later_write_under_a_collation(db, other, shards):
    db.create_collection("b", collation={"locale": "en", "strength": 2})
    db.client.admin.command("psdbReshard", db.b.full_name, shards=shards)
    db.b.insert_many([{"_id": "ada"}, {"_id": "bo"}])
    choice = chosen(db, lambda db: db.b.delete_many({}))
    assert other.b.delete_one({"_id": "ada"}).deleted_count == 0
    assert (undo(db.client, 1, **choice)["outcome"], db.b.distinct("_id")) == ("part", ["bo"])


@pytest.mark.parametrize("stage", [{"$unset": "price"}, {"$set": {"price": "$$REMOVE"}}, {"$project": {"tags": 1, "active": 1}}])
def test_a_pipeline_that_unsets_an_absent_field_is_a_later_write(db, other, stage):
    choice = chosen(db, lambda db: db.a.update_many({}, {"$unset": {"price": 1}}))
    assert other.a.update_one({"_id": 1}, [stage]).modified_count == 0
    assert (undo(db.client, 1, **choice)["outcome"], db.a.distinct("price")) == ("part", [2.5, 4.5, 5.5])


def test_a_pipeline_that_sets_a_nested_field_again_is_a_later_write(db, other):
    db.a.update_many({}, {"$set": {"pay.state": "open"}})
    choice = chosen(db, lambda db: db.a.update_many({}, {"$set": {"pay.state": "paid"}}))
    update(other, 1, [{"$set": {"pay.state": "paid", "pay.at": 77}}])
    assert (undo(db.client, 1, **choice)["outcome"], db.a.distinct("_id", {"pay.state": "paid"})) == ("part", [1])


@contextlib.contextmanager
def unlogged_elsewhere(db):
    """A collection of another database. It is dropped, because it would concern the undos of all later tests."""
    elsewhere = db.client[f"{db.name}elsewhere"]
    elsewhere.create_collection("a", psdbChangeLog=False)
    try:
        yield elsewhere.a
    finally:
        elsewhere.a.drop()


@pytest.mark.parametrize("is_copy_logged", [False, True])
def test_a_transaction_is_not_undone_by_the_half_that_has_a_log(db, is_copy_logged):
    def move(session):
        source, target = (unlogged, db.a) if is_copy_logged else (db.a, unlogged)
        target.insert_one(source.find_one_and_delete({}, session=session) | {"_id": "moved"}, session=session)

    with unlogged_elsewhere(db) as unlogged, db.client.start_session() as session:
        unlogged.insert_one({"price": 9.5})
        choice = chosen(db, lambda db: session.with_transaction(move))
        with pytest.raises(OperationFailure, match=unlogged.full_name):
            undo(db.client, 1, **choice)
    with pytest.raises(OperationFailure, match=unlogged.full_name):
        undo(db.client, 1, **choice)
    assert undo(db.client, 1, partial=True, **choice)["outcome"] != "all"
    assert db.a.count_documents({}) == 4 + is_copy_logged


def test_a_copy_stays_if_its_original_had_no_log_in_another_database(db):
    with unlogged_elsewhere(db) as unlogged:
        unlogged.insert_one({"price": 9.5})
        choice = chosen(db, lambda db: db.b.insert_many(unlogged.find()))
        unlogged.delete_many({})
        assert_withheld(db, choice)


def test_a_delete_with_a_condition_that_has_found_nothing_is_no_later_write(db, other):
    choice = chosen(db, lambda db: db.a.delete_many({}))
    assert other.a.delete_one({"_id": 1, "status": "expired"}).deleted_count == 0
    assert (undo(db.client, 1, **choice)["outcome"], db.a.count_documents({})) == ("all", 4)


def test_a_delete_that_is_undone_withholds_nothing_after_another_author_has_written_there(db, other):
    assert undo(db.client, 1, **chosen(db, lambda db: db.a.delete_many({})))["outcome"] == "all"
    other.a.update_many({}, {"$set": {"seen": 1}})
    assert undo(db.client, 1, **chosen(db, lambda db: db.b.insert_one({"unrelated": "text"})))["outcome"] == "all"


def test_a_copy_stays_if_its_value_has_passed_through_another_field_of_the_original(db, other):
    def move(db):
        db.a.update_one({"_id": 1}, [{"$set": {"staged": "$price"}}])
        other.a.update_one({"_id": 1}, {"$unset": {"price": 1}})
        db.a.update_one({"_id": 2}, {"$set": {"kept": db.a.find_one(1)["staged"]}})
        db.a.update_one({"_id": 1}, {"$unset": {"staged": 1}})

    application = db.client.options.pool_options.appname or ""
    assert undo(db.client, 1, application=application, **chosen(db, move))["withheld"]
    assert db.a.distinct("kept") == [3.5]


def test_writes_that_change_nothing_stay_if_they_arrive_during_the_undo(db, other):
    db.b.insert_one({"_id": 0, "price": 2})
    db.c.insert_many({"_id": n, "price": 2} for n in range(4))
    choice = chosen(db, lambda db: [*(db[name].update_many({name: None}, {"$set": {"price": 9}}) for name in "abc"), db.c.delete_one({"_id": 3})])
    with other.client.start_session() as blocker, ThreadPoolExecutor() as pool:
        # The undo has written to the first collection, and waits for the second.
        blocker.start_transaction()
        other.b.update_one({}, {"$set": {"held": True}}, session=blocker)
        running = pool.submit(undo, db.client, 1, atomic=False, **choice)
        until(lambda: db.a.find_one({"price": 2.5}), "the first write")
        other.c.update_one({"_id": 1}, {"$set": {"price": 9}})
        other.c.delete_one({"_id": 3})
        blocker.abort_transaction()
    for reply in (running.result(), undo(db.client, 1, **choice)):
        assert ({each["id"] for each in reply["conflicts"]}, [each["price"] for each in contents(db)["c"]]) == ({1, 3}, [2, 9, 2])


def test_a_copy_stays_if_its_original_was_deleted_first_and_in_another_database(client, db):
    taken, archive = db.a.find_one_and_delete({}), client[f"{db.name}archive"]
    assert_withheld(archive, chosen(archive, lambda archive: archive.a.insert_one({"was": taken})))


@pytest.mark.parametrize("earlier", [None, 0, 99])
def test_a_computed_field_stays_whatever_it_has_replaced(db, earlier):
    db.a.update_many({}, {"$set": {"cents": earlier}})
    choice = chosen(db, lambda db: db.a.update_many({}, [{"$set": {"cents": {"$multiply": ["$price", 100]}}}]))
    db.a.update_many({}, {"$unset": {"price": 1}})
    assert_withheld(db, choice)


@pytest.mark.parametrize("blank", [None, "", 0])
def test_a_value_that_has_filled_a_blank_stays_if_its_source_is_deleted(db, blank):
    db.b.insert_one({"_id": 1, "cents": blank})
    choice = chosen(db, lambda db: db.b.update_one({}, {"$set": {"cents": db.a.find_one(1)["price"] * 100}}))
    db.a.delete_many({})
    assert_withheld(db, choice)


def test_a_copy_stays_if_its_original_is_overwritten(db):
    archive = chosen(db, COPIES["same ids"])
    db.a.update_many({}, {"$set": {"tags": ["anonymous"]}})
    assert_withheld(db, archive)
    backup = chosen(db, lambda db: db.a.update_many({}, [{"$set": {"old": "$price"}}]))
    db.a.update_one({"_id": 1}, {"$set": {"price": 99}})
    assert (undo(db.client, 1, **backup)["outcome"], db.a.distinct("old")) == ("part", [3.5])


def test_a_transaction_with_a_withheld_half_of_a_moved_amount_says_so(db):
    def transfer(db):
        with db.client.start_session() as session, session.start_transaction():
            db.a.update_one({"_id": 0}, {"$inc": {"price": -2, "tax": 2}}, session=session)

    choice = chosen(db, transfer)
    db.a.delete_one({"_id": 3})
    assert_withheld(db, choice)


def test_a_computed_flag_stays_if_another_author_has_unset_a_field_of_its_document(db, other):
    choice = chosen(db, lambda db: db.a.update_many({}, [{"$set": {"closed": {"$not": "$active"}}}]))
    other.a.update_one({"_id": 1}, {"$unset": {"active": 1}})
    assert (undo(db.client, 1, **choice)["outcome"], db.a.distinct("_id", {"closed": False})) == ("part", [1])


def test_removals_that_cannot_be_the_other_half_withhold_nothing(db, other):
    choice = chosen(db, lambda db: (COPIES["new ids"](db), db.a.update_many({}, {"$set": {"wrong": "yes"}})))
    db.b.delete_one({})
    undo(db.client, 1, **chosen(db, lambda db: db.a.delete_one({"_id": 0})))
    db.a.update_one({"_id": 1}, {"$rename": {"tags": "labels"}})
    db.scratch.insert_one({})
    other.scratch.drop()
    other.a.insert_one({"_id": "session"})
    other.a.delete_one({"_id": "session"})
    other.a.update_one({"_id": 2}, {"$set": {"note": "new"}})
    assert (undo(db.client, 1, **choice)["outcome"], db.a.distinct("wrong"), db.b.count_documents({})) == ("all", [], 0)


def test_old_values_come_back_beside_a_delete_by_another_author(db, other):
    choice = chosen(db, lambda db: db.a.update_many({}, {"$set": {"price": "wrong"}}))
    other.a.delete_one({"_id": 0})
    assert (undo(db.client, 1, **choice)["withheld"], db.a.distinct("price")) == (0, [3.5, 4.5, 5.5])


def test_a_second_run_withholds_the_same_blank_values(db, other):
    def move(db):
        db.a.update_one({"_id": 1}, [{"$set": {"kept": "$note", "note": "$none"}}])
        db.a.update_one({"_id": 1}, [{"$set": {"labels": ["$price"], "price": None}}])

    db.a.update_one({"_id": 1}, {"$set": {"note": None}})
    choice = chosen(db, move)
    other.a.delete_one({"_id": 2})
    undo(db.client, 1, **choice)
    once = db.a.find_one(1)
    undo(db.client, 1, **choice)
    assert db.a.find_one(1) == once and once["price"] == 3.5


def test_an_unset_that_force_takes_back_withholds_nothing(db, other):
    choice = chosen(db, lambda db: db.a.update_one({"_id": 1}, {"$set": {"price": 7.5, "note": None}}))
    other.a.update_one({"_id": 1}, {"$unset": {"price": 1}})
    assert (undo(db.client, 1, force=True, **choice)["outcome"], db.a.find_one(1, {"price": 1, "note": 1})) == ("all", {"_id": 1, "price": 3.5})


def test_a_second_run_leaves_the_fields_that_the_first_has_found_at_their_old_values(db, other):
    def replace(db):
        db.a.delete_one({"_id": 1})
        other.a.insert_one({"_id": 1, "x": "new", "y": "newer"})
        db.a.update_one({"_id": 1}, [{"$set": {"y": "$x"}}, {"$unset": "x"}])

    before, choice = contents(db), chosen(db, replace)
    for _ in range(2):
        assert (undo(db.client, 1, force=True, application=application(db.client), **choice)["outcome"], contents(db)) == ("all", before)


def test_a_move_that_was_undone_step_by_step_withholds_nothing(db):
    before, updates = contents(db), [{"$push": {"tags": "new"}}, [{"$set": {"cost": "$price"}}], {"$unset": {"price": 1}}]
    choices = [chosen(db, lambda db, key=key, update=update: db.a.update_one({"_id": key}, update)) for key, update in zip([0, 1, 1], updates)]
    assert ([undo(db.client, 1, **choice)["outcome"] for choice in reversed(choices)], contents(db)) == (["all"] * 3, before)


def update(db, key, change, name="a"):
    """The id of a statement that updates one document."""
    db[name].update_one({"_id": key}, change, upsert=True)
    return last(db[name], key)


@pytest.mark.parametrize("added", ["more", "t1"])
def test_a_copy_stays_if_its_original_has_grown_before_it_was_overwritten(db, other, added):
    copy = update(db, 1, [{"$set": {"saved": "$tags"}}])
    update(other, 1, {"$push": {"tags": added}})
    update(other, 1, {"$set": {"tags": ["reset"]}})
    assert (undo(db.client, [copy])["outcome"], db.a.find_one(1)["saved"]) == ("nothing", ["t1"])


@pytest.mark.parametrize("value", [3.5, 350], ids=["copied", "computed"])
def test_a_source_is_missing_again_after_the_undo_of_its_return(db, other, value):
    copy = update(db, 1, {"$set": {"kept": value}}, "b")
    update(other, 1, {"$unset": {"price": 1}})
    assert_withheld(db, chosen(db, lambda db: update(db, 1, {"$set": {"price": 3.5}})))
    assert (undo(db.client, [copy])["outcome"], db.b.distinct("kept")) == ("nothing", [value])


@pytest.mark.parametrize("values", [[3.5], [3.5, 4.5]])
def test_an_equal_value_in_another_field_does_not_replace_a_missing_source(db, other, values):
    computed = update(db, 1, {"$set": {"cents": 350}}, "b")
    update(db, 1, {"$unset": {"price": 1}})
    for value in values:
        update(other, 1, {"$set": {"rating": value}})
    assert (undo(db.client, [computed])["outcome"], db.b.distinct("cents")) == ("nothing", [350])


@pytest.mark.parametrize("value", [3.5, 350], ids=["copied", "computed"])
def test_a_move_there_and_back_is_undone_at_neither_end(db, other, value):
    there = update(db, 1, {"$set": {"kept": value}}, "b")
    update(db, 1, {"$unset": {"price": 1}})
    back = update(other, 1, {"$set": {"price": 3.5}})
    assert [undo(db.client, [statement])["outcome"] for statement in (there, back)] == ["nothing", "nothing"]
    assert (db.b.distinct("kept"), db.a.find_one(1)["price"]) == ([value], 3.5)


@pytest.mark.parametrize(("name", "value", "by_undo"), [("b", 3.5, False), ("a", 3.5, False), ("b", 3.5, True), ("a", 3.5, True), ("b", 350, True)])
def test_the_undo_of_an_undo_keeps_a_value_whose_copy_is_gone(db, other, name, value, by_undo):
    copy = update(db, 1, {"$set": {"kept": value}}, name)
    restored = undo(db.client, [update(db, 1, {"$unset": {"price": 1}})])["undo"]
    assert undo(db.client, [copy])["outcome"] == "all" if by_undo else update(other, 1, {"$unset": {"kept": 1}}, name)
    assert (undo(db.client, [restored])["outcome"], db.a.find_one(1)["price"]) == ("nothing", 3.5)


def test_the_undo_of_an_undo_keeps_a_collection_whose_copy_is_gone(db):
    before, copy, drop = contents(db), chosen(db, lambda db: db.a.aggregate([{"$out": "b"}])), chosen(db, lambda db: db.a.drop())
    restored = undo(db.client, 1, **drop)["undo"]
    assert [undo(db.client, 1, **copy)["outcome"], undo(db.client, [restored])["outcome"]] == ["all", "nothing"]
    assert contents(db) == before


@pytest.mark.parametrize("write", [{"$set": {"iban": "DE89"}}, {"$push": {"iban": "DE89"}}])
@pytest.mark.parametrize("loss", [{"$unset": {"iban": 1}}, {"$set": {"iban": "redacted"}}])
def test_a_value_from_between_two_chosen_statements_is_an_original(db, other, write, loss):
    def migrate(db):
        db.a.update_many({}, {"$set": {"version": 2}})
        update(other, 1, write)
        db.a.update_many({}, [{"$set": {"account": "$iban"}}])

    choice = chosen(db, migrate)
    update(other, 1, loss)
    assert undo(db.client, 1, application=application(db.client), **choice)["withheld"] and "DE89" in str(contents(db))


def test_the_return_of_one_of_two_equal_values_leaves_the_other_missing(db):
    update(db, 1, {"$set": {"rating": 3.5}})
    computed, first = update(db, 1, {"$set": {"cents": 350}}, "b"), update(db, 1, {"$unset": {"rating": 1}})
    update(db, 1, {"$unset": {"price": 1}})
    assert [undo(db.client, [statement])["outcome"] for statement in (first, computed)] == ["all", "nothing"]


def test_many_copies_of_a_text_stay_if_its_original_is_overwritten(db, other):
    choice = chosen(db, lambda db: db.b.insert_many({"tag": "t1"} for _ in range(5)))
    update(other, 1, {"$set": {"tags": ["redacted"]}})
    assert_withheld(db, choice)


def test_a_renamed_flag_stays_if_it_cannot_return(db, other):
    renamed = update(db, 1, {"$rename": {"active": "enabled"}, "$set": {"schema": 2}})
    update(other, 1, {"$set": {"active": False}})
    assert undo(db.client, [renamed])["outcome"] != "all" and db.a.find_one(1)["enabled"] is True


@pytest.mark.parametrize(
    ("parent", "loss"),
    [
        ("o", {"$set": {"o.price": 9}}),
        ("o", {"$unset": {"o": 1}}),
        ("o" * 100, {"$unset": {f"{'o' * 100}.price": 1}}),
        ("items.0", {"$unset": {"items.0.price": 1}}),
    ],
    ids=["overwritten", "parent", "long path", "array"],
)
def test_a_staged_value_does_not_hide_the_loss_of_its_original(client, db, other, parent, loss):
    db.a.update_one({"_id": 1}, {"$set": {"items": [{}]}})
    db.a.update_one({"_id": 1}, {"$set": {f"{parent}.price": 7.25}})
    statements = [update(db, 1, {"$set": {f"{parent}.staged": 7.25}})]
    update(other, 1, loss)
    statements.append(update(db, 2, {"$set": {"kept": 7.25}}))
    if db.a.find_one({f"{parent}.staged": 7.25}):
        statements.append(update(db, 1, {"$unset": {f"{parent}.staged": 1}}))
    undo(client, statements)
    assert "7.25" in str(contents(db))


def test_a_second_run_changes_nothing_after_a_write_to_another_field(db, other):
    def replace(db):
        db.a.delete_one({"_id": 1})
        other.a.insert_one({"_id": 1, "x": "new", "y": "newer"})
        db.a.update_one({"_id": 1}, [{"$set": {"y": "$x"}}, {"$unset": "x"}])

    options = {"force": True, "application": application(db.client), **chosen(db, replace)}
    undo(db.client, 1, **options)
    update(other, 1, {"$inc": {"price": 1}})
    before = contents(db)
    assert (undo(db.client, 1, **options)["outcome"], contents(db)) == ("all", before)


def test_a_second_run_withholds_no_field_that_the_first_found_with_its_old_value(db, other):
    statements = [update(db, 1, {"$set": {"price": 8}})]
    db.a.delete_one({"_id": 1})
    statements.append(last(db.a, 1))
    db.a.delete_one({"_id": 2})
    other.a.insert_one({"_id": 1, "price": 3.5})
    assert [undo(db.client, statements, force=True)["outcome"] for _ in range(2)] == ["all", "all"]


def test_a_merge_into_a_restored_collection_can_be_undone(db, other):
    def drop_twice(db):
        db.a.drop()
        db.a.insert_one({"_id": 6})
        update(other, 6, {"$set": {"note": "later"}})
        db.a.drop()
        db.a.insert_one({"_id": 0})
        db.a.delete_one({"_id": 0})

    reply = undo(db.client, 1, merge=True, application=application(db.client), **chosen(db, drop_twice))
    assert db.a.distinct("_id") == [0, 1, 2, 3, 6]
    assert (undo(db.client, [reply["undo"]])["outcome"], contents(db)) == ("all", {})


def test_a_deleted_document_comes_back_without_a_flag_that_the_statements_had_added(db, other):
    before, statements = db.a.find_one(1), [update(db, 1, {"$set": {"flag": None}})]
    db.a.delete_one({"_id": 1})
    statements.append(last(db.a, 1))
    other.a.delete_one({"_id": 2})
    assert (undo(db.client, statements)["outcome"], db.a.find_one(1)) == ("all", before)


def test_the_undo_of_a_later_copy_withholds_nothing(db, other):
    before, steps = contents(db), [lambda db: db.a.update_one({"_id": 0}, {"$push": {"notes": "new"}})]
    steps += [lambda db: db.a.insert_one(db.a.find_one(0) | {"_id": 9}), lambda db: db.a.delete_one({"_id": 0})]
    choices = [chosen(db, step) for step in steps]
    assert ([undo(db.client, 1, **choice)["outcome"] for choice in reversed(choices)], contents(db)) == (["all"] * 3, before)


def test_a_copy_that_was_undone_between_the_statements_withholds_nothing(db, other):
    db.b.insert_one({"_id": 1})
    before, statements = contents(db), [update(db, 0, {"$inc": {"price": 100}})]
    assert undo(db.client, [update(other, 1, {"$set": {"price": 102.5}}, "b")])["outcome"] == "all"
    statements.append(update(db, 1, {"$inc": {"price": 200}}))
    assert (undo(db.client, statements)["outcome"], contents(db)) == ("all", before)


def test_a_copy_in_the_same_document_stays_if_its_original_was_overwritten_first(db):
    update(db, 1, {"$set": {"tags": ["new"]}})
    assert undo(db.client, [update(db, 1, {"$set": {"previous": "t1"}})])["outcome"] == "nothing"


def test_a_field_that_was_set_back_is_no_copy(db):
    statements = [update(db, 1, {"$set": {"status": status}}) for status in ("open", "closed", "open")]
    assert (undo(db.client, statements[2:])["outcome"], db.a.find_one(1)["status"]) == ("all", "closed")


@pytest.mark.parametrize("loss", [{"$unset": {"tags": 1}}, {"$set": {"tags": ["redacted"]}}])
def test_a_copy_stays_if_its_original_is_lost_before_the_commit(db, other, loss):
    db.create_collection("b")
    with db.client.start_session() as session, session.start_transaction():
        db.b.insert_one(db.a.find_one(1, session=session), session=session)
        update(other, 1, loss)
    assert undo(db.client, [last(db.b, 1)])["outcome"] == "nothing"


def test_a_copy_stays_if_it_has_more_values_than_the_search_remembers(db, other):
    choice = chosen(db, lambda db: db.b.insert_many([{"texts": [f"v{n}" for n in range(200_000)]}, {"tag": "t1"}]))
    update(other, 1, {"$set": {"tags": ["redacted"]}})
    assert undo(db.client, 1, **choice)["outcome"] == "nothing"


def test_a_copy_stays_if_a_forced_undo_has_overwritten_its_original(db, other):
    mistake = update(db, 1, {"$set": {"tags": ["wrong"]}})
    update(other, 1, {"$set": {"tags": ["corrected"]}})
    saved = update(db, 1, {"$set": {"tags": ["corrected"]}}, "b")
    assert [undo(db.client, [mistake], force=True)["overwritten"], undo(db.client, [saved])["outcome"]] == [1, "nothing"]


def test_an_undo_that_is_chosen_with_another_statement_keeps_a_value_whose_copy_is_gone(db, other):
    copy = update(db, 1, {"$set": {"kept": 3.5}}, "b")
    restored = undo(db.client, [update(other, 1, {"$unset": {"price": 1}})])["undo"]
    assert undo(db.client, [copy])["outcome"] == "all"
    assert undo(db.client, [restored, update(db, 2, {"$inc": {"price": 10}})])["withheld"] and db.a.find_one(1)["price"] == 3.5


def test_a_new_flag_does_not_hide_the_loss_of_another(db, other):
    copy = update(db, 2, {"$set": {"consent": True}})
    update(other, 1, {"$unset": {"active": 1}, "$set": {"migrated": True}})
    assert undo(db.client, [copy])["outcome"] == "nothing"


def test_many_copies_of_a_text_stay_if_the_statements_have_also_marked_its_original(db, other):
    choice = chosen(db, lambda db: (db.b.insert_many({"tag": "t1"} for _ in range(5)), update(db, 1, {"$set": {"copied": True}})))
    update(other, 1, {"$set": {"tags": ["redacted"]}})
    assert undo(db.client, 1, **choice)["withheld"] and db.b.count_documents({}) == 5


def test_the_copy_of_a_number_stays_if_its_author_has_just_overwritten_it(db):
    update(db, 1, {"$set": {"price": 99.5}})
    assert undo(db.client, [update(db, 1, {"$set": {"was": 3.5}}, "b")])["outcome"] == "nothing"


def test_an_original_that_the_statements_have_inserted_again_is_still_one(db, other):
    def reload(db):
        old = db.a.find_one(1)
        db.b.insert_one({"price": old["price"]})
        db.a.delete_one({"_id": 1})
        db.a.insert_one(old | {"schema": 2})

    choice = chosen(db, reload)
    update(other, 1, {"$unset": {"price": 1}})
    assert undo(db.client, 1, **choice)["withheld"] and db.b.distinct("price") == [3.5]


def test_an_element_that_has_moved_within_its_array_stays(db):
    update(db, 1, {"$set": {"tags.0": "new"}})
    assert undo(db.client, [update(db, 1, {"$push": {"tags": {"former": "t1"}}})])["outcome"] == "nothing"


def test_a_source_counts_although_it_equals_an_earlier_chosen_value(db, other):
    statements = [update(db, 1, {"$set": {"cents": 500}}, "b")]
    update(other, 2, {"$set": {"cost": 500}})
    statements.append(update(db, 2, {"$set": {"cents": 50_000}}, "b"))
    update(other, 2, {"$unset": {"cost": 1}})
    assert undo(db.client, statements)["outcome"] == "nothing"


@pytest.mark.parametrize(("price", "loss"), [(12.5, "$unset"), ([12.5, 7.25], "$unset"), (12.5, "$set")])
def test_an_unset_in_the_elements_of_an_array_counts_beside_a_set(db, other, price, loss):
    update(other, 1, {"$set": {"items": [{"sku": "A", "price": price}]}})
    computed, change = update(db, 1, {"$set": {"cents": 1250}}, "b"), {"$set": {"items.$[].schema": 2}}
    change.setdefault(loss, {})["items.$[].price"] = 0
    update(other, 1, change)
    assert undo(db.client, [computed])["outcome"] == "nothing"


def test_copies_stay_if_the_documents_of_their_dropped_source_expire(db):
    db.a.create_index("at", expireAfterSeconds=3600)
    choice = chosen(db, lambda db: (db.b.insert_many(db.a.find()), db.a.drop()))
    for _ in range(2):
        assert (undo(db.client, 1, **choice)["outcome"], db.a.count_documents({}), db.b.count_documents({})) == ("part", 4, 4)


def test_a_drop_counts_although_the_statements_have_created_the_collection(db, other):
    def deploy(db):
        db.inbox.create_index("k")
        other.inbox.insert_one({"order": "two pianos"})
        db.b.insert_many(db.inbox.find())

    choice = chosen(db, deploy)
    other.inbox.drop()
    assert undo(db.client, 1, application=application(db.client), partial=True, **choice)["withheld"] and db.b.distinct("order") == ["two pianos"]


def test_a_copy_stays_if_the_earlier_delete_of_its_original_is_forgotten(db, other):
    db.b.insert_one(db.a.find_one_and_delete({"_id": 1}))
    history(other.a, forget=True)
    assert undo(db.client, [last(db.b, 1)])["outcome"] == "nothing"


def test_the_second_half_of_an_exchange_of_small_numbers_stays(db):
    db.b.insert_many({"_id": n, "seat": 7 + n} for n in range(2))
    statements = [update(db, key, {"$set": {"seat": seat}}, "b") for key, seat in ((0, 8), (1, 7))]
    assert undo(db.client, statements[1:])["outcome"] == "nothing"


def test_what_a_pipeline_has_computed_from_a_copy_stays(db, other):
    def move(db):
        update(db, 1, {"$set": {"staged.price": 4.5}})
        update(db, 2, {"$set": {"price": 8}})
        db.a.update_many({"staged": {"$exists": True}}, [{"$set": {"cents": {"$multiply": ["$staged.price", 100]}}}])
        update(db, 1, {"$unset": {"staged.price": 1}})

    choice = chosen(db, move)
    update(other, 2, {"$set": {"price": 9}})
    assert undo(db.client, 1, **choice)["withheld"] and db.a.distinct("cents") == [450]


def test_an_exchange_of_numbers_is_not_undone_by_half(db, other):
    choice = chosen(db, lambda db: db.a.bulk_write([UpdateOne({"_id": key}, {"$set": {"price": price}, "$inc": {"version": 1}}) for key, price in ((0, 3.5), (1, 2.5))]))
    update(other, 1, {"$set": {"price": 9}})
    assert undo(db.client, 1, **choice)["withheld"] and db.a.find_one(0)["price"] == 3.5


@pytest.mark.parametrize(("earlier", "copy"), [(False, "$active"), (None, {"admin": "$active"}), ([], [1, 0, 1])])
def test_copied_flags_stay_if_their_source_is_unset(db, earlier, copy):
    db.a.update_many({}, {"$set": {"flags": earlier}})
    choice = chosen(db, lambda db: db.a.update_many({}, [{"$set": {"flags": copy}}]))
    db.a.update_many({}, {"$unset": {"active": 1}})
    assert_withheld(db, choice)


def test_a_copy_stays_while_its_author_has_an_open_transaction(db):
    choice = chosen(db, COPIES["same ids"])
    with db.client.start_session() as session, session.start_transaction():
        db.a.delete_many({}, session=session)
        assert undo(db.client, 1, **choice)["outcome"] == "nothing"
    assert db.b.count_documents({}) == 4


def test_the_operand_of_an_update_of_many_stays_if_its_author_has_overwritten_it(db):
    db.b.insert_many({"_id": n, "tag": "old"} for n in range(9))
    choice = chosen(db, lambda db: db.b.update_many({}, {"$set": {"tag": "t2"}}))
    update(db, 2, {"$set": {"tags": ["redacted"]}})
    assert_withheld(db, choice)


@pytest.mark.parametrize("loss", [{"$unset": {"tags": 1}}, {"$set": {"tags": ["masked"]}}])
def test_a_copy_stays_if_another_author_has_destroyed_its_original_first(db, other, loss):
    taken = other.a.find_one_and_update({"_id": 1}, loss)
    assert_withheld(db, chosen(db, lambda db: db.b.insert_one({"tags": taken["tags"]})))


def test_a_reloaded_collection_stays_if_another_author_has_dropped_the_original(db, other):
    documents = list(db.a.find())
    drop_young(other)
    assert_withheld(db, chosen(db, lambda db: db.a.insert_many(documents)))


@pytest.mark.parametrize("names", [{"price": 3.5}, {"_id": {"$in": [1, 9]}}, {"$or": [{"_id": 1}, {"_id": 9}]}, {"$and": [{"price": {"$in": [3.5]}}, {"tags": "t1"}]}])
def test_an_update_of_many_that_names_its_documents_is_a_later_write(db, other, names):
    db.a.create_index("price", unique=True)
    choice = chosen(db, lambda db: db.a.update_many({}, {"$set": {"active": False}}))
    assert other.a.update_many(names, {"$set": {"active": False}}).modified_count == 0
    assert (undo(db.client, 1, **choice)["outcome"], db.a.distinct("_id", {"active": False})) == ("part", [1])


def test_a_move_and_a_delete_that_are_undone_together_withhold_nothing(db):
    before, first = contents(db), update(db, 1, {"$set": {"note": "new"}})
    choice = chosen(db, lambda db: (update(db, 1, {"$rename": {"note": "old.note", "price": "cost"}}), db.a.delete_one({"_id": 1})))
    assert ([undo(db.client, 1, **choice)["outcome"], undo(db.client, [first])["outcome"]], contents(db)) == (["all"] * 2, before)


def test_what_an_undone_transaction_has_written_and_deleted_is_not_missing(db):
    with db.client.start_session() as session, session.start_transaction():
        db.a.update_one({"_id": 1}, {"$set": {"note": "interim"}}, session=session)
        db.a.delete_one({"_id": 1}, session=session)
    assert undo(db.client, [last(db.a, 1)])["outcome"] == "all"
    assert undo(db.client, [update(db, 2, {"$set": {"note": "unrelated"}})])["outcome"] == "all"


def test_a_small_number_beside_a_counter_is_a_copy(db):
    for change in ({"$set": {"price": 49, "version": 7}}, {"$set": {"price": 25}}):
        update(db, 1, change)
    undo(db.client, [update(db, 1, {"$set": {"regular": 49}, "$inc": {"version": 1}})])
    assert db.a.find_one(1)["regular"] == 49


@pytest.mark.parametrize("operator", ["$inc", "$set"])
@pytest.mark.parametrize(("balance", "amount"), [(100, 4711), (100.1, 4711.2), (Decimal128("100.10"), Decimal128("4711.20"))])
def test_an_amount_that_update_many_has_taken_from_a_deleted_document_stays(db, operator, balance, amount):
    db.accounts.insert_many({"balance": balance} for _ in range(5))
    db.closed.insert_one({"balance": amount})
    db.closed.delete_many({})
    assert_withheld(db, chosen(db, lambda db: db.accounts.update_many({}, {operator: {"balance": amount}})))


@pytest.mark.parametrize("operator", ["$inc", "$set", "$mul"])
@pytest.mark.parametrize("source", ["rates", "a"])
def test_a_computed_operand_stays_if_its_author_has_since_deleted_a_document(db, operator, source):
    db[source].insert_one({"percent": 19, "price": 5})
    choice = chosen(db, lambda db: db.a.update_many({}, {operator: {"price": 1.19}}))
    db[source].delete_one({"percent": 19})
    assert undo(db.client, 1, **choice)["withheld"] == 4


@pytest.mark.parametrize(
    ("banned", "kept"),
    [({"status": "banned"}, [0]), ({"$and": [{"seen.x": None}, {"$or": [{"status": "banned"}]}]}, [0, 1]), ({"$expr": {"$eq": ["$status", "banned"]}}, [0, 1])],
)
def test_a_mark_stays_if_its_author_has_overwritten_what_the_filter_has_read(db, other, banned, kept):
    db.users.insert_many({"_id": n, "status": "banned", "seen": 5, "banned": "no"} for n in range(3))
    choice = chosen(db, lambda db: db.users.update_many(banned, {"$set": {"banned": True}}))
    db.users.update_one({"_id": 0}, {"$set": {"status": "inactive"}})
    db.users.update_one({"_id": 1}, {"$set": {"seen": 6}})
    other.users.update_one({"_id": 2}, {"$set": {"status": "pardoned"}})
    assert (undo(db.client, 1, **choice)["withheld"], db.users.distinct("_id", {"banned": True})) == (len(kept), kept)


def test_a_document_that_was_replaced_and_put_back_does_not_count_as_restored(db, other):
    def mistake(db):
        db.a.update_one({"_id": 0}, {"$set": {"cents": 250}})
        for document in ({"_id": 0, "text": "another"}, db.a.find_one(0)):
            db.a.delete_one({"_id": 0})
            db.a.insert_one(document)

    choice = chosen(db, mistake)
    other.a.delete_one({"_id": 1})
    assert_withheld(db, choice)


def test_a_mark_stays_if_the_field_of_the_filter_cannot_come_back(db):
    db.users.insert_one({"_id": 0, "status": "banned"})
    choice = chosen(db, lambda db: db.users.update_many({"status": "banned"}, {"$set": {"blocked": True, "status": "legacy"}}))
    db.users.update_many({}, {"$set": {"status": "migrated"}})
    assert (undo(db.client, 1, **choice)["withheld"], db.users.distinct("blocked")) == (1, [True])


@pytest.mark.parametrize("copy", [lambda db: db.users.update_many({}, [{"$set": {"old": "$v"}}]), lambda db: db.b.insert_many(db.users.find())])
@pytest.mark.parametrize(
    ("old", "new"),
    [(True, False), (0, 1), (["Zoe", "Ada"], ["Ada", "Zoe"]), ([{"who": "Zoe", "pay": 70}, {"who": "Ada", "pay": 30}], [{"who": "Zoe", "pay": 30}, {"who": "Ada", "pay": 70}])],
)
def test_the_copy_of_a_flag_or_of_an_order_stays(db, other, copy, old, new):
    db.users.insert_one({"v": old})
    choice = chosen(db, copy)
    other.users.update_many({}, {"$set": {"v": new}})
    before = contents(db)
    assert (undo(db.client, 1, **choice)["withheld"], contents(db)) == (1, before)


@pytest.mark.parametrize(("update", "source"), [({"$set": {"n": 4711}}, {"$set": {"n": 999}}), ({"$inc": {"n": 40}}, {"$inc": {"n": -40}})])
def test_a_number_that_its_author_has_moved_by_update_many_stays(db, update, source):
    db.target.insert_one({"n": 10})
    db.source.insert_one({"n": 4711})
    choice = chosen(db, lambda db: db.target.update_many({}, update))
    db.source.update_one({}, source)
    assert_withheld(db, choice)


@pytest.mark.parametrize("is_debit_first", [False, True])
@pytest.mark.parametrize("credit", [{"$inc": {"balance": 1}}, {"$inc": {"balance": 4.99}}, [{"$set": {"balance": {"$add": ["$balance", 40]}}}]])
def test_a_credit_stays_until_the_debit_of_its_author_is_undone(db, credit, is_debit_first):
    db.wallets.insert_many({"balance": 250000.37, "pending": 15} for _ in range(5))
    updates = {"credit": credit, "debit": {"$inc": {"pending": -15}}}
    choices = {name: chosen(db, lambda db, name=name: db.wallets.update_many({}, updates[name])) for name in sorted(updates, reverse=is_debit_first)}
    assert undo(db.client, 1, **choices["credit"])["outcome"] == "nothing"
    assert [undo(db.client, 1, **choices[name])["outcome"] for name in ("debit", "credit")] == ["all", "all"]


@pytest.mark.parametrize(
    "debit",
    [{"$inc": {"balance": -30}}, {"$inc": {"missing": -30}}, {"$inc": {"parts.0.balance": -30, "parts.0.spent": 30}}],
    ids=["credited field", "new field", "array"],
)
@pytest.mark.parametrize(
    "credit",
    [[UpdateMany({}, {"$set": {"seen": True}}), UpdateMany({}, {"$inc": {"balance": 10}})], [UpdateMany({}, {"$mul": {"balance": 1.1}})]],
    ids=["bulk", "mul"],
)
def test_a_credit_stays_beside_a_debit_of_any_form(db, other, credit, debit):
    db.wallets.insert_many({"_id": n, "balance": 100, "parts": [{"balance": 50, "spent": 7}]} for n in range(5))
    choice = chosen(db, lambda db: db.wallets.bulk_write(credit))
    other.wallets.update_one({"_id": 0}, {"$inc": {"balance": 7}})
    db.wallets.update_one({"_id": 0}, debit)
    assert undo(db.client, 1, **choice)["outcome"] == "nothing"


@pytest.mark.parametrize(("amounts", "outcome"), [([-40], "nothing"), ([-40, 1], "nothing"), ([-40, 40], "all")])
def test_only_a_transaction_with_both_halves_is_a_whole_transfer(db, amounts, outcome):
    db.wallets.insert_many({"_id": n, "balance": 100} for n in range(3))

    def book(*changes):
        with db.client.start_session() as session, session.start_transaction():
            for key, amount in changes:
                db.wallets.update_one({"_id": key}, {"$inc": {"balance": amount}}, session=session)

    book(*enumerate(amounts))
    assert undo(db.client, 1, **chosen(db, lambda _: book((2, 40))))["outcome"] == outcome


def test_a_debit_counts_even_if_a_double_cannot_show_it(db):
    db.wallets.insert_many([{"_id": 0, "balance": 5 * 10**18}, {"_id": 1, "balance": 100}])
    db.wallets.update_one({"_id": 0}, {"$inc": {"balance": -40}})
    assert_withheld(db, chosen(db, lambda db: db.wallets.update_one({"_id": 1}, {"$inc": {"balance": 40}})))


@pytest.mark.parametrize(
    "updates",
    [
        [(0, {"$inc": {"balance": -40, "spent": 40}})],
        [(0, {"$inc": {"balance": -40}}), (0, {"$inc": {"spent": 40}})],
        [(0, {"$inc": {"balance": -40}}), (1, {"$set": {"last": {"amount": 40}}})],
    ],
)
def test_a_counter_of_what_was_spent_does_not_complete_a_transfer(db, updates):
    db.wallets.insert_many({"_id": n, "balance": 100} for n in range(2))
    with db.client.start_session() as session, session.start_transaction():
        for key, update in updates:
            db.wallets.update_one({"_id": key}, update, session=session)
    assert_withheld(db, chosen(db, lambda db: db.wallets.update_one({"_id": 1}, {"$inc": {"balance": 40}})))


def test_a_loss_ends_with_its_undo_also_after_a_copy_has_passed_through_its_field(db):
    db.users.insert_one({"name": "Ada"})
    updates = [[{"$set": {"copy": "$name"}}], {"$unset": {"name": 1}}, {"$rename": {"copy": "name"}}]
    choices = [chosen(db, lambda db, update=update: db.users.update_many({}, update)) for update in updates]
    assert [undo(db.client, 1, **choice)["outcome"] for choice in reversed(choices)] == ["all"] * 3


def test_a_document_that_was_emptied_before_its_delete_lacks_nothing_after_the_undo(db):
    def remove(db):
        with db.client.start_session() as session, session.start_transaction():
            db.a.update_many({}, {"$unset": {"sale.code": 1}}, session=session)
            db.a.delete_many({}, session=session)

    choices = [chosen(db, lambda db: db.a.update_many({}, {"$set": {"sale.code": "x"}})), chosen(db, remove)]
    assert [undo(db.client, 1, **choice)["outcome"] for choice in reversed(choices)] == ["all", "all"]


def test_the_preview_of_two_merges_frees_the_keys_of_documents_that_stay_behind(db, other):
    def drop_twice(db):
        for document in ({"_id": 1, "code": "wanted"}, {"_id": 7, "code": "wanted"}):
            other.users.create_index("code", unique=True)
            other.users.insert_one(document)
            db.users.drop()

    choice = {**chosen(db, drop_twice), "application": application(db.client)}
    other.users.insert_one({"_id": 1, "code": "other"})
    replies = [undo(db.client, 1, merge=True, dryRun=is_preview, **choice) for is_preview in (True, False)]
    assert [reply["merged"] for reply in replies] == [1, 1]


def test_a_deleted_document_with_a_debt_is_no_debit_after_its_undo(db):
    db.accounts.insert_one({"balance": 5, "debt": -70})
    credit = chosen(db, lambda db: db.a.update_many({}, {"$inc": {"price": 1}}))
    delete = chosen(db, lambda db: db.accounts.delete_many({}))
    assert [undo(db.client, 1, **choice)["outcome"] for choice in (delete, credit)] == ["all", "all"]


def test_the_undo_of_a_raise_repeats_no_debit(db):
    changes = [(0, 1), (1, 1), (1, -1)]
    choices = [chosen(db, lambda db, key=key, by=by: db.a.update_one({"_id": key}, {"$inc": {"price": by * (10 + key)}})) for key, by in changes]
    assert [undo(db.client, 1, **choice)["outcome"] for choice in reversed(choices)] == ["all"] * 3


@pytest.mark.parametrize(
    ("debit", "credit"),
    [({"$inc": {"balance": -30}}, {"$set": {"paid": True}, "$push": {"payments": 30}}), ({"$set": {"paid": True}, "$min": {"balance": 70}}, {"$inc": {"balance": 30}})],
)
def test_an_operator_after_set_can_be_half_of_a_transfer(db, debit, credit):
    db.wallets.insert_many({"_id": n, "balance": 100, "payments": [5]} for n in range(2))
    db.wallets.update_one({"_id": 0}, debit)
    assert_withheld(db, chosen(db, lambda db: db.wallets.update_one({"_id": 1}, credit)))


@pytest.mark.parametrize("amount", [5, 30])
def test_the_undo_of_another_debit_of_the_same_field_ends_only_that_debit(db, other, amount):
    db.wallets.insert_many({"_id": n, "balance": 100} for n in range(2))
    db.wallets.update_one({"_id": 0}, {"$inc": {"balance": -30}})
    credit = chosen(db, lambda db: db.wallets.update_one({"_id": 1}, {"$inc": {"balance": 30}}))
    fee = chosen(other, lambda db: db.wallets.update_one({"_id": 0}, {"$inc": {"balance": -amount}}))
    assert undo(db.client, 1, **fee)["outcome"] == "all"
    assert_withheld(db, credit)


def test_a_debit_counts_again_after_the_undo_of_its_undo(db):
    db.wallets.insert_many({"_id": n, "balance": 100} for n in range(2))
    db.wallets.update_one({"_id": 0}, {"$inc": {"balance": 50}})
    debit = chosen(db, lambda db: db.wallets.update_one({"_id": 0}, {"$inc": {"balance": -30}}))
    credit = chosen(db, lambda db: db.wallets.update_one({"_id": 1}, {"$inc": {"balance": 30}}))
    assert undo(db.client, undo_anyway(db, debit))["outcome"] == "all"
    assert_withheld(db, credit)


def test_a_total_in_another_collection_does_not_complete_a_transfer(db):
    db.wallets.insert_many({"_id": n, "amount": 100} for n in range(2))
    db.spending.insert_one({"_id": 0, "amount": 7})
    with db.client.start_session() as session, session.start_transaction():
        db.wallets.update_one({"_id": 0}, {"$inc": {"amount": -40}}, session=session)
        db.spending.update_one({"_id": 0}, {"$inc": {"amount": 40}}, session=session)
    assert_withheld(db, chosen(db, lambda db: db.wallets.update_one({"_id": 1}, {"$inc": {"amount": 40}})))


@pytest.mark.parametrize("is_same_author", [True, False])
@pytest.mark.parametrize("is_debit_first", [True, False])
@pytest.mark.parametrize(("operator", "debit", "credit"), [("$set", 70, 130), ("$inc", -30, 30)])
def test_the_halves_of_a_transfer_may_set_their_results_and_have_two_authors(db, other, is_same_author, is_debit_first, operator, debit, credit):
    db.wallets.insert_many({"_id": n, "balance": 100} for n in range(2))
    halves = [(db if is_same_author else other, 0, debit), (db, 1, credit)]
    choices = {
        key: chosen(author, lambda db, key=key, operand=operand: db.wallets.update_one({"_id": key}, {operator: {"balance": operand}}))
        for author, key, operand in (halves if is_debit_first else reversed(halves))
    }
    assert_withheld(db, choices[1])


def test_the_second_correction_of_a_number_is_no_credit_for_the_first(db):
    db.a.update_one({"_id": 3}, {"$set": {"price": 4}})
    assert undo(db.client, 1, **chosen(db, lambda db: db.a.update_one({"_id": 3}, {"$set": {"price": 400}})))["outcome"] == "all"


def test_a_debit_counts_again_beside_a_write_to_its_nested_document(db, other):
    db.wallets.insert_many({"_id": n, "account": {"balance": 100, "visits": 2}} for n in range(2))
    debit, credit = (chosen(db, lambda db, n=n, by=by: db.wallets.update_one({"_id": n}, {"$inc": {"account.balance": by}})) for n, by in enumerate((-30, 30)))
    undone = undo_anyway(db, debit)
    other.wallets.update_one({"_id": 0}, {"$inc": {"account.visits": 1}})
    assert undo(db.client, undone)["outcome"] == "all"
    assert_withheld(db, credit)


@pytest.mark.parametrize(("key", "outcome"), [(0, "nothing"), (1, "part")])
def test_a_set_is_the_debit_of_an_update_of_many_unless_it_corrects_that_update(db, key, outcome):
    db.wallets.insert_many({"_id": n, "balance": 100, "is_paid": n > 0} for n in range(4))
    credit = chosen(db, lambda db: db.wallets.update_many({"is_paid": True}, {"$inc": {"balance": 30}}))
    db.wallets.update_one({"_id": key}, {"$set": {"balance": 10}})
    assert undo(db.client, 1, **credit)["outcome"] == outcome


def test_an_id_is_no_amount(db, other):
    other.tokens.insert_one({"_id": 7, "text": "x"})
    other.tokens.delete_many({})
    assert undo(db.client, 1, **chosen(db, lambda db: db.a.update_one({"_id": 3}, {"$set": {"price": 400}})))["outcome"] == "all"


@pytest.mark.parametrize("removal", ["unset", "overwrite", "drop"])
def test_the_operand_of_an_update_of_many_stays_if_anybody_removes_its_source(db, other, removal):
    customers = other.client[f"{db.name}_old"].customers
    customers.insert_one({"address": "Main Street 5"})
    copy = chosen(db, lambda db: db.a.update_many({}, {"$set": {"address": "Main Street 5"}}))
    if removal == "drop":
        customers.drop()
    else:
        customers.update_many({}, {"$unset": {"address": 1}} if removal == "unset" else {"$set": {"address": "hidden"}})
    assert_withheld(db, copy)


@pytest.mark.parametrize("is_debit_first", [True, False])
def test_a_small_update_of_many_is_the_credit_for_the_debit_of_anybody(db, other, is_debit_first):
    db.wallets.insert_many({"number": n, "balance": 100} for n in range(2))
    halves = [(other, 0, -60), (db, 1, 60)]
    choices = {
        number: chosen(author, lambda db, number=number, by=by: db.wallets.update_many({"number": number}, {"$inc": {"balance": by}}))
        for author, number, by in (halves if is_debit_first else reversed(halves))
    }
    assert_withheld(db, choices[1])


def test_a_move_that_another_has_continued_stays_although_its_collection_was_replaced(db, other):
    def move(db, source, target, key):
        with db.client.start_session() as session, session.start_transaction():
            db[target].insert_one({**db[source].find_one_and_delete({"price": 2.5}, session=session), "_id": key}, session=session)

    db.b.insert_one({})
    since = chosen(db, lambda db: move(db, "a", "c", 0))["since"]
    move(other, "c", "a", 7)
    db.b.rename("c", dropTarget=True)
    undo(db.client, 1, scope=db.name, since=since, application=application(db.client))
    assert db.a.count_documents({"price": 2.5}) == 1
