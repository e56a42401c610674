"""Index builds and writes. They change a scratch collection with a third of the orders, so the shop stays as it was. Each has a
fixed number of turns and begins with the same documents, so that the state after it can be compared."""

import dataclasses
import functools
import itertools
from collections.abc import Callable

from .answers import Answer, Document
from .data import INDEXES, Shop, order_number
from .load import fill
from .measure import Outcome, Timing, examined_by, summarize, turn
from .servers import Server

SCRATCH = "scratch"
TURNS = 5
UPSERTS = 1_000
BUILD_INDEXES = {"createIndexes": SCRATCH, "indexes": INDEXES["orders"]}


@dataclasses.dataclass(frozen=True)
class Write:
    name: str
    # One for each turn.
    commands: list[Document]
    # Reads what the commands have done.
    check: Callable[[Server], Answer]


def scratch_count(shop: Shop) -> int:
    return shop.order_count // 3


def index_entries(server: Server) -> Answer:
    collection = server.database[SCRATCH]
    return [{"_id": each["name"], "n": collection.count_documents({}, hint=each["name"])} for each in INDEXES["orders"]]


def totals(field: str, server: Server) -> Answer:
    """How many documents have each value of a counter, and the sum of their totals."""
    group = {"_id": f"${field}", "n": {"$sum": 1}, "total": {"$sum": "$total"}}
    return list(server.database[SCRATCH].aggregate([{"$match": {field: {"$exists": True}}}, {"$group": group}]))


def update(statements: list[Document]) -> Document:
    return {"update": SCRATCH, "updates": statements, "ordered": False, "writeConcern": {"j": True}}


def upserts(shop: Shop, number: int) -> Document:
    """Half of them find a document."""
    count, half = scratch_count(shop), UPSERTS // 2
    positions = range(number * half, (number + 1) * half)
    keys = [key for position in positions for key in (position * 7919 % count, count + position)]
    change = {"$inc": {"imports": 1}, "$set": {"channel": "import"}, "$setOnInsert": {"status": "paid", "total": 10.5}}
    return update([{"q": {"number": order_number(key)}, "u": change, "upsert": True} for key in keys])


def writes(shop: Shop) -> list[Write]:
    remind = update([{"q": {"status": "pending"}, "u": {"$inc": {"reminders": 1}}, "multi": True}])
    imports = [upserts(shop, number) for number in range(TURNS)]
    return [
        Write(f"build nine indexes of {scratch_count(shop):,} orders", [BUILD_INDEXES], index_entries),
        Write("update_many by a filter (5% match)", [remind] * TURNS, functools.partial(totals, "reminders")),
        Write(f"unordered bulk write of {UPSERTS:,} upserts", imports, functools.partial(totals, "imports")),
    ]


def prepare(servers: list[Server], shop: Shop, first: Write) -> None:
    fill(servers, SCRATCH, itertools.islice(shop.orders(), scratch_count(shop)))
    for server in servers:
        if first.commands != [BUILD_INDEXES]:
            server.database.command(BUILD_INDEXES)
        server.await_idle()


def measure_write(servers: list[Server], write: Write) -> list[Outcome]:
    """The CPU time of a turn includes the work that follows the reply, until the server is idle."""
    turns: dict[Server, list[Timing]] = {server: [] for server in servers}
    answers: dict[Server, Answer] = {server: [] for server in servers}
    examined: dict[Server, tuple[int, int]] = {}

    def send(server: Server, command: Document) -> None:
        reply = server.database.command(command)
        counts = {name: reply.get(name) for name in ("n", "nModified", "writeErrors")}
        answers[server].append({"_id": f"reply {len(answers[server])}", **counts, "upserted": len(reply.get("upserted", []))})

    def timed(server: Server, command: Document) -> None:
        turns[server].append(turn(server, functools.partial(send, server, command), settle=server.await_idle))

    for command in write.commands:
        for server in servers:
            examined[server] = examined_by(server, functools.partial(timed, server, command))
    return [summarize(turns[server], examined[server], answers[server] + write.check(server)) for server in servers]
