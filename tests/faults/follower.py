"""Keeps a copy of a collection from its change stream, and compares it with the original.

The campaign and the upgrade use it. One stream runs through all rounds, and is resumed on any node. The copy gets only events:
updates are applied from their descriptions, so a lost or repeated one leaves a difference. It has the documents that clients write.
The filler never changes, so an event about it, as from the copies of a reshard, is a violation too.
"""

import threading
import time

from cluster import connect
from pymongo.errors import ConnectionFailure, OperationFailure, PyMongoError

# Everything except the documents of `shards.shard_collection`.
WRITTEN = {"$or": [{"_id": {"$lt": "fill-"}}, {"_id": {"$gte": "fill."}}, {"_id": {"$type": "objectId"}}]}
# The stream moves to another node if its own is silent for this long.
SILENCE_S = 3
AWAIT_MS = 500
# Events come in batches, which cost less.
BATCH_PAUSE_S = 0.05
CATCH_UP_TIMEOUT_S = 60
# HostUnreachable, CursorNotFound, ShutdownInProgress, ExceededTimeLimit and InterruptedAtShutdown.
RESUMABLE_CODES = {6, 43, 91, 262, 11600}


class Follower:
    def __init__(self, uri, namespace):
        """No client may write until this returns."""
        database, _, name = namespace.partition(".")
        self.client = connect(uri, socketTimeoutMS=SILENCE_S * 1000, connectTimeoutMS=2000)
        self.collection = self.client[database][name]
        self.namespace = namespace
        self.events, self.last_token, self.transaction, self.ended_transactions = 0, "", None, set()
        self.failure, self.lock, self.stopping = None, threading.Lock(), threading.Event()
        with connect(uri) as patient, patient[database][name].watch() as stream:
            self.copy = self.original(patient)
            self.token = stream.resume_token
        self.thread = threading.Thread(target=self.follow, daemon=True)
        self.thread.start()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.stopping.set()
        self.thread.join(SILENCE_S)
        self.client.close()

    def original(self, client):
        database, _, name = self.namespace.partition(".")
        return {document["_id"]: document for document in client[database][name].find(WRITTEN)}

    def follow(self):
        while not self.stopping.is_set():
            try:
                self.read_stream()
            except (PyMongoError, AssertionError, KeyError, ValueError) as error:
                if not is_resumable(error):
                    self.failure = f"{type(error).__name__}: {error}"[:600]
                    return
                time.sleep(BATCH_PAUSE_S)

    def read_stream(self):
        """The driver resumes by itself, but only once."""
        paused = time.monotonic()
        with self.collection.watch(resume_after=self.token, max_await_time_ms=AWAIT_MS) as stream:
            while not self.stopping.is_set():
                if event := stream.try_next():
                    with self.lock:
                        self.check_order(event)
                        self.apply(event)
                self.token = stream.resume_token
                if time.monotonic() - paused > BATCH_PAUSE_S / 2:
                    time.sleep(BATCH_PAUSE_S)
                    paused = time.monotonic()

    def check_order(self, event):
        token = event["_id"]["_data"]
        assert token > self.last_token, f"an event is repeated or out of order: {event}"
        transaction = (event["lsid"]["id"], event["txnNumber"]) if "lsid" in event else None
        if transaction != self.transaction:
            assert transaction not in self.ended_transactions, f"the events of a transaction are not adjacent: {event}"
            self.ended_transactions.update([self.transaction] if self.transaction else [])
        self.events, self.last_token, self.transaction = self.events + 1, token, transaction

    def apply(self, event):
        kind, key = event["operationType"], event.get("documentKey", {}).get("_id")
        assert (kind == "insert") != (key in self.copy), f"an event does not fit the copy: {event}"
        if kind in ("insert", "replace"):
            self.copy[key] = event["fullDocument"]
        elif kind == "delete":
            del self.copy[key]
        else:
            update(self.copy[key], event["updateDescription"])

    def violations(self, client):
        """Waits until the copy equals the original, and describes what is wrong otherwise. No client may write meanwhile."""
        original, deadline = self.original(client), time.monotonic() + CATCH_UP_TIMEOUT_S
        while not self.failure:
            with self.lock:
                if self.copy == original:
                    return []
                if time.monotonic() > deadline:
                    keys = [key for key in self.copy.keys() | original.keys() if self.copy.get(key) != original.get(key)]
                    example = f"{self.copy.get(keys[0])} instead of {original.get(keys[0])}"
                    return [f"the follower's copy differs in {len(keys)} documents, for example {example}"]
            time.sleep(BATCH_PAUSE_S)
        return [f"the follower has stopped: {self.failure}"]


def is_resumable(error):
    if isinstance(error, OperationFailure):
        return error.code in RESUMABLE_CODES or error.has_error_label("ResumableChangeStreamError")
    return isinstance(error, ConnectionFailure)


def update(document, description):
    """The clients' documents have keys, numbers and lists of numbers, and nothing is removed from them."""
    assert not description["removedFields"] and not description.get("truncatedArrays"), f"nobody has done this: {description}"
    for path, value in description["updatedFields"].items():
        name, _, index = path.partition(".")
        if index:
            assert int(index) == len(document[name]), f"{description} does not append to {document}"
            document[name].append(value)
        else:
            document[name] = value
