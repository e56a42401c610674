"""What was measured, and the Markdown tables that show it. A row whose figures are missing is left out."""

from collections import defaultdict
from statistics import geometric_mean

from bench.benchmarks.search.measure import HEADER, row

from .workload import Workload

MEMORY_ALLOWANCE_MIB = 300
WRITES = ["single updates", "bulk updates", "bulk inserts"]
CONDITIONS = ["under changes", "12 shards", "small cache"]
COLUMNS = ["PSDB", "MongoDB", "DuckDB", "no columns", "first run", *CONDITIONS, "baseline"]


def number(value: float) -> str:
    return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"


class Figures:
    def __init__(self) -> None:
        # By column, and then by what was measured.
        self.values: defaultdict[str, dict[str, float]] = defaultdict(dict)
        # The peak and the cache of each node.
        self.memory_mib: dict[str, tuple[float, float]] = {}
        self.without_columns: list[str] = []

    def print_costs(self) -> None:
        columns = [column for column in COLUMNS if self.values[column]]
        print(f"| ms of CPU | {' | '.join(columns)} |\n|---|{'--:|' * len(columns)}")
        for name in self.values["PSDB"]:
            cells = [number(self.values[column][name]) if name in self.values[column] else "" for column in columns]
            print(f"| {name}{' (reads documents)' if name in self.without_columns else ''} | {' | '.join(cells)} |")

    def compare(self, title: str, names: list[str], column: str, other: str, limit: float, each_limit: float | None = None) -> None:
        ours, theirs = self.values[column], self.values[other]
        ratios = {name: ours[name] / theirs[name] for name in names if name in ours and name in theirs}
        if not ratios:
            return
        ratio, worst = geometric_mean(ratios.values()), max(ratios, key=ratios.__getitem__)
        own, peer = (number(geometric_mean(values[name] for name in ratios)) for values in (ours, theirs))
        spread = f"; worst: {worst} {ratios[worst]:.2f}" if len(ratios) > 1 else ""
        is_met = ratio <= limit and (each_limit is None or ratios[worst] <= each_limit)
        row(title, f"{own}: **{ratio:.3f}** times{spread}", f"{other} {peer}", f"≤ {limit}" + (f", each ≤ {each_limit}" if each_limit else ""), is_met)

    def print_targets(self, workloads: list[Workload]) -> None:
        reports, series = ([query.name for each in workloads if each.is_series == kind for query in each.queries] for kind in (False, True))
        writes = [f"{workload.name}: {kind}" for workload in workloads for kind in WRITES]
        print(f"\n{HEADER}")
        self.compare("repeated reports, ms", reports, "PSDB", "MongoDB", 0.1)
        self.compare("repeated reports, ms", reports, "PSDB", "DuckDB", 3)
        for condition in CONDITIONS:
            self.compare(f"the same, {condition}", reports, condition, "PSDB", 2)
        self.compare("the first run of a report, ms", reports, "first run", "no columns", 1.2)
        self.compare("queries of the series, ms", series, "PSDB", "MongoDB", 0.2, each_limit=1)
        self.compare("space of the series, MB", ["series: space, MB"], "PSDB", "MongoDB", 1)
        self.compare("load of the series, ms", ["series: load"], "PSDB", "MongoDB", 1)
        self.compare("writes with columns, ms", writes, "PSDB", "no columns", 1.15)
        self.compare("writes without columns, ms", writes, "no columns", "baseline", 1)
        for name, (peak, cache) in self.memory_mib.items():
            limit = cache + MEMORY_ALLOWANCE_MIB
            row(f"peak memory, MiB: {name}", number(peak), f"cache {number(cache)}", f"≤ {number(limit)}", peak <= limit)
