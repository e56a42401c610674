"""Commands that the tests of history and undo share."""

import os
import subprocess

from pymongo.collection import Collection

from tests.harness import ENVIRONMENT

PROGRAM = os.environ["PSDB_PROGRAM"]


def psdb(node, *words):
    command = [PROGRAM, *map(str, words), "--uri", node.address]
    return subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, env=ENVIRONMENT, timeout=120, check=False)


def history(place, **options):
    """Of a database or a collection."""
    client, scope = (place.database.client, place.full_name) if isinstance(place, Collection) else (place.client, place.name)
    return client.admin.command({"psdbHistory": scope, **options})


def last(collection, key):
    """The last statement that has written a document."""
    return history(collection, id=key, limit=1)["versions"][0]["statement"]


def undo(client, statements, **options):
    return client.admin.command({"psdbUndo": statements, **options})


def shard(collection, count=12):
    collection.database.client.admin.command("shardCollection", collection.full_name, key={"_id": "hashed"}, numInitialChunks=count)


def application(client):
    return client.options.pool_options.appname
