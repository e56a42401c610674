"""A TCP load balancer on loopback, in threads of the test's process. It knows nothing of the protocol."""

import contextlib
import itertools
import socket
import threading
from collections.abc import Iterable
from typing import Self

from .processes import HOST
from .server import Server


class LoadBalancer:
    """Gives each connection to the next of `servers` that accepts it. That list may change at any time. Use it in a `with`."""

    def __init__(self, servers: Iterable[Server]) -> None:
        self.servers = list(servers)
        # The server of each connection so far.
        self.chosen: list[Server] = []
        self.listener = socket.create_server((HOST, 0))
        self.port: int = self.listener.getsockname()[1]
        self.uri = f"mongodb://{HOST}:{self.port}/?loadBalanced=true"
        self._turns = itertools.count()
        self._sockets: list[socket.socket] = []
        self._doomed: bytes | None = None
        self._accepting = threading.Thread(target=self._accept, daemon=True)
        self._accepting.start()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        shut_down(self.listener)
        self._accepting.join()
        self.cut()
        for each in [self.listener, *self._sockets]:
            each.close()

    def cut(self) -> None:
        """Ends all connections."""
        shut_down(*self._sockets)

    def lose_reply(self, part: bytes) -> None:
        """The next request that contains these bytes is executed, but its connection ends in place of the reply."""
        self._doomed = part

    def _accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                near = self.listener.accept()[0]
                if not (far := self._connect()):
                    near.close()
                    continue
                self._sockets += [near, far]
                is_doomed = threading.Event()
                for source, sink in ((near, far), (far, near)):
                    sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                    threading.Thread(target=self._copy, args=(source, sink, source is near, is_doomed), daemon=True).start()

    def _connect(self) -> socket.socket | None:
        servers = self.servers.copy()
        for _ in servers:
            server = servers[next(self._turns) % len(servers)]
            with contextlib.suppress(ConnectionError):
                far = socket.create_connection((HOST, server.port))
                self.chosen.append(server)
                return far
        return None

    def _copy(self, source: socket.socket, sink: socket.socket, has_requests: bool, is_doomed: threading.Event) -> None:
        with contextlib.suppress(OSError):
            while (data := source.recv(1 << 16)) and not is_doomed.is_set():
                if has_requests and (part := self._doomed) and part in data:
                    self._doomed = None
                    is_doomed.set()
                sink.sendall(data)
        shut_down(source, sink)


def shut_down(*sockets: socket.socket) -> None:
    """Unlike `close`, this wakes the threads that wait for them."""
    for each in sockets:
        with contextlib.suppress(OSError):
            each.shutdown(socket.SHUT_RDWR)
