"""Runs real nodes behind a proxy that delays and cuts their links, and prints a Markdown table for each part."""

import contextlib
import itertools
import math
import random
import signal
import statistics
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from pymongo import UpdateOne
from pymongo.errors import PyMongoError

from bench.common.options import parser_of, positive
from bench.common.saturation import calm, overload
from tests.harness import Client, LinkedCluster, Processes, until

ROUND_TRIP_S = 0.07
DOCUMENTS = 600
SHARDS = 6
RECOVERY_S_MAX = 20
Work = Callable[[], object]


@contextlib.contextmanager
def filled(program: str, places: Sequence[str]) -> Iterator[LinkedCluster]:
    with tempfile.TemporaryDirectory() as directory, Processes(Path(directory)) as processes, LinkedCluster(processes, program, places) as cluster:
        cluster.nodes[0].admin({"shardCollection": "shop.c", "key": {"_id": "hashed"}, "numInitialChunks": SHARDS})
        with cluster.nodes[0].connect() as client:
            client.shop.c.insert_many({"_id": n} for n in range(DOCUMENTS))
        cluster.separate_regions(ROUND_TRIP_S)
        # For the nodes to measure the distances, and for the catalog's voters to follow the zones.
        # A node counts as far after 16 pings, of which there is at least one a second.
        time.sleep(17)
        yield cluster


def timed(work: Work) -> float:
    began = time.monotonic()
    work()
    return time.monotonic() - began


def operations(client: Client) -> dict[str, Work]:
    things, session = client.shop.c, client.start_session()
    things.update_one({"_id": 0}, {"$inc": {"v": 1}}, session=session)

    def some() -> dict[str, int]:
        return {"_id": random.randrange(DOCUMENTS)}

    def transaction() -> None:
        with client.start_session() as own:
            own.with_transaction(lambda own: [things.update_one(some(), {"$inc": {"v": 1}}, session=own) for _ in range(2)])

    return {
        "read": lambda: things.find_one(some()),
        "causal read": lambda: things.find_one(some(), session=session),
        "write": lambda: things.update_one(some(), {"$inc": {"v": 1}}),
        "transaction of two writes": transaction,
    }


def round_trips(program: str) -> None:
    print("| round trips at home | read | causal read | write | transaction of two writes |\n|---|--:|--:|--:|--:|")
    with filled(program, ["eu/a", "us/u", "ap/p", "eu/b", "eu/c", "us/v", "ap/q"]) as cluster, cluster.nodes[0].connect() as client:
        for policy in ({}, {"home": "eu"}, {"home": "eu", "survive": "zone"}, {"only": "eu"}):
            cluster.place("shop", **policy)
            means = (statistics.fmean([timed(work) for _ in range(45)][15:]) for work in operations(client).values())
            name = " ".join(f"--{option} {value}" for option, value in policy.items())
            print(f"| {f'`{name}`' if name else 'no placement'} | " + " | ".join(f"{mean / ROUND_TRIP_S:.1f}" for mean in means) + " |", flush=True)


def recovered(work: Work, since: float) -> float:
    """The seconds from a time until the work has succeeded."""
    while True:
        try:
            work()
            return time.monotonic() - since
        except PyMongoError:
            if time.monotonic() - since > RECOVERY_S_MAX:
                raise


