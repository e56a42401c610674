"""What a node says of its replica set, and the commands of health checks."""

import re
import subprocess
import threading
import uuid

import pymongo
import pytest
from bson import Binary, Int64
from pymongo.errors import OperationFailure


def refusal(client, *command, **fields):
    with pytest.raises(OperationFailure) as refused:
        client.admin.command(*command, **fields)
    return refused.value


def new_transaction():
    """A function that sends a command in a new transaction, without a recovery token, and returns the code of its error."""
    transaction = {"lsid": {"id": Binary.from_uuid(uuid.uuid4())}, "txnNumber": Int64(1), "autocommit": False}

    def send(client, database, command):
        # The driver's own sessions would replace the fields.
        with client._conn_for_writes(None, "command") as connection:
            return connection.command(database, command | transaction, check=False).get("code")
    return send


def test_a_health_check_initiates_a_single_node_again_and_again(single):
    client, address = single.connect(), single.address
    with pymongo.MongoClient(f"mongodb://{address}/?replicaSet=rs0") as by_name:
        by_name.shop.things.insert_one({})
    status = client.admin.command("replSetGetStatus")
    assert (status["set"], status["myState"], status["members"][0]["name"]) == ("rs0", 1, address)
    assert client.admin.command("replSetInitiate", {})["me"] == address

    named = f"localhost:{single.port}"
    config = {"_id": "rs0", "members": [{"_id": 0, "host": named.upper(), "priority": 1}]}
    for _ in range(2):
        assert client.admin.command("replSetInitiate", config)["me"] == named
    single.stop()
    single.start()
    # The old client may not have noticed yet that its connection is closed, and does not retry a command.
    client = single.connect()
    hello = client.admin.command("hello")
    assert (hello["hosts"], hello["me"], "msg" in hello) == ([named], named, False)
    assert client.admin.command("replSetGetConfig")["config"]["members"][0]["host"] == named
    assert client.admin.command("serverStatus")["repl"]["setName"] == "rs0"

    for wrong, words in [({"_id": "other"}, "is called 'rs0'"), ({"members": [{"host": "a"}, {"host": "b"}]}, "--join"),
                         ({"members": []}, "--join"), ({"members": [{"host": "a b"}]}, "host of a member"),
                         ({"members": [{"host": "a:0"}]}, "host of a member"), ({"members": [7]}, "must be a document"),
                         ({"members": [{"host": named, "arbiterOnly": True}]}, "equal member")]:
        refused = refusal(client, "replSetInitiate", config | wrong)
        assert (refused.code, words in str(refused)) == (93, True), refused


def test_the_options_of_the_last_start_count(single):
    client = single.connect()
    client.admin.command("replSetInitiate", {"_id": "rs0", "members": [{"host": "db"}]})
    single.stop()
    single.options = ["--replica-set", "shop", "--advertise-client", "localhost:4000"]
    single.start()
    client = single.connect()
    hello = client.admin.command("hello")
    assert (hello["setName"], hello["hosts"]) == ("shop", ["localhost:4000"])
    assert "--advertise-client" in str(refusal(client, "replSetInitiate", {"_id": "shop", "members": [{"host": "db"}]}))

    single.stop()
    # A copy must not send its clients to the original.
    single.options = ["--read-only"]
    single.start()
    assert single.connect().admin.command("hello")["msg"] == "isdbgrid"
    single.stop()
    single.options = []
    single.start()
    client = single.connect()
    assert client.admin.command("hello")["msg"] == "isdbgrid"
    assert "--replica-set" in str(refusal(client, "replSetInitiate", {}))


