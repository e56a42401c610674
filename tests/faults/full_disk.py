"""Fills the disk of a single node: by its clients, and by another program while it runs and while it is stopped.

Each time the node must read, delete and drop, and accept writes again by itself. Needs root, for a tmpfs.
Usage: full_disk.py PROGRAM
"""

import contextlib
import errno
import os
import sys
import tempfile
import time

from cluster import Cluster, connect
from pymongo.errors import OperationFailure
from system import run

OUT_OF_DISK_SPACE = 14031
TIMEOUT_S = 60
BALLAST_PIECES = 16


class SmallDisk:
    """The disk of the only node."""

    def __init__(self, directory):
        self.folder = os.path.join(directory, "disk")
        self.foreign = os.path.join(self.folder, "foreign")
        os.mkdir(self.folder)
        # A round may find the archived logs of all earlier rounds, and files that are not compacted yet.
        run("mount", "-t", "tmpfs", "-o", "size=400m", "tmpfs", self.folder)

    def path(self, _member):
        return self.folder

    def ballast_pieces(self):
        return len(os.listdir(os.path.join(self.folder, "data", "ballast")))

    def fill(self):
        with open(self.foreign, "ab", buffering=0) as file:
            try:
                while True:
                    file.write(bytes(1 << 20))
            except OSError as error:
                if error.errno != errno.ENOSPC:
                    raise


def accepts(collection, size=0):
    try:
        collection.insert_one({"bytes": os.urandom(size)})
    except OperationFailure as error:
        if error.code != OUT_OF_DISK_SPACE:
            raise
        return False
    return True


def wait_until(what, holds):
    deadline = time.monotonic() + TIMEOUT_S
    while not holds():
        assert time.monotonic() < deadline, f"not after {TIMEOUT_S} s: {what}"
        time.sleep(0.05)


def frees_space(db):
    """A full node reads, deletes and drops, and then accepts writes."""
    count = db.large.count_documents({})
    assert db.large.delete_one({}).deleted_count == 1
    assert db.large.count_documents({}) == count - 1
    db.large.drop()
    wait_until("writes are accepted", lambda: accepts(db.small))


def check(cluster, disk):
    cluster.start_all()
    db = connect(cluster.uri(), timeoutMS=TIMEOUT_S * 1000).shop
    db.kept.insert_many([{"_id": number} for number in range(100)])
    for stop in (None, cluster.kill, cluster.stop):
        assert all(accepts(db.large, 1 << 20) for _ in range(30))
        if stop:
            stop(1)
        disk.fill()
        if stop:
            cluster.start(1)
        # A node that has not noticed would archive the change log of the dropped collection, which leaves the next round no room.
        wait_until("writes are refused", lambda: disk.fill() or not accepts(db.small))
        assert db.large.count_documents({}) == 30
        frees_space(db)
        os.remove(disk.foreign)
        # A flush may have crossed the reserve again, and the next round needs the ballast. The node sees to both within seconds.
        wait_until("the node has recovered", lambda: disk.ballast_pieces() == BALLAST_PIECES and accepts(db.small))
        print(f"ok: filled by another program, {f'after a {stop.__name__}' if stop else 'while the node runs'}")
    wait_until("writes are refused", lambda: not accepts(db.large, 1 << 20))
    frees_space(db)
    assert db.kept.count_documents({}) == 100
    print("ok: filled by a client")


def main():
    with tempfile.TemporaryDirectory() as directory, contextlib.ExitStack() as undo:
        disk = SmallDisk(directory)
        undo.callback(run, "umount", disk.folder)
        cluster = Cluster(os.path.abspath(sys.argv[1]), directory, 1, disks=disk, first_port=27901)
        undo.callback(cluster.stop_all)
        try:
            check(cluster, disk)
        except Exception:
            print(cluster.log_since(1, 0), file=sys.stderr)
            raise


if __name__ == "__main__":
    main()
