"""Nodes in control groups whose limit of memory the kernel enforces. That needs root, and the memory controller."""

import contextlib
import itertools
import os
import threading
import time
from collections.abc import Iterator
from pathlib import Path

from tests.harness import until

NUMBERS = itertools.count()


@contextlib.contextmanager
def control_group(limit_bytes: int) -> Iterator[Path]:
    """A group below that of this process, without swap."""
    paths = dict(line.split(":", 2)[1:] for line in Path("/proc/self/cgroup").read_text().splitlines())
    is_v1 = "memory" in paths
    group = Path(f"/sys/fs/cgroup/memory{paths['memory']}" if is_v1 else f"/sys/fs/cgroup{paths['']}") / f"psdb-{os.getpid()}-{next(NUMBERS)}"
    group.mkdir()
    try:
        (group / ("memory.limit_in_bytes" if is_v1 else "memory.max")).write_text(str(limit_bytes))
        (group / ("memory.swappiness" if is_v1 else "memory.swap.max")).write_text("0")
        yield group
    finally:
        until(lambda: not (group / "cgroup.procs").read_text(), "the end of the processes in the group")
        group.rmdir()


def launcher(program: str, group: Path, folder: Path) -> str:
    """A script that starts the program in the group, because a node reads its limit when it starts."""
    script = folder / group.name
    script.write_text(f'#!/bin/sh\necho $$ > "{group}/cgroup.procs" && exec "{Path(program).resolve()}" "$@"\n')
    script.chmod(0o755)
    return str(script)


class Peak:
    """The most anonymous memory that a process has had since the last look."""

    def __init__(self, pid: int) -> None:
        self.status, self.mib = Path(f"/proc/{pid}/status"), 0
        threading.Thread(target=self._watch, daemon=True).start()

    def _watch(self) -> None:
        with contextlib.suppress(OSError, IndexError):
            while True:
                self.mib = max(self.mib, int(self.status.read_text().split("RssAnon:")[1].split()[0]) >> 10)
                time.sleep(0.05)

    def take(self) -> int:
        mib, self.mib = self.mib, 0
        return mib