def losses(program: str) -> None:
    print("| seconds until every kind of operation has succeeded | killed | cut off |\n|---|--:|--:|")
    names = itertools.count()
    for title, places in (("a zone", "a a b b c c"), ("a region", "eu/a eu/b us/c us/d ap/e ap/f")):
        with filled(program, places.split()) as cluster:
            worst = {"killed": 0.0, "cut off": 0.0}
            for fault, first in itertools.product(worst, (0, 2, 4)):
                lost = cluster.nodes[first : first + 2]
                rest = [node for node in cluster.nodes if node not in lost]
                with rest[0].connect(timeoutMS=20_000) as client, ThreadPoolExecutor(8) as threads:
                    works = [
                        *operations(client).values(),
                        lambda: client.shop.c.update_many({}, {"$inc": {"all": 1}}),
                        lambda: client.shop.c.bulk_write([UpdateOne({"_id": n}, {"$inc": {"v": 1}}) for n in range(40)]),
                        lambda: client.shop[f"new{next(names)}"].insert_one({}),
                    ]
                    mark = next(names)
                    client.shop.c.update_many({}, {"$set": {"mark": mark}})
                    if fault == "killed":
                        for node in lost:
                            node.kill()
                    else:
                        cluster.set_round_trip(lost, rest, math.inf)
                    worst[fault] = max(worst[fault], *threads.map(recovered, works, itertools.repeat(time.monotonic())))
                    if client.shop.c.count_documents({"mark": mark}) != DOCUMENTS:
                        raise RuntimeError("An acknowledged write is missing.")
                cluster.separate_regions(ROUND_TRIP_S)
                for node in lost if fault == "killed" else []:
                    node.start()
                cluster.await_health()
                # For the balancer to give primaries back.
                time.sleep(4)
            print(f"| {title} of three, the worst | {worst['killed']:.1f} | {worst['cut off']:.1f} |", flush=True)


def p90_ms(work: Work, seconds: float) -> float:
    times, end = [], time.monotonic() + seconds
    while time.monotonic() < end:
        times.append(timed(work))
        time.sleep(0.02)
    return 1000 * sorted(times)[len(times) * 9 // 10]


def halves(program: str) -> None:
    print("| fault | seconds until it is handled | p90 of writes before / after, ms | of transactions |\n|---|--:|--:|--:|")
    for fault in ("a disk of 200 ms", "a link of 150 ms", "a tenth of the CPU", "a broken link"):
        print(f"| {fault} | {half_failure(program, fault)} |", flush=True)


def half_failure(program: str, fault: str) -> str:
    with filled(program, [""] * 3) as cluster, cluster.nodes[0].connect(timeoutMS=20_000) as client, ThreadPoolExecutor(1) as threads:
        first, _, last = cluster.nodes
        works, is_over = [operations(client)[name] for name in ("write", "transaction of two writes")], threading.Event()
        before = [p90_ms(work, 3) for work in works]

        def starve() -> None:
            while not is_over.is_set():
                last.process.send_signal(signal.SIGSTOP)
                time.sleep(0.27)
                last.process.send_signal(signal.SIGCONT)
                time.sleep(0.03)

        def is_handled() -> bool:
            health = first.admin({"psdbHealth": 1})
            if not (fault == "a broken link" or health["brokenLinks"]):
                works[0]()
            return bool(health["brokenLinks"] or health["nodes"][2]["slow"] and health["nodes"][2]["primaries"] == 0)

        if fault == "a disk of 200 ms":
            last.stop()
            last.options += ["--fsync-delay-us", 200_000]
            last.start()
        elif fault == "a link of 150 ms":
            cluster.set_round_trip([last], cluster.nodes, 0.15)
        elif fault == "a tenth of the CPU":
            threads.submit(starve)
        else:
            cluster.set_round_trip([last], [first], math.inf)
        try:
            seconds = timed(lambda: until(is_handled, fault))
            time.sleep(1)
            return f"{seconds:.0f} | " + " | ".join(f"{was:.0f} / {p90_ms(work, 4):.0f}" for was, work in zip(before, works, strict=True))
        finally:
            is_over.set()


PARTS = {"losses": losses, "round-trips": round_trips, "halves": halves, "overload": overload}


def main() -> None:
    parser = parser_of("networks", __doc__)
    parser.add_argument("--only", choices=PARTS, action="append", help="default: all parts")
    parser.add_argument("--calm", type=positive, metavar="MINUTES", help="instead, count marks and changes of primaries on saturated nodes")
    parser.add_argument("--fsync-delay-us", type=positive, default=0, help="with --calm: slows down the disks of all nodes")
    options = parser.parse_args()
    if options.calm:
        calm(options.psdb, options.calm, options.fsync_delay_us)
        return
    for name in options.only or PARTS:
        PARTS[name](options.psdb)
        print()


if __name__ == "__main__":
    main()
