"""Runs each workload on two clusters at the same time, with `automaticKeys` on and off, and under equal CPU quotas. Prints the rates of the first
as a share of the second's. Needs the right to create control groups."""

import argparse
import contextlib
import itertools
import multiprocessing
import threading
import time
from concurrent.futures import ProcessPoolExecutor
from dataclasses import dataclass

from bench.common.accounts import NAMESPACE, OPERATIONS, Accounts, Operation
from bench.common.options import parser_of, positive
from bench.common.quotas import PERCENT_MIN
from bench.common.saturation import limited, working

BY_ID = Operation("by `_id`", [Accounts.read_by_id] * 3 + [Accounts.update_by_id, Accounts.insert])
# Each has a title, and operations that take turns every minute.
WORKLOADS = {
    "mix": ("the mix", [OPERATIONS["mix"]]),
    "id": ("only `_id`", [BY_ID]),
    "changing": ("these two in turn, for a minute each", [OPERATIONS["mix"], BY_ID]),
    "skewed": ("the mix; one user has half of the documents", [OPERATIONS["mix"]]),
}
DOCUMENTS = 60_000
CLIENTS_OF_A_NODE = 48
SAMPLE_S = 2


@dataclass(frozen=True)
class Sample:
    rate: float
    # Whether a key was chosen and was not in use yet, at its start or its end.
    is_changing: bool
    key: str | None


def run(options: argparse.Namespace, workload: str, is_automatic: bool, start: threading.Barrier) -> tuple[list[Sample], int]:
    """Also returns the number of retries."""
    with contextlib.ExitStack() as stack:
        stack.callback(start.abort)
        cluster, accounts, groups = stack.enter_context(limited(options.psdb, options.quota, options.nodes, DOCUMENTS))
        cluster.client.admin.command("psdbBalancer", automaticKeys=is_automatic)
        if workload == "skewed":
            accounts.collection.update_many({"_id": {"$gte": DOCUMENTS // 2}}, {"$set": {"user": 0}})
        start.wait()
        clients = stack.enter_context(working(cluster, accounts, "read-id", CLIENTS_OF_A_NODE))
        stack.enter_context(groups.enforced())
        turns, samples, was_changing, began = WORKLOADS[workload][1], list[Sample](), False, time.monotonic()
        for elapsed in range(0, 60 * options.minutes, SAMPLE_S):
            clients.schedule = turns[elapsed // 60 % len(turns)].schedule()
            done = clients.run(began + elapsed + SAMPLE_S - time.monotonic())
            (state,) = (each for each in cluster.client.admin.command("psdbHealth", shards=True)["collections"] if each["name"] == NAMESPACE)
            is_changing = bool(state["keyChoice"]) and not state["placementKey"]
            samples.append(Sample(done / SAMPLE_S, was_changing or is_changing, state["placementKey"]))
            was_changing = is_changing
        return samples, accounts.retries


def share(pairs: list[tuple[Sample, Sample]]) -> str:
    return f"{sum(own.rate for own, _ in pairs) / sum(other.rate for _, other in pairs):.0%} for {SAMPLE_S * len(pairs)} s" if pairs else ""


def main() -> None:
    parser = parser_of("placement-keys", __doc__)
    parser.add_argument("--only", choices=WORKLOADS, nargs="+", default=list(WORKLOADS), help="default: all workloads")
    for name, default in (("nodes", 6), ("quota", 8), ("minutes", 4)):
        parser.add_argument(f"--{name}", type=positive, default=default, help="default: %(default)s")
    options = parser.parse_args()
    if options.quota < PERCENT_MIN:
        parser.error(f"--quota must be at least {PERCENT_MIN}, because Linux has no quota below a millisecond")
    print("| workload | keys | rate under `_id` | while the key changes | under the new key | retries |\n|---|---|--:|--:|--:|--:|")
    for workload in options.only:
        with multiprocessing.Manager() as manager, ProcessPoolExecutor(2) as pool:
            start = manager.Barrier(2)
            jobs = [pool.submit(run, options, workload, is_automatic, start) for is_automatic in (True, False)]
            (samples, retries), (control, _) = (job.result() for job in jobs)
        phases: list[list[tuple[Sample, Sample]]] = [[], [], []]
        for own, other in zip(samples, control, strict=True):
            phases[1 if own.is_changing else 2 if own.key else 0].append((own, other))
        keys = ", ".join(f"`{key or '_id'}`" for key, _ in itertools.groupby(each.key for each in samples))
        print(f"| {WORKLOADS[workload][0]} | {keys} | {' | '.join(map(share, phases))} | {retries} |", flush=True)


if __name__ == "__main__":
    main()
