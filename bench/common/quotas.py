"""Equal CPU quotas for nodes, and a limit of memory, in Linux's control groups of version 1 or 2.

Invariant: only groups that were created here are changed, and they are removed at the end. Their processes must have ended by then."""

import contextlib
import os
import re
import sys
from collections.abc import Iterable, Iterator
from pathlib import Path

PERIOD_US = 20_000
# Linux refuses a quota below a millisecond.
PERCENT_MIN = 5
QUOTA_V1, QUOTA_V2 = "cpu.cfs_quota_us", "cpu.max"
MEMORY_V1, MEMORY_V2 = "memory.limit_in_bytes", "memory.max"
LIMITS = {"cpu": (QUOTA_V1, QUOTA_V2), "memory": (MEMORY_V1, MEMORY_V2)}


def own_group(controller: str) -> Path:
    """That of this process, at the usual mount point."""
    for line in Path("/proc/self/cgroup").read_text().splitlines():
        _, controllers, path = line.split(":", 2)
        # Version 2 has no list of controllers, and is the last line.
        if not controllers or controller in controllers.split(","):
            return Path("/sys/fs/cgroup", controllers, path.lstrip("/"))
    raise OSError(f"no hierarchy has the controller `{controller}`")


class Quotas:
    """A control group for each node. They limit nothing outside `enforced`."""

    def __init__(self, groups: list[Path], percent: int) -> None:
        self.groups, self.cores = groups, percent / 100

    def assign(self, node: int, pids: Iterable[int]) -> None:
        for pid in pids:
            (self.groups[node] / "cgroup.procs").write_text(str(pid))

    @contextlib.contextmanager
    def enforced(self) -> Iterator[None]:
        try:
            self._set(round(self.cores * PERIOD_US))
            yield
        finally:
            self._set(None)

    def _set(self, quota_us: int | None) -> None:
        for group in self.groups:
            if (group / QUOTA_V2).exists():
                (group / QUOTA_V2).write_text(f"{quota_us or 'max'} {PERIOD_US}")
            else:
                (group / "cpu.cfs_period_us").write_text(str(PERIOD_US))
                (group / QUOTA_V1).write_text(str(quota_us or -1))


@contextlib.contextmanager
def control_groups(parent: Path | None, nodes: int, controller: str, first: int = 0) -> Iterator[list[Path]]:
    """Creates the groups in `parent`, or in the group of this process. Exits if that is impossible."""
    with contextlib.ExitStack() as created:
        try:
            parent = parent or own_group(controller)
            groups = [parent / f"psdb-{controller}-{os.getpid()}-{node}" for node in range(first, first + nodes)]
            for group in groups:
                group.mkdir()
                created.callback(group.rmdir)
                if not any((group / limit).exists() for limit in LIMITS[controller]):
                    raise OSError(f"groups in {parent} lack the controller `{controller}`")
        except OSError as error:
            sys.exit(
                f"Cannot give each node a control group: {error}. This needs Linux and the right to create control groups. "
                f"Run as root, or name a group whose children have the controller `{controller}` with --control-group."
            )
        yield groups


@contextlib.contextmanager
def quotas(parent: Path | None, nodes: int, percent: int) -> Iterator[Quotas]:
    with control_groups(parent, nodes, "cpu") as groups:
        yield Quotas(groups, percent)


@contextlib.contextmanager
def memory_limit(parent: Path | None, limit_bytes: int, node: int = 0) -> Iterator[Path]:
    """A group without swap. The page cache counts, but not what a process has allocated before it enters."""
    with control_groups(parent, 1, "memory", node) as (group,):
        for name, value in {MEMORY_V1: limit_bytes, "memory.swappiness": 0, MEMORY_V2: limit_bytes, "memory.swap.max": 0}.items():
            if (group / name).exists():
                (group / name).write_text(str(value))
        try:
            yield group
        finally:
            for events in (group / "memory.oom_control", group / "memory.events"):
                if events.exists() and re.search(r"^oom_kill [1-9]", events.read_text(), re.MULTILINE):
                    sys.exit(f"Linux has killed the server, which needed more than {limit_bytes >> 20} MiB.")
