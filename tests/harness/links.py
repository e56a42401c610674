"""A cluster whose nodes reach each other through a proxy on loopback, which delays or holds the bytes of each direction.

The proxy is a process of its own, and finds the caller of a connection by its socket in /proc. Invariant: bytes are never lost or reordered.
"""

import asyncio
import contextlib
import functools
import itertools
import math
import multiprocessing
import os
import socket
import struct
import time
from collections.abc import Iterable, Sequence
from typing import Any, Self

from .processes import HOST, Processes, Word, until
from .psdb import Node

NODES_MAX = 9
# A node advertises its port for clients, and the others add this.
PEER_PORT_OFFSET = 100
CHANGE_POLL_S = 0.02
NETLINK_SOCK_DIAG, SOCK_DIAG_BY_FAMILY, NLM_F_REQUEST = 4, 20, 1


def inode_of(port: int, far_port: int) -> int | None:
    """The inode of a TCP socket on loopback (sock_diag(7)). Reading /proc/net/tcp for each connection would stall all links."""
    any_state = no_cookie = 0xFFFFFFFF
    ends = struct.pack(">HH", port, far_port) + 2 * socket.inet_aton(HOST).ljust(16, b"\0") + struct.pack("=III", 0, no_cookie, no_cookie)
    request = struct.pack("=BBBxI", socket.AF_INET, socket.IPPROTO_TCP, 0, any_state) + ends
    with socket.socket(socket.AF_NETLINK, socket.SOCK_DGRAM, NETLINK_SOCK_DIAG) as kernel:
        kernel.send(struct.pack("=IHHII", 16 + len(request), SOCK_DIAG_BY_FAMILY, NLM_F_REQUEST, 0, 0) + request)
        reply = kernel.recv(1 << 12)
    return int(struct.unpack_from("=I", reply, 84)[0]) if struct.unpack_from("=H", reply, 4)[0] == SOCK_DIAG_BY_FAMILY else None


class Proxy:
    """Has a port for each node. Its arrays are shared with its process."""

    def __init__(self) -> None:
        forking = multiprocessing.get_context("fork")
        self.delays_s = forking.RawArray("d", NODES_MAX * NODES_MAX)
        self.pids, self.targets = forking.RawArray("i", NODES_MAX), forking.RawArray("i", NODES_MAX)
        self.sockets = [socket.create_server((HOST, 0)) for _ in range(NODES_MAX)]
        self.changed = asyncio.Event()
        self.process = forking.Process(target=lambda: asyncio.run(self.serve()), daemon=True)
        self.process.start()

    def close(self) -> None:
        self.process.kill()
        self.process.join()
        for listening in self.sockets:
            listening.close()

    def set_round_trip(self, one: int, other: int, seconds: float) -> None:
        self.delays_s[one * NODES_MAX + other] = self.delays_s[other * NODES_MAX + one] = seconds / 2

    async def serve(self) -> None:
        for to, each in enumerate(self.sockets):
            await asyncio.start_server(functools.partial(self.join, to), sock=each)
        known = list(self.delays_s)
        while True:
            await asyncio.sleep(CHANGE_POLL_S)
            if known != (known := list(self.delays_s)):
                self.changed.set()
                self.changed.clear()

    def owner(self, port: int, proxy_port: int) -> int | None:
        """The node whose socket leads from `port` to the proxy."""
        name = f"socket:[{inode_of(port, proxy_port)}]"
        for node, pid in enumerate(self.pids):
            with contextlib.suppress(OSError):
                for descriptor in os.listdir(f"/proc/{pid}/fd"):
                    with contextlib.suppress(OSError):
                        if os.readlink(f"/proc/{pid}/fd/{descriptor}") == name:
                            return node
        return None

    async def join(self, to: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer), contextlib.suppress(OSError):
            writer.get_extra_info("socket").setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            # Calls to a dead node are frequent, and end here, before the search for the caller.
            far_reader, far_writer = await asyncio.open_connection(HOST, self.targets[to])
            with contextlib.closing(far_writer):
                caller = self.owner(writer.get_extra_info("peername")[1], writer.get_extra_info("sockname")[1])
                if caller is not None:
                    await asyncio.gather(self.copy(reader, far_writer, caller, to), self.copy(far_reader, writer, to, caller))

    async def copy(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, source: int, sink: int) -> None:
        way, queue = source * NODES_MAX + sink, asyncio.Queue[tuple[float, bytes]](maxsize=256)

        async def receive() -> None:
            with contextlib.suppress(OSError):
                while data := await reader.read(1 << 16):
                    await queue.put((time.monotonic(), data))
            await queue.put((time.monotonic(), b""))

        receiving = asyncio.create_task(receive())
        try:
            while True:
                arrived, data = await queue.get()
                while (left_s := arrived + self.delays_s[way] - time.monotonic()) > 0:
                    await (self.changed.wait() if math.isinf(left_s) else asyncio.sleep(left_s))
                if not data:
                    return
                writer.write(data)
                await writer.drain()
        finally:
            receiving.cancel()
            writer.close()


