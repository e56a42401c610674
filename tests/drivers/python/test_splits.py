"""A split leaves a large change log in the replaced shard, where streams still read it."""

import time


def await_vacated(collection, wanted):
    """Waits until the collection has vacated replicas, or none, and returns them."""
    for _ in range(600):
        nodes = collection.database.client.admin.command("psdbStatus")["nodes"]
        replicas = [replica for node in nodes for replica in node.get("replicas", [])]
        vacated = [each for each in replicas if each.get("vacated") and each["collection"] == collection.full_name]
        if bool(vacated) == wanted:
            return vacated
        time.sleep(0.1)
    raise AssertionError(replicas)


def test_a_large_log_stays_in_its_shard_until_the_collection_is_dropped(db):
    files = db.create_collection("files")
    began = db.command("insert", "files", documents=[{"_id": 0}])["operationTime"]
    for number in range(1, 36):
        files.insert_one({"_id": number, "content": bytes([number]) * 1_000_000})

    def first_inserts(count):
        with db.watch([{"$project": {"documentKey": 1}}], start_at_operation_time=began) as stream:
            return [next(stream)["documentKey"]["_id"] for _ in range(count)]

    db.client.admin.command("psdbReshard", files.full_name, shards=2)
    await_vacated(files, True)
    db.client.admin.command("psdbReshard", files.full_name, shards=4)
    files.insert_one({"_id": 36})
    assert {replica["documents"] for replica in await_vacated(files, True)} == {0}
    assert first_inserts(37) == sorted(files.distinct("_id")) == list(range(37))
    files.drop()
    await_vacated(files, False)
    assert first_inserts(37) == list(range(37))
