"""Inserts documents at a fixed rate, and measures when their events arrive and what they cost.

One loop serves the writers and the stream, so their times come from one clock. The CPU time of an event is that of a write with a
stream, minus that of a write without one. Turns with and without a stream alternate, so that other load affects them equally.
Invariant: every write has exactly one event, or the benchmark ends.
"""

import argparse
import collections
import contextlib
import dataclasses
import itertools
import re
import select
import statistics
import time

from bson.int64 import Int64

from bench.common import deployments
from bench.common.connection import TIMEOUT_S, Connection, Stream, message, watching
from bench.common.servers import Start, addresses, create, running
from bench.common.table import Table

COLLECTION = "events"
# Writes per second. With the first rate, the servers are idle when a write arrives.
RATES = (25, 500, 2_000)
WRITERS = 48
SHARDS_ON_THREE_NODES = 12
TURNS = 3
WARM_UP_S = 0.3
# Time for the work that follows a reply, such as applying entries on secondaries.
SETTLE_S = 0.05
PLACEHOLDER = 0x0123_4567_89AB_CDEF
DOCUMENT = {"_id": Int64(PLACEHOLDER), "serial": Int64(PLACEHOLDER), "text": "0123456789" * 10}
INSERT = message({"insert": COLLECTION, "documents": [DOCUMENT], "writeConcern": {"w": "majority", "j": True}})
INSERT_PARTS = INSERT.split(PLACEHOLDER.to_bytes(8, "little"))
SERIAL = re.compile(rb"\x12serial\x00(.{8})", re.DOTALL)


@dataclasses.dataclass
class Turn:
    """The times of each write, by its serial number."""

    sent: dict[bytes, float] = dataclasses.field(default_factory=dict)
    acknowledged: dict[bytes, float] = dataclasses.field(default_factory=dict)
    arrived: dict[bytes, float] = dataclasses.field(default_factory=dict)
    cpu_us: float = 0

    def note_events(self, reply: bytes, now: float) -> None:
        for serial in SERIAL.findall(reply):
            if serial in self.arrived or serial not in self.sent:
                raise RuntimeError(f"Write {int.from_bytes(serial, 'little')} has a second event.")
            self.arrived[serial] = now


class Writers:
    def __init__(self, servers: deployments.Deployment, sockets: contextlib.ExitStack) -> None:
        self.servers, self.serials = servers, itertools.count()
        nodes = itertools.islice(itertools.cycle(addresses(servers)), WRITERS)
        self.free = collections.deque(map(Connection, nodes))
        for writer in self.free:
            sockets.enter_context(writer.socket)

    def turn(self, rate: int, seconds: float, stream: Stream | None = None) -> Turn:
        """If all writers wait for replies, the rate falls. Returns when all replies and events have arrived."""
        turn, before = Turn(), self.servers.cpu_us()
        busy: dict[int, tuple[Connection, bytes]] = {}
        watched = [stream.socket.fileno()] if stream else []
        began = now = time.perf_counter()
        while now < began + seconds or busy or (stream and len(turn.arrived) < len(turn.sent)):
            if now > began + seconds + TIMEOUT_S:
                raise RuntimeError(f"{len(turn.sent)} writes have {len(turn.acknowledged)} replies and {len(turn.arrived)} events.")
            wait = SETTLE_S
            while self.free and now < began + seconds and (wait := began + len(turn.sent) / rate - now) <= 0:
                writer, serial, wait = self.free.popleft(), next(self.serials).to_bytes(8, "little"), SETTLE_S
                busy[writer.socket.fileno()], turn.sent[serial] = (writer, serial), time.perf_counter()
                writer.socket.sendall(serial.join(INSERT_PARTS))
            # Unlike `poll`, this waits for less than a millisecond.
            ready, _, _ = select.select([*busy, *watched], [], [], wait)
            now = time.perf_counter()
            for descriptor in ready:
                if descriptor in busy:
                    writer, serial = busy.pop(descriptor)
                    writer.receive()
                    turn.acknowledged[serial] = now
                    self.free.append(writer)
                elif stream:
                    turn.note_events(stream.next_batch(), now)
        time.sleep(SETTLE_S)
        turn.cpu_us = self.servers.cpu_us() - before
        return turn

    def watched_turn(self, rate: int, seconds: float) -> Turn:
        with watching(addresses(self.servers)[0], COLLECTION) as (stream,):
            return self.turn(rate, seconds, stream)


def percentiles(seconds: list[float]) -> list[str]:
    ordered = sorted(seconds)
    return [f"{each * 1000:.1f}" for each in (statistics.median(ordered), ordered[-(-len(ordered) * 99 // 100) - 1])]


def cpu_per_write_us(turns: list[Turn]) -> float:
    return statistics.median(turn.cpu_us / len(turn.sent) for turn in turns)


def cells(writers: Writers, rate: int, seconds: float) -> list[str]:
    pairs = [(writers.turn(rate, seconds / TURNS), writers.watched_turn(rate, seconds / TURNS)) for _ in range(TURNS)]
    without, watched = map(list, zip(*pairs, strict=True))
    reached = " / ".join(f"{sum(len(turn.sent) for turn in turns) / seconds:,.0f}" for turns in (without, watched))
    after_reply = [at - turn.acknowledged[serial] for turn in watched for serial, at in turn.arrived.items()]
    after_request = [at - turn.sent[serial] for turn in watched for serial, at in turn.arrived.items()]
    write_us = cpu_per_write_us(without)
    event_us = cpu_per_write_us(watched) - write_us
    return [f"{rate:,}", reached, *percentiles(after_reply), *percentiles(after_request), f"{write_us:,.0f}", f"{event_us:,.0f}"]


def new_table() -> Table:
    note = (
        "Times are in milliseconds until the event, from the write's acknowledgement or from its request. An event that comes before "
        "the acknowledgement has a negative time. CPU is the sum of all nodes. Reached rates are without / with the stream."
    )
    times = ["ack p50", "ack p99", "request p50", "request p99"]
    return Table("One stream", note, ["server", "writes/s", "reached", *times, "CPU µs, write", "CPU µs, event"])


def measure(table: Table, start: Start, nodes: int, options: argparse.Namespace) -> None:
    with running(start, options, nodes) as servers, contextlib.ExitStack() as sockets:
        shards = SHARDS_ON_THREE_NODES if servers.has_shards and nodes > 1 else 1
        create(servers, COLLECTION, shards)
        servers.await_replicas()
        name = f"{servers.version}, " + ("1 node" if nodes == 1 else f"{nodes} nodes") + (f", {shards} shards" if shards > 1 else "")
        writers = Writers(servers, sockets)
        writers.watched_turn(RATES[1], WARM_UP_S)
        for rate in RATES:
            table.add(name, *cells(writers, rate, options.seconds))
