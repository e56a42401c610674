"""Damages one file of a node in each trial, and checks what the node and its cluster make of that.

A trial flips a bit, truncates the file, zeroes a block of it, or removes it. It first chooses a kind of file, so that rare kinds
get as many trials as tables. The node was stopped, or killed, or it is running. Each trial follows from the seed and its number.

No answer may be wrong, and nothing may hang. A single node must serve everything, or stop with code 3 and name the way out. In that
case the damaged file must be as it was, and the node must have all documents again when the intact file is put back. A cluster of
three must return to three good copies by itself.

With --encryption, the nodes have a key from their first start ("on"), or their images are from the middle of turning it on ("starting") or of a
change of keys ("rewriting"). Those nodes go on rewriting in each trial.
"""

import argparse
import collections
import concurrent.futures
import contextlib
import json
import os
import pathlib
import random
import re
import shutil
import sys
import tempfile
import time

from nodes import Node, Violation, digest, read_everything, wait_for, write_round

from tests.harness import Processes

ROUNDS = 3
BLOCK_BYTES = 4096
# Every so many trials have three nodes. They take ten times as long.
CLUSTER_EVERY = 5
# The Raft log records its durable end each second. Damage after that point is the documented exception.
RECORDED_AFTER_S = 2.5


class Bed:
    """Nodes with images of their directories after a stop and after a kill."""

    def __init__(self, processes, program, name, size):
        first = Node(processes, program, f"{name}-1")
        self.nodes = [first] + [Node(processes, program, f"{name}-{n}", first) for n in range(2, size + 1)]
        self.folder, self.expected = processes.directory, {}

    def prepare(self, encryption):
        if encryption in ("on", "rewriting"):
            self.give_keys()
        for number in range(ROUNDS):
            self.start_all()
            if len(self.nodes) > 1:
                wait_for("a new cluster has three copies", self.is_healthy)
            with self.nodes[0].client() as client:
                write_round(client, number, self.expected, len(self.nodes))
            if number < ROUNDS - 1:
                self.stop_all(kill=False)
        if encryption in ("starting", "rewriting"):
            return self.keep_unfinished_images(encryption)
        time.sleep(RECORDED_AFTER_S)
        self.keep_images("killed")
        self.start_all()
        wait_for("the intact nodes answer", lambda: read_everything(self.nodes[0], self.expected))
        self.keep_images("stopped")

    def give_keys(self):
        for node in self.nodes:
            key = self.folder / f"{node.name}.key"
            key.touch(0o600)
            key.write_text(os.urandom(32).hex())
            node.options += ["--encryption-key-file", key]

    def keep_unfinished_images(self, encryption):
        """A node without room for background work writes under its new key, and leaves its old files as they are."""
        self.stop_all(kill=False)
        if encryption == "starting":
            self.give_keys()
        for state in ("killed", "stopped"):
            for node in self.nodes:
                node.options += ["--disk-reserve-bytes", 1 << 50]
            self.start_all()
            if "not yet" not in self.nodes[0].cli("encryption", "rewrite").stdout:
                raise Violation("no rewrite is under way")
            time.sleep(RECORDED_AFTER_S)
            self.keep_images(state)
            for node in self.nodes:
                del node.options[-2:]

    def keep_images(self, state):
        self.stop_all(kill=state == "killed")
        for node in self.nodes:
            shutil.copytree(node.data, self.image(node, state))

    def image(self, node, state):
        return self.folder / f"{node.name}.{state}"

    def start_all(self):
        for node in self.nodes:
            node.spawn()
        for node in self.nodes:
            wait_for("an intact node starts", node.answers)

    def stop_all(self, kill):
        for node in self.nodes:
            node.end(kill)

    def is_healthy(self):
        status = self.nodes[0].cli("status", "--json")
        return status.returncode == 0 and "3 nodes, every shard has 3 up-to-date" in json.loads(status.stdout)["health"]["summary"]


def kind_of(node, path):
    return re.sub(r"\d+", "N", str(path.relative_to(node.data)))


def damage(node, chance, is_running):
    """Returns the file, its intact bytes, and what was done to it."""
    kinds = collections.defaultdict(list)
    for path in node.files():
        # A running node may remove a file at any time.
        with contextlib.suppress(FileNotFoundError):
            kinds[kind_of(node, path)].append((path, path.read_bytes()))
    if is_running:
        # A node reads its other files only when it starts.
        kinds = {kind: files for kind, files in kinds.items() if kind.startswith(("store/", "raft/"))}
    kinds = {kind: files for kind, files in kinds.items() if not kind.endswith(".new")}
    path, intact = chance.choice(kinds[chance.choice(sorted(kinds))])
    used = len(intact.rstrip(b"\0"))
    how = chance.choice(["bit", "truncation", "zeroes", "missing"]) if used else "missing"
    # Headers and ends are small, and matter most.
    at = chance.choice([chance.randrange(used), chance.randrange(min(used, 80)), used - 1 - chance.randrange(min(used, 80))]) if used else 0
    if how == "missing":
        path.unlink(missing_ok=True)
        return path, intact, how
    with contextlib.suppress(FileNotFoundError), path.open("r+b") as file:
        if how == "truncation":
            file.truncate(at)
        elif how == "bit":
            os.pwrite(file.fileno(), bytes([intact[at] ^ (1 << chance.randrange(8))]), at)
        else:
            at -= at % BLOCK_BYTES
            os.pwrite(file.fileno(), bytes(min(BLOCK_BYTES, used - at)), at)
    return path, intact, f"{how} at {at}"


