"""Reads what a process uses from /proc, and the space that a directory takes on its disk."""

import collections
import contextlib
import os
import time
from collections.abc import Sequence
from pathlib import Path

MIB = 1 << 20
WINDOW_S = 0.5
# Of a core: for one process, and for each further one.
IDLE_SHARE, FURTHER_IDLE_SHARE = 0.03, 0.015
# Flushes and the last merges begin five seconds after the last write.
QUIET_S = 6.5
BUSY_S_MAX = 3600


def counter(pid: int, file: str, name: str) -> int:
    lines = Path(f"/proc/{pid}/{file}").read_text().splitlines()
    for line in lines:
        if line.startswith(f"{name}:"):
            return int(line.split()[1])
    raise ProcessLookupError(f"Process {pid} has ended.")


def cpu_seconds(pid: int) -> float:
    """Of all threads, also those that have ended. This clock is far more precise than /proc."""
    # The id that clock_getcpuclockid(3) returns.
    return time.clock_gettime((~pid << 3) | 2)


def cpu_seconds_at_rest(pids: Sequence[int]) -> float:
    """Waits until the processes are idle together. Returns their CPU time at the end of the last busy window."""
    busy_until = previous = sum(map(cpu_seconds, pids))
    started = quiet_since = time.monotonic()
    while time.monotonic() < quiet_since + QUIET_S:
        time.sleep(WINDOW_S)
        current = sum(map(cpu_seconds, pids))
        if current - previous > (IDLE_SHARE + FURTHER_IDLE_SHARE * (len(pids) - 1)) * WINDOW_S:
            busy_until, quiet_since = current, time.monotonic()
        if quiet_since > started + BUSY_S_MAX:
            raise TimeoutError("The server stays busy without clients.")
        previous = current
    return busy_until


def await_idle(pid: int) -> float:
    """Returns the CPU time from now to the end of the last busy window."""
    first = cpu_seconds(pid)
    return cpu_seconds_at_rest([pid]) - first


def memory_mib(pid: int) -> float:
    """The resident memory without mapped files."""
    return counter(pid, "status", "RssAnon") / 1024


def peak_memory_mib(pid: int) -> float:
    """The most resident memory since the process began or the peak was reset, with mapped files."""
    return counter(pid, "status", "VmHWM") / 1024


def reset_peak_memory(pid: int) -> None:
    Path(f"/proc/{pid}/clear_refs").write_text("5")


def written_bytes(pid: int) -> int:
    """What the process and its ended children have written to files on a disk, also to files that they have removed since."""
    return counter(pid, "io", "write_bytes")


def read_bytes(pid: int) -> int:
    """What the process has read from a disk, and not from the page cache."""
    return counter(pid, "io", "read_bytes")


def open_files(pid: int) -> int:
    return len(os.listdir(f"/proc/{pid}/fd"))


def space_by_folder(directory: Path, depth: int) -> collections.Counter[str]:
    """The allocated bytes under each folder at this depth. A file with several names counts once."""
    sizes: collections.Counter[str] = collections.Counter()
    seen: set[int] = set()
    for folder, _, names in os.walk(directory):
        group = "/".join(Path(folder).relative_to(directory).parts[:depth])
        for name in names:
            # The server removes files meanwhile.
            with contextlib.suppress(FileNotFoundError):
                facts = os.lstat(os.path.join(folder, name))
                sizes[group] += 0 if facts.st_ino in seen else facts.st_blocks * 512
                seen.add(facts.st_ino)
    return sizes


def space_bytes(directory: Path) -> int:
    return space_by_folder(directory, 0).total()
