"""A client's own copy: a read, and a change stream from the time that the read reports."""

from concurrent.futures import ThreadPoolExecutor

import bson
import pymongo
import pytest
from processes import Cluster

WRITERS, WRITES = 3, 60
JOIN = [{"$lookup": {"from": "orders", "pipeline": [], "as": "order"}}, {"$unwind": "$order"}]
READS = [
    {"find": "orders", "batchSize": 1},
    {"count": "orders"},
    {"distinct": "orders", "key": "_id"},
    {"aggregate": "one", "pipeline": JOIN, "cursor": {"batchSize": 0}},
]


def read(shop, command, level, preference):
    """The latest time that a batch reports, and the number of orders."""
    with shop.client.start_session(causal_consistency=False) as session:
        after = shop.command("ping")["operationTime"]
        concern = {"level": level} if level else {"afterClusterTime": after}
        reply = shop.command(command | {"readConcern": concern}, session=session, read_preference=preference)
        time, cursor = reply["operationTime"], reply.get("cursor", {})
        count = reply.get("n", len(reply.get("values", cursor.get("firstBatch", []))))
        if cursor.get("id"):
            reply = shop.command("getMore", cursor["id"], collection=next(iter(command.values())), session=session)
            time, count = max(time, reply["operationTime"]), count + len(reply["cursor"]["nextBatch"])
        assert time >= after
        return time, count


def test_a_read_has_every_write_up_to_the_time_that_it_reports(processes):
    cluster = Cluster(processes, "node", 3)
    shop = pymongo.MongoClient(port=cluster.ports[1]).shop
    shop.client.admin.command("shardCollection", "shop.orders", key={"_id": "hashed"}, numInitialChunks=6)
    shop.one.insert_one({})
    kinds = [(command, level) for command in READS for level in (None, "majority")] + [(READS[0], "snapshot")]
    preferences, reads = [pymongo.ReadPreference.PRIMARY, pymongo.ReadPreference.SECONDARY], []
    with shop.orders.watch() as stream, ThreadPoolExecutor() as threads:
        writers = [threads.submit(lambda: [cluster.client.shop.orders.insert_one({}) for _ in range(WRITES)]) for _ in range(WRITERS)]
        while not reads or not all(writer.done() for writer in writers):
            reads += [(kind, *read(shop, *kind, preference)) for kind in kinds for preference in preferences]
        events = [next(stream)["clusterTime"] for writer in writers for _ in writer.result()]
    assert [kind for kind, time, count in reads if count < sum(event <= time for event in events)] == []
    with pytest.raises(pymongo.errors.OperationFailure, match="must not be greater"):
        shop.command("find", "orders", readConcern={"afterClusterTime": bson.Timestamp(2**32 - 1, 1)})
    cluster.kill(0)
    cluster.kill(2)
    alone = shop.command("count", "one", readConcern={"level": "majority"}, read_preference=pymongo.ReadPreference.NEAREST)
    assert (alone["n"], alone["operationTime"]) == (1, bson.Timestamp(0, 1))
