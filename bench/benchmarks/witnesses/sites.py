"""Two sites with two nodes each, and a witness far from both. A proxy delays and cuts the links.

"The two sites alone" is the faster of two clusters, in both of which a write needs two disks: one with three copies and no witness, and one
whose witness is stopped. The latencies are taken in turns, so that all clusters meet the same noise."""

import argparse
import contextlib
import itertools
import math
import statistics
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from bench.benchmarks.networks import (
    DOCUMENTS,
    ROUND_TRIP_S,
    Work,
    operations,
    recovered,
    timed,
)
from tests.harness import Client, LinkedCluster, Processes

from .layout import Figures, ask, await_survival, fill

SITES = ["eu/a", "eu/a", "eu/b", "eu/b"]
SAMPLES = 320
# For the nodes to measure their distances, and for the balancer to spread the primaries.
SETTLED_S = 8
NAMES = itertools.count()


@contextlib.contextmanager
def sites(program: str, processes: Processes, has_witness: bool) -> Iterator[LinkedCluster]:
    with LinkedCluster(processes, program, SITES, "us/w" if has_witness else None) as cluster:
        if has_witness:
            ask(cluster.nodes[0], {"psdbReplication": 1, "factor": 2})
        cluster.separate_regions(ROUND_TRIP_S)
        fill(cluster.nodes[0], documents=DOCUMENTS)
        await_survival(cluster.nodes[0])
        time.sleep(SETTLED_S)
        yield cluster


@contextlib.contextmanager
def all_kinds(client: Client) -> Iterator[dict[str, Work]]:
    things = client.shop.c

    def snapshot() -> None:
        with client.start_session(snapshot=True) as session:
            things.count_documents({"_id": {"$in": list(range(40))}}, session=session)

    def event() -> None:
        written = things.insert_one({}).inserted_id
        next(change for change in stream if change["documentKey"]["_id"] == written)

    def definitions() -> None:
        new = client.other[f"c{next(NAMES)}"]
        new.create_index("k")
        new.drop()

    with things.watch([{"$match": {"operationType": "insert"}}]) as stream:
        yield operations(client) | {"snapshot read": snapshot, "write and its event": event, "new collection, index and drop": definitions}


def latency(options: argparse.Namespace, processes: Processes) -> Figures:
    figures = {}
    with contextlib.ExitStack() as stack:
        owners = [processes, *(stack.enter_context(Processes(Path(tempfile.mkdtemp(dir=processes.directory)))) for _ in range(2))]
        clusters = [stack.enter_context(sites(options.psdb, *each)) for each in zip(owners, (True, False, True), strict=True)]
        clusters[-1].nodes[-1].stop()
        time.sleep(SETTLED_S)
        # Through all nodes with data, because a single node leads more shards in one cluster than in another.
        through = [[stack.enter_context(all_kinds(stack.enter_context(each.nodes[at].connect()))) for each in clusters] for at in range(len(SITES))]
        for name in through[0][0]:
            # Each cluster is first, second and last equally often.
            turns = itertools.islice(itertools.cycle(itertools.product(through, itertools.permutations(range(len(clusters))))), SAMPLES)
            times = [[seconds for _, seconds in sorted((at, timed(kinds[at][name])) for at in order)] for kinds, order in turns]
            # The mean, because a median would hide that some operations wait for the witness.
            with_witness, *alone = map(statistics.fmean, zip(*times[SAMPLES // 10 :], strict=True))
            without = min(alone)
            figures[f"{name}: latency against the two sites alone ({1000 * without:.1f} ms)"] = with_witness / without
    return figures


def losses(options: argparse.Namespace, processes: Processes) -> Figures:
    figures = {}
    with sites(options.psdb, processes, has_witness=True) as cluster:
        places = {"the first site": cluster.nodes[:2], "the second site": cluster.nodes[2:4], "the witness": cluster.nodes[4:]}
        for fault, (place, lost) in itertools.product(("killed", "cut off"), places.items()):
            rest, mark = [node for node in cluster.nodes if node not in lost], next(NAMES)
            with rest[0].connect(timeoutMS=20_000) as client, all_kinds(client) as kinds, ThreadPoolExecutor(len(kinds) + 1) as threads:
                marked = client.shop.c.update_many({}, {"$set": {"mark": mark}}).modified_count
                works = [*kinds.values(), lambda: client.shop.c.update_many({}, {"$inc": {"all": 1}})]
                began = time.monotonic()
                if fault == "killed":
                    for node in lost:
                        node.process.kill()
                else:
                    cluster.set_round_trip(lost, rest, math.inf)
                figures[f"{place} is {fault}: s until everything works"] = max(threads.map(recovered, works, itertools.repeat(began)))
                if client.shop.c.count_documents({"mark": mark}) != marked:
                    raise RuntimeError("An acknowledged write is missing.")
            cluster.separate_regions(ROUND_TRIP_S)
            for node in lost if fault == "killed" else []:
                node.kill()
                node.start()
            await_survival(rest[0])
            time.sleep(SETTLED_S)
    return figures
