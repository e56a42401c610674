"""The machine, and how much of its time others have taken. Needs Linux."""

import dataclasses
import os
import re
import time
from pathlib import Path

BUSY_MAX = 0.1
SAMPLE_S = 2
IDLE_WAIT_S = 60


@dataclasses.dataclass(frozen=True)
class Ticks:
    """Of all cores since the machine's start."""

    total: int
    idle: int
    # The host of a virtual machine has given these to others.
    stolen: int

    @staticmethod
    def now() -> "Ticks":
        user, nice, system, idle, waiting, interrupts, soft, stolen = map(int, Path("/proc/stat").read_text().split()[1:9])
        return Ticks(user + nice + system + idle + waiting + interrupts + soft + stolen, idle + waiting, stolen)

    def busy_since(self) -> float:
        now = Ticks.now()
        return 1 - (now.idle - self.idle + now.stolen - self.stolen) / (now.total - self.total)

    def stolen_since(self) -> float:
        now = Ticks.now()
        return (now.stolen - self.stolen) / (now.total - self.total)


def becomes_idle() -> bool:
    for _ in range(IDLE_WAIT_S // SAMPLE_S):
        before = Ticks.now()
        time.sleep(SAMPLE_S)
        if before.busy_since() <= BUSY_MAX:
            return True
    return False


def description() -> str:
    model = re.search(r"^model name\s*: (.*)", Path("/proc/cpuinfo").read_text(), re.MULTILINE)
    name = re.sub(r"\((R|TM)\)|@|\b(Intel|AMD|CPU|Processor)\b", "", model[1]) if model else os.uname().machine
    memory_gib = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / 2**30
    return f"{len(os.sched_getaffinity(0))} cores ({' '.join(name.split())}), {memory_gib:.0f} GiB"
