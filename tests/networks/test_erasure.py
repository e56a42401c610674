"""A node that a placement excludes erases the values from its files, and reports those that it has set aside."""

import contextlib
import os
import secrets
import shutil
from pathlib import Path

from tests.harness import Cluster, Node, Processes, until


def folders_with(node: Node, mark: str) -> set[str]:
    found = set()
    for folder, _, names in os.walk(node.data):
        for path in (Path(folder, name) for name in names if not folder.endswith("ballast")):
            with contextlib.suppress(FileNotFoundError):
                if mark.encode() in path.read_bytes():
                    found.add(path.relative_to(node.data).parts[0])
    return found


def test_values_leave_the_log_and_the_store_despite_a_crash_and_former_data_is_reported(tmp_path: Path) -> None:
    with Processes(tmp_path) as processes:
        cluster = Cluster(processes, os.environ["PSDB_PROGRAM"], count=2, options=["--region", "eu"])
        abroad, client, mark = cluster.add(["--region", "us"]), cluster[0].connect(), secrets.token_urlsafe(12)
        client.blog.posts.insert_one({"_id": "stays"})
        client.shop.users.insert_one({"_id": mark})
        cluster.await_replicas()
        until(lambda: folders_with(abroad, mark), "a copy abroad")
        abroad.stop()
        shutil.rmtree(abroad.data / "raft")
        abroad.start()
        until(lambda: folders_with(abroad, mark) >= {"store", "set-aside"}, "the rebuild")
        client.shop.users.insert_one({"email": mark})
        until(lambda: "raft" in folders_with(abroad, mark), "an entry abroad")
        cluster.add(["--region", "eu"])

        client.admin.command("psdbPlacement", "shop", only="eu")
        until(lambda: client.admin.command("psdbPlacement", "shop")["pending"] == 0, "the placement")
        abroad.kill()
        abroad.start()
        until(lambda: folders_with(abroad, mark) == {"set-aside"}, "the erasure")
        until(lambda: "a placement forbids" in str(client.admin.command("psdbStatus")["nodes"]), "the warning")
        assert abroad.connect(readPreference="nearest").blog.posts.distinct("_id") == ["stays"]
        assert client.shop.users.count_documents({}) == 2
