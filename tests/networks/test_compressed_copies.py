"""A node that joins gets its first snapshots before it has read the catalog, which has the compressors."""

import os
import random
from pathlib import Path

import pytest

from tests.harness import Cluster, Node, Processes

DOCUMENTS, TOKEN_BYTES = 500, 2_000


def table_bytes(node: Node) -> int:
    return sum(path.stat().st_size for path in node.data.rglob("*.tables"))


@pytest.mark.parametrize("is_flushed", [False, True])
def test_new_nodes_store_their_copies_with_zstd(tmp_path: Path, is_flushed: bool) -> None:
    with Processes(tmp_path) as processes:
        cluster = Cluster(processes, os.environ["PSDB_PROGRAM"])
        client = cluster[0].connect()
        client.admin.command("setParameter", blockCompressor="zstd")
        # zstd halves hexadecimal digits, and LZ4 does not shrink them.
        tokens = ({"token": random.Random(n).randbytes(TOKEN_BYTES).hex()} for n in range(DOCUMENTS))
        client.shop.create_collection("tokens", psdbChangeLog=False).insert_many(tokens)
        if is_flushed:
            client.shop.command("compact", "tokens")
        added = [cluster.add(), cluster.add()]
        cluster.await_replicas()
        for node in added:
            node.stop()
            assert 1 < table_bytes(node) / (DOCUMENTS * TOKEN_BYTES) < 1.5
