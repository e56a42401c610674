"""Equal CPU quotas for nodes, in Linux's control groups of version 1 or 2.

Invariant: only groups that were created here are changed, and they are removed at the end. Their processes must have ended by then."""

import contextlib
import os
import sys
from collections.abc import Iterable, Iterator
from pathlib import Path

PERIOD_US = 20_000
# Linux refuses a quota below a millisecond.
PERCENT_MIN = 5
QUOTA_V1, QUOTA_V2 = "cpu.cfs_quota_us", "cpu.max"


def own_group() -> Path:
    """That of this process, at the usual mount point."""
    for line in Path("/proc/self/cgroup").read_text().splitlines():
        _, controllers, path = line.split(":", 2)
        # Version 2 has no list of controllers, and is the last line.
        if not controllers or "cpu" in controllers.split(","):
            return Path("/sys/fs/cgroup", controllers, path.lstrip("/"))
    raise OSError("no hierarchy has the controller `cpu`")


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
def quotas(parent: Path | None, nodes: int, percent: int) -> Iterator[Quotas]:
    """Creates the groups in `parent`, or in the group of this process. Exits if that is impossible."""
    with contextlib.ExitStack() as created:
        try:
            parent = parent or own_group()
            groups = [parent / f"psdb-capacity-{os.getpid()}-{node}" for node in range(nodes)]
            for group in groups:
                group.mkdir()
                created.callback(group.rmdir)
                if not (group / QUOTA_V1).exists() and not (group / QUOTA_V2).exists():
                    raise OSError(f"groups in {parent} lack the controller `cpu`")
        except OSError as error:
            sys.exit(
                f"Cannot give each node a CPU quota: {error}. This needs Linux and the right to create control groups. "
                "Run as root, or name a group whose children have the controller `cpu` with --control-group."
            )
        yield Quotas(groups, percent)
