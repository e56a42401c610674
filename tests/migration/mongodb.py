"""A MongoDB replica set or sharded cluster on loopback, and an application that keeps writing to it."""

import contextlib
import datetime
import random
import threading

import pymongo
from processes import free_ports, until

KINDS = ["insert", "update", "delete", "log", "swap"]
QUIET = ["--bind_ip", "127.0.0.1", "--nounixsocket", "--setParameter", "diagnosticDataCollectionEnabled=false"]


def replica_set(processes, name, count=1, options=()):
    """Returns the addresses of its members. The first one is the primary."""
    hosts = [f"127.0.0.1:{port}" for port in free_ports(count)]
    for number, host in enumerate(hosts):
        data = processes.directory / f"{name}{number}"
        data.mkdir()
        words = ["mongod", "--replSet", name, "--port", host.split(":")[1], "--dbpath", data, "--wiredTigerCacheSizeGB", "0.5"]
        processes.start(data.name, [*words, *QUIET, *options])
    for host in reversed(hosts):
        first = pymongo.MongoClient(host, directConnection=True, serverSelectionTimeoutMS=180_000)
        first.admin.command("ping")
    first.admin.command("replSetInitiate", {"_id": name, "members": [{"_id": 0, "host": hosts[0]}]})
    until(lambda: first.admin.command("hello")["isWritablePrimary"], "an election")
    if count > 1:
        first.admin.command("setDefaultRWConcern", defaultWriteConcern={"w": "majority"})
    for number, host in enumerate(hosts[1:], 1):
        config = first.admin.command("replSetGetConfig")["config"]
        config["members"].append({"_id": number, "host": host})
        first.admin.command("replSetReconfig", config | {"version": config["version"] + 1})
        until(lambda host=host: pymongo.MongoClient(host, directConnection=True).admin.command("hello")["secondary"], "a secondary")
    return hosts


def sharded_cluster(processes):
    """Two shards, one of which is the config server too. Returns the address of mongos."""
    (config,) = replica_set(processes, "config", options=["--configsvr"])
    (shard,) = replica_set(processes, "shard", options=["--shardsvr"])
    (port,) = free_ports(1)
    processes.start("mongos", ["mongos", "--configdb", f"config/{config}", "--port", port, *QUIET])
    router = pymongo.MongoClient("127.0.0.1", port, serverSelectionTimeoutMS=180_000)
    router.admin.command("transitionFromDedicatedConfigServer")
    router.admin.command("addShard", f"shard/{shard}")
    return f"127.0.0.1:{port}"


def write(client, kind, chance):
    """One of the things that an application does."""
    shop, key = client.shop, chance.randrange(3_000)
    match kind:
        case "insert":
            shop.orders.insert_many({"customer": chance.randrange(100), "at": datetime.datetime.now(datetime.UTC)} for _ in range(20))
        case "update":
            shop.orders.update_many({"_id": {"$gte": key, "$lt": key + 10}}, {"$inc": {"n": 1}})
        case "delete":
            shop.orders.delete_one({"_id": key})
        case "log":
            shop.log.insert_one({"_id": chance.random(), "seen": False})
            shop.log.update_one({"seen": False}, {"$set": {"seen": True}})
        case "swap":
            # Two documents swap their unique keys.
            with client.start_session() as session, session.start_transaction():
                first, second = (shop.seats.find_one({"_id": seat}, session=session) for seat in chance.sample(range(50), 2))
                for seat, guest in ((first, None), (second, first["guest"]), (first, second["guest"])):
                    shop.seats.update_one({"_id": seat["_id"]}, {"$set": {"guest": guest}}, session=session)


@contextlib.contextmanager
def writing(client):
    stopped, done = threading.Event(), []

    def run():
        chance = random.Random(1)
        while not stopped.wait(0.002):
            with contextlib.suppress(pymongo.errors.PyMongoError):
                write(client, kind := chance.choice(KINDS), chance)
                done.append(kind)

    thread = threading.Thread(target=run)
    thread.start()
    try:
        yield done
    finally:
        stopped.set()
        thread.join()
    assert set(done) == set(KINDS)