class LinkedNode(Node):
    def __init__(self, proxy: Proxy, number: int, processes: Processes, program: str, options: Iterable[Word], join: Node | None) -> None:
        super().__init__(processes, program, f"n{number + 1}", options)
        self.proxy, self.number, self.public_port = proxy, number, proxy.sockets[number].getsockname()[1]
        proxy.targets[number] = int(self.peer_address.rpartition(":")[2])
        self.options += ["--advertise", f"{HOST}:{self.public_port - PEER_PORT_OFFSET}", "--advertise-client", self.address]
        if isinstance(join, LinkedNode):
            self.options += ["--join", f"{HOST}:{join.public_port}"]

    def spawn(self) -> None:
        super().spawn()
        self.proxy.pids[self.number] = self.process.pid

    def admin(self, command: dict[str, Any]) -> dict[str, Any]:
        with self.connect() as client:
            return client.admin.command(command)


class LinkedCluster:
    """Running nodes n1, n2 and so on. Each place is "region/zone", "zone" or "". With a place for a `witness`, a last node is only that.
    Use it in a `with`, inside that of its `Processes`."""

    def __init__(self, processes: Processes, program: str, places: Sequence[str], witness: str | None = None) -> None:
        self.proxy, self.places = Proxy(), places if witness is None else [*places, witness]
        self.nodes: list[LinkedNode] = []
        for number, place in enumerate(self.places):
            labels = zip(("--zone", "--region"), reversed(place.split("/")), strict=False)
            options = [word for label in labels if label[1] for word in label]
            options += ["--witness"] if number == len(places) else []
            self.nodes.append(LinkedNode(self.proxy, number, processes, program, options, next(iter(self.nodes), None)).start())
        self.await_health()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.proxy.close()

    def await_health(self) -> None:
        def is_well() -> bool:
            health = self.nodes[0].admin({"psdbHealth": 1})
            return bool(health["level"] == "ok" and health["survives"]["nodes"] > 0)

        until(is_well, "a healthy cluster")

    def set_round_trip(self, some: Iterable[LinkedNode], others: Iterable[LinkedNode], seconds: float) -> None:
        """`math.inf` cuts the links until the next call."""
        for a, b in itertools.product(some, others):
            self.proxy.set_round_trip(a.number, b.number, seconds)

    def separate_regions(self, round_trip_s: float) -> None:
        """Also mends all cuts."""
        for a, b in itertools.combinations(self.nodes, 2):
            is_near = self.places[a.number].rpartition("/")[0] == self.places[b.number].rpartition("/")[0]
            self.set_round_trip([a], [b], 0 if is_near else round_trip_s)

    def place(self, database: str, **policy: str) -> None:
        """Sets a placement, or removes it, and waits until the shards have followed."""
        self.nodes[0].admin({"psdbPlacement": database, "reset": not policy, **policy})
        until(lambda: self.nodes[0].admin({"psdbPlacement": database})["pending"] == 0, "the placement")
