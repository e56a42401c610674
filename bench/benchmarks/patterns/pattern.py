"""A pattern of an application, and the database that it runs in. Invariant: a pattern knows nothing of shards or of the kind of server."""

from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from typing import TypeVar

from pymongo import IndexModel
from pymongo.collection import Collection

from bench.common.connection import DATABASE, Document
from bench.common.deployments import Deployment
from tests.harness import Client

T = TypeVar("T")


class Application:
    """Its client lists all servers that accept writes."""

    def __init__(self, servers: Deployment, client: Client, shards: int) -> None:
        self.servers, self.client, self.database = servers, client, client[DATABASE]
        self.shards = shards if servers.has_shards else 1

    def collection(self, name: str, documents: Iterable[Document] = (), indexes: Sequence[IndexModel] = ()) -> Collection[Document]:
        """Makes it, unless an earlier pattern has. It is divided as PSDB divides a collection that has grown."""
        collection = self.database[name]
        if self.database.list_collection_names(filter={"name": name}):
            return collection
        if self.shards > 1:
            self.client.admin.command("shardCollection", collection.full_name, key={"_id": "hashed"}, numInitialChunks=self.shards)
        else:
            self.database.create_collection(name)
        if indexes:
            collection.create_indexes(indexes)
        if documents := list(documents):
            collection.insert_many(documents, ordered=False)
        self.servers.await_replicas()
        return collection


# What is measured. Its result must be equal on all servers.
Work = Callable[[], object]


@dataclass(frozen=True)
class Pattern:
    name: str
    prepare: Callable[[Application], Work]


def in_parallel(workers: int, work: Callable[[int], T]) -> list[T]:
    with ThreadPoolExecutor(workers) as pool:
        return list(pool.map(work, range(workers)))
