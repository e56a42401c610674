"""Searches have exactly the acknowledged writes after restarts, kills, damage, failovers and reshards."""

import os
import random
import subprocess

import pytest
from pymongo import DeleteOne, ReplaceOne

from tests.harness import Cluster, Processes, until

PROGRAM = os.environ["PSDB_PROGRAM"]
WORDS = [f"word{number}" for number in range(12)]
VECTORS = {"fields": [{"type": "vector", "path": "place", "numDimensions": 3, "similarity": "euclidean"}]}


class Books:
    """A collection with both kinds of search indexes, and what it should contain."""

    def __init__(self, node):
        seed = int(os.environ.get("PSDB_SEED") or random.randrange(1 << 32))
        print(f"PSDB_SEED={seed}")
        self.random, self.expected = random.Random(seed), {}
        self.connect(node)
        self.write(1200)
        self.collection.create_search_index({"definition": {"mappings": {"fields": {"text": {"type": "string"}}}}})
        self.collection.create_search_index({"name": "places", "type": "vectorSearch", "definition": VECTORS})

    def connect(self, node):
        self.collection = node.connect().shop.books

    def place(self):
        return [self.random.randrange(200) for _ in range(3)]

    def write(self, count):
        requests = []
        for key in self.random.sample(range(1500), count):
            if self.random.random() < 0.2:
                self.expected.pop(key, None)
                requests.append(DeleteOne({"_id": key}))
            else:
                self.expected[key] = {"text": " ".join(self.random.choices(WORDS, k=4)), "place": self.place(), "rest": bytes(400)}
                requests.append(ReplaceOne({"_id": key}, self.expected[key], upsert=True))
        self.collection.bulk_write(requests, ordered=False)

    def search(self, word, **options):
        stages = [{"$search": {"text": {"path": "text", "query": word}}}, {"$project": {"score": {"$meta": "searchScore"}}}]
        return self.collection.aggregate(stages, **options)

    def check_hits(self, word, hits):
        assert sorted(hit["_id"] for hit in hits) == sorted(key for key, book in self.expected.items() if word in book["text"].split())
        assert hits == sorted(hits, key=lambda hit: (-hit["score"], hit["_id"]))

    def check(self):
        word, place = self.random.choice(WORDS), self.place()
        self.check_hits(word, list(self.search(word)))
        stage = {"index": "places", "path": "place", "queryVector": place, "limit": 20, "exact": True}
        distances = [(sum((a - b) ** 2 for a, b in zip(book["place"], place, strict=True)), key) for key, book in self.expected.items()]
        assert [hit["_id"] for hit in self.collection.aggregate([{"$vectorSearch": stage}])] == [key for _, key in sorted(distances)[:20]]

    def await_ready(self):
        until(lambda: [index["status"] for index in self.collection.list_search_indexes()] == ["READY", "READY"], "ready indexes")


def files(node, pattern="*"):
    return list((node.data / "segments").glob(pattern))


def overwrite(path):
    path.write_bytes(bytes(byte ^ 1 for byte in path.read_bytes()))


@pytest.fixture
def processes(tmp_path):
    with Processes(tmp_path) as started:
        yield started


def test_one_node_keeps_and_repairs_its_segments(processes):
    node = Cluster(processes, PROGRAM)[0]
    books = Books(node)
    books.check()
    for stop, pattern, harm in [
        (node.stop, "", None),
        (node.kill, "", None),
        (node.stop, "*.segment", overwrite),
        (node.stop, "*.segment", os.remove),
        (node.stop, "*.index", overwrite),
    ]:
        books.await_ready()
        until(lambda: len(files(node, "*.index")) == 2 and len(files(node, "*.segment")) >= 2, "saved indexes")
        books.write(20)
        stop()
        for path in files(node, pattern) if harm else []:
            harm(path)
        books.connect(node.start())
        books.check()
        books.write(20)
        books.check()
    node.stop()
    node.options.append("--read-only")
    books.connect(node.start())
    books.check()
    node.stop()
    node.options.pop()
    books.connect(node.start())
    books.collection.drop_search_index("default")
    books.collection.drop_search_index("places")
    until(lambda: not files(node), "the removal of all files")


def test_searches_and_their_cursors_survive_a_reshard_and_a_failover(processes):
    cluster = Cluster(processes, PROGRAM, count=3)
    cluster.await_replicas()
    books = Books(cluster[1])
    cursor = books.search(WORDS[0], batchSize=5)
    subprocess.run([PROGRAM, "reshard", "shop.books", "--shards", "12", "--uri", cluster.uri], check=True, capture_output=True)
    books.check_hits(WORDS[0], list(cursor))
    cluster.await_replicas()
    books.write(200)
    cursor = books.search(WORDS[1], batchSize=5)
    cluster[0].kill()
    books.check_hits(WORDS[1], list(cursor))
    books.write(200)
    books.check()
    books.connect(cluster[0].start())
    books.write(20)
    cluster[2].kill()
    books.check()
    books.collection.drop()
    until(lambda: not files(cluster[0]) and not files(cluster[1]), "the removal of all files")
