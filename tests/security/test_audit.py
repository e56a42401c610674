"""What the audit log has, and what it must not have."""

import contextlib
import json
from concurrent.futures import ThreadPoolExecutor

from provider import Tokens
from pymongo import InsertOne
from pymongo.errors import ConnectionFailure, OperationFailure
from support import PASSWORD, psdb, refusal, root_uri, warnings

from tests.harness import until

VALUE = "private-value"
PAY = '[{"collections": ["hr.pay"]}]'


def test_administration_and_definitions_have_lines_without_values(root, audit):
    match = {"a": VALUE}
    for database, command in [
        ("t", {"create": "c", "validator": match, "comment": VALUE}),
        ("t", {"create": "v", "viewOn": "c", "pipeline": [{"$match": match}]}),
        ("t", {"collMod": "v", "viewOn": "c", "pipeline": []}),
        ("t", {"createIndexes": "c", "indexes": [{"name": "a", "key": {"a": 1}, "partialFilterExpression": match}]}),
        ("t", {"dropIndexes": "c", "index": "a"}),
        ("t", {"aggregate": "c", "pipeline": [{"$match": match}, {"$out": "copy"}], "cursor": {}}),
        ("t", {"profile": 0, "filter": {"ns": VALUE}}),
        ("t", {"createUser": "u", "pwd": VALUE, "customData": match, "roles": []}),
        ("t", {"usersInfo": 1, "showCredentials": True}),
        ("admin", {"find": "system.users"}),
        ("admin", {"setParameter": 1, "quiet": False}),
        ("admin", {"psdbBalancer": 1, "movesPerNodeMax": 2}),
        ("config", {"update": "settings", "updates": [{"q": {"_id": "balancer"}, "u": {"$set": {"stopped": False}}}]}),
    ]:
        root[database].command(command)
        assert [(kind, detail["db"]) for kind, detail in audit.take()] == [(next(iter(command)), database)]
    token = root.admin.command("psdbNode", invite=1)["token"]
    root.t.command("updateUser", "u", roles=["dbOwner"])
    root.t.copy.drop()
    assert audit.take() == [
        ("psdbNode", {"db": "admin", "args": {"psdbNode": 1, "invite": 1}}),
        ("updateUser", {"user": "u", "db": "t", "args": {"updateUser": "u", "roles": ["dbOwner"]}}),
        ("dropCollection", {"ns": "t.copy", "db": "t", "args": {"drop": "copy"}}),
    ]
    assert not any(secret in audit.path.read_text() for secret in (VALUE, PASSWORD, token))


def test_a_backup_names_what_it_has_read(cluster, audit, tmp_path):
    assert psdb("backup", "create", tmp_path / "backup", "--uri", root_uri(cluster[0])).returncode == 0
    assert {("psdbScan", "shop.items"), ("psdbDefinitions", None)} <= {(kind, detail.get("ns")) for kind, detail in audit.take()}


def test_failures_and_refusals_do_not_look_like_changes(cluster, root, audit):
    refusal(root.t.command, "dropUser", "nobody")
    with cluster[0].connect() as stranger:
        refusal(stranger.t.command, "dropDatabase")
    assert [(kind, detail["command"]) for kind, detail in audit.take()] == [("commandFailed", "dropUser"), ("authCheck", "dropDatabase")]


def test_monitoring_and_other_collections_have_no_lines(root, audit):
    for command in ("psdbHealth", "psdbBalancer", "psdbReplication", "serverStatus", {"profile": -1}):
        root.admin.command(command)
    root.hr.rooms.insert_one({})
    root.hr.rooms.find_one()
    assert audit.take() == []


