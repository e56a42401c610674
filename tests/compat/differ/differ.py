"""Sends the same random commands to PSDB and to a reference server, and compares their answers.

    differ.py --uri mongodb://localhost:27017 --reference mongodb://localhost:27099 [--cases 1000] [--seed 1] [--shards 12 [--placement-keys]]
    differ.py --uri mongodb://localhost:27017 --reference mongodb://localhost:27099 --suite orders|dates|places|work
    differ.py --coverage docs/reference/COMPATIBILITY.md

The reference is a MongoDB 8.0 server with `--setParameter internalQueryFrameworkControl=forceClassicEngine`, because its other
engine has error codes of its own.

Each group of cases has new documents and indexes. A difference is reduced to the smallest case that still differs, and printed as
a script for mongosh; others of its kind are only counted. Make it a goldenscript with the right answer. Differences with a reason
are in `explained.json`, and only counted. The exit code is 1 if there is another one. `--coverage` needs no server: it checks that
the generator knows every operator and index type that the document lists as supported, and that `orders` has every pair of stages.

In the suite `work`, it is a difference too if PSDB examines more than ten times the documents of the reference, plus 100.
"""

import argparse
import collections
import functools
import json
import multiprocessing
import os
import pathlib
import random
import re
import signal
import sys
import time

from pymongo import MongoClient

import expressions
import orders
import pipelines
import statements
from cases import CASES_PER_GROUP, Generator
from literals import literal
from pipelines import OTHER
from servers import (COLLECTION, GENERATED, MEASURED, Server, equal, kind, sort_arrays, without_field_order, without_seconds,
                     without_zeros, writes)
from shrink import shrink
from suites import SUITES
from values import FIELDS

# What an entry of `explained.json` can name as the only difference, and the function that removes it from an answer.
WITHOUT = {"order of fields": without_field_order, "order of documents": sort_arrays,
           "zeros of decimals": without_zeros, "seconds of dates": without_seconds}
WORK_FACTOR, WORK_MARGIN = 10, 100
Difference = collections.namedtuple("Difference", "group case answers reason keys", defaults=[None])


class Comparison:
    """Both servers. Each process has one."""

    def __init__(self, options, database):
        self.servers = Server(options.uri, database, options.shards), Server(options.reference, database, is_reference=True)
        self.generate = SUITES[options.suite][0]
        self.prepared, self.has_keys = None, options.placement_keys
        self.explained = [known for path in options.explained for known in json.loads(pathlib.Path(path).read_text())]

    def run(self, seed, number):
        """Compares a group of cases. Returns their number, and the differences, as small as possible."""
        group, commands = self.generate(seed, number)
        keys = placement_keys(seed, number, group) if self.has_keys else None
        self.servers[0].renew(keys)
        self.servers[1].renew()
        found, stale, self.prepared = [], True, None
        for command in [group.command, *commands]:
            if stale:
                failed = self.prepare(group)
                if not equal(*failed):
                    found.append(self.difference(number, group, failed))
                    group, stale = group._replace(indexes=[]), True
                    continue
            answers, stale = self.answer(command), False
            if not equal(*answers):
                found.append(self.difference(number, group._replace(command=command), answers))
                stale = command.get("comment") != MEASURED
            elif writes(command):
                documents, other = answers[1]["after"]
                if GENERATED in repr([documents, other]):
                    stale = True
                    continue
                # The order of the documents in a collection is defined only after it was filled again.
                stale = "pipeline" in command or inserts(group.documents, documents)
                group = group._replace(documents=documents, other=other)
        return len(commands), [difference._replace(keys=keys) for difference in found]

    def prepare(self, case):
        """Replaces the documents and indexes on both servers, unless they are there already."""
        wanted = literal([case.documents, case.other, case.indexes])
        if self.prepared is None or self.prepared[0] != wanted:
            self.prepared = wanted, [server.prepare(case) for server in self.servers]
        return self.prepared[1]

    def answer(self, command):
        if writes(command):
            self.prepared = None
        if command.get("comment") != MEASURED:
            return [server.answer(command) for server in self.servers]
        (tested, examined), (reference, needed) = (server.measured_answer(command) for server in self.servers)
        if equal(tested, reference) and examined > WORK_FACTOR * needed + WORK_MARGIN:
            return [{"examined": examined}, {"examined": needed}]
        return [tested, reference]

    def answers(self, case):
        failed = self.prepare(case)
        return self.answer(case.command) if equal(*failed) else failed

    def difference(self, number, case, first_answers):
        """The smallest case with a difference of the same kind."""
        if case.command.get("comment") == MEASURED:
            # Its plans depend on all documents and indexes.
            return Difference(number, case, first_answers, None)
        if self.is_error_of_another_shard(case, first_answers):
            return Difference(number, case, first_answers, "several documents fail, and the first shard that answers decides the error")
        answers, agreed = self.answers(case), set()
        if equal(*answers):
            # It does not repeat, for example because MongoDB returns groups in another order each time.
            return Difference(number, case, first_answers, self.explanation(case, first_answers))
        if reason := next((known["reason"] for known in self.explained if is_exact(known) and explains(known, case, answers)), None):
            return Difference(number, case, answers, reason)
        expected = kind(answers)

        def differs(smaller):
            answers = self.answers(smaller)
            if equal(*answers) or self.explanation(smaller, answers):
                agreed.update(kind(answers)[:2])
            return not equal(*answers) and kind(answers) == expected

        case = shrink(case, differs)
        answers = self.answers(case)
        return Difference(number, case, answers, self.reason(case, answers, agreed))

    def is_error_of_another_shard(self, case, answers):
        """Whether both servers fail, and both give PSDB's error for one of the documents alone. Such a case may not repeat."""
        tested, reference = kind(answers)[:2]
        if not self.servers[0].shards or None in (tested, reference) or tested == reference:
            return False
        return any(kind(self.answers(case._replace(documents=[document])))[:2] == (tested, tested) for document in case.documents)

    def reason(self, case, answers, agreed):
        """Why this difference is accepted. `agreed`: the errors of smaller cases on which the servers agree, or that are explained."""
        if explanation := self.explanation(case, answers):
            return explanation
        codes = kind(answers)[:2]
        if None not in codes and codes[0] != codes[1] and agreed.issuperset(codes):
            return "the command has two errors, and each server finds another one first"
        return None

    def explanation(self, case, answers):
        return next((known["reason"] for known in self.explained if explains(known, case, answers)), None)


