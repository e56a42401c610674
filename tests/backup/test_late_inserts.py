"""The inserts of a killed restore go on in the cluster, and may create a temporary collection just before the next restore does."""

import contextlib
import io
import socket
import socketserver
import threading
from collections.abc import Callable, Iterator
from typing import Any

import bson
from processes import Backup, Cluster

from tests.harness import HOST

# The header, the flags and the kind of the first section.
BODY_OFFSET = 21


def read_message(stream: io.BufferedIOBase) -> bytes:
    length = stream.read(4)
    return length and length + stream.read(int.from_bytes(length, "little") - 4)


@contextlib.contextmanager
def relay(port: int, before: Callable[[dict[str, Any]], None]) -> Iterator[str]:
    """The URI of a relay that passes each command on when `before` has returned."""

    class Handler(socketserver.StreamRequestHandler):
        def handle(self) -> None:
            with socket.create_connection((HOST, port)) as node, node.makefile("rb") as replies:
                while message := read_message(self.rfile):
                    before(next(bson.decode_iter(message[BODY_OFFSET:])))
                    node.sendall(message)
                    self.wfile.write(read_message(replies))

    with socketserver.ThreadingTCPServer((HOST, 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        try:
            yield f"mongodb://{HOST}:{server.server_address[1]}/?directConnection=true"
        finally:
            server.shutdown()


def test_a_restore_creates_its_collection_again_after_each_late_insert(source: Cluster, backup: Backup) -> None:
    shop, late = source.client.shop, [{"_id": "first"}, {"_id": "second"}]
    shop.create_collection("orders", collation={"locale": "de"}).insert_many({"_id": number} for number in range(10))
    backup.ok("create", source)

    def insert_before_creation(command: dict[str, Any]) -> None:
        if "create" in command and command["$db"] == "shop" and late:
            shop[command["create"]].insert_one(late.pop())

    with relay(source.ports[0], insert_before_creation) as uri:
        backup.ok("restore", "--uri", uri, "--namespace", "shop.orders", "--as", "restored")
    state = source.state("shop")
    assert not late and state == {"shop.orders": state["shop.orders"], "shop.restored": state["shop.orders"]}
