"""Programs with the drivers of several languages, which write until they are told to end. None may see an error or write twice.

A worker takes a connection string and a name, and has several clients. In each round, a client adds 1 to its document in `single` by a
retryable write, and to those in `left` and `right` in a transaction. It prints its name after each round. The worker ends after the
round in which its input ends, and with a code other than 0 at the first error.

With the further argument `once`, nothing is repeated: the first write is an `updateMany`, and the transaction has one attempt.
"""

import collections
import pathlib
import subprocess
import sys
import threading
import time

HERE = pathlib.Path(__file__).parent
DRIVERS = HERE.parent / "drivers"
COLLECTIONS = ("single", "left", "right")
CLIENTS = 4
COPY = "org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy-dependencies"
PATIENCE_S = 90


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


class Workers:
    """Creates the collections, and builds the programs in the folder `work`. They run during a `with`."""

    def __init__(self, cluster, uri, languages, work, *arguments):
        self.cluster, self.languages = cluster, languages
        self.names = [f"{language} {number}" for language in languages for number in range(CLIENTS)]
        self.rounds = collections.Counter()
        with cluster[0].connect() as client:
            for collection in COLLECTIONS:
                client.admin.command("shardCollection", f"failover.{collection}", key={"_id": "hashed"}, numInitialChunks=2)
                client.failover[collection].insert_many([{"_id": name, "n": 0} for name in self.names], ordered=False)
        cluster.await_replicas()
        self.commands = [[*command(language, work), uri, language, *arguments] for language in languages]

    def __enter__(self):
        self.processes = [subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) for words in self.commands]
        self.readers = [threading.Thread(target=self.rounds.update, args=[map(str.strip, each.stdout)]) for each in self.processes]
        for reader in self.readers:
            reader.start()
        return self

    def __exit__(self, *_):
        for process, reader in zip(self.processes, self.readers, strict=True):
            process.kill()
            reader.join()

    def await_rounds(self):
        """Waits until each client has done three more."""
        wanted, deadline = {name: self.rounds[name] + 3 for name in self.names}, time.monotonic() + PATIENCE_S
        while True:
            assert [process.poll() for process in self.processes] == [None] * len(self.processes), self.languages
            if all(self.rounds[name] >= count for name, count in wanted.items()):
                return
            assert time.monotonic() < deadline, "gave up waiting for further rounds of all clients"
            time.sleep(0.05)

    def finish(self):
        """Lets them end, and checks that each round is in the collections once."""
        for process in self.processes:
            process.stdin.close()
        assert [process.wait(timeout=PATIENCE_S) for process in self.processes] == [0] * len(self.processes), self.languages
        for reader in self.readers:
            reader.join()
        with self.cluster[0].connect() as client:
            for collection in COLLECTIONS:
                assert {document["_id"]: document["n"] for document in client.failover[collection].find()} == self.rounds, collection
