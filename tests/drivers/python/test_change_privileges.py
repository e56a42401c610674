"""The privileges that change streams need, when they are opened and at every getMore.

The nodes of the other tests have no users, so these tests start one more with the program in PSDB_PROGRAM.
"""

import os
import secrets

import pymongo
import pytest
from streams import failure, take

from tests.harness import Node, Processes

UNAUTHORIZED = 13
PASSWORD = secrets.token_hex(16)
# From the narrowest to the widest: the resource that a stream needs, and how to open the stream.
SCOPES = [
    ({"db": "shop", "collection": "orders"}, lambda client: client.shop.orders.watch()),
    ({"db": "shop", "collection": ""}, lambda client: client.shop.watch()),
    ({"db": "", "collection": ""}, lambda client: client.watch()),
]


@pytest.fixture(scope="module")
def address(tmp_path_factory):
    with Processes(tmp_path_factory.mktemp("node")) as processes:
        yield Node(processes, os.environ["PSDB_PROGRAM"], "node", ["--auth"]).start().address


@pytest.fixture(scope="module")
def root(address):
    with pymongo.MongoClient(address) as first:
        first.admin.command("createUser", "root", pwd=PASSWORD, roles=["root"])
    with pymongo.MongoClient(address, username="root", password=PASSWORD) as client:
        client.admin.command("createRole", "watch", privileges=[], roles=[])
        client.admin.command("createUser", "watcher", pwd=PASSWORD, roles=["watch"])
        yield client


@pytest.fixture(scope="module")
def watcher(address, root):
    with pymongo.MongoClient(address, username="watcher", password=PASSWORD) as client:
        yield client


def allow(root, resource, *actions):
    root.admin.command("updateRole", "watch", privileges=[{"resource": resource, "actions": actions}])


@pytest.mark.parametrize("width", range(len(SCOPES)))
def test_a_privilege_opens_streams_up_to_its_width(root, watcher, width):
    allow(root, SCOPES[width][0], "find", "changeStream")
    for _, watch in SCOPES[:width + 1]:
        with watch(watcher) as stream:
            key = root.shop.orders.insert_one({}).inserted_id
            assert take(stream, 1)[0]["documentKey"] == {"_id": key}
    for _, watch in SCOPES[width + 1:]:
        assert failure(lambda watch=watch: watch(watcher)) == UNAUTHORIZED


def test_a_privilege_on_admin_does_not_open_a_stream_on_the_cluster(root, watcher):
    allow(root, {"db": "admin", "collection": ""}, "find", "changeStream")
    assert failure(watcher.watch) == UNAUTHORIZED


@pytest.mark.parametrize("resource, watch", SCOPES)
@pytest.mark.parametrize("kept", ["find", "changeStream"])
def test_a_revoked_privilege_ends_an_open_stream(root, watcher, resource, watch, kept):
    allow(root, resource, "find", "changeStream")
    with watch(watcher) as stream:
        allow(root, resource, kept)
        root.shop.orders.insert_one({})
        assert failure(stream.try_next) == UNAUTHORIZED
    assert failure(lambda: watch(watcher)) == UNAUTHORIZED