def test_each_way_to_a_filtered_collection_has_a_line(root, audit):
    hr, join = root.hr, [{"$lookup": {"from": "pay", "pipeline": [], "as": "pay"}}]
    hr.command("create", "joined", viewOn="rooms", pipeline=join)
    hr.command("create", "outer", viewOn="joined")
    assert audit.take()[0][1]["reads"] == ["hr.pay", "hr.rooms"]
    for run, field, kinds in [
        (lambda: hr.pay.insert_many([{"a": VALUE} for _ in range(3)]), "writes", ["insert"]),
        (lambda: list(hr.pay.find({"a": VALUE}, batch_size=2)), "reads", ["find", "getMore"]),
        (lambda: hr.pay.find_one_and_update({}, {"$set": {"b": VALUE}}), "reads", ["findAndModify"]),
        (lambda: hr.pay.distinct("a"), "reads", ["distinct"]),
        (lambda: hr.pay.find().explain(), "reads", ["explain"]),
        (lambda: hr.rooms.aggregate([{"$facet": {"all": join}}]), "reads", ["aggregate"]),
        (hr.outer.find_one, "reads", ["find"]),
        (lambda: root.bulk_write([InsertOne({"_id": VALUE}, namespace="hr.pay")]), "writes", ["bulkWrite"]),
        (lambda: refusal(hr.pay.insert_one, {"_id": VALUE}), "writes", ["insert"]),
    ]:
        run()
        assert [kind for kind, detail in audit.take() if "hr.pay" in detail[field]] == kinds
    root.watch().close()
    assert [detail["reads"] for _, detail in audit.take()] == [["*.*"]]
    assert VALUE not in audit.path.read_text()


def test_the_writes_of_a_filtered_user_have_the_end_of_their_transaction(cluster, provider, audit):
    with Tokens(lambda: provider.token(sub="watched")).connect(cluster[0]) as client, client.start_session() as session:
        client.shop.items.find_one()
        session.start_transaction()
        client.shop.items.delete_one({"_id": 0}, session=session)
        session.abort_transaction()
    (first, write), (second, end) = audit.take()
    assert (first, second, write["written"], write["transaction"]) == ("delete", "abortTransaction", 1, end["transaction"])


def test_no_password_is_reset_on_a_full_disk(own, tmp_path):
    (tmp_path / "audit").symlink_to("/dev/full")
    node = own.add(["--audit-log", tmp_path / "audit"])
    refused = psdb("user", "reset-password", "root", "--data", node.data, "--password-stdin", text=PASSWORD)
    assert refused.returncode and "the audit log cannot be written" in refused.stderr


def test_not_even_the_first_command_runs_on_a_full_disk_unless_lines_may_be_lost(own, tmp_path):
    def is_allowed(client, name):
        with contextlib.suppress(OperationFailure):
            return client.t.command("create", name)

    path, options = tmp_path / "audit", ["--audit-log", tmp_path / "audit", "--audit-filter", PAY]
    path.symlink_to("/dev/full")
    usual, lax = own.add(options), own.add([*options, "--audit-required=false"])
    with usual.connect() as client, lax.connect() as free:
        assert not is_allowed(client, "refused") and is_allowed(free, "lost")
        assert refusal(client.hr.pay.insert_one, {}).code == 96
        assert client.t.list_collection_names() == ["lost"] and free.hr.pay.count_documents({}) == 0
        with client.start_session() as session:
            session.with_transaction(lambda own: client.t.c.insert_one({}, session=own))
        until(lambda: "audit log cannot be written" in warnings(client), "a warning")
        path.unlink()
        until(lambda: is_allowed(client, "later"), "the end of the refusals")
    lines = map(json.loads, path.read_text().splitlines())
    assert [line["kind"] for line in lines if line["detail"].get("args") == {"create": "refused"}] == ["commandStarted", "commandFailed"]


def test_a_command_has_a_line_if_its_node_is_killed_meanwhile(own, tmp_path):
    path = tmp_path / "audit"
    node = own.add(["--audit-log", path, "--audit-filter", PAY, "--javascript"])
    with node.connect(retryWrites=False) as client, ThreadPoolExecutor(1) as threads:
        client.hr.pay.insert_one({})
        deleting = threads.submit(client.hr.pay.delete_many, {"$where": "while (true) {}"})
        until(lambda: '"delete"' in path.read_text(), "its line")
        node.kill()
        assert isinstance(deleting.exception(), ConnectionFailure)
    last = json.loads(path.read_text().splitlines()[-1])
    assert (last["kind"], last["detail"]) == ("commandStarted", {"command": "delete", "db": "hr", "reads": [], "writes": ["hr.pay"]})


def test_later_batches_of_a_union_have_lines_without_users(own, tmp_path):
    path = tmp_path / "audit"
    with own.add(["--audit-log", path, "--audit-filter", PAY]).connect() as client:
        client.hr.pay.insert_many([{}, {}, {}])
        assert len(list(client.hr.rooms.aggregate([{"$unionWith": "pay"}], batchSize=2))) == 3
    until(lambda: '"getMore"' in path.read_text(), "the line of the second batch")
