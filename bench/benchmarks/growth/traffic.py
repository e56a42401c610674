"""Clients that work in a thread of their own, so that nothing which the benchmark waits for interrupts them.

Invariants: only successful operations count, in the second in which they end. At a fixed rate, a latency counts from the time at which its
operation was due, so a stall shows in all that it delays."""

import array
import collections
import contextlib
import itertools
import math
import select
import socket
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor

from bench.common.clients import POLL_S, RawClient
from tests.harness import HOST, until

from .application import Application, FailedOperation

# Each client begins its next operation when its last one has ended.
SATURATING = math.inf
FAILURES_KEPT = 100


class Traffic:
    def __init__(self, resources: contextlib.ExitStack, application: Application, clock: Callable[[], float]) -> None:
        """`resources` stops it. It begins without clients, and with a rate of 0."""
        self.application, self.clock = application, clock
        self.rate, self.is_quiet, self.is_ending = 0.0, True, False
        self.latencies: collections.defaultdict[int, array.array[float]] = collections.defaultdict(lambda: array.array("f"))
        # Those that nobody has taken yet.
        self.failures: collections.deque[str] = collections.deque(maxlen=FAILURES_KEPT)
        self.clients: dict[int, RawClient] = {}
        self.idle: collections.deque[RawClient] = collections.deque()
        self.sockets, self.poll = resources.enter_context(contextlib.ExitStack()), resources.enter_context(select.epoll())
        self.worker = resources.enter_context(ThreadPoolExecutor(1)).submit(self.work)
        resources.callback(setattr, self, "is_ending", True)

    def connect(self, ports: Iterable[int]) -> None:
        """Adds a client for each."""
        for port in ports:
            client = RawClient(self.sockets.enter_context(socket.create_connection((HOST, port))))
            self.clients[client.socket.fileno()] = client
            self.poll.register(client.socket, select.EPOLLIN)
            self.idle.append(client)

    def disconnect(self) -> None:
        """Lets all clients finish their operations, and removes them."""
        self.rate, self.is_quiet = 0, False
        until(lambda: self.is_quiet or self.worker.done(), "the end of all operations", POLL_S)
        self.check()
        self.idle.clear()
        self.clients.clear()
        self.sockets.close()

    def check(self) -> None:
        """Raises the error that has stopped the clients, if any."""
        if self.worker.done():
            self.worker.result()

    def work(self) -> None:
        under_way: dict[RawClient, float] = {}
        rate = due = 0.0
        while not self.is_ending:
            now = self.clock()
            if rate != self.rate or rate == SATURATING:
                rate, due = self.rate, now
            self.is_quiet = not rate and not under_way
            while rate and self.idle and due <= now:
                client = self.idle.popleft()
                client.begin(self.application.next_operation(client.session))
                under_way[client], due = due, due + 1 / rate
            for descriptor, _ in self.poll.poll(min(max(due - now, 0), POLL_S) if rate and self.idle else POLL_S):
                client = self.clients[descriptor]
                try:
                    if not client.advance():
                        continue
                    now = self.clock()
                    self.latencies[int(now)].append(now - under_way[client])
                except FailedOperation as failure:
                    self.failures.append(str(failure))
                del under_way[client]
                self.idle.append(client)

    def throughput(self, seconds: range) -> float:
        return sum(len(self.latencies.get(second, ())) for second in seconds) / len(seconds)

    def worst_throughput(self, seconds: range, length: int) -> float:
        """That of the worst run of `length` seconds."""
        return min(self.throughput(seconds[first : first + length]) for first in range(max(len(seconds) - length, 0) + 1))

    def p99_ms(self, seconds: range) -> float:
        """Not a number if no operation has ended."""
        ordered = sorted(itertools.chain.from_iterable(self.latencies.get(second, ()) for second in seconds))
        return 1000 * ordered[len(ordered) * 99 // 100] if ordered else math.nan

    def longest_s(self) -> float:
        return max(map(max, self.latencies.values()), default=math.nan)
