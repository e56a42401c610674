"""PSDB, or MongoDB as a replica set. Both get the same commands, and acknowledge a write after an fsync on a majority."""

import contextlib
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

from bson.raw_bson import RawBSONDocument
from pymongo import MongoClient
from pymongo.client_session import ClientSession
from pymongo.errors import BulkWriteError, OperationFailure

from bench.common import deployments, usage
from bench.common.ycsb import Ycsb

from .documents import Shape
from .server import KEPT_ONE_IN, LOADERS, Clients, Refused, Served, Server

Document = dict[str, Any]

CLIENTS_NAMESPACE = "bench.usertable"
NO_STABLE_TIMESTAMP = 5841000
FIRST_CHECKPOINT_TIMEOUT_S = 60


class WireServer(Server):
    def __init__(self, servers: deployments.Deployment, directory: Path, program: str) -> None:
        """`program` is the `psdb` whose `bench` command is the client."""
        super().__init__(servers.version, directory, len(servers.pids))
        self.servers, self.is_psdb = servers, servers.has_shards
        self.client: MongoClient[Document] = servers.client
        self.database, self.uri = self.client.bench, servers.uri
        self.ycsb = Ycsb(program, self.name, CLIENTS_NAMESPACE)

    def cpu_seconds(self) -> float:
        return self.servers.cpu_us() / 1e6

    def written_bytes(self) -> int:
        return sum(map(usage.written_bytes, self.servers.pids))

    def peak_memory_mib(self) -> float:
        return max(map(usage.peak_memory_mib, self.servers.pids))

    def log_bytes(self) -> int:
        if self.is_psdb:
            # Unlike `collStats`, this has the logs of shards that were split. It is a size before compression, which saves nothing here.
            return int(self.client.admin.command("serverStatus")["psdbChangeStreams"]["logBytes"])
        return int(self.client.local.command("collStats", "oplog.rs")["storageSize"])

    def checkpoint(self) -> None:
        self.client.admin.command("fsync")
        # MongoDB's secondaries, which cannot be elected.
        for host in self.client.admin.command("hello").get("passives", []):
            with MongoClient[Document](host, directConnection=True) as secondary:
                self.checkpoint_secondary(secondary)

    def checkpoint_secondary(self, secondary: MongoClient[Document]) -> None:
        """A new secondary refuses until it knows of a commit that is later than its initial copy."""
        deadline = time.monotonic() + FIRST_CHECKPOINT_TIMEOUT_S
        while True:
            try:
                secondary.admin.command("fsync")
                return
            except OperationFailure as error:
                if error.code != NO_STABLE_TIMESTAMP or time.monotonic() > deadline:
                    raise
            self.client.admin.command("appendOplogNote", data={"for": "a checkpoint"})
            time.sleep(0.2)

    def create(self, table: str, indexed: Sequence[str]) -> None:
        collection = self.database.create_collection(table)
        for field in indexed:
            collection.create_index(field)

    def count(self, table: str, values: dict[str, str]) -> int:
        collection = self.database[table]
        # Without the hint, MongoDB would read every document.
        return collection.count_documents(values) if values else collection.count_documents({}, hint="_id_")

    def insert(self, table: str, shape: Shape, batches: Iterator[range], session: ClientSession | None = None) -> None:
        for ids in batches:
            self.database[table].insert_many(list(map(RawBSONDocument, shape.as_bson(ids))), ordered=False, session=session)

    def delete_most(self, table: str, ids: range) -> None:
        self.database[table].delete_many({"_id": {"$gte": ids.start, "$lt": ids.stop, "$not": {"$mod": [KEPT_ONE_IN, 0]}}})

    def compact(self, table: str) -> None:
        # MongoDB compacts a primary only with `force`.
        self.database.command("compact", table, force=True)

    @contextlib.contextmanager
    def transaction(self) -> Iterator[ClientSession]:
        try:
            with self.client.start_session() as session, session.start_transaction():
                yield session
        except OperationFailure as error:
            details = error.details or {}
            first = details["writeErrors"][0] if isinstance(error, BulkWriteError) and details["writeErrors"] else details
            raise Refused(first.get("codeName") or f"error {first.get('code')}", first.get("errmsg")) from error

    def insert_in_transaction(self, table: str, shape: Shape, ids: range) -> None:
        with self.transaction() as session:
            self.insert(table, shape, iter(shape.batches(ids)), session)

    def set_in_transaction(self, table: str, values: dict[str, str]) -> None:
        with self.transaction() as session:
            self.database[table].update_many({}, {"$set": values}, session=session)

    def load_for_clients(self, documents: int) -> None:
        self.ycsb.run(self.uri, "load", documents, LOADERS)
        self.servers.await_replicas()

    def serve(self, clients: Clients) -> Served:
        durations = ["--seconds", str(clients.seconds), "--warm-up", "0"]
        rows = self.ycsb.run(self.uri, clients.workload, clients.documents, clients.count, *durations)["operations"]
        return Served(sum(row["count"] for row in rows), max(row["p50_us"] for row in rows), max(row["p99_us"] for row in rows))

    def use_only_primary(self) -> None:
        """Later clients connect to the node that leads their collection, as those of MongoDB always do."""
        self.uri = self.servers.primary_uri(CLIENTS_NAMESPACE)
