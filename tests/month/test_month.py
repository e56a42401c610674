"""Draws operators' commands, definitions and lasting faults on real nodes, and checks the cluster's promises after each step.

It is the short form of `sim --kind month`, with what the simulator lacks: files, TLS, users, encryption and audit logs. A seed repeats
the draws, as far as the cluster gives the same answers.
"""

import concurrent.futures
import contextlib
import os
import random
import threading

from pymongo.errors import AutoReconnect, OperationFailure

from tests.harness import Processes, until
from tests.harness.links import Proxy
from tests.month import checks, steps
from tests.month.deployment import DATABASES, HOME, Deployment, eventually

SEED, STEPS = int(os.environ.get("PSDB_SEED", "1")), int(os.environ.get("PSDB_STEPS", "14"))
# IllegalOperation, ConflictingOperationInProgress and OutOfDiskSpace.
REFUSALS = (20, 117, 14031)
LAYOUTS = (["eu/a", "eu/b", "eu/c", "us/a"], ["us/d", "eu/a", "eu/a", "eu/a"], ["ap/e", "eu/a", "eu/b", "eu/c", "us/d"])


def begin(month):
    for place in month.random.choice(LAYOUTS):
        month.add(place)
    eventually(lambda: month.client().admin.command("psdbHealth")["survives"]["nodes"], "a complete cluster")
    month.command({"psdbBalancer": 1, "nodeDeadAfterSeconds": 8})
    month.command({"setParameter": 1, "historyDropMinAgeSeconds": 0})
    for database in DATABASES:
        steps.create(month, database)
    checks.await_service(month, "the first writes")
    # This shows that the search can find a mark.
    abroad = [node for node in month.up() if not month.is_at_home(node)]
    until(lambda: any(checks.files_with_mark(month, node, DATABASES[0]) for node in abroad), "a copy abroad")
    month.command({"psdbPlacement": DATABASES[0], "only": HOME})
    month.confined[DATABASES[0]] = set()
    month.command({"psdbReplication": 1, "factor": month.random.choice([2, 3])})


def take_step(month):
    while True:
        (step,) = month.random.choices(list(steps.WEIGHTS), list(steps.WEIGHTS.values()))
        try:
            step(month)
        except steps.Impossible:
            continue
        except (OperationFailure, AutoReconnect) as error:
            # Mending a fault may restart the node that has the command.
            if isinstance(error, OperationFailure) and error.code not in REFUSALS:
                raise
            return f"{step.__name__} has failed: {str(error).partition(', full error')[0]}"
        return step.__name__


def test_a_month_keeps_its_promises(tmp_path):
    with Processes(tmp_path) as processes, contextlib.closing(Proxy()) as proxy, concurrent.futures.ThreadPoolExecutor() as threads:
        month, has_ended = Deployment(processes, proxy, os.environ["PSDB_PROGRAM"], random.Random(SEED)), threading.Event()
        begin(month)
        print(f"PSDB_SEED={SEED}: {list(month.places.values())}")
        client = threads.submit(month.work, has_ended)
        try:
            for number in range(1, STEPS + 1):
                print(f"{number}. {take_step(month)}; faults: {list(month.faults)}", flush=True)
                checks.search_abroad(month)
                checks.cause_survivable_loss(month)
                checks.count_disks(month)
        finally:
            has_ended.set()
        client.result()
        month.mend_all()
        # A short month may not have drawn it.
        steps.empty_first_node(month)
        checks.await_service(month, "service without faults")
        checks.await_placements(month)
        checks.search_abroad(month)
        print(*(f"{count:6} {what}" for what, count in sorted(month.counts.items())), sep="\n")
