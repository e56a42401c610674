"""The writers summarize the changes that were acknowledged, and a change stream those that it has delivered.

A summary has a constant size and does not depend on the order. Invariant: a lost, repeated or wrong event makes the two differ.
"""

import dataclasses
import time
from collections.abc import Callable
from typing import Any

from pymongo.database import Database

Document = dict[str, Any]

# An insert into this collection follows all other changes.
END = "end"
END_TIMEOUT_S = 120
# Every write sets this field to its wall-clock time, in nanoseconds.
WRITTEN = "written"


@dataclasses.dataclass
class Changes:
    count: int = 0
    hashes: int = 0

    def add(self, kind: str, collection: str, key: int, written: int | None) -> None:
        self.count += 1
        self.hashes += hash((kind, collection, key, written or 0))

    def __add__(self, other: "Changes") -> "Changes":
        return Changes(self.count + other.count, self.hashes + other.hashes)


class Stream:
    """Watches a database from the moment at which this object is made."""

    def __init__(self, database: Database[Document], record: Callable[[str, float], None]) -> None:
        written = {"$ifNull": [f"$fullDocument.{WRITTEN}", f"$updateDescription.updatedFields.{WRITTEN}"]}
        self.events = database.watch([{"$project": {"operationType": 1, "ns": 1, "documentKey": 1, WRITTEN: written}}])
        self.database, self.record, self.changes = database, record, Changes()
        self.deadline = float("inf")

    def follow(self) -> None:
        with self.events:
            while time.monotonic() < self.deadline:
                if not (event := self.events.try_next()):
                    continue
                if event["ns"]["coll"] == END:
                    return
                self.changes.add(event["operationType"], event["ns"]["coll"], event["documentKey"]["_id"], event.get(WRITTEN))
                if event.get(WRITTEN):
                    self.record("event", (time.time_ns() - event[WRITTEN]) / 1e9)
        raise RuntimeError(f"The stream has not delivered the last event within {END_TIMEOUT_S} s.")

    def end(self) -> None:
        self.deadline = time.monotonic() + END_TIMEOUT_S
        self.database[END].insert_one({})

    def abandon(self) -> None:
        self.deadline = 0
