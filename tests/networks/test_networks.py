"""What clusters do about regions and failures by halves."""

import math
import os
import subprocess

import pytest
from pymongo.errors import OperationFailure

from tests.harness import LinkedCluster, Processes, until

PROGRAM = os.environ["PSDB_PROGRAM"]


def shard(node, name, count):
    node.admin({"shardCollection": name, "key": {"_id": "hashed"}, "numInitialChunks": count})


def test_a_broken_link_is_relayed_and_a_slow_disk_is_relieved(tmp_path):
    with Processes(tmp_path) as processes, LinkedCluster(processes, PROGRAM, [""] * 3) as cluster:
        first, second, third = cluster.nodes
        shard(first, "shop.orders", 6)
        first.connect().shop.orders.insert_many({"_id": n, "v": 0} for n in range(60))
        cluster.set_round_trip([first], [second], math.inf)
        for node in cluster.nodes:
            link = {"nodes": ["n1", "n2"], "relay": "n3"}
            until(lambda node=node, link=link: node.admin({"psdbHealth": 1})["brokenLinks"] == [link], "the relay")
            because = "only one node can relay between n1 and n2"
            until(lambda node=node, because=because: node.admin({"psdbHealth": 1})["survives"].get("because") == because, because)
            client = node.connect()
            client.shop.create_collection(node.name)
            with client.start_session() as session:
                session.with_transaction(lambda own: own.client.shop.orders.update_many({}, {"$inc": {"v": 1}}, session=own))
        assert second.connect().shop.orders.distinct("v") == [3]
        cluster.separate_regions(0)
        cluster.await_health()

        third.stop()
        third.options += ["--fsync-delay-us", 1_000_000]
        third.start()

        def is_relieved():
            slow = first.admin({"psdbHealth": 1})["nodes"][2]
            return slow["slow"] is not None and (slow["slow"]["cause"], slow["primaries"]) == ("disk", 0)

        until(is_relieved, "the relief of the slow node")


def test_a_confined_database_stays_in_its_region_and_serves_alone(tmp_path):
    with Processes(tmp_path) as processes, LinkedCluster(processes, PROGRAM, ["us/u", "ap/p", "eu/a", "eu/b", "eu/c"]) as cluster:
        abroad, home = cluster.nodes[:2], cluster.nodes[2:]
        client = home[0].connect()
        shard(home[0], "shop.orders", 2)

        def psdb(*words):
            return subprocess.run([PROGRAM, "placement", *words, "--uri", home[0].address], capture_output=True, text=True, check=False)

        assert "has nodes for only 1" in psdb("shop", "--only", "us").stderr
        assert "would not be survived" in psdb("shop", "--only", "eu", "--survive", "region").stderr
        assert "Replicas to move: 4" in psdb("shop", "--only", "eu", "--dry-run").stdout
        tokens = {}
        for name in ("shop", "other"):
            with client[name].watch() as stream:
                tokens[name] = stream.resume_token
            client[name].early.insert_one({})
            client[name].early.drop()
        until(lambda: ".early" not in str(home[0].admin({"psdbStatus": 1})["nodes"]), "the end of the dropped shards")
        for name in tokens:
            assert "All shards are in place" in psdb(name, "--only", "eu").stdout
        for name, token in tokens.items():
            with client[name].watch(resume_after=token) as stream:
                assert [stream.next()["operationType"] for _ in range(2)] == ["insert", "drop"], "the archived logs have moved"
        with pytest.raises(OperationFailure, match="placement is only eu"):
            client.admin.command("moveChunk", "shop.orders", find={"_id": 1}, to="n1")

        with client.shop.watch() as stream:
            client.shop.gone.insert_one({"_id": "kept"})
            client.shop.gone.drop()
            token = stream.resume_token
        until(lambda: home[0].admin({"psdbStatus": 1})["archive"], "the archive")
        until(lambda: all(len(node["replicas"]) == 1 for node in home[0].admin({"psdbStatus": 1})["nodes"][:2]), "the catalog alone")
        with client.shop.watch(resume_after=token) as stream:
            assert [stream.next()["operationType"] for _ in range(2)] == ["insert", "drop"]

        def losses():
            return next(each for each in home[0].admin({"psdbDoctor": 1, "strict": True})["findings"] if each["check"] == "losses")

        until(lambda: losses()["state"] == "ok" and "placement asks" in losses()["message"], "a chosen region")
        client.shop.twice.insert_many([{"email": "ada@example.com"}, {"email": "ada@example.com"}])
        for node in home:
            with pytest.raises(OperationFailure) as refusal:
                node.connect().shop.twice.create_index("email", unique=True)
            assert refusal.value.details["keyValue"] == {"email": "ada@example.com"}
        assert "can leave eu" in psdb("shop", "--home", "eu", "--dry-run").stdout
        assert "no database shpo exists" in psdb("shpo", "--only", "eu", "--dry-run").stdout

        cluster.set_round_trip(abroad, home, math.inf)
        client.shop.orders.insert_many({"_id": n} for n in range(20))
        assert client.shop.orders.count_documents({}) == 20