def test_all_nodes_name_one_primary_and_execute_all_commands(three):
    hellos = [node.connect().admin.command("hello") for node in three]
    addresses = [node.address for node in three]
    assert [hello["me"] for hello in hellos] == addresses
    assert all((hello["setName"], sorted(hello["hosts"])) == ("rs0", sorted(addresses)) for hello in hellos)
    [primary] = [hello for hello in hellos if hello["isWritablePrimary"]]
    assert all((hello["primary"], hello["secondary"]) == (primary["me"], hello is not primary) for hello in hellos)
    config = {"_id": "rs0", "members": [{"_id": number, "host": host} for number, host in enumerate(addresses)]}
    for number, address in enumerate(addresses):
        three[number].connect().admin.command("replSetInitiate", config)
        three[number].connect().shop.members.insert_one({"_id": number})
        # The command line stays with the node that it was given.
        words = [three.program, "shell", "--uri", address, "--eval", "db.runCommand({hello: 1})"]
        assert re.search(r"me: .([0-9.:]+)", subprocess.run(words, capture_output=True, check=True, text=True).stdout)[1] == address
    uri = f"mongodb://{addresses[0]}/?replicaSet=rs0&readPreference=secondary&maxStalenessSeconds=90"
    with pymongo.MongoClient(uri) as client, client.start_session() as session:
        client.shop.members.insert_one({"_id": 4}, session=session)
        assert client.shop.members.count_documents({}, session=session) == 4


@pytest.mark.parametrize("is_committed", [True, False])
def test_another_node_learns_the_outcome_of_a_transaction_without_its_token(three, is_committed):
    first, second, name = three[0].connect(), three[1].connect(), f"outcome_{is_committed}"
    first.admin.command("shardCollection", f"shop.{name}", key={"_id": "hashed"}, numInitialChunks=2)
    send = new_transaction()
    assert send(first, "shop", {"insert": name, "documents": [{"_id": n} for n in range(20)], "startTransaction": True}) is None
    if is_committed:
        assert send(first, "admin", {"commitTransaction": 1}) is None
    outcome = None if is_committed else 251
    assert send(second, "admin", {"commitTransaction": 1}) == outcome
    assert send(first, "admin", {"commitTransaction": 1}) == outcome
    # The shard that was not the anchor has recorded an abort.
    chunks = list(first.config.chunks.find({"uuid": first.config.collections.find_one({"_id": f"shop.{name}"})["uuid"]}))
    first.admin.command("mergeChunks", f"shop.{name}", bounds=[chunks[0]["min"], chunks[1]["max"]])
    assert send(three[2].connect(), "admin", {"commitTransaction": 1}) == outcome
    assert first.shop[name].count_documents({}) == (20 if is_committed else 0)


def test_a_commit_is_known_after_its_anchor_was_dropped(three):
    first, send = three[0].connect(), new_transaction()
    for name in ("kept", "anchor"):
        first.shop.create_collection(name)
    assert send(first, "shop", {"insert": "kept", "documents": [{}], "startTransaction": True}) is None
    assert send(first, "shop", {"insert": "anchor", "documents": [{}]}) is None
    assert send(first, "admin", {"commitTransaction": 1}) is None
    first.shop.anchor.drop()
    assert send(three[1].connect(), "admin", {"commitTransaction": 1}) is None


def test_a_stopping_primary_has_a_successor_before_its_last_command_ends(three):
    with pymongo.MongoClient(three.uri + "?replicaSet=rs0") as client:
        client.shop.create_collection("queue", capped=True, size=4096).insert_one({"_id": 1})
        primary = next(node for node in three if node.address == client.admin.command("hello")["me"])
        three.await_replicas()
        cursor = client.shop.queue.find(cursor_type=pymongo.CursorType.TAILABLE_AWAIT).max_await_time_ms(60_000)
        seen = [next(cursor)]
        reader = threading.Thread(target=lambda: seen.append(next(cursor)))
        reader.start()
        while not client.admin.command("currentOp", op="getmore")["inprog"]:
            assert reader.is_alive()
        other = next(node for node in three if node is not primary).connect()
        primary.process.terminate()
        while other.admin.command("hello").get("primary") in (None, primary.address):
            pass
        other.shop.queue.insert_one({"_id": 2})
        reader.join()
    assert seen == [{"_id": 1}, {"_id": 2}]
    assert primary.process.wait(timeout=60) == 0
    primary.start()
