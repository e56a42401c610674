"""A reshard that the old program begins and pauses, and that the new program must end."""

import contextlib
import time
from collections.abc import Callable
from typing import Any, Self

from pymongo import MongoClient
from pymongo.errors import ExecutionTimeout

Document = dict[str, Any]

DOCUMENTS = 8_000
TIMEOUT_S = 60


class PausedReshard:
    """From `begin` until `violations`, the targets have documents and the source has changes that they lack."""

    def __init__(self, client: "MongoClient[Document]", documents: int = DOCUMENTS) -> None:
        self.admin, self.orders, self.documents = client.admin, client.upgrade.resharded, documents
        self.expected: dict[int, int] = {}
        self.targets: list[int] = []

    def begin(self, pad_bytes: int = 600) -> Self:
        self.orders.create_index("n")
        # The reshard may end before the pause arrives. The next one has more to copy.
        for shards in range(2, 10):
            more = range(len(self.expected), len(self.expected) + self.documents)
            self.orders.insert_many({"_id": number, "n": 0, "pad": bytes(pad_bytes)} for number in more)
            self.expected.update(dict.fromkeys(more, 0))
            self.targets = self.begin_and_pause(shards)
            if self.targets:
                break
        else:
            raise RuntimeError("each reshard has ended before its pause")
        self.change(1)
        return self

    def request(self, shards: int) -> None:
        """Returns when the reshard has begun."""
        with contextlib.suppress(ExecutionTimeout):
            self.admin.command("psdbReshard", self.orders.full_name, shards=shards, maxTimeMS=50)

    def await_copies(self) -> None:
        self.await_end_or(lambda reshard, filled: not filled.isdisjoint(reshard["targets"]))

    def begin_and_pause(self, shards: int) -> list[int]:
        """Returns the targets, or none if the pause has come too late."""
        self.request(shards)
        self.await_copies()
        self.admin.command("psdbReshard", self.orders.full_name, pause=True)
        paused = self.await_end_or(lambda reshard, _: reshard["paused"])
        return paused["targets"] if paused else []

    def await_end_or(self, condition: Callable[[Document, set[int]], bool]) -> Document | None:
        """The condition gets the reshard and the shards with documents. Returns the reshard unless it has ended."""
        deadline = time.monotonic() + TIMEOUT_S
        while True:
            status = self.admin.command("psdbStatus")
            reshard = next((each for each in status["reshards"] if each["collection"] == self.orders.full_name), None)
            filled = {replica["shard"] for node in status["nodes"] for replica in node.get("replicas", []) if replica.get("documents")}
            if reshard is None or condition(reshard, filled):
                return reshard
            if time.monotonic() > deadline:
                raise TimeoutError(f"the reshard does not advance: {reshard}")
            time.sleep(0.01)

    def change(self, number: int) -> None:
        """Inserts, updates and deletes at both ends of the scan."""
        for near in (10 * number, self.documents - 10 * number):
            self.orders.insert_one({"_id": -near, "n": number})
            self.orders.update_one({"_id": near}, {"$set": {"n": number}})
            self.orders.delete_one({"_id": near + 1})
            self.expected.update({-near: number, near: number})
            del self.expected[near + 1]

    def has_all_writes(self) -> bool:
        found = sorted((order["_id"], order["n"]) for order in self.orders.find({}, {"n": 1}, hint="n_1"))
        return found == sorted(self.expected.items())

    def violations(self) -> list[str]:
        """Resumes the reshard, and checks its result."""
        self.change(2)
        self.admin.command("psdbReshard", self.orders.full_name, resume=True)
        self.await_end_or(lambda *_: False)
        shards = [each["shard"] for each in self.admin.command("psdbStatus")["shards"] if each["collection"] == self.orders.full_name]
        checks = {
            f"has left the shards {shards} instead of {self.targets}": sorted(shards) == sorted(self.targets),
            "has lost a write": self.has_all_writes(),
            "has left an invalid collection": self.orders.database.command("validate", self.orders.name)["valid"],
        }
        return [f"the reshard of the old program {what}" for what, holds in checks.items() if not holds]