def placement_keys(seed, number, case):
    """For each collection, a path that one of its documents has. It has its own random numbers, so the cases stay the same."""
    draw = random.Random(f"keys {seed} {number}")
    return {name: draw.choice([path for document in documents for path in paths(document) if path != "_id"] or FIELDS)
            for name, documents in ((COLLECTION, case.documents), (OTHER, case.other))}


def paths(value):
    """The dotted paths of all fields in a value, also through arrays."""
    if isinstance(value, dict):
        return [path for name, part in value.items() for path in (name, *(f"{name}.{rest}" for rest in paths(part)))]
    return [path for part in value for path in paths(part)] if isinstance(value, list) else []


def is_exact(known):
    """Whether an explanation is certain without a smaller case: it names what alone may differ, or two rare error codes."""
    return "differs_in" in known or all(re.search(r"\d{4}", pattern) for pattern in known["answers"])


def inserts(before, after):
    """Whether there are new documents."""
    ids = {repr(document["_id"]) for document in before}
    return any(repr(document["_id"]) not in ids for document in after)


def explains(known, case, answers):
    """Whether an entry of `explained.json` is about this difference. Its patterns are searched in the text for mongosh."""
    patterns = (known["command"], case.command), (known.get("documents", ""), case.documents), (known.get("answer", ""), answers[0])
    if not all(re.search(pattern, literal(value)) for pattern, value in patterns):
        return False
    if "differs_in" in known:
        return equal(*map(WITHOUT[known["differs_in"]], answers))
    return all(map(re.search, known["answers"], map(literal, answers)))


def signature(difference):
    """Differences with the same operators and errors are usually one fault."""
    names = sorted(set(re.findall(r"\$[a-zA-Z]+", literal(difference.case.command))) - {"$a", "$b", "$c", "$d", "$sort"})
    return next(iter(difference.case.command)), tuple(names), kind(difference.answers)


def script(case):
    """The case for mongosh."""
    lines = [f"db.{name}.drop()" for name in (COLLECTION, OTHER)]
    for name, documents in ((COLLECTION, case.documents), (OTHER, case.other)):
        if case.command.get("comment") == MEASURED:
            lines.append(f"// {len(documents)} documents in {name}, which a run with --group leaves on both servers")
        elif documents:
            lines.append(f"db.{name}.insertMany({literal(documents)})")
    lines += [f"db.runCommand({literal({'createIndexes': COLLECTION, 'indexes': [index]})})" for index in case.indexes]
    return "\n".join([*lines, f"db.runCommand({literal(case.command)})"])


