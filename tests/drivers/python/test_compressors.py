"""A collection or the cluster chooses a compressor, and the sizes of `collStats` show its effect."""

import random

import pytest
from pymongo.errors import OperationFailure


def engine(settings):
    return {"storageEngine": {"wiredTiger": {"configString": settings}}}


ZSTD = engine("block_compressor=zstd")
# Hexadecimal digits have no repetitions for LZ4, while zstd halves them.
DOCUMENTS = [{"_id": n, "name": f"{n:060}", "token": random.Random(n).randbytes(2_000).hex()} for n in range(400)]


def compacted(collection):
    collection.database.command("compact", collection.name)
    return collection.database.command("collStats", collection.name)


def check_compressor(collection, name):
    stats = compacted(collection)
    assert stats["psdbCompressor"] == name
    assert (stats["storageSize"] < 0.7 * stats["size"]) == (name == "zstd")
    assert list(collection.find().sort("_id")) == DOCUMENTS


def test_compact_converts_to_the_compressor_of_the_collection_or_else_the_cluster(client, db, coll):
    coll.insert_many(DOCUMENTS, ordered=False)
    check_compressor(coll, "lz4")
    assert client.admin.command("setParameter", blockCompressor="zstd")["was"] == "lz4"
    try:
        check_compressor(coll, "zstd")
        db.command("collMod", coll.name, **engine("block_compressor=snappy"))
        check_compressor(coll, "lz4")
        db.command("collMod", coll.name, storageEngine={})
        check_compressor(coll, "zstd")
    finally:
        client.admin.command("setParameter", blockCompressor="lz4")


def test_the_compressor_survives_a_reshard_and_a_rename(client, db):
    db.create_collection("old", **ZSTD).insert_many(DOCUMENTS)
    client.admin.command("shardCollection", f"{db.name}.old", key={"_id": "hashed"}, numInitialChunks=2)
    db.old.rename("new")
    assert db.new.options() == ZSTD
    check_compressor(db.new, "zstd")


@pytest.mark.parametrize(("settings", "options"), [
    ('block_compressor=none,a=(b=1), block_compressor = "zstd" ,', ZSTD),
    ('a=(b=1,block_compressor=zstd,c=1),d="e,block_compressor=zstd"', {}),
    ("block_compressor=lzma", {}),
])
def test_create_accepts_any_settings_and_coll_mod_only_a_compressor(db, settings, options):
    db.command("create", "c", **engine(settings))
    db.command("create", "c", **engine("block_compressor=zlib"))
    with pytest.raises(OperationFailure, match="compressor"):
        db.command("collMod", "c", **engine(settings))
    assert db.c.options() == options


@pytest.mark.parametrize("value", ["lzma", 1])
def test_the_parameter_takes_only_a_compressor(client, value):
    with pytest.raises(OperationFailure) as refusal:
        client.admin.command("setParameter", blockCompressor=value)
    assert refusal.value.code == 2


def test_the_size_of_an_index_is_what_it_takes_on_disk(coll):
    coll.insert_many(({"_id": n, "name": f"{n:060}"} for n in range(5_000)), ordered=False)
    before = compacted(coll)
    coll.create_index("name")
    after = compacted(coll)
    assert after["indexSizes"]["name_1"] == pytest.approx(after["totalSize"] - before["totalSize"], rel=0.25)
    assert after["totalSize"] == after["storageSize"] + after["totalIndexSize"]
