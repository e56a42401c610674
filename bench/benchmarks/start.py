"""Measures the time from the start of `mongod` on an empty directory to its first acknowledged write. Prints a Markdown table.

Both programs get the same flags, take turns, and have their default write concern. Each one's first round only warms the page cache."""

import shutil
import statistics
import tempfile
import time
from pathlib import Path

from bench.common.deployments import refuse_debug_build
from bench.common.options import parser_of
from tests.harness import Mongod, Processes, until

POLL_S = 0.002


def first_write_ms(processes: Processes, program: str, is_replica_set: bool) -> float:
    server = Mongod(processes, program, "data", ["--replSet", "rs0"] if is_replica_set else [])
    began = time.perf_counter()
    server.spawn()
    until(lambda: "Waiting for connections" in processes.log(server.name), f"the start of {program}", POLL_S)
    with server.connect() as client:
        if is_replica_set:
            client.admin.command("replSetInitiate", {"_id": "rs0", "members": [{"_id": 0, "host": server.address}]})
            until(lambda: client.admin.command("hello")["isWritablePrimary"], "an election", POLL_S)
        client.shop.orders.insert_one({"total": 25})
        taken = time.perf_counter() - began
        refuse_debug_build(server, client)
    server.kill()
    server.log.unlink()
    shutil.rmtree(server.data)
    return taken * 1000


def main() -> None:
    parser = parser_of("start", __doc__)
    parser.add_argument("--mongod", required=True, help="the server of MongoDB")
    parser.add_argument("--rounds", type=int, default=11)
    options = parser.parse_args()
    print("| median (least to most) | PSDB | MongoDB | ratio |\n|---|---:|---:|---:|")
    with tempfile.TemporaryDirectory() as directory, Processes(Path(directory)) as processes:
        (link := Path(directory, "mongod")).symlink_to(Path(options.psdb).resolve())
        programs = (str(link), options.mongod)
        for name, is_replica_set in (("alone", False), ("replica set of one", True)):
            rounds = [[first_write_ms(processes, program, is_replica_set) for program in programs] for _ in range(options.rounds + 1)]
            ours, theirs = zip(*rounds[1:], strict=True)
            cells = [f"{statistics.median(times):.0f} ms ({min(times):.0f} to {max(times):.0f})" for times in (ours, theirs)]
            print(f"| {name} | {' | '.join(cells)} | {statistics.median(ours) / statistics.median(theirs):.2f} |", flush=True)


if __name__ == "__main__":
    main()
