"""Measures a query. The servers take turns, so that other load on the machine affects them equally. A turn repeats a short query
many times. The CPU time of a turn excludes what the server uses when it is idle, and the result is the median of the turns."""

import dataclasses
import functools
import statistics
import time
from collections.abc import Callable
from typing import Any

import bson
from bson.raw_bson import DEFAULT_RAW_BSON_OPTIONS, RawBSONDocument
from pymongo.errors import OperationFailure

from .answers import Answer, same
from .servers import Server
from .workload import Query

MIN_TURNS = 3
TURN_S = 0.05
# The kernel adds a running thread's time to the clock only at a tick, or when the thread blocks.
SETTLE_S = 0.002


@dataclasses.dataclass(frozen=True)
class Timing:
    cpu_us: float
    wall_us: float


@dataclasses.dataclass(frozen=True)
class Result:
    cpu_us: float
    wall_us: float
    keys: int
    documents: int
    answer: Answer


@dataclasses.dataclass(frozen=True)
class Failure:
    message: str


Outcome = Result | Failure


def execute(server: Server, query: Query) -> list[Any]:
    """Reads the whole answer. It is not decoded, to keep the client's share of the wall time small."""
    database = server.database
    with server.client.start_session(causal_consistency=False) as session:
        send = functools.partial(database.command, codec_options=DEFAULT_RAW_BSON_OPTIONS, session=session)
        reply = send(query.command)
        if "values" in reply:
            return list(reply["values"])
        cursor = reply["cursor"]
        rows = list(cursor["firstBatch"])
        while cursor["id"]:
            cursor = send({"getMore": cursor["id"], "collection": cursor["ns"].split(".", 1)[1]})["cursor"]
            rows += cursor["nextBatch"]
        return rows


def answer_of(server: Server, query: Query) -> Answer:
    answer: Answer = [bson.decode(row.raw) if isinstance(row, RawBSONDocument) else {"_id": row} for row in execute(server, query)]
    if not query.is_sample:
        return answer
    sampled = {document["_id"]: document for document in answer}
    stored = server.database[query.command["aggregate"]].find({"_id": {"$in": list(sampled)}})
    return [{"returned": len(answer), "distinct and stored": sum(same(each, sampled[each["_id"]], 0) for each in stored)}]


def turn(server: Server, action: Callable[[], object], seconds: float = 0, settle: Callable[[], object] | None = None) -> Timing:
    """Runs the action once, or for this long. `settle` waits for work that follows the reply, and counts for the CPU time."""
    walls: list[float] = []
    began, before = time.perf_counter(), server.cpu_us()
    while not walls or time.perf_counter() - began < seconds:
        sent = time.perf_counter()
        action()
        walls.append(time.perf_counter() - sent)
    if settle:
        settle()
    time.sleep(SETTLE_S)
    used_us = server.cpu_us() - before
    idle_us = server.idle_share * (time.perf_counter() - began) * 1e6
    return Timing((used_us - idle_us) / len(walls), statistics.median(walls) * 1e6)


def examined_by(server: Server, action: Callable[[], object]) -> tuple[int, int]:
    keys, documents = server.examined()
    action()
    keys_after, documents_after = server.examined()
    return keys_after - keys, documents_after - documents


def summarize(turns: list[Timing], examined: tuple[int, int], answer: Answer) -> Result:
    cpu_us, wall_us = statistics.median(each.cpu_us for each in turns), statistics.median(each.wall_us for each in turns)
    if cpu_us <= 0:
        raise RuntimeError("A server was busier without clients than with the query. Repeat the run.")
    return Result(cpu_us, wall_us, *examined, answer)


def measure(servers: list[Server], query: Query, seconds: float) -> list[Outcome]:
    """Gives each server about `seconds`, and at least three turns. Two executions before them fill the caches."""
    outcomes: dict[Server, Outcome] = {}
    warmed: dict[Server, tuple[tuple[int, int], Answer]] = {}
    for server in servers:
        try:
            answer = answer_of(server, query)
            warmed[server] = examined_by(server, functools.partial(execute, server, query)), answer
        except OperationFailure as error:
            outcomes[server] = Failure(f"{server.name} has failed: {error}")
    turns: dict[Server, list[Timing]] = {server: [] for server in warmed}
    order, deadline = list(warmed), time.monotonic() + seconds * len(warmed)
    while order and (len(turns[order[0]]) < MIN_TURNS or time.monotonic() < deadline):
        for server in order:
            turns[server].append(turn(server, functools.partial(execute, server, query), min(TURN_S, seconds / MIN_TURNS)))
        order.reverse()
    outcomes.update({server: summarize(turns[server], *warmed[server]) for server in warmed})
    return [outcomes[server] for server in servers]
