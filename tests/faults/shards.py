"""Reads the shards of a collection from the cluster's status, and checks them and their documents.

The campaign and its work use it. Invariant: only `shard_collection` and `restore_shards` change anything.
"""

import random
import time

from cluster import all_shards, primaries, replicas, status

# A replaced shard stays for the minute in which an idle snapshot can still be read.
SETTLE_TIMEOUT_S = 60 + 60
# The number of shards in the campaign. The balancer also accepts half or twice as many.
SHARDS = 4
# The amount of data that a reshard of all shards copies.
FILL_DOCUMENTS = 40_000
FILL_BYTES = 500
BATCH = 2_000
# With this size, the balancer neither merges the halves of a shard nor splits two merged ones.
SPLIT_BYTES = 12 << 20
# The number of documents that are read by key.
LOOKUPS = 1_000


def shard_collection(client, namespace):
    """Fills the collection and splits it into shards, so that there is enough data for a fault to occur while it is copied."""
    client.admin.command({"psdbBalancer": 1, "splitBytes": SPLIT_BYTES})
    database, _, name = namespace.partition(".")
    for first in range(0, FILL_DOCUMENTS, BATCH):
        documents = [{"_id": f"fill-{key}", "text": random.randbytes(FILL_BYTES // 2).hex()} for key in range(first, first + BATCH)]
        client[database][name].insert_many(documents, ordered=False)
    client.admin.command({"shardCollection": namespace, "key": {"_id": "hashed"}, "numInitialChunks": SHARDS})


def restore_shards(client, namespace):
    """Restores the original number of shards, with equal sizes."""
    if len(chunks(client, namespace)) != SHARDS:
        client.admin.command({"reshardCollection": namespace, "key": {"_id": "hashed"}, "numInitialChunks": SHARDS})


def chunks(client, namespace):
    """The collection's shards from config.chunks, in the order of their hashes."""
    uuid = client.config.collections.find_one({"_id": namespace})["uuid"]
    return list(client.config.chunks.find({"uuid": uuid}))


def is_resharding(client, namespace):
    return any(reshard["collection"] == namespace for reshard in status(client)["reshards"])


def catalog_leader(answer):
    """The number of the node that leads the catalog, according to the status."""
    found = [(replica["term"], int(node["name"][1:])) for node, replica in replicas(answer)
             if replica["shard"] == answer["shards"][0]["shard"] and replica["role"] == "primary"]
    return max(found)[1] if found else None


def held_by(answer, name, namespace):
    """The number of replicas of the collection's shards that the node with this name reports."""
    return sum(node["name"] == name and replica.get("collection") == namespace for node, replica in replicas(answer))


def placed_on(answer, name):
    """The number of replicas of all shards that the catalog has placed on the node with this name."""
    number = {node["name"]: node["node"] for node in answer["nodes"]}.get(name)
    return sum(replica["node"] == number for shard in all_shards(answer) if shard["collection"] is not None
               for replica in shard["replicas"])


def left_over(answer):
    """Replicas that still exist on nodes but are not placed in the catalog, because their shard was replaced or moved."""
    placed = {replica["replica"] for shard in all_shards(answer) for replica in [*shard["replicas"], shard.get("witness")] if replica}
    return [(node["name"], replica["shard"], replica["replica"]) for node in answer["nodes"]
            for replica in node.get("replicas", []) + node.get("witnesses", []) if replica["replica"] not in placed]


def violations(client, namespace):
    """Describes what is wrong with the collection. No client may write during the check."""
    found_violations = gaps(chunks(client, namespace))
    database, _, name = namespace.partition(".")
    collection = client[database][name]
    keys = [document["_id"] for document in collection.find({}, {"_id": 1})]
    counted = collection.count_documents({})
    if not len(keys) == len(set(keys)) == counted:
        found_violations.append(f"{counted} documents were counted and {len(keys)} found, {len(set(keys))} of them distinct")
    drawn = random.sample(keys, min(LOOKUPS, len(keys)))
    if missing := [key for key in drawn if collection.find_one({"_id": key}, {"_id": 1}) is None][:5]:
        found_violations.append(f"documents cannot be read by key: {missing}")
    report = client[database].command("validate", name)
    if not report["valid"]:
        found_violations.append(f"validate says {report}")
    return found_violations + await_consistent(client, namespace, counted)


def gaps(shards):
    ends = [next(iter(shard["max"].values())) for shard in shards[:-1]]
    begins = [next(iter(shard["min"].values())) for shard in shards[1:]]
    return [] if ends == begins else [f"the shards have gaps or overlaps: they end at {ends} and start at {begins}"]


def await_consistent(client, namespace, counted):
    """Waits until the shards' primaries have `counted` documents in total, and no replica is left over. Returns a description of
    the problems if that takes too long."""
    deadline = time.monotonic() + SETTLE_TIMEOUT_S
    while True:
        answer = status(client)
        held = {shard: documents for shard, documents in documents_of(answer, namespace)}
        found_violations = []
        if sum(held.values()) != counted:
            found_violations.append(f"{counted} documents were counted, but the shards have {held}")
        if found := left_over(answer):
            found_violations.append(f"replicas are left over (node, shard, replica): {found}")
        if not found_violations or time.monotonic() > deadline:
            return found_violations
        time.sleep(0.2)


def documents_of(answer, namespace):
    leading = primaries(answer, namespace)
    for node, replica in replicas(answer):
        if leading.get(replica["shard"]) == (replica["term"], int(node["name"][1:])) and replica["role"] == "primary":
            yield replica["shard"], replica["documents"]
