"""Shared fixtures: a client of the tested node, and a new collection for each test, which has several shards if
PSDB_TEST_SHARDS is set."""

import os
import uuid

import pymongo
import pytest


@pytest.fixture(scope="session")
def uri():
    return os.environ["PSDB_URI"]


@pytest.fixture(scope="session")
def client(uri):
    with pymongo.MongoClient(uri) as client:
        yield client


@pytest.fixture
def db(client):
    name = f"py_{uuid.uuid4().hex[:12]}"
    yield client[name]
    client.drop_database(name)


def shard(collection):
    """Splits a new collection into PSDB_TEST_SHARDS shards by its _id."""
    shards = int(os.environ.get("PSDB_TEST_SHARDS", "0"))
    if shards:
        namespace = f"{collection.database.name}.{collection.name}"
        collection.database.client.admin.command(
            "shardCollection", namespace, key={"_id": "hashed"}, numInitialChunks=shards)
    return collection


@pytest.fixture
def coll(db):
    return shard(db["things"])
