"""`psdb export` reads one state, or warns."""

import json
import subprocess

from processes import PROGRAM

COUNT = 5_000


def export_during(cluster, action):
    """The pipe is full while the action runs, so the export has read only its first batch."""
    cluster.client.shop.orders.insert_many({"_id": n, "n": 0, "text": "x" * 200} for n in range(COUNT))
    words = [PROGRAM, "export", "shop.orders", "--uri", cluster.uri]
    with subprocess.Popen(words, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as export:
        lines = [export.stdout.readline()]
        action()
        documents = [json.loads(line) for line in lines + export.stdout.readlines()]
        assert export.wait() == 0 and sorted(document["_id"] for document in documents) == list(range(COUNT))
        return {document["n"] for document in documents}, export.stderr.read()


def test_an_export_has_none_of_the_writes_meanwhile(source):
    values, messages = export_during(source, lambda: source.client.shop.orders.update_many({}, {"$set": {"n": 1}}))
    assert values == {0} and "not of one moment" not in messages


def test_an_export_goes_on_with_a_warning_when_its_snapshot_ends(source):
    def reshard():
        source.client.admin.command("shardCollection", "shop.orders", key={"_id": "hashed"}, numInitialChunks=2)
        source.client.shop.orders.update_many({}, {"$set": {"n": 1}})

    values, messages = export_during(source, reshard)
    assert values == {0} or "not of one moment" in messages
