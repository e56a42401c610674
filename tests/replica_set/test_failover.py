"""Drivers of several languages write while each node in turn is killed as the primary. None may see an error or write twice.

A worker takes a connection string and a name, and has several clients. In each round, a client adds 1 to its document in `single` by a
retryable write, and to those in `left` and `right` in a transaction. It prints its name after each round. The worker ends after the
round in which its input ends, and with a code other than 0 at the first error.
"""

import collections
import os
import pathlib
import subprocess
import sys
import threading
import time

import pymongo

HERE = pathlib.Path(__file__).parent
DRIVERS = HERE.parent / "drivers"
COLLECTIONS = ("single", "left", "right")
CLIENTS = 4
COPY = "org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy-dependencies"


def command(language, work):
    if language == "python":
        return [sys.executable, HERE / "worker.py"]
    if language == "node":
        return ["node", DRIVERS / "node" / "failover.js"]
    if language == "go":
        subprocess.run(["go", "build", "-mod=readonly", "-o", work / "failover", "./failover"], cwd=DRIVERS / "tools", check=True)
        return [work / "failover"]
    subprocess.run(["mvn", "--batch-mode", "--quiet", COPY, f"-DoutputDirectory={work}"], cwd=HERE / "java", check=True)
    subprocess.run(["javac", "-Xlint:all", "-Werror", "-cp", f"{work}/*", "-d", work, HERE / "java" / "Worker.java"], check=True)
    return ["java", "-cp", f"{work}:{work}/*", "Worker"]


def wait_until(holds, what):
    deadline = time.monotonic() + 90
    while not holds():
        assert time.monotonic() < deadline, f"gave up waiting for {what}"
        time.sleep(0.05)


def test_drivers_follow_each_failover(three, tmp_path):
    uri, languages = three.uri + "?replicaSet=rs0", os.environ["PSDB_DRIVERS"].split()
    names = [f"{language} {number}" for language in languages for number in range(CLIENTS)]
    db = pymongo.MongoClient(uri).failover
    for collection in COLLECTIONS:
        db.client.admin.command("shardCollection", f"failover.{collection}", key={"_id": "hashed"}, numInitialChunks=2)
        db[collection].insert_many([{"_id": name, "n": 0} for name in names], ordered=False)
    three.await_replicas()
    commands = {language: command(language, tmp_path) for language in languages}
    workers = [subprocess.Popen([*words, uri, language], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
               for language, words in commands.items()]
    rounds = collections.Counter()
    readers = [threading.Thread(target=lambda lines: rounds.update(line.strip() for line in lines), args=[worker.stdout]) for worker in workers]
    for reader in readers:
        reader.start()

    def await_rounds():
        before = {name: rounds[name] for name in names}

        def have_advanced():
            assert [worker.poll() for worker in workers] == [None] * len(workers), languages
            return all(rounds[name] >= before[name] + 3 for name in names)
        wait_until(have_advanced, "further rounds of all clients")
    try:
        killed, elections = set(), []
        while len(killed) < 3:
            await_rounds()
            while not (hello := db.client.admin.command("hello"))["isWritablePrimary"]:
                await_rounds()
            elections.append(hello["electionId"])
            primary = next(node for node in three if node.address == hello["me"])
            # Two nodes may take turns for long.
            victim = primary if len(elections) <= 4 else next(node for node in three if node not in killed)
            victim.kill()
            killed.add(victim)
            await_rounds()
            victim.start()
            three.await_replicas()
        await_rounds()
        for worker in workers:
            worker.stdin.close()
        assert [worker.wait(timeout=90) for worker in workers] == [0] * len(workers), languages
    finally:
        for worker, reader in zip(workers, readers, strict=True):
            worker.kill()
            reader.join()
    assert elections[0] < elections[1] < elections[2]
    for collection in COLLECTIONS:
        assert {document["_id"]: document["n"] for document in db[collection].find()} == rounds, collection
    print(f"{len(elections)} kills, {rounds.total()} rounds")
