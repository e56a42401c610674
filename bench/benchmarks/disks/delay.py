"""Builds and controls delay.c. Invariant: a measurement fails unless the server's reads have really waited."""

import contextlib
import shlex
import struct
import sys
from collections.abc import Iterator
from pathlib import Path

from bench.common import native, usage

STATE = struct.Struct("4Q")
# The C library reads a little by itself, as from /proc, and the counters are not read at one instant.
UNSEEN_SHARE_MAX = 0.01


class Delay:
    """Of the files under a directory, whose path has no symbolic link. Nothing waits outside `enforced`."""

    def __init__(self, directory: Path) -> None:
        library, self.state = native.library(Path(__file__).with_suffix(".c"), directory), directory / "delay.state"
        self.state.write_bytes(bytes(STATE.size))
        self.preamble = shlex.join(["export", f"LD_PRELOAD={library}", f"SLOW_DISK_STATE={self.state}", f"SLOW_DISK_DATA={directory}"])

    def reads(self) -> int:
        return int(STATE.unpack(self.state.read_bytes())[1])

    @contextlib.contextmanager
    def enforced(self, pids: list[int], delay_us: int) -> Iterator[None]:
        self._set(delay_us)
        try:
            before = self._bytes(pids)
            yield
            delayed, unseen = (now - then for now, then in zip(self._bytes(pids), before, strict=True))
        finally:
            self._set(0)
        if not delayed or unseen > UNSEEN_SHARE_MAX * delayed:
            sys.exit(
                f"The server has read {delayed:,} bytes with the delay, and {unseen:,} around it. "
                "Either its data fits into its cache, or it does not read through a shared C library."
            )

    def _bytes(self, pids: list[int]) -> tuple[int, int]:
        """Those that were delayed, and those that only the kernel has seen."""
        _, _, delayed, other = STATE.unpack(self.state.read_bytes())
        return delayed, sum(usage.counter(pid, "io", "rchar") for pid in pids) - delayed - other

    def _set(self, delay_us: int) -> None:
        with self.state.open("r+b") as file:
            file.write(struct.pack("Q", delay_us))
