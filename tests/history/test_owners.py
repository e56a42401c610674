"""The next owner of a database's name gets nothing of its past, and the former owner and the administrator keep it."""

from concurrent.futures import ThreadPoolExecutor

import pytest
from pymongo.errors import OperationFailure

from tests.harness import Node, until
from tests.history.support import PROGRAM, history, last, undo

OWNER = [{"role": "dbOwner", "db": "slot"}]


def code_of(action, *arguments, **options):
    with pytest.raises(OperationFailure) as raised:
        action(*arguments, **options)
    return raised.value.code


def unfinished(client):
    return client.admin.command("psdbHistory", unfinished=True)["unfinished"]


def interrupt_undo(root):
    """Leaves the record of an undo, which has waited for a transaction until it was killed."""
    root.slot.people.insert_one({"_id": 2})
    root.slot.people.delete_one({"_id": 2})
    statement = last(root.slot.people, 2)
    with root.start_session() as blocker, ThreadPoolExecutor() as pool:
        blocker.start_transaction()
        root.slot.people.insert_one({"_id": 2}, session=blocker)
        running = pool.submit(undo, root, statement, atomic=False)
        until(lambda: unfinished(root), "the record of the undo")
        (operation,) = (each for each in root.admin.command("currentOp")["inprog"] if "psdbUndo" in each.get("command", {}))
        root.admin.command("killOp", op=operation["opid"])
        assert running.exception()


def test_a_loss_that_its_user_may_not_see_withholds_a_statement_and_stays_secret(processes):
    node = Node(processes, PROGRAM, "single", ["--auth"]).start()
    with node.connect() as first:
        first.admin.command("createUser", "root", pwd="root", roles=["root"])
    root = node.connect(username="root", password="root")
    root.admin.command("createUser", "tenant", pwd="tenant", roles=OWNER)
    tenant = node.connect(username="tenant", password="tenant")
    tenant.slot.prices.insert_one({"_id": 1, "price": 3.5})
    tenant.slot.people.insert_one({"_id": 1, "cents": 350})
    root.admin.command("renameCollection", "slot.prices", to="other.prices")
    root.other.prices.delete_one({"_id": 1})
    reply = undo(tenant, last(tenant.slot.people, 1), scope="slot")
    assert tenant.slot.people.distinct("cents") == [350]
    assert "a statement has" in str(reply) and "a collection that you may not see" in str(reply) and last(root.other.prices, 1) not in str(reply)


