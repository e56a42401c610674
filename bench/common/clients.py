"""Many clients in one thread, on raw sockets. Invariant: while they run, each has exactly one request under way."""

import contextlib
import math
import select
import socket
import time
from collections.abc import Iterator, Sequence

from .accounts import Accounts, Action, Operation, Session, Steps
from .connection import RECEIVE_BYTES, TIMEOUT_S, Address

POLL_S = 0.02


class RawClient:
    steps: Steps

    def __init__(self, connection: socket.socket) -> None:
        self.socket, self.session, self.received = connection, Session(), b""
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        # With a timeout, Python polls before each call.
        connection.settimeout(None)

    def begin(self, steps: Steps) -> None:
        self.steps = steps
        self.socket.sendall(next(steps))

    def advance(self) -> bool:
        """Reads what has arrived. Returns whether the operation has ended."""
        if not (part := self.socket.recv(RECEIVE_BYTES)):
            raise RuntimeError("A server has closed a connection.")
        reply = self.received + part
        if len(reply) < 4 or len(reply) < int.from_bytes(reply[:4], "little"):
            self.received = reply
            return False
        self.received = b""
        try:
            self.socket.sendall(self.steps.send(reply))
        except StopIteration:
            return True
        return False


class Clients:
    schedule: Iterator[Action]

    def __init__(self, resources: contextlib.ExitStack, accounts: Accounts, addresses: Sequence[Address]) -> None:
        """One client for each address. `resources` closes them."""
        self.accounts, self.poll = accounts, resources.enter_context(select.epoll())
        connections = [resources.enter_context(socket.create_connection(address, TIMEOUT_S)) for address in addresses]
        self.by_descriptor = {each.fileno(): RawClient(each) for each in connections}
        for connection in connections:
            self.poll.register(connection, select.EPOLLIN)

    def __len__(self) -> int:
        return len(self.by_descriptor)

    @contextlib.contextmanager
    def running(self, operation: Operation) -> Iterator[None]:
        """The clients proceed only during `run`. At the end, each finishes its operation."""
        self.schedule, self.accounts.is_ending = operation.schedule(), False
        for client in self.by_descriptor.values():
            client.begin(next(self.schedule)(self.accounts, client.session))
        yield
        self.accounts.is_ending = True
        self.run(operations=len(self))

    def run(self, seconds: float = math.inf, operations: float = math.inf) -> int:
        """Returns the number of completed operations, as soon as one of the limits is reached."""
        completed, progressed = 0, time.monotonic()
        deadline = progressed + seconds
        while completed < operations and (now := time.monotonic()) < deadline:
            if now > progressed + TIMEOUT_S:
                raise TimeoutError(f"No operation has ended for {TIMEOUT_S} s.")
            for descriptor, _ in self.poll.poll(min(POLL_S, deadline - now)):
                client = self.by_descriptor[descriptor]
                if client.advance():
                    completed, progressed = completed + 1, now
                    if not self.accounts.is_ending:
                        client.begin(next(self.schedule)(self.accounts, client.session))
        return completed
