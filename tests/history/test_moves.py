"""An undo of half a move keeps the last copy, and an ordinary undo is not held up by the removals of others."""

import contextlib
import itertools
from concurrent.futures import ThreadPoolExecutor

import pytest
from pymongo import UpdateOne

from tests.harness import until
from tests.history.support import application, history, psdb, undo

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
@pytest.mark.parametrize("loss", ["delete", "unset", "own overwrite"])
def test_what_was_computed_stays_if_its_source_is_gone(db, other, computation, loss):
    db.c.insert_one({"_id": 7, "cents": 99})
    choice = chosen(db, COMPUTATIONS[computation])
    if loss == "own overwrite":
        db.a.update_one({"_id": 1}, {"$set": {"price": 8}})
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
    assert undo(db.client, 1, **chosen(db, lambda db: db.b.insert_one({"unrelated": "text"})))["outcome"] == "all"
    assert_withheld(db, chosen(db, lambda db: db.b.insert_one({"was": taken})))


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


@pytest.mark.parametrize("mistake", ["update", "delete", "import"])
def test_an_ordinary_mistake_is_undone_while_the_application_writes_and_deletes(cluster, db, other, tmp_path, mistake):
    db.b.insert_many({"_id": n, "total": 10 + n, "state": "open"} for n in range(9))
    (file := tmp_path / "b.csv").write_text("_id,total,state\n" + "".join(f"{n},{n},open\n" for n in range(20, 29)))
    mistakes = {
        "update": lambda db: db.b.update_many({}, {"$set": {"total": 5, "note": "wrong"}}),
        "delete": lambda db: db.b.delete_many({"_id": {"$gt": 3}}),
        "import": lambda db: psdb(cluster[0], "import", db.b.full_name, "--file", file).check_returncode(),
    }
    choice = chosen(db, mistakes[mistake])
    other.b.update_one({"_id": 2}, {"$set": {"state": "paid"}})
    other.a.update_many({}, {"$mul": {"price": 2}})
    other.a.update_many({}, {"$unset": {"tags": 1}})
    other.a.delete_many({})
    assert undo(db.client, 1, **choice)["outcome"] == "all"
    assert contents(db)["b"] == [{"_id": n, "total": 10 + n, "state": "paid" if n == 2 else "open"} for n in range(9)]


def test_a_delete_that_has_found_nothing_is_a_later_write(db, other):
    choice = chosen(db, lambda db: db.a.delete_many({}))
    with db.a.watch() as stream:
        assert (other.a.delete_one({"_id": 1}).deleted_count, other.a.find_one_and_delete({"_id": 2})) == (0, None)
        db.a.insert_one({"_id": 9})
        assert next(stream)["documentKey"] == {"_id": 9}
    for _ in range(2):
        assert ([each["id"] for each in undo(db.client, 1, **choice)["conflicts"]], sorted(db.a.distinct("_id"))) == ([1, 2], [0, 3, 9])
    assert (undo(db.client, 1, force=True, **choice)["outcome"], db.a.count_documents({})) == ("all", 5)


def test_a_delete_with_a_condition_that_has_found_nothing_is_no_later_write(db, other):
    choice = chosen(db, lambda db: db.a.delete_many({}))
    assert other.a.delete_one({"_id": 1, "status": "expired"}).deleted_count == 0
    assert (undo(db.client, 1, **choice)["outcome"], db.a.count_documents({})) == ("all", 4)


def test_a_delete_that_is_undone_withholds_nothing_after_another_author_has_written_there(db, other):
    assert undo(db.client, 1, **chosen(db, lambda db: db.a.delete_many({})))["outcome"] == "all"
    other.a.update_many({}, {"$inc": {"price": 1}})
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
    other.a.update_one({"_id": 2}, {"$inc": {"price": 1}})
    assert (undo(db.client, 1, **choice)["outcome"], db.a.distinct("wrong"), db.b.count_documents({})) == ("all", [], 0)


def test_old_values_come_back_beside_a_delete_by_the_same_author(db):
    choice = chosen(db, lambda db: db.a.update_many({}, {"$set": {"price": "wrong"}}))
    db.a.delete_one({"_id": 0})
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
