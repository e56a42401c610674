"""Drivers of several languages write while each node in turn is killed as the primary. None may see an error or write twice."""

import os

import pymongo

from tests.replica_set.workers import Workers


def test_drivers_follow_each_failover(three, tmp_path):
    uri, languages = three.uri + "?replicaSet=rs0", os.environ["PSDB_DRIVERS"].split()
    with pymongo.MongoClient(uri) as client, Workers(three, uri, languages, tmp_path) as workers:
        killed, elections = set(), []
        while len(killed) < 3:
            workers.await_rounds()
            while not (hello := client.admin.command("hello"))["isWritablePrimary"]:
                workers.await_rounds()
            elections.append(hello["electionId"])
            primary = next(node for node in three if node.address == hello["me"])
            # Two nodes may take turns for long.
            victim = primary if len(elections) <= 4 else next(node for node in three if node not in killed)
            victim.kill()
            killed.add(victim)
            workers.await_rounds()
            victim.start()
            three.await_replicas()
        workers.await_rounds()
        workers.finish()
    assert elections[0] < elections[1] < elections[2]
    print(f"{len(elections)} kills, {workers.rounds.total()} rounds")
