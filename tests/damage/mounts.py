"""Reads the directory of a killed node from a read-only mount and from a full disk. Needs root, for a tmpfs.

Usage: PYTHONPATH=. "$(tests/python)" tests/damage/mounts.py PROGRAM
"""

import contextlib
import pathlib
import shutil
import subprocess
import sys
import tempfile

from nodes import Node, Violation, read_everything, write_round

from tests.harness import Processes


def mount(*words):
    subprocess.run(["mount", *words], check=True)


def check(reader, expected, what):
    if not (reader.try_start() and read_everything(reader, expected)):
        raise Violation(f"{what} cannot be read:\n{reader.log.read_text()}")
    reader.end(kill=False)
    print(f"ok: {what}")


def main(program):
    with tempfile.TemporaryDirectory() as name, contextlib.ExitStack() as undo:
        processes, expected = undo.enter_context(Processes(pathlib.Path(name))), {}
        node, reader = Node(processes, program, "node"), Node(processes, program, "reader")
        reader.options = ["--read-only"]
        for number in range(2):
            node.start()
            with node.client() as client:
                write_round(client, number, expected, 1)
            # The second round is only in the Raft log.
            node.end(kill=number == 1)
        reader.data.mkdir()
        mount("-t", "tmpfs", "-o", "size=64m", "tmpfs", reader.data)
        undo.callback(subprocess.run, ["umount", reader.data], check=True)
        undo.callback(reader.end, kill=True)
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
