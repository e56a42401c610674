"""Reads the directory of a killed node from a read-only mount and from a full disk. Needs root, for a tmpfs.

Usage: "$(tests/python)" tests/damage/mounts.py PROGRAM
"""

import contextlib
import pathlib
import shutil
import subprocess
import sys
import tempfile

from nodes import PORT, Node, Violation, read_everything, write_round


class Reader(Node):
    def spawn(self):
        options = ["--data", self.data, "--listen", f"{self.host}:{PORT}", "--read-only"]
        with self.log.open("ab") as log:
            self.process = subprocess.Popen([self.program, "start", *options], stdout=log, stderr=log)


def mount(*words):
    subprocess.run(["mount", *words], check=True)


def check(reader, expected, what):
    if not (reader.start() and read_everything(reader, expected)):
        raise Violation(f"{what} cannot be read:\n{reader.log.read_text()}")
    reader.stop(kill=False)
    print(f"ok: {what}")


def main(program):
    with tempfile.TemporaryDirectory() as name, contextlib.ExitStack() as undo:
        folder, expected = pathlib.Path(name), {}
        node, reader = Node(program, folder, "127.0.9.1"), Reader(program, folder, "127.0.9.2")
        undo.callback(node.stop, kill=True)
        for number in range(2):
            node.start()
            with node.client() as client:
                write_round(client, number, expected, 1)
            # The second round is only in the Raft log.
            node.stop(kill=number == 1)
        reader.data.mkdir()
        mount("-t", "tmpfs", "-o", "size=64m", "tmpfs", reader.data)
        undo.callback(subprocess.run, ["umount", reader.data], check=True)
        undo.callback(reader.stop, kill=True)
        shutil.copytree(node.data, reader.data, ignore=shutil.ignore_patterns("ballast"), dirs_exist_ok=True)
        mount("-o", "remount,ro", reader.data)
        check(reader, expected, "a read-only mount")
        mount("-o", "remount,rw", reader.data)
        (reader.data / "lock").unlink()
        with contextlib.suppress(OSError):
            (reader.data / "filling").write_bytes(bytes(64 << 20))
        check(reader, expected, "a full disk")


if __name__ == "__main__":
    main(sys.argv[1])
