"""Sends commands and reads change streams on raw sockets. The client shares the cores with the servers, so it decodes as little as
it can: a reply is searched for bytes. Invariant: a reply with an error ends the benchmark."""

import contextlib
import socket
import struct
from collections.abc import Iterator, Sequence
from typing import Any

import bson

Document = dict[str, Any]
Address = tuple[str, int]

DATABASE = "bench"
OP_MSG = 2013
# The header, the flags, and the kind of the only section.
BODY_OFFSET = 21
SUCCESS = b"\x01ok\0" + struct.pack("<d", 1)
RECEIVE_BYTES = 1 << 16
TIMEOUT_S = 120


def message(command: Document, database: str = DATABASE) -> bytes:
    body = bson.encode({**command, "$db": database})
    return struct.pack("<iiiiiB", BODY_OFFSET + len(body), 1, 0, OP_MSG, 0, 0) + body


class Connection:
    """It has one command under way at most."""

    def __init__(self, address: Address) -> None:
        self.address = address
        self.socket = socket.create_connection(address, TIMEOUT_S)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    def receive(self) -> bytes:
        reply = bytearray()
        while len(reply) < 4 or len(reply) < int.from_bytes(reply[:4], "little"):
            part = self.socket.recv(RECEIVE_BYTES)
            if not part:
                raise RuntimeError(f"The server on port {self.address[1]} has closed a connection.")
            reply += part
        if SUCCESS not in reply or b"writeErrors" in reply or b"writeConcernError" in reply:
            raise RuntimeError(f"A command has failed: {bson.decode(bytes(reply[BODY_OFFSET:]))}")
        return bytes(reply)

    def run(self, command: Document, database: str = DATABASE) -> Document:
        self.socket.sendall(message(command, database))
        return bson.decode(self.receive()[BODY_OFFSET:])


class Stream(Connection):
    """A change stream that always has a `getMore` under way, with the wait that drivers use by default."""

    def __init__(self, address: Address, collection: str | None, stages: Sequence[Document]) -> None:
        """Without a collection, it watches the cluster."""
        super().__init__(address)
        self.database, options = (DATABASE, {}) if collection else ("admin", {"allChangesForCluster": True})
        command: Document = {"aggregate": collection or 1, "pipeline": [{"$changeStream": options}, *stages], "cursor": {}}
        cursor = self.run(command, self.database)["cursor"]
        name = cursor["ns"].split(".", 1)[1]
        self.kill = {"killCursors": name, "cursors": [cursor["id"]]}
        self.get_more = message({"getMore": cursor["id"], "collection": name}, self.database)
        self.socket.sendall(self.get_more)

    def next_batch(self) -> bytes:
        reply = self.receive()
        self.socket.sendall(self.get_more)
        return reply


@contextlib.contextmanager
def watching(address: Address, collection: str | None, pipelines: Sequence[Sequence[Document]] = ((),)) -> Iterator[list[Stream]]:
    """Opens a stream for each pipeline. A cursor outlives its connection, so each is killed at the end."""
    with contextlib.ExitStack() as sockets:
        streams = []
        for stages in pipelines:
            streams.append(Stream(address, collection, stages))
            sockets.enter_context(streams[-1].socket)
        yield streams
        killer = Connection(address)
        with killer.socket:
            for stream in streams:
                killer.run(stream.kill, stream.database)
