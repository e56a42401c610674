"""Runs scripts that never end or exhaust their memory on a node in a control group of 512 MiB, while another client writes and reads.

    "$(tests/python)" -m tests.javascript.runaway target/release/psdb

It needs root, and takes more than a minute, because one script runs into the limit for a call.
"""

import os
import signal
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor, wait
from pathlib import Path

from pymongo.errors import OperationFailure

from tests.harness import Node, Processes, until
from tests.javascript.test_workers import confined_worker, workers
from tests.memory.campaign import control_group, launcher


def where(script, **options):
    return {"find": "c", "filter": {"$where": script}, **options}


def map_reduce(script):
    return {"mapReduce": "c", "map": script, "reduce": "function (k, v) { return v }", "out": {"inline": 1}}


EXCEEDED_MEMORY_LIMIT = 146
ITEMS = ["'x'.repeat(1e5) + all.length", "new Uint8Array(1e6).fill(1)", "{}", "Object.merge({}, {a: {b: 'x'.repeat(1e6)}}, true)"]
LARGE_RESULT = {"$function": {"body": "'x'.repeat(5e6)", "args": [], "lang": "js"}}
# The command, the number of its clients, and a part of their errors.
CASES = [
    (where("for (;;);", maxTimeMS=1000), 8, "time limit"),
    (where("/(a+)+b/.test('a'.repeat(99))", maxTimeMS=1000), 1, "time limit"),
    (where("for (;;) sleep(1000)"), 1, "60 seconds"),
    (where("(function f() { f() })()"), 1, "stack"),
    *((where(f"for (const all = [];;) all.push({item})"), 8, "memory") for item in ITEMS),
    (where("for (const all = [];;) try { all.push(Array(1e4).fill(0)) } catch {}"), 1, "memory"),
    (map_reduce("for (;;) emit(1, {a: 'x'.repeat(1e4)})"), 8, "memory"),
    ({"find": "c", "projection": {"v": {"$map": {"input": {"$range": [0, 999]}, "in": LARGE_RESULT}}}}, 1, "memory"),
]


def expect_failures(shop, running, message, fills_node=False):
    rounds = 0
    while rounds == 0 or wait(running, timeout=0.2).not_done:
        key = shop.other.insert_one({"n": 2}).inserted_id
        try:
            assert shop.other.find_one_and_delete({"_id": key, "$where": "this.n == 2"})
        except OperationFailure as error:
            # What scripts have emitted can fill the node's memory for a moment, and leave no room for a new worker.
            assert fills_node and error.code == EXCEEDED_MEMORY_LIMIT and "Retry" in str(error), error
            wait(running)
            assert shop.other.find_one_and_delete({"_id": key, "$where": "this.n == 2"})
        assert shop.c.aggregate([{"$sortByCount": "$pad"}]).next()["count"] == 100
        rounds += 1
    errors = {str(operation.exception()).partition(", full error")[0] for operation in running}
    print(f"{rounds:4} rounds of the other client: {errors}", flush=True)
    assert all(message in error for error in errors)


def main():
    with tempfile.TemporaryDirectory() as folder, control_group(512 << 20) as group, Processes(Path(folder)) as processes:
        node = Node(processes, launcher(sys.argv[1], group, Path(folder)), "n", ["--javascript"]).start()
        with node.connect(retryReads=False, retryWrites=False) as client, ThreadPoolExecutor(8) as threads:
            shop = client.shop
            client.admin.command("shardCollection", "shop.c", key={"_id": "hashed"}, numInitialChunks=12)
            shop.c.insert_many({"pad": ""} for _ in range(100))
            # This fills the node's caches.
            for _ in range(50):
                shop.ballast.insert_many({"pad": os.urandom(8000)} for _ in range(1000))
            assert shop.ballast.count_documents({"pad": 1}) == 0
            for command, clients, message in CASES:
                expect_failures(shop, [threads.submit(shop.command, command) for _ in range(clients)], message, "mapReduce" in command)
            until(lambda: not workers(node), "the end of the idle workers")
            endless = threads.submit(shop.command, where("for (;;);"))
            os.kill(confined_worker(node), signal.SIGKILL)
            expect_failures(shop, [endless], "was killed")
        events = next(path for name in ("memory.oom_control", "memory.events") if (path := group / name).exists())
        assert "oom_kill 0" in events.read_text().splitlines()


if __name__ == "__main__":
    main()
