"""Nodes that are empty, locked out, removed or out of reach cost no data, and mislead no client."""

import math
import os
import pty
import shutil
import subprocess
import time

import pytest
from pymongo.errors import PyMongoError

from tests.harness import Cluster, LinkedCluster, Processes, until

PROGRAM = os.environ["PSDB_PROGRAM"]


def psdb(*words):
    return subprocess.run([PROGRAM, *words], stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=120, check=False)


def recover(*nodes):
    done = psdb("recover", "--yes", *(word for node in nodes for word in ("--data", node.data)))
    assert done.returncode == 0, done.stderr
    for node in nodes:
        node.spawn()
    until(lambda: all(node.is_serving() for node in nodes), "the start of the survivors")


def test_an_empty_directory_does_not_replace_a_needed_copy(tmp_path):
    with Processes(tmp_path) as processes:
        cluster = Cluster(processes, PROGRAM, options=["--region", "us"])
        first, client = cluster[0], cluster[0].connect()
        # Otherwise the vote of the catalog follows the data.
        client.admin.command({"psdbPlacement": 1, "only": "us"})
        client.blog.posts.insert_one({})
        second = cluster.add(["--region", "eu"])
        client.admin.command({"psdbReplication": 1, "factor": 1})
        client.admin.command({"psdbPlacement": "shop", "only": "eu"})
        client.shop.orders.insert_one({})
        second.kill()
        volume = second.data.rename(tmp_path / "volume")
        second.spawn()
        until(lambda: "Is its volume mounted?" in processes.log(second.name), "the question")
        second.kill()
        shutil.rmtree(second.data)
        volume.rename(second.data)
        second.start()
        assert client.shop.orders.count_documents({}) == 1

        second.kill()
        shutil.rmtree(second.data)
        first.stop()
        recover(first)
        second.start().connect().shop.orders.insert_one({})


def test_neither_an_archive_nor_a_dropped_collection_keeps_an_empty_node_out(tmp_path):
    with Processes(tmp_path) as processes:
        cluster = Cluster(processes, PROGRAM, options=["--region", "us"])
        first, client = cluster[0], cluster[0].connect()
        client.admin.command({"psdbPlacement": 1, "only": "us"})
        client.blog.posts.insert_one({})
        second = cluster.add(["--region", "eu"])
        client.admin.command({"psdbReplication": 1, "factor": 1})
        client.admin.command({"psdbPlacement": "shop", "only": "eu"})
        with client.shop.watch() as stream:
            client.shop.orders.insert_one({})
            position = stream.next()["_id"]
        client.shop.orders.insert_one({})
        assert psdb("reshard", "shop.orders", "--shards", "2", "--uri", first.address).returncode == 0
        until(lambda: client.admin.command("psdbStatus")["archive"], "the archive")
        second.kill()
        shutil.rmtree(second.data)
        second.spawn()
        until(lambda: "of shop.orders has no working majority" in processes.log(second.name), "the wait")
        client.shop.orders.drop()
        until(second.is_serving, "the join")
        client.shop.orders.insert_one({})

        with pytest.raises(PyMongoError, match="ChangeStreamHistoryLost"), client.shop.watch(resume_after=position) as stream:
            stream.next()
        assert "History is lost" in psdb("status", "--uri", first.address).stdout
        assert psdb("node", "dismiss-loss", second.name, "--uri", first.address).returncode == 0
        assert "History is lost" not in psdb("status", "--uri", first.address).stdout

        # Later logs get a new archive.
        with client.shop.watch() as stream:
            client.shop.orders.insert_one({"_id": "kept"})
            assert psdb("reshard", "shop.orders", "--shards", "2", "--uri", first.address).returncode == 0
            until(lambda: client.admin.command("psdbStatus")["archive"], "the next archive")
            assert stream.next()["documentKey"] == {"_id": "kept"}


def test_a_recovered_cluster_does_not_claim_an_address_that_it_has_given_up(tmp_path):
    with Processes(tmp_path) as processes:
        first, second = Cluster(processes, PROGRAM, count=2)
        first.connect().shop.orders.insert_one({})
        first.kill()
        second.kill()
        recover(second)
        shutil.rmtree(first.data)
        first.start().connect().blog.posts.insert_one({})
        # It calls those addresses as soon as it starts.
        second.stop()
        second.start().connect().shop.orders.insert_one({})
        time.sleep(1)
        with first.connect() as client:
            assert (client.blog.posts.count_documents({}), client.shop.orders.count_documents({})) == (1, 0)