def single_trial(bed, chance, told):
    (node,), state = bed.nodes, chance.choice(["stopped", "killed"])
    node.restore(bed.image(node, state))
    path, intact, how = damage(node, chance, is_running=False)
    told.append(f"one node, {state}, {kind_of(node, path)}, {how}")
    damaged = digest(path)
    if node.try_start() and read_everything(node, bed.expected) and node.cli("scrub").returncode == 0:
        return "served"
    wait_for("a node with damage and no other copy stops", lambda: not node.is_running())
    if node.process.returncode != 3 or "psdb recover" not in node.log.read_text():
        raise Violation(f"it has ended with code {node.process.returncode}, or does not name the way out")
    if digest(path) != damaged:
        raise Violation("destroyed: the damaged file was changed")
    path.write_bytes(intact)
    if not (node.try_start() and read_everything(node, bed.expected)):
        raise Violation("destroyed: with the intact file, documents are still missing")
    return "refused"


def is_set_aside(damaged, path, node):
    """Whether a file still has the damaged bytes. A node may take the end of its Raft log for a torn write, move that end to a file of its
    own, and write on until its peers fence it."""
    kept = path.read_bytes() if path.is_file() else None
    if kept and damaged and path.suffix == ".raftlog" and "is fenced" in node.log.read_text():
        torn = b"".join(end.read_bytes() for end in path.parent.glob("torn.*"))
        return kept.startswith(damaged.rstrip(b"\0").removesuffix(torn))
    return kept == damaged


def cluster_trial(bed, chance, told):
    node, state = chance.choice(bed.nodes), chance.choice(["stopped", "killed", "running"])
    for each in bed.nodes:
        each.restore(bed.image(each, "killed" if state == "killed" else "stopped"))
    if state == "running":
        bed.start_all()
        wait_for("the intact cluster is healthy", bed.is_healthy)
    path, _, how = damage(node, chance, is_running=state == "running")
    told.append(f"three nodes, {node.name} {state}, {kind_of(node, path)}, {how}")
    damaged = path.read_bytes() if state != "running" and path.is_file() else None
    if state != "running":
        for each in bed.nodes:
            each.spawn()

    def is_repaired():
        for each in bed.nodes:
            if not each.is_running():
                raise Violation(f"{each.name} has ended with code {each.process.returncode}")
        if not (all(each.answers() for each in bed.nodes) and read_everything(node, bed.expected)):
            return False
        return node.cli("scrub").returncode == 0 and bed.is_healthy()

    wait_for("the cluster returns to three good copies", is_repaired)
    for each in bed.nodes:
        wait_for("each node serves", lambda each=each: read_everything(each, bed.expected, readPreference="nearest"))
    aside = list(node.data.glob("set-aside/*/raft"))
    if aside and state != "running" and not is_set_aside(damaged, aside[0].parent / path.relative_to(node.data), node):
        raise Violation("destroyed: the damaged file was not set aside")
    return "node rebuilt" if aside else "replica rebuilt" if "a replica is damaged" in node.log.read_text() else "served"


def work(options, job, folder):
    """Runs a share of the trials on nodes of its own. Returns the outcomes."""
    beds, outcomes = {}, []
    trials = [options.only] if options.only is not None else range(options.trials)
    by_size = sorted(trials, key=lambda trial: trial % CLUSTER_EVERY == 0)
    with Processes(folder) as processes:
        for trial in by_size[job :: options.jobs]:
            size, told = 3 if trial % CLUSTER_EVERY == 0 else 1, []
            if size not in beds:
                beds[size] = Bed(processes, options.program, f"job{job}-size{size}", size)
                beds[size].prepare(options.encryption)
            bed, chance = beds[size], random.Random(f"{options.seed}/{trial}")
            try:
                outcome = (cluster_trial if size == 3 else single_trial)(bed, chance, told)
                if any("panicked" in node.log.read_text() for node in bed.nodes):
                    raise Violation("a node has panicked")
            except Violation as violation:
                outcome = "violation"
                for node in bed.nodes:
                    shutil.copy(node.log, folder / f"trial-{trial}-{node.log.name}")
                print(f"trial {trial} ({''.join(told)}): {violation}", flush=True)
            bed.stop_all(kill=True)
            outcomes.append((size, "".join(told).split(", ")[2] if told else "none", outcome))
    return outcomes


def main():
    arguments = argparse.ArgumentParser(description=__doc__)
    arguments.add_argument("program")
    arguments.add_argument("--seed", type=int, default=1)
    arguments.add_argument("--trials", type=int, default=2000)
    arguments.add_argument("--jobs", type=int, default=4, help="trials that run at the same time")
    arguments.add_argument("--only", type=int, help="run only the trial with this number")
    arguments.add_argument("--encryption", choices=["off", "on", "starting", "rewriting"], default="off")
    options = arguments.parse_args()
    folder = pathlib.Path(tempfile.mkdtemp(prefix="psdb-damage-"))
    with concurrent.futures.ProcessPoolExecutor(options.jobs) as pool:
        jobs = [pool.submit(work, options, job, folder) for job in range(options.jobs)]
        outcomes = collections.Counter(outcome for job in jobs for outcome in job.result())
    for (size, kind, outcome), count in sorted(outcomes.items()):
        print(f"{size} node{'s' if size > 1 else ' '}  {kind:32} {outcome:16} {count:5}")
    failed = sum(count for (_, _, outcome), count in outcomes.items() if outcome == "violation")
    print(f"{outcomes.total() - failed} passed, {failed} failed")
    if failed:
        sys.exit(f"seed {options.seed}; the logs of the failed trials are in {folder}")
    shutil.rmtree(folder)


if __name__ == "__main__":
    main()
