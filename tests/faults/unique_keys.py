"""A client process that knows documents only by a unique key, and the checks of these keys after a round.

The campaign runs it as `unique_keys.py URI OUTPUT PROCESS SECONDS KEYS_PREFIX`. Its threads compete to upsert the same lists and counters,
and record that as `workload.py` does, for the checker. Each thread also has keys of its own, which it deletes, inserts again and gives to
other documents, so that they move between shards. It knows every answer for these, and a wrong one ends the process with an error.
"""

import json
import random
import re
import subprocess
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from cluster import Cluster, status
from pymongo import MongoClient, ReturnDocument, UpdateOne
from pymongo.collection import Collection
from pymongo.errors import DuplicateKeyError, PyMongoError
from pymongo.read_concern import ReadConcern
from workload import is_told_to_end

THREADS = 3
# Keys are used for this long, so that new ones are added during each fault.
GENERATION_S = 0.5
SHARED_KEYS, OWN_KEYS = 3, 3
# The number of keys that are looked up after a round.
LOOKUPS = 50
REBUILD_TIMEOUT_S = 60
FETCH = "import http.client, sys; c = http.client.HTTPConnection(sys.argv[1]); c.request('GET', '/metrics'); print(c.getresponse().read())"


class Client:
    """One sequence of operations. The driver chooses a router for each of them."""

    def __init__(self, collection: Collection, number: int, prefix: str) -> None:
        self.collection, self.number, self.prefix = collection, number, prefix
        self.random, self.value = random.Random(number), number * 10_000_000
        self.history: list[dict] = []
        self.own: dict[str, list[int]] = {}

    def run(self, seconds: float) -> list[dict]:
        until = time.monotonic() + seconds
        while time.monotonic() < until and not is_told_to_end():
            generation = f"key-{self.prefix}-{int(time.monotonic() / GENERATION_S)}"
            if self.random.random() < 0.6:
                self.use_shared([f"{generation}-{key}" for key in self.random.sample(range(SHARED_KEYS), SHARED_KEYS)])
            else:
                self.use_own(*(f"{generation}-of-{self.number}-{key}" for key in self.random.sample(range(OWN_KEYS), 2)))
        for key in sorted({entry["key"] for entry in self.history if entry["kind"] == "append"}):
            self.read(key)
        for key, values in self.own.items():
            expect(key, find(self.collection, key), values)
        return self.history

    def use_shared(self, keys: list[str]) -> None:
        choice = self.random.random()
        if choice < 0.45:
            self.append(keys if choice < 0.1 else keys[:1])
        elif choice < 0.8:
            self.read(keys[0])
        else:
            key = f"{keys[0]}-counter"
            self.record([{"kind": "count", "key": key}], lambda: self.collection.find_one_and_update(
                {"key": key}, {"$inc": {"n": 1}}, upsert=True, return_document=ReturnDocument.AFTER)["n"])

    def append(self, keys: list[str]) -> None:
        entries = [{"kind": "append", "key": key, "value": self.next_value()} for key in keys]
        upserts = [UpdateOne({"key": entry["key"]}, {"$push": {"v": entry["value"]}}, upsert=True) for entry in entries]

        def send() -> None:
            result = self.collection.bulk_write(upserts)
            expect(f"the upserts of {keys}", result.matched_count + result.upserted_count, len(keys))

        self.record(entries, send)

    def read(self, key: str) -> None:
        self.record([{"kind": "read", "key": key}], lambda: find(self.collection, key))

    def record(self, entries: list[dict], send: Callable[[], object]) -> None:
        start = time.monotonic_ns()
        try:
            answer = {"outcome": "ok", "result": send()}
        except PyMongoError as error:
            answer = {"outcome": "unknown", "error": f"{type(error).__name__}: {error}"[:300]}
        self.history += [entry | answer | {"process": self.number, "start": start, "end": time.monotonic_ns()} for entry in entries]

    def use_own(self, key: str, other: str) -> None:
        """Sends only writes that must succeed. Others leave no retry record, so an abandoned attempt could take effect later."""
        value = self.next_value()
        if key not in self.own:
            self.collection.insert_one({"key": key, "v": [value]})
            self.own[key] = [value]
        elif other in self.own or self.random.random() < 0.3:
            expect(f"the deleted {key}", self.collection.find_one_and_delete({"key": key}, {"_id": 0, "v": 1}), {"v": self.own.pop(key)})
        else:
            result = self.collection.update_one({"key": key}, {"$set": {"key": other}, "$push": {"v": value}})
            expect(f"the change of {key}", result.modified_count, 1)
            self.own[other] = self.own.pop(key) + [value]
        self.read_own(self.random.choice([key, other]))

    def read_own(self, key: str) -> None:
        # On three nodes, a plain read asks all of them, and only one of a snapshot asks the directory.
        level = self.random.choice([None, "snapshot"])
        try:
            expect(key, find(self.collection.with_options(read_concern=ReadConcern(level)), key), self.own.get(key, []))
        except PyMongoError:
            # A snapshot can be lost with a node or a shard.
            if level is None:
                raise

    def next_value(self) -> int:
        self.value += 1
        return self.value