@pytest.mark.parametrize("drops_database", [True, False])
def test_the_past_of_a_dropped_database_stays_with_those_who_had_it(processes, drops_database):
    node = Node(processes, PROGRAM, "single", ["--auth"]).start()
    with node.connect() as first:
        first.admin.command("createUser", "root", pwd="root", roles=["root"])
    root = node.connect(username="root", password="root")
    admin = root.admin.command
    admin("setParameter", historyDropMinAgeSeconds=0)
    admin("createRole", "tenant", privileges=[], roles=[])
    for name, roles in {"former": OWNER, "reused": OWNER, "granted": [], "member": ["tenant"]}.items():
        admin("createUser", name, pwd=name, roles=roles)
    start = history(root.slot)["asOf"]
    root.slot.command("profile", 2)
    root.slot.people.insert_one({"_id": 1, "passport": "secret"})
    root.slot.people.find_one({"passport": "secret"})
    insert = last(root.slot.people, 1)
    interrupt_undo(root)
    with root.start_session(snapshot=True) as snapshot:
        then = root.slot.command("find", "people", session=snapshot)["cursor"]["atClusterTime"]
        if drops_database:
            root.drop_database("slot")
        else:
            root.slot.people.drop()
        drop = history(root.slot)["dropped"][0]["statement"]
        admin("createUser", "new", pwd="new", roles=OWNER)
        admin("updateUser", "reused", pwd="reused")
        admin("grantRolesToUser", "granted", roles=OWNER)
        admin("grantRolesToRole", "tenant", roles=OWNER)
        for name in ("new", "reused", "granted", "member"):
            with node.connect(username=name, password=name) as owner:
                listing = history(owner.slot)
                assert [listing[part] for part in ("statements", "folded", "dropped", "definitions", "gaps")] == [[]] * 5, name
                assert history(owner.slot.people, id=1)["versions"] == unfinished(owner) == []
                assert "secret" not in str(list(owner.slot.system.profile.find()))
                assert [code_of(undo, owner, statement, dryRun=True) for statement in (insert, drop)] == [47, 47]
                assert code_of(owner.admin.command, "psdbHistory", "slot.people", forget=True) == 13
                assert undo(owner, 1, scope="slot", since=start)["statementCount"] == 0
                assert [code_of(each.watch, start_at_operation_time=start) for each in (owner.slot, owner.slot.people)] == [13, 13]
        with node.connect(username="former", password="former") as former, former.slot.watch(start_at_operation_time=start) as stream:
            assert next(stream)["fullDocument"]["passport"] == "secret"
            assert "secret" in str(list(former.slot.system.profile.find()))
            assert undo(former, drop, dryRun=True)["outcome"] == "all" and unfinished(former)
        admin("createUser", "operator", pwd="operator", roles=["root"])
        with node.connect(username="operator", password="operator") as operator:
            assert undo(operator, drop, **{"as": "vault.people"})["outcome"] == "all"
        with node.connect(username="new", password="new") as owner:
            assert code_of(owner.slot.command, "find", "people", readConcern={"level": "snapshot", "atClusterTime": then}) in (239, 246)
            owner.slot.people.insert_one({"_id": 1, "passport": "own"})
            owner.slot.people.delete_one({})
            assert undo(owner, last(owner.slot.people, 1))["reinserted"] == 1
            assert "secret" not in str(history(owner.slot.people, id=1))


def test_an_undo_does_not_confirm_what_a_former_owner_has_deleted(processes):
    node = Node(processes, PROGRAM, "single", ["--auth"]).start()
    with node.connect() as first:
        first.admin.command("createUser", "root", pwd="root", roles=["root"])
    root = node.connect(username="root", password="root")
    root.admin.command("setParameter", historyDropMinAgeSeconds=0)
    root.slot.patients.insert_many([{"_id": 1, "mail": "alice@example.org"}, {"_id": 2}])
    root.slot.patients.delete_one({"_id": 1})
    root.drop_database("slot")
    root.admin.command("createUser", "new", pwd="new", roles=OWNER)
    new = node.connect(username="new", password="new")
    new.slot.guesses.insert_one({"_id": 1, "mail": "alice@example.org"})
    reply = undo(new, last(new.slot.guesses, 1), dryRun=True)
    assert (reply["outcome"], reply["leftOut"]) == ("all", [])


@pytest.mark.parametrize("drops_first", [False, True])
def test_a_copy_stays_after_the_drop_of_its_source_although_the_user_has_changed_since(processes, drops_first):
    node = Node(processes, PROGRAM, "single", ["--auth"]).start()
    with node.connect() as first:
        first.admin.command("createUser", "root", pwd="root", roles=["root"])
    root = node.connect(username="root", password="root")
    root.admin.command("createUser", "mover", pwd="first", roles=[*OWNER, {"role": "dbOwner", "db": "source"}])
    mover = node.connect(username="mover", password="first")
    mover.source.people.insert_one({"_id": 1, "name": "Ada"})
    people = list(mover.source.people.find())
    steps = [lambda: mover.slot.people.insert_many(people), lambda: mover.drop_database("source")]
    for step in reversed(steps) if drops_first else steps:
        step()
    root.admin.command("updateUser", "mover", pwd="second")
    mover = node.connect(username="mover", password="second")
    reply = undo(mover, last(mover.slot.people, 1))
    assert reply["outcome"] == "nothing" and "source" not in str(reply)
