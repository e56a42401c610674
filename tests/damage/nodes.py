"""The nodes of the damage campaign, their data, and the check of their answers."""

import contextlib
import hashlib
import pathlib
import random
import shutil
import subprocess
import time

import pymongo
from pymongo.errors import PyMongoError

from tests import harness

PATIENCE_S = 120


class Violation(Exception):
    """What the campaign is looking for."""


def wait_for(what, condition):
    deadline = time.monotonic() + PATIENCE_S
    while not (result := condition()):
        if time.monotonic() > deadline:
            raise Violation(f"hang: {what}")
        time.sleep(0.05)
    return result


class Node(harness.Node):
    """A node that may refuse to start, and for which a hang is a violation."""

    def __init__(self, processes, program, name, join=None):
        super().__init__(processes, program, name, ["--admin", "off", "--cache-bytes", 16 << 20], join)

    def try_start(self):
        """Returns whether the node serves. Otherwise it has ended."""
        self.spawn()
        wait_for("the node neither serves nor ends", lambda: not self.is_running() or self.answers())
        return self.is_running()

    def answers(self):
        if harness.listens(self.port):
            with contextlib.suppress(OSError, PyMongoError), self.client(timeoutMS=500) as client:
                return client.admin.command("ping")["ok"]
        return False

    def end(self, kill):
        if self.is_running():
            self.process.kill() if kill else self.process.terminate()
            wait_for("the node does not stop", lambda: not self.is_running())

    def client(self, **options):
        return self.connect(retryReads=False, **options)

    def cli(self, *words):
        command = [self.program, *words, "--uri", self.address]
        try:
            return subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE_S, check=False)
        except subprocess.TimeoutExpired:
            raise Violation(f"hang: psdb {words[0]}") from None

    def restore(self, image):
        shutil.rmtree(self.data, ignore_errors=True)
        shutil.copytree(image, self.data)
        self.log.write_bytes(b"")

    def files(self):
        # The ballast has no content to damage.
        return sorted(path for path in self.data.rglob("*") if path.is_file() and path.parent.name != "ballast")


def digest(path: pathlib.Path):
    return hashlib.sha256(path.read_bytes()).digest() if path.is_file() else None


def write_round(client, number, expected, nodes):
    """Inserts, changes and deletes documents. `expected` has the documents of each collection by their ids."""
    chance = random.Random(number)
    db = client.get_database("shop", write_concern=pymongo.WriteConcern(w=nodes))
    if number == 0:
        client.admin.command("shardCollection", "shop.sharded", key={"_id": "hashed"}, numInitialChunks=2)
        db.large.create_index("k")
        db.dropped.insert_one({})
    if number == 1:
        db.dropped.drop()
    # The first round is the largest, so that later tables are not merged with its tables.
    for name, count in {"large": 40 if number else 1200, "sharded": 30, f"idle{number}": 10}.items():
        documents = expected.setdefault(name, {})
        for key in chance.sample(sorted(documents), min(len(documents), 6)):
            if key % 2:
                db[name].delete_one({"_id": key})
                del documents[key]
            else:
                db[name].update_one({"_id": key}, {"$inc": {"k": 1}})
                documents[key]["k"] += 1
        new = [{"_id": number * 10_000 + n, "k": n % 7, "text": chance.randbytes(500).hex()} for n in range(count)]
        db[name].insert_many(new)
        documents.update((document["_id"], document) for document in new)


def read_everything(node, expected, **options):
    """Returns whether all reads had an answer. A wrong answer is a violation."""

    def agree(what, found, wanted):
        if found != wanted:
            raise Violation(f"wrong answer: {what} on {node.name}")

    is_complete = True
    with node.client(timeoutMS=10_000, serverSelectionTimeoutMS=1_000, **options) as client:
        reads = [lambda: agree("the collections", sorted(client.shop.list_collection_names()), sorted(expected))]
        for name, documents in expected.items():
            collection = client.shop[name]
            indexed = sum(document["k"] == 3 for document in documents.values())
            reads += [
                lambda c=collection, d=documents: agree(c.name, {found["_id"]: found for found in c.find()}, d),
                lambda c=collection, n=indexed: agree(f"a count of {c.name}", c.count_documents({"k": 3}), n),
            ]
        for read in reads:
            if not node.is_running():
                return False
            try:
                read()
            except PyMongoError:
                is_complete = False
    return is_complete
