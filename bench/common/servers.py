"""Deployments in a temporary directory, whose shards stay as they were created."""

import argparse
import contextlib
import tempfile
from collections.abc import Callable, Iterator

from pymongo.uri_parser import parse_uri

from . import deployments
from .connection import DATABASE, Address

Start = Callable[[argparse.Namespace, str, int], contextlib.AbstractContextManager[deployments.Deployment]]


@contextlib.contextmanager
def running(start: Start, options: argparse.Namespace, nodes: int) -> Iterator[deployments.Deployment]:
    with tempfile.TemporaryDirectory() as directory, start(options, directory, nodes) as servers:
        if servers.has_shards:
            # It would merge the small shards.
            servers.client.admin.command("balancerStop")
        yield servers


def addresses(servers: deployments.Deployment) -> list[Address]:
    """The nodes that accept writes."""
    return list(parse_uri(servers.uri)["nodelist"])


def create(servers: deployments.Deployment, collection: str, shards: int) -> None:
    if shards > 1:
        servers.client.admin.command("shardCollection", f"{DATABASE}.{collection}", key={"_id": "hashed"}, numInitialChunks=shards)
    else:
        servers.client[DATABASE].create_collection(collection)
