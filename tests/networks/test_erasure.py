"""A node that a placement excludes gets no further values, erases those in its files, and reports those that it has set aside."""

import contextlib
import os
import secrets
import shutil
import time
from pathlib import Path

import pytest
from pymongo.errors import OperationFailure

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


def test_no_rename_takes_a_collection_out_of_its_area(tmp_path):
    with Processes(tmp_path) as processes:
        client = Cluster(processes, os.environ["PSDB_PROGRAM"], count=3, options=["--region", "eu"])[0].connect()
        client.admin.command("psdbPlacement", "shop", only="eu")
        client.shop.users.insert_one({})
        with pytest.raises(OperationFailure, match="is confined to eu"):
            client.admin.command("renameCollection", "shop.users", to="archive.users")
        client.admin.command("psdbPlacement", "archive", only="eu")
        client.admin.command("renameCollection", "shop.users", to="archive.users")


def nodes_with(client, namespace):
    nodes = client.admin.command("psdbStatus")["nodes"]
    return {node["name"] for node in nodes for replica in node.get("replicas", []) if (replica["collection"] or "").startswith(namespace)}


def move_to(node, region):
    node.stop()
    node.options = ["--region", region]
    node.start()


def test_a_change_log_does_not_follow_its_archive_out_of_the_area(tmp_path):
    with Processes(tmp_path) as processes:
        cluster = Cluster(processes, os.environ["PSDB_PROGRAM"], count=4, options=["--region", "eu"])
        client, nodes, mark = cluster[0].connect(), {node.name: node for node in cluster}, secrets.token_urlsafe(12)
        client.admin.command("psdbPlacement", "shop", only="eu")
        client.admin.command("balancerStop")
        client.shop.first.insert_one({})
        client.shop.first.drop()
        archive = until(lambda: len(found := nodes_with(client, "local.$")) == 3 and found, "the archive")
        for name in "abcdefgh":
            client.shop.create_collection(name)
            holders = until(lambda name=name: len(found := nodes_with(client, f"shop.{name}")) == 3 and found, "the replicas")
            if holders != archive:
                break
        (stranger,), (holder,) = archive - holders, holders - archive
        client = nodes[min(archive & holders)].connect()
        with client.shop.watch() as stream:
            start = stream.resume_token
        # The log is large, but the collection is too small to be kept for an undo. Each event also has the former document.
        for _ in range(300):
            client.shop[name].replace_one({"_id": 0}, {"noise": os.urandom(50_000)}, upsert=True)
        client.shop[name].insert_one({"_id": mark})
        # The copy would reach the mark after 30 seconds.
        client.admin.command("setParameter", backgroundMaxMiBPerSecond=1)
        client.shop[name].drop()
        # With two nodes left in the area, the archive cannot leave the stranger.
        move_to(nodes[holder], "ap")
        move_to(nodes[stranger], "us")
        until(lambda: str(client.admin.command("psdbStatus")["nodes"]).count("'region': 'eu'") == 2, "the new labels")
        client.admin.command("setParameter", backgroundMaxMiBPerSecond=1000)
        time.sleep(8)
        assert not folders_with(nodes[stranger], mark)

        move_to(nodes[holder], "eu")
        until(lambda: not nodes_with(client, f"shop.{name}"), "the end of the copy")
        assert not folders_with(nodes[stranger], mark)
        with client.shop.watch([{"$project": {"documentKey": 1}}], resume_after=start) as stream:
            assert [stream.next()["documentKey"]["_id"] for _ in range(301)] == [0] * 300 + [mark]