def find(collection: Collection, key: str) -> list[int]:
    found = list(collection.find({"key": key}))
    expect(f"further documents with {key}", found[1:], [])
    return found[0]["v"] if found else []


def expect(what: str, found: object, expected: object) -> None:
    if found != expected:
        raise AssertionError(f"VIOLATION: {what}: {found} instead of {expected}")


def create_index(client: MongoClient) -> None:
    """The documents of the other clients have no key."""
    client.faults.lists.create_index("key", unique=True, sparse=True)


class DirectoryCheck:
    """Checks the directory of keys after each round, and counts the lookups that it has answered during the rounds."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster, self.lookups = cluster, 0
        self.answered_by_process: dict[int, int] = {}

    def violations(self, client: MongoClient) -> list[str]:
        """Tries to insert keys again, until the directory answers. No client may write meanwhile."""
        self.lookups += self.new_answers(client)
        collection, deadline = client.faults.lists, time.monotonic() + REBUILD_TIMEOUT_S
        keys = [document["key"] for document in collection.find({"key": {"$gte": ""}}, {"key": 1})]
        if len(keys) != len(set(keys)):
            return [f"{len(keys)} documents have {len(set(keys))} unique keys"]
        while time.monotonic() < deadline:
            drawn = random.sample(keys, min(LOOKUPS, len(keys)))
            if accepted := [key for key in drawn if not is_refused(collection, key)]:
                return [f"unique keys were inserted twice: {accepted}"]
            # A document that meets its key in its own shard needs no lookup.
            if self.new_answers(client) > len(drawn) / 2:
                return []
        return ["the directory of keys does not answer"]

    def new_answers(self, client: MongoClient) -> int:
        """The lookups that the running nodes have answered since the last call."""
        before = sum(self.answered_by_process.values())
        addresses = {node["name"]: node.get("admin") for node in status(client)["nodes"]}
        for node in self.cluster.nodes:
            if address := addresses.get(node.name):
                words = [sys.executable, "-S", "-c", FETCH, address]
                # The address is on the node's own loopback interface.
                page = subprocess.check_output(self.cluster.network.command(node.number, words) if self.cluster.network else words, text=True)
                self.answered_by_process[node.process.pid] = int(re.findall(r"psdb_key_directory_answered_total (\d+)", page)[0])
        return sum(self.answered_by_process.values()) - before


def is_refused(collection: Collection, key: str) -> bool:
    try:
        collection.insert_one({"key": key})
    except DuplicateKeyError:
        return True
    return False


def main() -> None:
    uri, output, process, seconds, prefix = sys.argv[1:6]
    collection = MongoClient(uri, serverSelectionTimeoutMS=60000).faults.lists
    clients = [Client(collection, int(process) + thread, prefix) for thread in range(THREADS)]
    with ThreadPoolExecutor(THREADS) as threads, open(output, "w") as history:
        for entries in threads.map(lambda client: client.run(float(seconds)), clients):
            history.writelines(json.dumps(entry | {"by_key": True}) + "\n" for entry in entries)


if __name__ == "__main__":
    main()
