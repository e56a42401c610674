"""Records a killed cluster of three nodes, for the test that later programs upgrade it. `recorded.py` describes the file.

    python -m tests.upgrade.record_cluster PROGRAM tests/upgrade/clusters/NAME.bson.gz --port PORT [--encrypted]

The nodes get the writes of `record.py`, and are restarted with slow fsyncs. A reshard is paused, n3 is killed and misses further
writes, and n1 and n2 are killed while two transactions are prepared. That depends on timing: if the recorder says so, run it again.
Needs strace and libfaketime.
"""

import argparse
import contextlib
import gzip
import secrets
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable
from pathlib import Path

import bson
from pymongo.errors import PyMongoError

from tests.faults.cluster import await_complete
from tests.harness import Client, Node, until
from tests.upgrade import record
from tests.upgrade.paused_reshard import Document, PausedReshard
from tests.upgrade.recorded import (
    NODES,
    FixedCluster,
    accounts,
    kill_together,
    replicas,
    start_together,
)

# Both are long enough for a pause or a kill to arrive in time.
FSYNC_DELAY_US, WRITE_DELAY_US = 40_000, 100_000
RESHARDED_DOCUMENTS = 100
# Zeros, so that the reshard needs several batches. Encrypted zeros would not compress.
PAD_BYTES = 32 << 10
ACCOUNTS = 8
PREPARED_TIMEOUT_S = 10


def in_background(work: Callable[[], object], after_s: float = 0) -> None:
    """For work that the kill of the nodes ends."""

    def run() -> None:
        time.sleep(after_s)
        with contextlib.suppress(PyMongoError):
            work()

    threading.Thread(target=run, daemon=True).start()


class SlowReshard(PausedReshard):
    """Uses the command that all releases have."""

    def request(self, shards: int) -> None:
        in_background(lambda: self.admin.command("reshardCollection", self.orders.full_name, key={"_id": "hashed"}, numInitialChunks=shards + 1))
        until(lambda: self.admin.command("psdbStatus")["reshards"], "the begin of the reshard", interval_s=0.01)


class SmallReshard(SlowReshard):
    """Without padding, its first copies would also be the last. So it is paused at once."""

    def await_copies(self) -> None:
        pass


class Transfer:
    """An open transaction that has updated, inserted and deleted documents in the two shards of its own collection."""

    def __init__(self, client: Client, name: str) -> None:
        self.client, self.collection, self.before = client, client.bank[name], accounts(client, name)
        self.session, self.is_acknowledged = client.start_session(), False
        self.session.start_transaction()
        self.collection.update_many({}, {"$inc": {"balance": -1}}, session=self.session)
        self.collection.insert_one({"_id": ACCOUNTS, "balance": ACCOUNTS}, session=self.session)
        self.collection.delete_one({"_id": 0}, session=self.session)
        self.after = list(self.collection.find(session=self.session).sort("_id"))

    def commit(self) -> None:
        self.session.commit_transaction()
        self.is_acknowledged = True

    def describe(self) -> Document:
        return {"collection": self.collection.name, "before": self.before, "after": self.after, "is_acknowledged": self.is_acknowledged}


def create_accounts(client: Client, name: str) -> None:
    client.admin.command("shardCollection", f"bank.{name}", key={"_id": "hashed"}, numInitialChunks=2)
    client.bank[name].create_index("balance")
    client.bank[name].insert_many({"_id": number, "balance": 100} for number in range(ACCOUNTS))


def prepared(client: Client) -> set[str]:
    return {replica["collection"] for replica in replicas(client) if replica.get("preparedTransactions")}


def delay_log(node: Node) -> None:
    """From now on, each write waits before it reaches the Raft log. Nodes that start with such a delay elect no primaries."""
    log, name = max((node.data / "raft").glob("*.raftlog")), f"{node.name}-strace"
    delay = f"inject=pwrite64,write:delay_enter={WRITE_DELAY_US}"
    node.processes.start(name, ["strace", "-f", "-p", node.process.pid, "-P", log, "-e", "trace=pwrite64,write", "-e", delay])
    until(lambda: "attached" in node.processes.log(name), "the start of strace")


def kill_in_commits(nodes: list[Node], client: Client) -> list[Document]:
    """Commits one transaction a step ahead of the other, and kills when the first is acknowledged. Its outcome then has not reached the
    log of its prepared shard. `check_outcomes` tells whether the second was caught in the right step."""
    first, second = Transfer(client, "acknowledged"), Transfer(client, "undecided")
    for node in nodes:
        delay_log(node)
    in_background(second.commit, after_s=0.7 * WRITE_DELAY_US / 1e6)
    first.commit()
    kill_together(nodes)
    if second.is_acknowledged:
        raise SystemExit("Both transactions were acknowledged. Run this again.")
    return [first.describe(), second.describe()]


