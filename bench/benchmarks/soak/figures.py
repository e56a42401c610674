"""The figures of each tenth of a run, and the rule by which they are flat.

The rule compares two pairs of tenths. Compactions make memory and disk rise and fall, so the peak of a pair counts. Other work on the
machine only adds latency, so the lower latency of a pair counts. A figure that grows steadily from zero gains over 40% between the pairs,
and the tolerances are well below that, except for the noisy p99.
"""

import array
import collections
import dataclasses
import threading
from collections.abc import Callable, Iterator

TENTHS = 10
EARLY, LATE = slice(5, 7), slice(8, 10)
KINDS = ("read", "write", "transfer", "event")


@dataclasses.dataclass(frozen=True)
class Tolerance:
    share: float
    # Small figures vary by more than a share.
    amount: float


LATENCY_MS = {50: Tolerance(0.25, 0.5), 99: Tolerance(1, 10)}
RESOURCES = {"memory, MiB": Tolerance(0.1, 4), "open files": Tolerance(0.1, 4), "disk, MiB": Tolerance(0.1, 4)}
TOLERANCES = {f"p{percent}, ms": each for percent, each in LATENCY_MS.items()} | RESOURCES
ALLOWED = "; ".join(f"{name}: {each.share:.0%} + {each.amount:g}" for name, each in TOLERANCES.items())
RULE = (
    f"A figure is flat if it exceeds that of tenths 6 and 7 by at most a tolerance in tenths 9 and 10 ({ALLOWED}). "
    "Of each pair of tenths, the lower latency and the higher peak count."
)


@dataclasses.dataclass
class Tenth:
    seconds: dict[str, "array.array[float]"] = dataclasses.field(default_factory=lambda: {kind: array.array("f") for kind in KINDS})
    # By resource, and then by process.
    peaks: dict[str, dict[str, float]] = dataclasses.field(default_factory=lambda: collections.defaultdict(dict))

    def operations(self) -> int:
        return sum(len(values) for kind, values in self.seconds.items() if kind != "event")

    def latency_ms(self, kind: str, percent: int) -> float:
        """Infinite if nothing of this kind has ended in the tenth."""
        ordered = sorted(self.seconds[kind])
        return ordered[len(ordered) * percent // 100] * 1000 if ordered else float("inf")

    def note(self, resource: str, process: str, value: float) -> None:
        self.peaks[resource][process] = max(value, self.peaks[resource].get(process, 0))

    def cells(self) -> list[str]:
        latencies = [" / ".join(f"{self.latency_ms(kind, percent):.1f}" for percent in LATENCY_MS) for kind in KINDS]
        return [*latencies, *(" / ".join(f"{peak:,.0f}" for peak in self.peaks[resource].values()) for resource in RESOURCES)]


class Figures:
    """Any thread may record a latency. It belongs to the tenth in which its operation ends."""

    def __init__(self) -> None:
        self.ended: list[Tenth] = []
        self.current, self.lock = Tenth(), threading.Lock()

    def record(self, kind: str, seconds: float) -> None:
        with self.lock:
            self.current.seconds[kind].append(seconds)

    def end_tenth(self) -> Tenth:
        with self.lock:
            self.ended.append(self.current)
            self.current = Tenth()
        return self.ended[-1]

    def series(self, resource: str) -> dict[str, list[float]]:
        return {process: [tenth.peaks[resource][process] for tenth in self.ended] for process in self.ended[0].peaks[resource]}

    def flatness(self) -> Iterator[tuple[str, str, bool]]:
        """For each figure: its name, its early and late values, and whether it is flat."""
        for percent, tolerance in LATENCY_MS.items():
            series = {kind: [tenth.latency_ms(kind, percent) for tenth in self.ended] for kind in KINDS}
            yield judged(f"p{percent}, ms", series, min, tolerance)
        for resource, tolerance in RESOURCES.items():
            yield judged(resource, self.series(resource), max, tolerance)


def judged(name: str, series: dict[str, list[float]], pick: Callable[[list[float]], float], tolerance: Tolerance) -> tuple[str, str, bool]:
    texts, are_flat = [], []
    for owner, values in series.items():
        early, late = pick(values[EARLY]), pick(values[LATE])
        are_flat.append(late <= early * (1 + tolerance.share) + tolerance.amount < float("inf"))
        text = f"{owner} {round(early, 1):,g} to {round(late, 1):,g}"
        texts.append(text if are_flat[-1] else f"**{text}**")
    return f"flat: {name}", ", ".join(texts), all(are_flat)
