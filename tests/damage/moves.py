"""Moves the only replica of a collection between two encrypted nodes, with a fault in the middle of each move.

Each move must end, with all documents and intact tables. The full disk is a tmpfs, and needs root.
Usage: moves.py PROGRAM [FAULT...]
"""

import contextlib
import errno
import os
import pathlib
import random
import signal
import subprocess
import sys
import tempfile
import time

from nodes import Node, Violation, read_everything, wait_for
from pymongo.errors import PyMongoError

from tests.harness import Processes

DOCUMENTS = 4_000
# Beyond what the receiver holds in memory.
FAULT_AFTER_BYTES = 2 << 20
# The keepalive of a stream fails within 15 s.
SILENCE_S = 17


def status_of(node):
    with node.client() as client:
        return next(each for each in client.admin.command("psdbStatus")["nodes"] if each["name"] == node.name)


def received_bytes(node):
    return sum(each["bytes"] for each in status_of(node)["receiving"])


def shows_progress(sender):
    with sender.client() as client:
        tasks = client.admin.command("psdbHealth")["tasks"]
    totals = [sent["totalBytes"] for sent in status_of(sender)["background"]["tasks"] if sent["kind"] == "snapshot-sent"]
    return any(task["total"] in totals and 0 < task["done"] < task["total"] for task in tasks)


def has_replica(node):
    return any(replica["collection"] == "shop.orders" for replica in status_of(node)["replicas"])


def silence(sender, receiver):
    receiver.process.send_signal(signal.SIGSTOP)
    time.sleep(SILENCE_S)
    receiver.process.send_signal(signal.SIGCONT)
    wait_for("the snapshot continues", lambda: "a snapshot continues" in sender.log.read_text())


def killed_receiver(_sender, receiver):
    receiver.kill()
    receiver.start()


def killed_sender(sender, _receiver):
    sender.kill()
    sender.start()


def damage(sender, receiver):
    path = max(sender.data.rglob("*.tables"), key=lambda path: path.stat().st_size)
    intact = path.read_bytes()
    with path.open("r+b") as file:
        at = len(intact) * 9 // 10
        os.pwrite(file.fileno(), bytes([intact[at] ^ 1]), at)
    wait_for("the node with the only copy stops", lambda: not sender.is_running())
    if sender.process.returncode != 3 or has_replica(receiver):
        raise Violation("the damaged replica was passed on, or its node has not reported it")
    path.write_bytes(intact)
    sender.start()


def full_disk(_sender, receiver):
    foreign = receiver.data.parent / "foreign"
    with foreign.open("wb", buffering=0) as file:
        while received_bytes(receiver):
            try:
                while True:
                    file.write(bytes(1 << 20))
            except OSError as error:
                if error.errno != errno.ENOSPC:
                    raise
    if has_replica(receiver):
        raise Violation("the disk was not full before the end of the move")
    foreign.unlink()


FAULTS = {fault.__name__: fault for fault in (silence, killed_receiver, killed_sender, damage, full_disk)}


def load(node):
    chance = random.Random(1)
    documents = {key: {"_id": key, "k": key % 7, "text": chance.randbytes(1500) * 2} for key in range(DOCUMENTS)}
    with node.client() as client:
        client.admin.command("psdbReplication", factor=1)
        client.admin.command("balancerStop")
        client.shop.orders.create_index("k")
        client.shop.orders.insert_many(documents.values())
        # The fault `damage` needs the documents in tables, and `fsync` writes none.
        client.shop.command("compact", "orders")
        client.shop.orders.delete_many({"_id": {"$mod": [100, 0]}})
    return {"orders": {key: document for key, document in documents.items() if key % 100}}


def trial(fault, sender, receiver, expected):
    def succeeds(command):
        with contextlib.suppress(PyMongoError), sender.client(socketTimeoutMS=1000) as client:
            return client.admin.command(command)["ok"]
        return False

    move = {"moveChunk": "shop.orders", "find": {"_id": 1}, "to": receiver.name}
    wait_for("the ceiling is set", lambda: succeeds({"setParameter": 1, "backgroundMaxMiBPerSecond": 1}))
    wait_for("the move is under way", lambda: not succeeds(move) and received_bytes(receiver) > FAULT_AFTER_BYTES)
    wait_for("the health has the size of the snapshot", lambda: shows_progress(sender))
    fault(sender, receiver)
    wait_for("the ceiling is lifted", lambda: succeeds({"setParameter": 1, "backgroundMaxMiBPerSecond": 0}))
    wait_for("the move ends", lambda: succeeds(move) and not has_replica(sender) and not received_bytes(receiver))
    wait_for("the receiver serves", lambda: read_everything(receiver, expected))
    if receiver.cli("scrub").returncode != 0:
        raise Violation("the moved replica is damaged")


def main():
    program, faults = sys.argv[1], [FAULTS[name] for name in sys.argv[2:] or FAULTS]
    with tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as mounts, Processes(pathlib.Path(folder)) as processes:
        sender = Node(processes, program, "n1")
        receiver = Node(processes, program, "n2", sender)
        for node in (sender, receiver):
            key = node.data.with_suffix(".key")
            key.touch(0o600)
            key.write_text(os.urandom(32).hex())
            node.options += ["--encryption-key-file", key, "--disk-reserve-bytes", 16 << 20]
            node.data.mkdir()
            if full_disk in faults:
                subprocess.run(["mount", "-t", "tmpfs", "-o", "size=300m", "tmpfs", node.data], check=True)
                mounts.callback(subprocess.run, ["umount", node.data], check=True)
            node.data /= "data"
        expected = load(sender.start())
        receiver.start()
        for fault in faults:
            try:
                trial(fault, sender, receiver, expected)
            except Exception:
                print(*(node.log.read_text()[-3000:] for node in (sender, receiver)), sep="\n", file=sys.stderr)
                raise
            print(f"ok: {fault.__name__}", flush=True)
            sender, receiver = receiver, sender


if __name__ == "__main__":
    main()
