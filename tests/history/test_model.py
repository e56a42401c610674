"""Generated scripts and their undos, checked by properties that do not come from the undo's rules. docs/internals/TESTING.md has the variables."""

import os
import random
import shutil
from collections import Counter

import pytest

from tests.harness import Cluster
from tests.history.model.properties import Violation
from tests.history.model.rounds import Round, make_plan, shorten
from tests.history.model.stage import Stage
from tests.history.model.statements import THEMES
from tests.history.support import PROGRAM

SEED = os.environ.get("PSDB_SEED", str(random.randrange(1 << 32)))
ROUNDS = int(os.environ.get("PSDB_ROUNDS", "200"))
ONLY_ROUND = os.environ.get("PSDB_ROUND")
SHARDS = os.environ.get("PSDB_SHARDS", "1,1,3,12")
NODES = int(os.environ.get("PSDB_NODES", "1"))
# After so many rounds, a new cluster takes over, because dropped collections make each later round slower.
CLUSTER_ROUNDS = 100

# What a run must have covered at least once in so many rounds. Each is about 20 times as frequent, or more, so that no seed misses it by chance.
COVERAGE = {
    100: [
        *("sum is kept", "old values stay", "foreign values stay", "fields are back or listed"),
        *("preview", "twice equals once", "undo of the undo", "outcome all", "atomic"),
    ],
    200: [
        *("earlier bytes", "step by step", "undo after its undo", "independent documents are back", "concurrent writes", "cancelled statement"),
        *("outcome part", "outcome nothing", "by period", "by user", "by ids", "by half", "batches", "collection restore"),
    ],
    2000: [
        *(f"theme {theme}" for theme in THEMES),
        *(f"conflict {reason}" for reason in ["laterWrite", "idTaken", "deleted", "uniqueKey", "validator", "nameTaken", "transaction", "movedValue", "withheld"]),
        *("collection rename", "collection view", "overwritten", "merged", "leftOut", "late writes", "force afterwards", "half of a move"),
    ],
}


def run_round(stage, number, has_faults):
    current = Round(stage, make_plan(SEED, number, [int(each) for each in SHARDS.split(",")], has_faults))
    test = "kills_and_reshards" if has_faults else "generated_scripts"
    repeat = f"PSDB_SEED={SEED} PSDB_ROUND={number} PSDB_SHARDS={SHARDS} PSDB_NODES={NODES} tests/history/run {PROGRAM} -k {test}"
    try:
        current.run()
    except Violation as violation:
        print(violation, repeat, sep="\n")
        short, last = shorten(current, violation)
        pytest.fail("\n".join([*short.lines, str(last), repeat]), pytrace=False)
    except Exception:
        print(*current.lines, repeat, sep="\n")
        raise
    return current.covered


def run_rounds(processes, nodes, count, has_faults=False):
    """Returns what the rounds have covered. They change settings of their cluster, so no other test may share it."""
    covered, numbers = Counter(), [int(ONLY_ROUND)] if ONLY_ROUND else range(count)
    for first in range(0, len(numbers), CLUSTER_ROUNDS):
        cluster = Cluster(processes, PROGRAM, name=f"from{first}n", count=nodes)
        cluster.await_replicas()
        with Stage(cluster) as stage:
            for number in numbers[first : first + CLUSTER_ROUNDS]:
                covered += run_round(stage, number, has_faults)
        for node in cluster:
            node.kill()
            shutil.rmtree(node.data)
    print(f"\nPSDB_SEED={SEED} has covered:", *(f"{times:6} {name}" for name, times in sorted(covered.items())), sep="\n")
    return covered


def test_generated_scripts(processes):
    covered = run_rounds(processes, NODES, ROUNDS)
    if not ONLY_ROUND:
        assert [name for rounds, names in COVERAGE.items() for name in names if covered[name] < ROUNDS // rounds] == [], "too rarely covered"


def test_scripts_under_kills_and_reshards(processes):
    run_rounds(processes, 3, max(6, ROUNDS // 40), has_faults=True)
