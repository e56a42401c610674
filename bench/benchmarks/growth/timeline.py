"""What a cluster does over time: the lines of its logs, and the changes between two looks at its health.

Invariant: it only reads, with the one command that an open console sends. So it misses a change that is taken back between two looks."""

import collections
import re
import time
from datetime import datetime
from typing import TextIO

from bench.common.connection import Document
from bench.common.table import progress
from tests.harness import Client, Cluster

RESHARDS, MOVES, TRANSFERS = "reshards", "moved replicas", "changes of a primary"
SLOW, SILENT = "nodes called slow", "nodes called silent"
LOG_LINE = re.compile(r"(\d{4}-\S+Z) +(.*)")


class Timeline:
    def __init__(self, cluster: Cluster, client: Client, file: TextIO) -> None:
        """Its time begins now."""
        self.cluster, self.client, self.file = cluster, client, file
        self.began, self.began_wall = time.monotonic(), time.time()
        self.log_offsets = {node.name: node.log.stat().st_size for node in cluster}
        self.changes = collections.Counter({RESHARDS: 0, MOVES: 0, TRANSFERS: 0})
        self.suspects: dict[str, set[str]] = {SLOW: set(), SILENT: set()}
        # The last look that has seen a change, or work that is under way or planned.
        self.unsettled_s = 0.0
        self.shards: dict[str, set[int]] = {}
        self.replicas: dict[int, set[str]] = {}
        self.primaries: dict[int, str] = {}
        self.sentences: list[str] = []
        # The events of the plot.
        self.marks: list[tuple[float, str]] = []

    def now(self) -> float:
        return time.monotonic() - self.began

    def note(self, text: str, at_s: float | None = None) -> None:
        print(f"{self.now() if at_s is None else at_s:7.1f}  {text}", file=self.file, flush=True)

    def mark(self, text: str) -> None:
        self.marks.append((self.now(), text))
        self.note(f"== {text}")
        progress(f"{self.now():.0f} s: {text}")

    def look(self) -> None:
        health = self.client.admin.command("psdbHealth", shards=True)
        self.copy_logs()
        earlier_changes, outlook = self.changes.total(), health.get("outlook", {})
        for collection in health["collections"]:
            self.compare(collection, [node["name"] for node in health["nodes"]])
        if health["tasks"] or not outlook.get("isBalanced", True) or self.changes.total() > earlier_changes:
            self.unsettled_s = self.now()
        self.suspects[SLOW] |= {node["name"] for node in health["nodes"] if node["slow"]}
        self.suspects[SILENT] |= {node["name"] for node in health["nodes"] if not node["up"]}
        earlier, self.sentences = self.sentences, sentences(health)
        for sentence in self.sentences:
            if sentence not in earlier:
                self.note(sentence)

    def compare(self, collection: Document, nodes: list[str]) -> None:
        name, shards = collection["name"], {shard["shard"]: shard for shard in collection["shards"]}
        if self.shards.setdefault(name, set(shards)) != set(shards):
            self.shards[name] = set(shards)
            self.changes[RESHARDS] += 1
            self.mark(f"{name.partition('.')[2]}: {len(shards)} shards by {collection['placementKey'] or '_id'}")
        for number, shard in shards.items():
            replicas = {nodes[position] for position in shard["nodes"]}
            self.changes[MOVES] += len(replicas - self.replicas.get(number, replicas))
            self.replicas[number] = replicas
            if shard["primary"] is not None and self.primaries.setdefault(number, primary := nodes[shard["primary"]]) != primary:
                self.note(f"the primary of s{number} has gone from {self.primaries[number]} to {primary}")
                self.changes[TRANSFERS] += 1
                self.primaries[number] = primary

    def copy_logs(self) -> None:
        entries = []
        for node in self.cluster:
            with node.log.open("rb") as log:
                log.seek(self.log_offsets.setdefault(node.name, 0))
                lines = [line for line in log if line.endswith(b"\n")]
            self.log_offsets[node.name] += sum(map(len, lines))
            for match in filter(None, (LOG_LINE.match(line.decode(errors="replace")) for line in lines)):
                entries.append((datetime.fromisoformat(match[1]).timestamp() - self.began_wall, f"{node.name}: {match[2]}"))
        for at_s, text in sorted(entries):
            self.note(text, at_s)

    def suspect_counts(self) -> dict[str, float]:
        return {name: len(nodes) for name, nodes in self.suspects.items()}


def sentences(health: Document) -> list[str]:
    found = [f"problem: {problem['what']}" for problem in health["problems"]]
    found += [f"{task['title']}: {task.get('phase', 'at')} {task['done']:,} of {task['total']:,} {task['unit']}" for task in health["tasks"]]
    if outlook := health.get("outlook"):
        found += [f"outlook: {text}" for text in (outlook["advice"], *outlook["notes"])]
        found.append(f"outlook: balanced {outlook['isBalanced']}, seconds left {outlook['secondsLeft']}")
    for node in health["nodes"]:
        if tasks := collections.Counter(f"{task['kind']} ({task['priority']})" for task in node.get("background", {}).get("tasks", [])):
            found.append(f"{node['name']} works on " + ", ".join(f"{count} {kind}" for kind, count in sorted(tasks.items())))
    return found
