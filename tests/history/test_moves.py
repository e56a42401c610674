"""An undo of half a move keeps the last copy, and an ordinary undo is not held up by the removals of others."""

import contextlib
import itertools

import pytest

from tests.history.support import history, undo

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


@pytest.mark.parametrize("copy", ["out", "same ids"])
def test_a_copy_stays_after_anybody_has_deleted_its_id(db, other, copy):
    choice = chosen(db, COPIES[copy])
    other.a.delete_one({})
    assert_withheld(db, choice)


def test_a_copy_stays_after_anybody_has_unset_a_field_under_its_id(db, other):
    choice = chosen(db, COPIES["same ids"])
    other.a.update_one({}, {"$unset": {"price": 1}})
    assert_withheld(db, choice)


def test_a_copy_in_another_database_stays_after_anybody_has_deleted_its_id(client, db, other):
    archive = client[f"{db.name}archive"]
    choice = chosen(archive, lambda archive: archive.a.insert_many(db.a.find()))
    other.a.delete_one({})
    assert_withheld(archive, choice)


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
    assert (undo(db.client, 1, **choice)["outcome"], db.a.distinct("wrong"), db.b.count_documents({})) == ("all", [], 0)


def test_old_values_come_back_beside_a_delete_by_the_same_author(db):
    choice = chosen(db, lambda db: db.a.update_many({}, {"$set": {"price": "wrong"}}))
    db.a.delete_one({"_id": 0})
    assert (undo(db.client, 1, **choice)["withheld"], db.a.distinct("price")) == (0, [3.5, 4.5, 5.5])
