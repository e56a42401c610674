"""What must hold in a recorded cluster after its upgrade."""

import json
import socket
import time
from collections.abc import Callable
from functools import partial

from pymongo.errors import DuplicateKeyError

from tests.faults.cluster import await_complete, status
from tests.harness import Client, Node, until
from tests.upgrade import record
from tests.upgrade.paused_reshard import Document
from tests.upgrade.recorded import NODES, FixedCluster, accounts, paused_reshard

SETTLE_TIMEOUT_S = 60
# The newest cluster version that has a recording.
LAST_RELEASE = 26


def check_reads(client: Client, recording: Document) -> None:
    for read in recording["reads"]:
        assert (found := record.read(client.shop, [read["command"]])) == [read], (found, read)


def check_transactions(client: Client, recording: Document) -> None:
    for each in recording["transactions"]:
        assert accounts(client, each["collection"]) == each["after" if each["is_acknowledged"] else "before"], each["collection"]


def await_newest_version(client: Client) -> None:
    def versions(answer: Document) -> set[int]:
        return {answer["version"], max(node["supports"]["max"] for node in answer["nodes"])}

    # At first, the catalog has the ranges of the old program.
    await_reply(client, "psdbStatus", lambda answer: len(versions(answer)) == 1 and answer["version"] > LAST_RELEASE)


def await_reply(client: Client, command: str, condition: Callable[[Document], bool]) -> None:
    """Fails with the last reply."""
    deadline = time.monotonic() + SETTLE_TIMEOUT_S
    while not condition(reply := client.admin.command(command)):
        assert time.monotonic() < deadline, reply.get("problems", reply)
        time.sleep(0.2)


def check_writes(client: Client, recording: Document) -> None:
    """Afterwards, the recorded reads have their recorded results again."""
    orders = client.shop.orders
    with client.start_session() as session:
        session.with_transaction(lambda _: orders.insert_many(record.orders(range(100, 110)), session=session))
    try:
        orders.insert_one({"_id": 200, "customer": 1, "number": 1})
    except DuplicateKeyError:
        pass
    else:
        raise AssertionError("the unique index has let a duplicate pass")
    assert orders.delete_many({"number": {"$gte": 100}}).deleted_count == 10
    # A transaction that was left prepared would still lock them.
    for each in recording["transactions"]:
        assert client.bank[each["collection"]].update_many({}, {"$inc": {"balance": 1}}).modified_count == len(each["before"])


def check_valid(client: Client) -> None:
    for database in ["shop", "upgrade", "bank"]:
        for collection in client[database].list_collections(filter={"type": {"$ne": "view"}}):
            report = client[database].command("validate", collection["name"])
            assert report["valid"], report


def check_tls_only(cluster: FixedCluster) -> None:
    for node in cluster.nodes:
        until(partial(refuses_plain_peers, node), f"the change of {node.name} to TLS")
        assert (node.data / "node.pem").exists()


def refuses_plain_peers(node: Node) -> bool:
    """A node that accepts them answers the preface of HTTP/2 with its settings."""
    host, port = node.peer_address.split(":")
    with socket.create_connection((host, int(port)), SETTLE_TIMEOUT_S) as connection:
        connection.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")
        try:
            return not connection.recv(1)
        except ConnectionResetError:
            return True


def check_upgraded(cluster: FixedCluster, recording: Document) -> None:
    """All nodes must run."""
    for node in cluster.nodes:
        with node.connect() as client:
            check_transactions(client, recording)
            check_reads(client, recording)
        assert format_of(node) == (6 if cluster.key.exists() else 5)
        assert not (node.data / "store/fjall").exists()
    # The node that was behind.
    with cluster.nodes[-1].connect() as client:
        await_newest_version(client)
        assert [each["paused"] for each in status(client)["reshards"]] == [True]
        assert (violations := paused_reshard(recording, client).violations()) == [], violations
        check_writes(client, recording)
        if recording["version"] > 1:
            until(lambda: not client.shop.command("collStats", "loads")["timeseries"]["psdbUnconvertedShards"], "the conversion to buckets")
        await_complete(client, NODES)
        check_reads(client, recording)
        check_valid(client)
        assert (scrub := client.admin.command("psdbScrub"))["clean"], scrub
        await_reply(client, "psdbHealth", lambda health: health["level"] == "ok" and not health["problems"])
    check_tls_only(cluster)


def format_of(node: Node) -> int:
    return int(json.loads((node.data / "identity.json").read_text())["format_version"])
