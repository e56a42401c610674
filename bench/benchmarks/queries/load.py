"""Stores the collections that a server lacks. A file in the server's directory marks each complete collection, so an interrupted
load is repeated. Documents are encoded once, and all servers get the same bytes."""

import contextlib
import itertools
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import bson
from bson.raw_bson import RawBSONDocument

from .answers import Document
from .data import DIMENSIONS, INDEXES, VIEW, Shop
from .servers import Server, Setup, running

BATCH_DOCUMENTS = 2_000
VECTOR_INDEX = {
    "name": "similar",
    "type": "vectorSearch",
    "definition": {"fields": [{"type": "vector", "path": "embedding", "numDimensions": DIMENSIONS, "similarity": "cosine"}]},
}


def fill(servers: list[Server], collection: str, documents: Iterator[Document]) -> None:
    """Replaces the collection by one with these documents and no indexes."""
    for server in servers:
        server.database.drop_collection(collection)
        if (shards := server.setup.shards or 1) > 1:
            server.client.admin.command("shardCollection", f"shop.{collection}", key={"_id": "hashed"}, numInitialChunks=shards)
    while batch := [RawBSONDocument(bson.encode(document)) for document in itertools.islice(documents, BATCH_DOCUMENTS)]:
        for server in servers:
            server.database[collection].insert_many(batch, ordered=False)


def define(server: Server, collection: str) -> None:
    if collection in INDEXES:
        server.database.command("createIndexes", collection, indexes=INDEXES[collection])
    else:
        server.database.command("createSearchIndexes", collection, indexes=[VECTOR_INDEX])
    if collection == VIEW["viewOn"]:
        server.database.drop_collection(str(VIEW["create"]))
        server.database.command(VIEW)


def marker(setup: Setup, collection: str) -> Path:
    return setup.directory / f"{collection}.loaded"


def load(shop: Shop, needs: dict[Setup, list[str]]) -> None:
    missing = {setup: [name for name in names if not marker(setup, name).exists()] for setup, names in needs.items()}
    with contextlib.ExitStack() as stack:
        servers = [stack.enter_context(running(setup, shop)) for setup, names in missing.items() if names]
        for collection, generate in shop.collections().items():
            if lacking := [server for server in servers if collection in missing[server.setup]]:
                began = time.monotonic()
                fill(lacking, collection, generate())
                for server in lacking:
                    define(server, collection)
                    marker(server.setup, collection).touch()
                names = " and ".join(server.name for server in lacking)
                print(f"loaded {collection} into {names} in {time.monotonic() - began:.1f} s", file=sys.stderr)


@contextlib.contextmanager
def loaded(shop: Shop, needs: dict[Setup, list[str]]) -> Iterator[list[Server]]:
    """Idle servers with these collections. They restart after a load, so that a first run finds them as later runs do."""
    load(shop, needs)
    with contextlib.ExitStack() as stack:
        servers = [stack.enter_context(running(setup, shop)) for setup in needs]
        for server in servers:
            server.calibrate()
        yield servers
