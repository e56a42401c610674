"""`compact` frees what is too little for the store to free by itself."""

import random

from bson import Binary


def test_compact_frees_deleted_documents_and_keeps_the_others(db, coll):
    chance = random.Random(1)
    documents = [{"_id": n, "data": Binary(chance.randbytes(40_000), 128)} for n in range(200)]
    coll.insert_many(documents, ordered=False)
    db.command("compact", coll.name)
    before = db.command("collStats", coll.name)["storageSize"]
    assert coll.delete_many({"_id": {"$mod": [10, 0]}}).deleted_count == 20
    assert db.command("compact", coll.name, dryRun=True)["estimatedBytesFreed"] > 0
    assert db.command("compact", coll.name, freeSpaceTargetMB=100)["bytesFreed"] == 0
    reply = db.command("compact", coll.name)
    assert reply["bytesFreed"] > 0
    assert "skipped" not in reply
    assert db.command("collStats", coll.name)["storageSize"] < before * 0.95
    assert list(coll.find().sort("_id")) == [document for document in documents if document["_id"] % 10]
