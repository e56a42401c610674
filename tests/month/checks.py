"""What is checked after each step, from outside. Invariant: a check leaves the same nodes running that it found."""

import contextlib
import os
import signal
from pathlib import Path

import pymongo
import pytest
from pymongo.errors import PyMongoError

from tests.harness import until
from tests.month.deployment import USER, eventually

# For so long a node that is alone may try to acknowledge a write.
ALONE_S = 1


def count_disks(month):
    """Every group has three voters or more, and a node that is alone acknowledges nothing."""
    replicas = [replica for node in month.ask({"psdbStatus": 1})["nodes"] for replica in node.get("replicas", [])]
    for primary in (replica for replica in replicas if replica["role"] == "primary"):
        voters = [member for member in primary["members"] if member["votes"]]
        assert len(voters) >= 3, f"one disk is a majority of {primary}"
        month.counts["groups whose voters were counted"] += 1
    alone = month.random.choice([node for node in month.up() if month.is_at_home(node)])
    eventually(lambda: month.clients[alone].admin.command("ping"), "a connection")
    with contextlib.ExitStack() as paused:
        for other in (node.process for node in month.up() if node is not alone):
            other.send_signal(signal.SIGSTOP)
            paused.callback(other.send_signal, signal.SIGCONT)
            os.waitid(os.P_PID, other.pid, os.WSTOPPED)
        with pytest.raises(PyMongoError), pymongo.timeout(ALONE_S):
            month.insert(list(month.collections)[-1], 1, month.clients[alone])
    month.counts["writes that one disk did not acknowledge"] += 1


def files_with_mark(month, node, database):
    found, stored = [], [Path(folder, name) for folder, _, names in os.walk(node.data) for name in names]
    for file in [*stored, node.log, month.file(f"audit{node.number}")]:
        # A node deletes files at any time.
        with contextlib.suppress(FileNotFoundError):
            if file.is_file() and file.parent.name != "ballast" and month.marks[database].encode() in file.read_bytes():
                found.append(file)
    return found


def search_abroad(month):
    """Once a confined database is in place, its mark leaves the files abroad. It never returns to the nodes that it has left."""
    for database, cleared in month.confined.items():
        returned = [file for node in cleared for file in files_with_mark(month, node, database)]
        assert not returned, f"a value of {database} has gone abroad: {returned}"
        if month.ask({"psdbPlacement": database})["pending"] == 0:
            for node in (node for node in month.up() if not month.is_at_home(node)):
                until(lambda node=node, name=database: not files_with_mark(month, node, name), f"the erasure of {database} on {node.name}", 0.5)
                cleared.add(node)
                month.counts["searches of a node abroad"] += 1


def await_placements(month):
    for database in month.confined:
        try:
            until(lambda name=database: month.ask({"psdbPlacement": name})["pending"] == 0, f"the placement of {database}", 0.5)
        except TimeoutError as late:
            raise AssertionError(month.ask({"psdbPlacement": database}), month.ask({"psdbHealth": 1, "shards": True})) from late


def cause_survivable_loss(month):
    health, up = month.ask({"psdbHealth": 1}), month.up()
    survives = health["survives"]
    place = month.places[month.random.choice(up)]
    losses = {"nodes": month.random.sample(up, survives["nodes"])}
    for domain, prefix in (("zone", place), ("region", place.partition("/")[0])):
        # A move may take a vote into another place between the reply and the loss.
        if survives[domain]["survives"] and not health["tasks"]:
            losses[domain] = [node for node in up if month.places[node].startswith(prefix)]
    kind, lost = month.random.choice(list(losses.items()))
    if not lost:
        month.counts["times that no loss was survivable"] += 1
        return
    for node in lost:
        node.kill()
    await_service(month, f"service without {[node.name for node in lost]}, although the cluster survives {survives['summary']},")
    month.counts[f"survived losses of {kind}"] += 1
    for node in lost:
        node.start()


def await_service(month, what):
    """The catalog and all collections can be written, and no acknowledged document is missing."""

    def serves():
        month.client().admin.command("updateUser", USER, customData={"probe": next(month.numbers)})
        for name in month.collections:
            month.insert(name, 8)
            with month.lock:
                acknowledged = set(month.collections[name])
            assert acknowledged <= set(month.client()[name[0]][name[1]].distinct("_id")), f"{name} has lost acknowledged documents"
        return True

    eventually(serves, what)
