"""Records a data directory that a program has written, for the test that later programs open it.

    record.py PROGRAM crates/cli/tests/directories/NAME.bson.gz [--first-version]

The file is one BSON document. `files` has the `path`, the `length` and the `bytes` of each file, without the zeros at its end.
`reads` has commands with the `documents` that the program returned. The node is stopped once and then killed, so that some
writes are only in the Raft log.
"""

import argparse
import contextlib
import datetime
import gzip
import pathlib
import signal
import subprocess
import tempfile
import time

import bson
import pymongo

GERMAN = {"locale": "de", "strength": 1}


@contextlib.contextmanager
def node(program, directory, last_signal):
    port_file = directory / "port"
    port_file.unlink(missing_ok=True)
    options = ["--data", directory / "data", "--listen", "127.0.0.1:0", "--port-file", port_file]
    process = subprocess.Popen([program, "start", *options], stdout=subprocess.DEVNULL)
    try:
        while not (port_file.exists() and port_file.read_text().endswith("\n")):
            assert process.poll() is None, "the node did not start"
            time.sleep(0.05)
        with pymongo.MongoClient("127.0.0.1", int(port_file.read_text()), directConnection=True) as client:
            yield client.shop
    finally:
        process.send_signal(last_signal)
        process.wait()


def orders(numbers):
    return [{"_id": n, "customer": n % 5, "number": n, "tags": [n % 2, n % 3]} for n in numbers]


def write_first_version(db):
    """Writes what all programs support. Returns the commands that read it."""
    db.orders.insert_many(orders(range(20)))
    db.orders.create_index([("customer", 1), ("number", -1)], unique=True)
    db.orders.create_index("tags")
    db.client.admin.command("shardCollection", "shop.orders", key={"customer": "hashed"}, numInitialChunks=3)
    db.dropped.insert_one({})
    db.dropped.drop()
    filters = [{}, {"tags": 2}, {"customer": 3, "number": {"$gt": 5}}]
    return [{"find": "orders", "filter": each, "sort": {"_id": 1}} for each in filters]


def write_second_version(db):
    db.command("createUser", "ada", pwd="secret", roles=["read"])
    db.create_collection("log", capped=True, size=4096, max=2).insert_many([{"_id": n} for n in (3, 2, 1)])
    db.create_collection("towns", validator={"$jsonSchema": {"required": ["name"]}})
    db.towns.create_index("name", collation=GERMAN, unique=True, sparse=True)
    db.towns.create_index("closed", expireAfterSeconds=0, partialFilterExpression={"name": {"$exists": True}})
    for key in [("about", "text"), ("at", "2dsphere"), ("at", "2d"), ("$**", 1), ("name", "hashed")]:
        db.towns.create_index([key])
    db.create_collection("names", viewOn="towns", pipeline=[{"$project": {"name": 1}}])
    db.create_collection("weather", timeseries={"timeField": "at"}).insert_one({"at": datetime.datetime(2026, 1, 1)})
    with db.client.start_session() as session, session.start_transaction():
        db.towns.insert_one({"_id": 1, "name": "Köln", "about": "many bridges", "at": [7, 51]}, session=session)
        db.orders.insert_many(orders(range(30, 35)), session=session)
    near = {"$near": {"$geometry": {"type": "Point", "coordinates": [7, 51]}, "$maxDistance": 10}}
    return [{"find": name} for name in ("log", "names", "weather")] + [
        {"find": "towns", "filter": {"name": "koln"}, "collation": GERMAN},
        {"find": "towns", "filter": {"$text": {"$search": "bridge"}}},
        {"find": "towns", "filter": {"at": near}},
        {"listIndexes": "towns"},
    ]


def write_search_indexes(db):
    db.books.insert_many([{"_id": n, "title": f"island {n}", "plot": [1, n]} for n in range(5)])
    field = {"type": "vector", "path": "plot", "numDimensions": 2, "similarity": "cosine"}
    db.books.create_search_index({"name": "plots", "type": "vectorSearch", "definition": {"fields": [field]}})
    stages = [{"$vectorSearch": {"index": "plots", "path": "plot", "queryVector": [1, 2], "limit": 3, "numCandidates": 3}}]
    # Programs before cluster version 13 refuse it.
    with contextlib.suppress(pymongo.errors.OperationFailure):
        db.books.create_search_index({"definition": {"mappings": {"dynamic": True}}})
        stages.append({"$search": {"text": {"path": "title", "query": "island 3"}}})
    return [{"aggregate": "books", "pipeline": [stage], "cursor": {}} for stage in stages]


def write_series(db, has_equal_ids=True):
    db.create_collection("loads", timeseries={"timeField": "at", "metaField": "of"}).create_index("of.host")
    ids = 50 if has_equal_ids else 60
    at = [datetime.datetime(2026, 1, 1, minute=n) for n in range(60)]
    db.loads.insert_many([{"_id": n % ids, "at": at[n], "of": {"rack": 1, "host": n % 2}, "load": n / 4, "tags": ["a", n]} for n in range(60)])
    # From cluster version 14 on, they go into buckets, and the delete leaves tombstones.
    while db.command("collStats", "loads").get("timeseries", {}).get("psdbLooseMeasurements"):
        time.sleep(0.1)
    db.loads.delete_many({"_id": 3})
    return [{"find": "loads", "sort": {"at": 1}}, {"find": "loads", "filter": {"of.host": 1}, "hint": "of.host_1"}, {"listIndexes": "loads"}]


def write_history(db):
    """Leaves events with their past, and a dropped collection that is kept."""
    if "historyEnabled" in db.client.admin.command("getParameter", "*"):
        db.client.admin.command("setParameter", historyDropMinAgeSeconds=0)
        db.kept.insert_one({"_id": 1, "n": 1})
        db.kept.update_one({}, {"$inc": {"n": 1}})
        db.kept.drop()


def write_early(db, first_version, has_equal_ids=True):
    """Returns the commands that read it."""
    commands = write_first_version(db)
    if not first_version:
        commands += write_search_indexes(db) + write_second_version(db) + write_series(db, has_equal_ids)
    write_history(db)
    return commands


def write_late(db):
    db.orders.insert_many(orders(range(20, 30)))
    db.orders.delete_one({"_id": 0})
    # Long enough for its event to quote it.
    db.orders.insert_one({**orders([40])[0], "note": "a long note " * 30})


def read(db, commands):
    return [{"command": each, "documents": db.command(dict(each))["cursor"]["firstBatch"]} for each in commands]


def files(data):
    for path in sorted(path for path in data.rglob("*") if path.is_file()):
        content = path.read_bytes()
        yield {"path": str(path.relative_to(data)), "length": len(content), "bytes": content.rstrip(b"\0")}


def main():
    arguments = argparse.ArgumentParser(description=__doc__)
    arguments.add_argument("program")
    arguments.add_argument("output", type=pathlib.Path)
    arguments.add_argument("--first-version", action="store_true", help="use only what cluster version 1 has")
    options = arguments.parse_args()
    with tempfile.TemporaryDirectory() as name:
        directory = pathlib.Path(name)
        with node(options.program, directory, signal.SIGTERM) as db:
            commands = write_early(db, options.first_version)
        with node(options.program, directory, signal.SIGKILL) as db:
            write_late(db)
            reads = read(db, commands)
        assert all(each["documents"] for each in reads), reads
        options.output.write_bytes(gzip.compress(bson.encode({"files": list(files(directory / "data")), "reads": reads})))


if __name__ == "__main__":
    main()
