"""Checks that the time series of a release without buckets stay whole in a new program.

They are restored from a full and from an incremental backup of the old program, and converted in its data directory.
Usage, from the root of the repository: python -m tests.upgrade.stored_series OLD NEW
"""

import datetime
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from random import Random
from typing import Any

import bson
from pymongo.collection import Collection

from tests.harness import Node, Processes, Word, until

Measurement = dict[str, Any]

SHARD_KEYS = {"unsharded": None, "by_source": {"source.rack": "hashed"}, "by_id": {"_id": "hashed"}}


def measurements(random: Random, count: int) -> Iterator[Measurement]:
    """They are in no order of time, and have equal `_id`s, mixed types and fields in any order."""
    for _ in range(count):
        source = [("rack", random.choice([0, 1, 1.0, 2, 3])), ("host", random.choice("ab"))]
        fields = [
            ("_id", random.randrange(count // 2)),
            ("at", datetime.datetime.fromtimestamp(random.randrange(-100, 500) * 60, datetime.UTC)),
            ("source", dict(random.sample(source, 2))),
            ("load", random.choice([random.randrange(20), random.random(), -0.0, None, "high", bson.Int64(3), bson.Decimal128("1.50")])),
            (random.choice(["note", "other"]), random.randbytes(100)),
        ]
        yield dict(random.sample(fields, len(fields)))


def create(node: Node) -> None:
    with node.connect() as client:
        for name, key in SHARD_KEYS.items():
            series = client.plant.create_collection(name, timeseries={"timeField": "at", "metaField": "source"})
            if key:
                client.admin.command("shardCollection", series.full_name, key=key, numInitialChunks=3)
            series.create_index([("source.host", 1), ("at", -1)])
            series.create_index("load", partialFilterExpression={"load": {"$gt": 5}})


def write(node: Node, turn: int) -> None:
    with node.connect() as client:
        for name in SHARD_KEYS:
            series = client.plant[name]
            # The old program leaves ordered inserts into several shards out of its change log.
            series.insert_many(measurements(Random(turn), 1_000), ordered=False)
            assert series.delete_many({"load": turn}).deleted_count
            assert series.update_many({"source.rack": turn, "source.host": "a"}, {"$set": {"source.host": "c"}}).modified_count
            series.create_index([("at", -1), (f"field{turn}", 1)])


def describe(series: Collection[Measurement]) -> dict[str, Any]:
    indexes = series.index_information()
    return {
        "indexes": indexes,
        "options": series.options()["timeseries"],
        "measurements": sorted(map(bson.encode, series.find())),
        "one source": series.count_documents({"source": {"rack": 1, "host": "b"}}),
        **{f"hint {name}": sorted(map(bson.encode, series.find({"load": {"$gt": 15}}).hint(name))) for name in indexes},
    }


def contents(node: Node) -> dict[str, Any]:
    with node.connect() as client:
        return {f"{what} of {name}": value for name in SHARD_KEYS for what, value in describe(client.plant[name]).items()}


def check(node: Node, expected: dict[str, Any]) -> None:
    found = contents(node)
    assert found == expected, [what for what in expected if found.get(what) != expected[what]]


def statistics(node: Node) -> list[dict[str, Any]]:
    with node.connect() as client:
        return [client.plant.command("collStats", name)["timeseries"] for name in SHARD_KEYS]


def check_packed(node: Node, expected: dict[str, Any]) -> None:
    until(lambda: all(each["bucketCount"] and not each["psdbUnconvertedShards"] for each in statistics(node)), "packing")
    check(node, expected)
    with node.connect() as client:
        assert all(client.plant.command("validate", name)["valid"] for name in SHARD_KEYS)


def run(*words: Word) -> None:
    subprocess.run(list(map(str, words)), check=True, stdout=subprocess.DEVNULL)


def check_restore(node: Node, backup: Path, expected: dict[str, Any]) -> None:
    node.start()
    run(node.program, "backup", "verify", backup)
    run(node.program, "backup", "restore", backup, "--uri", f"mongodb://{node.address}/")
    check(node, expected)
    check_packed(node, expected)
    node.stop()


def main(old: str, new: str) -> None:
    with tempfile.TemporaryDirectory() as directory, Processes(Path(directory)) as processes:
        node, backup = Node(processes, old, "upgraded"), processes.directory / "backup"
        create(node.start())
        for turn, kind in enumerate(["full", "incremental"]):
            write(node, turn)
            run(old, "backup", "create", backup, "--uri", f"mongodb://{node.address}/")
            check_restore(Node(processes, new, kind), backup, contents(node))
            print(f"ok: restored the {kind} backup")
        expected = contents(node)
        node.stop()
        node.program = new
        check_packed(node.start(), expected)
        print("ok: converted")
        write(node, 2)
        run(new, "backup", "create", backup, "--uri", f"mongodb://{node.address}/")
        check_restore(Node(processes, new, "continued"), backup, contents(node))
        print("ok: restored the backup that the new program has continued")


if __name__ == "__main__":
    main(*sys.argv[1:])
