"""A client process: appends to lists, reads them and increments counters, and records every operation with its times and its
result.

The campaign runs it as `workload.py URI OUTPUT PROCESS SECONDS KEYS_PREFIX`. The output has one line of JSON for each operation:
process, kind, key, value, start and end (nanoseconds of the machine's monotonic clock), outcome (ok, unknown), and the result, or
the error and its code. `fault-client` does the same with the Rust driver. A client ends early when its input is closed.
"""

import json
import random
import select
import sys
import time

from pymongo import MongoClient, ReturnDocument
from pymongo.errors import PyMongoError

LIST_LENGTH_MAX = 60


def is_told_to_end() -> bool:
    """Nothing is written to the input, so it is readable only at its end."""
    return bool(select.select([sys.stdin], [], [], 0)[0])


def main():
    uri, output, process, seconds, prefix = sys.argv[1:6]
    process, seconds = int(process), float(seconds)
    client = MongoClient(uri, serverSelectionTimeoutMS=60000)
    lists, counters = client.faults.lists, client.faults.counters
    random_source = random.Random(process)
    until = time.monotonic() + seconds
    value, generation, appended = 0, 0, 0
    written = set()
    with open(output, "w", buffering=1 << 16) as history:
        while time.monotonic() < until and not is_told_to_end():
            choice = random_source.random()
            entry = {"process": process}
            started = time.monotonic_ns()
            try:
                if choice < 0.45:
                    value += 1
                    # Keys are shared by all processes, and move on together, roughly.
                    key = f"{prefix}-{generation}-{random_source.randrange(3)}"
                    entry |= {"kind": "append", "key": key, "value": process * 10_000_000 + value}
                    lists.update_one({"_id": key}, {"$push": {"v": entry["value"]}}, upsert=True)
                    appended += 1
                    if appended >= LIST_LENGTH_MAX:
                        appended, generation = 0, generation + 1
                elif choice < 0.85:
                    key = f"{prefix}-{generation}-{random_source.randrange(3)}"
                    entry |= {"kind": "read", "key": key}
                    found = lists.find_one({"_id": key})
                    entry["result"] = found["v"] if found else []
                else:
                    key = f"{prefix}-{random_source.randrange(5)}"
                    entry |= {"kind": "count", "key": key}
                    found = counters.find_one_and_update(
                        {"_id": key}, {"$inc": {"n": 1}}, upsert=True, return_document=ReturnDocument.AFTER)
                    entry["result"] = found["n"]
                entry["outcome"] = "ok"
            except PyMongoError as error:
                entry |= {"outcome": "unknown", "error": f"{type(error).__name__}: {error}"[:300],
                          "code": getattr(error, "code", None)}
            entry |= {"start": started, "end": time.monotonic_ns()}
            history.write(json.dumps(entry) + "\n")
            if entry["kind"] == "append":
                written.add(entry["key"])
        # Read every list once more, so that the last appends are also checked.
        for key in sorted(written):
            entry = {"process": process, "kind": "read", "key": key, "start": time.monotonic_ns()}
            found = lists.find_one({"_id": key})
            entry |= {"outcome": "ok", "result": found["v"] if found else [], "end": time.monotonic_ns()}
            history.write(json.dumps(entry) + "\n")


if __name__ == "__main__":
    main()