def check_lag(client: Client, before: list[Document]) -> None:
    """Fails unless the killed node is behind in the catalog, in a sharded collection and in the reshard."""
    last = {replica["shard"]: replica["applied"] for replica in before if replica["name"] == f"n{NODES}"}
    behind = {replica["collection"] for replica in replicas(client) if replica["applied"] > last.get(replica["shard"], 0)}
    assert behind >= {None, "shop.orders", "upgrade.resharded"}, behind


def write(cluster: FixedCluster) -> Document:
    """Returns the fields of the recording that do not describe files. Leaves all nodes killed."""
    for node in cluster.nodes:
        node.start()
    has_backups = subprocess.run([cluster.program, "backup", "--help"], capture_output=True, check=False).returncode == 0
    with cluster.nodes[0].connect() as client:
        await_complete(client, NODES)
        version = client.admin.command("psdbStatus").get("version", 1)
        if cluster.key.exists():
            # Nothing compresses, and the changes of the catalog are the largest part.
            commands = record.write_first_version(client.shop) + record.write_search_indexes(client.shop) + record.write_series(client.shop)
        else:
            # The time series of format 1 have unique `_id`s.
            commands = record.write_early(client.shop, version == 1, has_equal_ids=version > 3)
        client.admin.command("shardCollection", "upgrade.resharded", key={"_id": "hashed"}, numInitialChunks=2)
        for name in ["acknowledged", "undecided"] if version > 1 else []:
            create_accounts(client, name)
        await_complete(client, NODES)
    if has_backups:
        cluster.run_backup("create", "--uri", cluster.nodes[0].address)
    for node in cluster.nodes:
        node.stop()
        node.options += ["--fsync-delay-us", FSYNC_DELAY_US]
    start_together(cluster.nodes)
    # Closing it would wait for the killed node.
    client = cluster.nodes[0].connect()
    kind, pad_bytes = (SmallReshard, 0) if cluster.key.exists() else (SlowReshard, PAD_BYTES)
    reshard = kind(client, RESHARDED_DOCUMENTS).begin(pad_bytes)
    before = list(replicas(client))
    cluster.nodes[-1].kill()
    record.write_late(client.shop)
    client.shop.orders.create_index("number")
    # Change 2 is that of the test.
    reshard.change(3)
    reads = record.read(client.shop, [*commands, {"find": "orders", "filter": {"number": {"$gt": 15}}, "sort": {"number": 1}, "hint": "number_1"}])
    assert all(each["documents"] for each in reads), reads
    if has_backups:
        cluster.run_backup("create", "--uri", cluster.nodes[0].address)
    check_lag(client, before)
    assert [each["paused"] for each in client.admin.command("psdbStatus")["reshards"]] == [True]
    transactions = kill_in_commits(cluster.nodes[:-1], client) if version > 1 else []
    kill_together(cluster.nodes)
    paused = {"targets": reshard.targets, "documents": reshard.documents, "expected": list(reshard.expected.items())}
    return {"version": version, "port": cluster.port, "time": int(time.time()), "reads": reads, "reshard": paused, "transactions": transactions}


def check_outcomes(recording: Document, program: str) -> None:
    """Starts a copy with the old program. That shows the transactions as prepared for a second, and aborts one only if no Raft log has
    its decision."""
    with tempfile.TemporaryDirectory() as name, FixedCluster.of(recording, Path(name), program) as cluster:
        start_together(cluster.nodes)
        with cluster.nodes[0].connect() as client:
            missing = {f"bank.{each['collection']}" for each in recording["transactions"]}
            deadline = time.monotonic() + PREPARED_TIMEOUT_S
            while missing := missing - prepared(client):
                if time.monotonic() > deadline:
                    raise SystemExit(f"No transaction was prepared in {missing}. Run this again.")
                time.sleep(0.02)
            for each in recording["transactions"]:
                found = accounts(client, each["collection"])
                if found == each["after"] and not each["is_acknowledged"]:
                    raise SystemExit("The kill has come after the decision of the second transaction. Run this again.")
                assert found == each["after" if each["is_acknowledged"] else "before"], (found, each)


def main() -> None:
    arguments = argparse.ArgumentParser(description=__doc__)
    arguments.add_argument("program")
    arguments.add_argument("output", type=Path)
    arguments.add_argument("--port", type=int, required=True, help="the first of ten, below those that Linux gives out")
    arguments.add_argument("--encrypted", action="store_true")
    options = arguments.parse_args()
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        if options.encrypted:
            (directory / "key").touch(0o600)
            (directory / "key").write_text(secrets.token_hex(32) + "\n")
        with FixedCluster(directory, options.program, options.port) as cluster:
            recording = write(cluster)
        for path in [*directory.glob("*.log"), *directory.glob("*.port")]:
            path.unlink()
        recording["files"] = list(record.files(directory))
        empty = (path for path in directory.rglob("*") if path.is_dir() and not any(path.iterdir()))
        recording["folders"] = sorted(str(path.relative_to(directory)) for path in empty)
    check_outcomes(recording, options.program)
    options.output.write_bytes(gzip.compress(bson.encode(recording)))


if __name__ == "__main__":
    main()