def test_a_recovery_takes_the_directory_of_a_replaced_node(tmp_path):
    with Processes(tmp_path) as processes:
        first, second, third = cluster = Cluster(processes, PROGRAM, count=3)
        first.connect().shop.orders.insert_one({})
        cluster.await_replicas()
        third.stop()
        former = third.data.rename(tmp_path / "former")
        third.start()
        cluster.await_replicas()
        for node in cluster:
            node.kill()
        assert "leave one of them out" in psdb("recover", "--data", former, "--data", third.data, "--data", second.data).stderr
        assert f"the newer directory of {third.name}" in psdb("recover", "--data", first.data, "--data", former).stdout
        third.data = former
        recover(first, third)
        assert third.connect().shop.orders.count_documents({}) == 1


def test_only_force_locks_a_node_out_and_a_recovery_lets_it_in(tmp_path):
    with Processes(tmp_path) as processes:
        first, second = Cluster(processes, PROGRAM, count=2)
        first.connect().shop.orders.insert_one({})
        second.stop()
        replace = ["node", "ca", "--replace", "--uri", first.address]
        assert psdb(*replace).returncode == 0
        trusted, refused = psdb("node", "ca", "--uri", first.address).stdout, psdb(*replace)
        assert refused.returncode == 1 and f"no answer from {second.name}" in refused.stderr
        assert psdb("node", "ca", "--uri", first.address).stdout == trusted
        assert psdb(*replace, "--force").returncode == 0
        first.stop()
        recover(first, second)
        second.connect().shop.orders.insert_one({})
        assert first.connect().shop.orders.count_documents({}) == 2


def test_a_removal_asks_first_and_the_removed_node_turns_drivers_away(tmp_path):
    with Processes(tmp_path) as processes, LinkedCluster(processes, PROGRAM, [""] * 3) as cluster:
        first, second, third = cluster.nodes
        first.admin({"psdbBalancer": 1, "nodeDeadAfterSeconds": 5})
        stale = third.connect(readPreference="nearest", serverSelectionTimeoutMS=2000).shop.orders
        stale.insert_one({})
        cluster.set_round_trip([third], [first, second], math.inf)
        until(lambda: first.admin({"psdbNode": 1, "progress": third.name})["dead"], "the mark")
        remove = ["node", "remove", third.name, "--uri", first.address]
        keyboard, terminal = pty.openpty()
        os.write(keyboard, b"no\n")
        asked = subprocess.run([PROGRAM, *remove], stdin=terminal, stdout=terminal, stderr=subprocess.PIPE, timeout=120, check=False)
        os.close(keyboard)
        os.close(terminal)
        assert asked.returncode == 1 and b"one of their 3 voters" in asked.stderr
        assert psdb(*remove).returncode == 1
        assert psdb(*remove, "--yes").returncode == 0

        cluster.separate_regions(0)
        until(lambda: "This node was removed" in psdb("status", "--uri", third.address).stdout, "the explanation")
        with pytest.raises(PyMongoError, match="was removed"):
            stale.find_one()
        with pytest.raises(PyMongoError, match="was removed"):
            third.connect(serverSelectionTimeoutMS=2000).admin.command("hello")
        assert "majority" not in psdb("status", "--uri", third.address).stdout
        for hosts in (f"{third.address},{first.address}", f"{first.address},{third.address}"):
            for command in (["placement", "shop"], ["insert", "shop.orders", "{}"]):
                done = psdb(*command, "--uri", f"mongodb://{hosts}/")
                assert done.returncode == 0, done.stderr


def test_a_link_without_a_relay_becomes_critical_although_looks_are_rare(tmp_path):
    with Processes(tmp_path) as processes, LinkedCluster(processes, PROGRAM, [""] * 4) as cluster:
        first, second, third, fourth = cluster.nodes
        cluster.set_round_trip([first], [second, fourth], math.inf)
        cluster.set_round_trip([second], [third], math.inf)

        def levels(node):
            what = "The link between n1 and n2 is broken, and no node relays their traffic."
            return [problem["level"] for problem in node.admin({"psdbHealth": 1})["problems"] if problem["what"] == what]

        until(lambda: levels(third), "the report")
        assert "all data is available" not in third.admin({"psdbHealth": 1})["summary"]
        # The pause is the input: it is longer than the time after which a link is critical, and than five refreshes.
        time.sleep(11)
        assert levels(third) == ["critical"]
        until(lambda: levels(first) == ["critical"], "the report at an end")
        assert {"nodes": ["n1", "n2"]} in third.admin({"psdbHealth": 1})["linksWithoutRelay"]
        assert "Other nodes still reach it" in psdb("status", "--uri", first.address).stdout
