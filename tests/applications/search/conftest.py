"""The frameworks send no statistics, and each test has a collection with twelve shards."""

import os

import pymongo
import pytest

os.environ |= {"HAYSTACK_TELEMETRY_ENABLED": "False", "HF_HUB_DISABLE_TELEMETRY": "1", "ORT_DISABLE_TELEMETRY": "1"}


@pytest.fixture
def collection(request):
    with pymongo.MongoClient(os.environ["PSDB_URI"]) as client:
        created = client.get_default_database()[request.node.name]
        client.admin.command("shardCollection", created.full_name, key={"_id": "hashed"}, numInitialChunks=12)
        yield created
        created.drop()
