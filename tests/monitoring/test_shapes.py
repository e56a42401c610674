"""In each mode, the diagnostic replies have the types of MongoDB 8.0, and agree with each other."""

import json
import os

import pytest
from bson import Timestamp

from tests.harness import Processes, until
from tests.monitoring.shapes import MODES, RECORD, commands, shape_of, start

# An operation's id names its node, as that of a mongos names its shard.
OWN_TYPES = {"currentOp.inprog.[].opid": "str", "$currentOp.[].opid": "str"}
# The record has the types of a mongod. A mongos has these.
ROUTER_TYPES = {f"dbStats.{name}": "int" for name in ("collections", "indexes", "objects", "scaleFactor", "views")}


@pytest.fixture(scope="module", params=MODES)
def mode(request):
    return request.param


@pytest.fixture(scope="module")
def clients(mode, tmp_path_factory):
    """One for each node."""
    with Processes(tmp_path_factory.mktemp("nodes")) as processes:
        connected = [server.connect() for server in start(processes, os.environ["PSDB_PROGRAM"], mode)]
        yield connected
        for client in connected:
            client.close()


def test_fields_have_the_types_of_mongodb(clients, mode):
    exceptions = OWN_TYPES | (ROUTER_TYPES if mode == "router" else {})
    shape = shape_of(clients[0])
    faults = [f"{name} fails" for name, _, _ in commands() if name not in shape]
    for parent, kinds in json.loads(RECORD.read_text()).items():
        for kind, fields in kinds.items():
            for name, types in fields.items():
                path = f"{parent}.{name}"
                expected = exceptions.get(path, types)
                if not shape[path] <= set(expected.split()) or (kind == "always" and not shape[path]):
                    faults.append(f"{path} is {shape[path] or 'missing'}, not {expected}")
    assert not faults, "\n".join(faults)


def test_replies_name_the_same_set_and_members(clients):
    for client in clients:
        ask = client.admin.command
        repl, status, config, hello = ask("serverStatus")["repl"], ask("replSetGetStatus"), ask("replSetGetConfig")["config"], ask("hello")
        names = {member["_id"]: member["name"] for member in status["members"]}
        assert names == {member["_id"]: member["host"] for member in config["members"]}
        assert list(names.values()) == repl["hosts"] == hello.get("hosts", repl["hosts"]) and len(names) == len(clients)
        assert status["set"] == config["_id"] == repl["setName"] == hello.get("setName", repl["setName"])
        assert [member["name"] for member in status["members"] if member.get("self")] == [repl["me"]]
        assert ask("getDiagnosticData")["data"]["serverStatus"]["repl"]["me"] == repl["me"]
        # An election may come between two commands.
        until(lambda ask=ask: ask("serverStatus")["repl"]["isWritablePrimary"] == (ask("replSetGetStatus")["myState"] == 1), "one role")


def test_a_stream_from_the_last_committed_time_has_the_later_writes(clients):
    """Monstache saves this time after its first copy."""
    clients[0].shop.orders.insert_one({"_id": "copied"})
    at = clients[0].admin.command("replSetGetStatus")["optimes"]["lastCommittedOpTime"]["ts"]
    clients[-1].shop.orders.insert_one({"_id": "later"})
    with clients[0].shop.orders.watch(start_at_operation_time=Timestamp(at.time, at.inc + 1)) as stream:
        assert until(stream.try_next, "an event")["documentKey"] == {"_id": "later"}


def test_each_listed_database_has_statistics_without_fractions(clients):
    """Telegraf decodes these doubles as integers, and uses the reply even if the command has failed."""
    for name in clients[0].list_database_names():
        stats = clients[0][name].command("dbStats")
        assert all(stats[field].is_integer() for field in ("dataSize", "storageSize", "indexSize", "fsUsedSize", "fsTotalSize"))
    assert clients[0].config.chunks.count_documents({"jumbo": True}) == 0
