"""Runs four drivers and the shell at once, directly and behind HAProxy, while one of three nodes hangs or all are saturated.

Each fault gets a new cluster. Prints the longest operations and the errors, from the start of the fault until the node is back.
Needs root, iproute2, iptables, HAProxy, Node.js, Go and Maven."""

import argparse
import collections
import contextlib
import functools
import tempfile
import time
from pathlib import Path

from bench.common.deployments import refuse_debug_build
from bench.common.options import RELEASE_PROGRAM
from tests.faults.cluster import await_complete
from tests.harness import Word, until

from .machines import NODES, Machines, from_manual
from .probes import SHELL, Operation, Probe, build

FAULTS = ("frozen", "unplugged", "cut-off", "disk")
SHARDS = 12
WARM_UP_S, RETURN_S = 8, 8


def await_progress(probes: list[Probe]) -> None:
    for probe, count in [(probe, len(probe.operations())) for probe in probes]:
        until(functools.partial(probe.has_progressed, count), f"an operation of each client of {probe.name}", interval_s=0.5)


def saturate(machines: Machines, options: argparse.Namespace) -> None:
    words = [options.program, "bench", "--uri", machines.direct_uri, "--workload", "A", "--documents", 20_000, "--value-bytes", 100]
    load = machines.processes.start("load", [*words, "--clients", options.clients, "--seconds", options.saturated_seconds])
    print(f"The load has ended with code {load.wait()}:\n{machines.processes.log('load')}")


def report(fault: str, results: dict[str, list[Operation]]) -> None:
    print(f"\n| {fault} | operations | failed | longest read or write | longest transaction |\n|---|---:|---:|---:|---:|")
    for name, operations in results.items():
        single, transaction = (
            max(each.seconds for each in operations if each.client.startswith(kinds)) for kinds in (("read", "write"), "transaction")
        )
        print(f"| {name} | {len(operations)} | {sum(bool(each.error) for each in operations)} | {single:.1f} s | {transaction:.1f} s |")
    errors = (f"{each.client}: {each.error[:200]}" for operations in results.values() for each in operations if each.error)
    for error, count in collections.Counter(errors).most_common(20):
        print(f"{count} x {error}")


def measure(machines: Machines, commands: dict[str, list[Word]], fault: str, options: argparse.Namespace) -> None:
    with machines.nodes[-1].connect() as client:
        refuse_debug_build(machines.nodes[-1], client)
        client.admin.command("shardCollection", "hung.counters", key={"_id": "hashed"}, numInitialChunks=SHARDS)
        await_complete(client, NODES)
        probes = []
        for driver, command in commands.items():
            direct, balanced = machines.direct_uri, machines.balanced_uri
            if driver != SHELL and options.settings:
                direct += f"?{options.settings}"
            probes += [Probe(machines.processes, client, driver, way, command, uri) for way, uri in (("direct", direct), ("HAProxy", balanced))]
        await_progress(probes)
        time.sleep(WARM_UP_S)
        before = {probe: len(probe.operations()) for probe in probes}
        if fault == "saturated":
            saturate(machines, options)
        else:
            with machines.fault(fault):
                time.sleep(options.seconds)
        time.sleep(RETURN_S)
        await_progress(probes)
        report(fault, {probe.name: probe.operations()[count:] for probe, count in before.items()})
        print(f"HAProxy has taken a node out {machines.processes.log('haproxy').count(' is DOWN')} times.", flush=True)
        for probe in probes:
            probe.check_counters(client)


def main() -> None:
    parser = argparse.ArgumentParser(prog="bench/run hung", description=__doc__)
    parser.add_argument("--program", default=str(RELEASE_PROGRAM), help="a release build of PSDB")
    parser.add_argument("--only", nargs="+", choices=[*FAULTS, "saturated"], default=[*FAULTS, "saturated"])
    parser.add_argument("--seconds", type=int, default=60, help="how long each fault lasts")
    parser.add_argument("--saturated-seconds", type=int, default=600)
    parser.add_argument("--clients", type=int, default=512, help="how many clients saturate the nodes")
    printed = from_manual("HUNG_NODES.md", r"heartbeatFrequencyMS=[\w=&]+")
    parser.add_argument("--settings", default=printed, help="the drivers' options for direct connections (default: %(default)s)")
    parser.add_argument("--workarounds", action="store_true", help="only Node.js and Java, with the code that the manual gives for them")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as work:
        commands = build(Path(work), options.program)
        if options.workarounds:
            commands = {driver: ["env", "WORKAROUND=1", *commands[driver]] for driver in ("Node.js", "Java")}
        for fault in options.only:
            with tempfile.TemporaryDirectory() as directory, contextlib.ExitStack() as stack:
                measure(Machines(stack, Path(directory), options.program), commands, fault, options)


if __name__ == "__main__":
    main()