def show(difference, number):
    tested, reference = map(literal, difference.answers)
    keys = f", with the placement keys {literal(difference.keys)}" if difference.keys else ""
    print(f"--- difference {number}, in group {difference.group}{keys}\n{script(difference.case)}")
    print(f"// PSDB:      {tested}\n// reference: {reference}", flush=True)


def connect(options):
    """Called once in each process. Only the first process ends at an interrupt, with the results so far."""
    global comparison
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    comparison = Comparison(options, f"{options.database}{os.getpid()}")


def run(seed, number):
    return comparison.run(seed, number)


def missing(path):
    """What the document lists as supported and the generator does not know."""
    text = pathlib.Path(path).read_text()
    known = {name for operators in expressions.OPERATORS.values() for name in operators} | expressions.NOT_GENERATED
    known |= set(statements.FIELD_OPERATORS) | set(statements.UPDATE_OPERATORS) | statements.MODIFIERS | statements.NOT_GENERATED
    known |= set(pipelines.ACCUMULATORS) | set(pipelines.WINDOW_FUNCTIONS) | pipelines.NOT_GENERATED | set(Generator(0).pipelines.stages)
    supported = {name for line in re.findall(r"^Supported: (.*)", text, re.M) for name in re.findall(r"`(\$[^`]*)`", line)}
    index_types = re.search(r"## Index types\s+Supported: (.*?)\. ", text, re.S)[1].replace("`", "")
    found = {name for part in re.split(r"[,;]|\band\b", index_types) if (name := part.replace("indexes", "").strip())}
    stages = re.findall(r"`(\$[^`]*)`", re.search(r"^Supported: .*`\$bucketAuto`.*", text, re.M)[0])
    return sorted(supported - known) + sorted(found - statements.INDEX_TYPES) + orders.uncovered(stages)


def parse_arguments():
    arguments = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    arguments.add_argument("--uri", default="mongodb://localhost:27017")
    arguments.add_argument("--reference")
    arguments.add_argument("--suite", choices=SUITES, default="general")
    arguments.add_argument("--cases", type=int, default=1000, help="of the suites general and work; the others run all of their combinations")
    arguments.add_argument("--seed", type=int, default=1)
    arguments.add_argument("--group", type=int, help="run only the group of cases with this number")
    arguments.add_argument("--database", default="differ", help="how the names of the databases begin")
    arguments.add_argument("--processes", type=int, default=6)
    arguments.add_argument("--shards", type=int, help="shard the collections of the tested server")
    arguments.add_argument("--placement-keys", action="store_true", help="place these shards by a random field, not by a shard key")
    arguments.add_argument("--differences", type=int, default=20, help="stop after this many kinds")
    arguments.add_argument("--explained", nargs="+", metavar="FILE", default=[pathlib.Path(__file__).parent / "explained.json"])
    arguments.add_argument("--coverage", metavar="DOCUMENT")
    options = arguments.parse_args()
    if options.placement_keys and (options.shards or 0) < 2:
        arguments.error("--placement-keys needs --shards with at least 2")
    return options


def compare(options):
    """Runs the groups in several processes, and prints each kind of difference once. Returns the number of kinds."""
    for uri in (options.uri, options.reference):
        MongoClient(uri, serverSelectionTimeoutMS=5000).admin.command("ping")
    groups = [options.group] if options.group is not None else range(SUITES[options.suite][1] or -(-options.cases // CASES_PER_GROUP))
    found, explained, ran, start = collections.Counter(), collections.Counter(), 0, time.monotonic()
    with multiprocessing.Pool(options.processes, connect, (options,)) as pool:
        try:
            for count, differences in pool.imap_unordered(functools.partial(run, options.seed), groups):
                ran += count
                for difference in differences:
                    if difference.reason:
                        explained[difference.reason] += 1
                        continue
                    found[signature(difference)] += 1
                    if found[signature(difference)] == 1:
                        show(difference, len(found))
                if len(found) >= options.differences:
                    break
        except KeyboardInterrupt:
            print("interrupted")
        pool.terminate()
    for reason, count in explained.most_common():
        print(f"explained {count} times: {reason}")
    seconds = time.monotonic() - start
    print(f"{ran} cases in {seconds:.0f} s, {found.total()} differences of {len(found)} kinds without a reason")
    return len(found)


def main():
    options = parse_arguments()
    if options.coverage:
        unknown = missing(options.coverage)
        sys.exit(f"the generator does not know {unknown}" if unknown else 0)
    sys.exit(1 if compare(options) else 0)


if __name__ == "__main__":
    main()
