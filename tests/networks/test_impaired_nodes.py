"""A node sends its clients away if, and only if, other nodes can serve them."""

import math
import os
from concurrent.futures import ThreadPoolExecutor

import pymongo
import pytest
from bson import Int64
from pymongo.errors import PyMongoError

from tests.harness import (
    TIMEOUT_S,
    Cluster,
    LinkedCluster,
    LoadBalancer,
    Processes,
    until,
)

ADD = {"$inc": {"n": 1}}


def is_impaired(node):
    with node.connect() as client:
        return client.admin.command("hello").get("psdbImpaired", False)


def test_a_node_that_is_cut_off_keeps_only_clients_without_another_node(tmp_path):
    with Processes(tmp_path) as processes, LinkedCluster(processes, os.environ["PSDB_PROGRAM"], [""] * 3) as cluster:
        first, *others = cluster.nodes
        only, unretried = first.connect(), first.connect()
        only.shop.get_collection("items", write_concern=pymongo.WriteConcern(3)).insert_one({"_id": 1, "n": 0})
        stale = only.shop.get_collection("items", read_preference=pymongo.ReadPreference.SECONDARY_PREFERRED)
        hosts = [node.address for node in cluster.nodes]
        # It takes the first node whenever the driver offers that.
        moving = pymongo.MongoClient(hosts, server_selector=lambda found: [each for each in found if each.address[1] == first.port] or found)
        until(lambda: len(moving.nodes) == 3, "the discovery of all nodes")
        for client in (moving, unretried):
            client.shop.items.find_one()
        cluster.await_health()

        with ThreadPoolExecutor() as threads, unretried.start_session() as session, only.start_session() as transaction:
            transaction.start_transaction()
            only.shop.items.insert_one({"_id": 3}, session=transaction)
            event = threads.submit(until, first.connect(socketTimeoutMS=TIMEOUT_S * 1000).shop.items.watch().try_next, "an event")
            cluster.set_round_trip([first], others, math.inf)
            moved, kept = (threads.submit(client.shop.items.update_one, {"_id": 1}, ADD) for client in (moving, only))
            commit = threads.submit(transaction.commit_transaction)
            # `command` is never retried.
            with pytest.raises(PyMongoError, match="cut off") as refusal:
                unretried.shop.command({"insert": "items", "documents": [{"_id": 2}], "txnNumber": Int64(1)}, session=session)
            assert refusal.value.has_error_label("RetryableWriteError")
            assert moved.result(TIMEOUT_S).modified_count == 1
            assert [is_impaired(node) for node in cluster.nodes] == [True, False, False]
            assert stale.find_one({"_id": 1}) == {"_id": 1, "n": 0}
            assert not first.admin({"psdbHealth": 1})["hasMajority"]
            assert not kept.done()
            cluster.set_round_trip([first], others, 0)
            assert kept.result(TIMEOUT_S).modified_count == 1
            assert event.result(TIMEOUT_S)["documentKey"] == {"_id": 1}
            # The commit has waited for its outcome, which is an abort if the shard's primary has changed.
            assert not (error := commit.exception(TIMEOUT_S)) or error.has_error_label("TransientTransactionError")
        assert only.shop.items.find_one({"_id": 1})["n"] == 2
        until(lambda: not is_impaired(first), "the return of the node")


def test_a_stream_that_is_resumed_on_an_impaired_node_leaves_as_soon_as_it_can(tmp_path):
    with Processes(tmp_path) as processes, LinkedCluster(processes, os.environ["PSDB_PROGRAM"], [""] * 3) as cluster:
        first, *others = cluster.nodes
        items = others[0].connect().shop.get_collection("items", write_concern=pymongo.WriteConcern(3))
        items.insert_one({"_id": 0})
        with items.watch() as original:
            items.insert_many([{"_id": 1}, {"_id": 2}])
            before, missed = original.next(), original.next()
        cluster.await_health()
        cluster.set_round_trip([first], others, math.inf)
        until(lambda: is_impaired(first), "the verdict on the network")

        # Some clients remember only the position in the newest reply.
        with first.connect() as client:
            def resume(**position):
                return client.shop.command("aggregate", "items", pipeline=[{"$changeStream": position}], cursor={})

            for option in ["resumeAfter", "startAfter"]:
                assert resume(**{option: before["_id"]})["cursor"]["postBatchResumeToken"] == before["_id"]
            assert resume(startAtOperationTime=before["clusterTime"])["operationTime"] == before["clusterTime"]
            assert resume(resumeAfter=None, startAtOperationTime=before["clusterTime"])["operationTime"] == before["clusterTime"]

        with LoadBalancer([first]) as balancer:
            def offered(found):
                return [each for each in found if each.address[1] in [node.port for node in balancer.servers]]

            direct = pymongo.MongoClient([node.address for node in cluster.nodes], server_selector=offered, socketTimeoutMS=TIMEOUT_S * 1000)
            balanced = pymongo.MongoClient(balancer.uri, socketTimeoutMS=TIMEOUT_S * 1000)
            streams = [
                direct.shop.items.watch(start_at_operation_time=before["clusterTime"], pipeline=[{"$match": {"documentKey": missed["documentKey"]}}]),
                balanced.shop.items.watch(resume_after=before["_id"]),
            ]
            # Each call ends with another resume on the same node.
            assert [stream.try_next() for stream in 2 * streams] == 4 * [None]
            balancer.servers = others
            assert [until(stream.try_next, "the missed event") for stream in streams] == [missed, missed]
            assert is_impaired(first)


def await_fsyncs(node, count):
    with node.connect() as client:
        def fsyncs():
            return client.admin.command("serverStatus")["psdb"]["raftLog"]["fsyncs"]
        wanted = fsyncs() + count
        until(lambda: fsyncs() >= wanted, "further fsyncs")


def test_a_disk_hangs_only_beside_a_majority_of_good_disks_and_a_survivor_is_not_cut_off(tmp_path):
    def slow_down(node, seconds):
        node.kill()
        node.log.unlink()
        node.options += ["--fsync-delay-us", seconds * 1_000_000]
        node.start()

    with Processes(tmp_path) as processes:
        cluster = Cluster(processes, os.environ["PSDB_PROGRAM"], count=3)
        cluster.await_replicas()
        first, second, third = cluster
        slow_down(third, 6)
        # The other nodes must have something to write.
        with first.connect() as client:
            until(lambda: client.shop.items.insert_one({}) and is_impaired(third), "the verdict on the disk")
        assert "disk of this node hangs" in processes.log(third.name)
        until(lambda: "its disk hangs" in processes.log(first.name), "the end of the link")

        slow_down(second, 2)
        await_fsyncs(second, 2)
        assert "disk of this node hangs" not in processes.log(second.name)

        second.kill()
        third.kill()
        await_fsyncs(first, 2)
        assert not is_impaired(first)
