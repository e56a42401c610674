"""The steps of a month. Each raises Impossible if the state has nothing to apply it to, and OperationFailure if it is refused.

Invariants: the home region keeps three nodes and the factor stays at two or more, so every group owes three voters, of which one may be
a witness. Lasting faults leave the catalog its majority.
"""

import contextlib
import math
import shutil

import pymongo
import pytest
from pymongo.errors import DuplicateKeyError, PyMongoError

from tests.harness import until
from tests.harness.links import NODES_MAX
from tests.month.deployment import DATABASES, HOME, REQUEST_TIMEOUT_S, eventually

RUNNING_NODES_MAX = 5
COLLECTIONS_MAX = 4
# No disk has so much, so the node finds its disk full.
HUGE_RESERVE = ["--disk-reserve-bytes", "1000000GiB"]


class Impossible(Exception):
    """Another step must be drawn."""


def confine(month):
    database, zones = month.random.choice(DATABASES), list(month.places.values())
    area = month.random.choice([HOME, "a"]) if zones.count(f"{HOME}/a") >= 3 else HOME
    month.command({"psdbPlacement": database, "only": area})
    month.confined.setdefault(database, set())


def release(month):
    database = month.random.choice(DATABASES)
    month.confined.pop(database, None)
    month.command({"psdbPlacement": database, **month.random.choice([{"reset": True}, {"home": HOME}])})


def change_factor(month):
    month.command({"psdbReplication": 1, "factor": month.random.choice([2, 3, 4])})


def switch_balancer(month):
    month.command({month.random.choice(["balancerStart", "balancerStop"]): 1})


def add_node(month):
    if len(month.places) >= RUNNING_NODES_MAX or month.joined >= NODES_MAX:
        raise Impossible
    month.add(month.random.choice([f"{HOME}/a", "us/a", "ap/e"]))


def retire_node(month):
    """Drains and removes the newest node."""
    if len(month.places) < RUNNING_NODES_MAX or month.faults:
        raise Impossible
    node = list(month.places)[-1]
    month.command({"psdbNode": 1, "drain": node.name})
    eventually(lambda: month.client().admin.command("psdbNode", remove=node.name), f"the removal of {node.name}")
    node.kill()
    shutil.rmtree(node.data)
    month.places.pop(node)


def create(month, database=None):
    if len(month.collections) >= COLLECTIONS_MAX:
        raise Impossible
    name = (database or month.random.choice(DATABASES), f"c{next(month.numbers)}")
    month.command({"shardCollection": ".".join(name), "key": {"_id": "hashed"}, "numInitialChunks": 1})
    month.collections[name] = set()


def reshard(month):
    name, key = month.random.choice(list(month.collections)), month.random.choice(["_id", "email"])
    month.command({"reshardCollection": ".".join(name), "key": {key: "hashed"}, "numInitialChunks": month.random.choice([2, 3])})


def fail_index(month):
    name = month.random.choice(list(month.collections))
    if len(month.collections[name]) < 2:
        raise Impossible
    try:
        month.command({"createIndexes": name[1], "indexes": [{"key": {"email": 1}, "name": "email", "unique": True}]}, name[0])
    except DuplicateKeyError:
        return
    raise AssertionError(f"{name} has a unique index of equal values")


def drop(month):
    """The cluster keeps the collection, for an undo."""
    if len(month.collections) < 2:
        raise Impossible
    (database, collection), _ = month.take()
    month.command({"drop": collection}, database)


def rename(month):
    old, acknowledged = month.take()
    new = (old[0], f"c{next(month.numbers)}")
    try:
        month.command({"renameCollection": ".".join(old), "to": ".".join(new)})
    finally:
        names = month.ask({"psdbHealth": 1, "shards": True})["collections"]
        month.collections[new if any(each["name"] == ".".join(new) for each in names) else old] = acknowledged


def lose_node(month):
    """Until it counts as dead."""
    if month.ask({"psdbHealth": 1})["survives"]["nodes"] == 0 or len(month.up()) < len(month.places):
        raise Impossible
    node = month.random.choice(month.up())
    node.kill()
    month.faults["down"] = node.start
    eventually(lambda: any(each["dead"] for each in month.client().admin.command("psdbHealth")["nodes"]), f"the death of {node.name}")


def empty_first_node(month):
    """After a power cut, the node without --join is up first, and its volume is not mounted. Later the operator mounts it."""
    first, *others = month.places
    if month.faults:
        raise Impossible
    volume, options = month.file("volume"), first.options
    for node in month.up():
        node.kill()
    first.data.rename(volume)
    # The first user makes it a cluster in use. Clients of the real cluster would not trust its authority.
    first.options = [*options, *month.first_user(month.file("second-ca"))]
    with contextlib.closing(month.connect(first.start(), month.file("second-ca"))) as client:
        client.shop.mistakes.insert_one({})
        logged = len(first.log.read_text())
        for node in others:
            node.start()
        until(lambda: "psdb node keep-address" in first.log.read_text()[logged:], "the claim of the real cluster")
        with pytest.raises(PyMongoError, match="another cluster lists the address"), pymongo.timeout(REQUEST_TIMEOUT_S):
            client.shop.mistakes.insert_one({})
    first.kill()
    shutil.rmtree(first.data)
    volume.rename(first.data)
    first.options = options
    first.start()


def lose_first_disk(month):
    """The node without --join returns on an empty directory while the others run."""
    first = next(iter(month.places))
    health = month.ask({"psdbHealth": 1})
    if month.faults or health["survives"]["nodes"] == 0 or health["tasks"]:
        raise Impossible
    first.kill()
    shutil.rmtree(first.data)
    first.start()


def fill_disk(month):
    if "full" in month.faults:
        raise Impossible
    node = month.random.choice(month.up())
    options = node.options

    def restart(further):
        node.options = [*options, *further]
        if node.is_running():
            node.kill()
            node.start()

    month.faults["full"] = lambda: restart([])
    restart(HUGE_RESERVE)


def break_link(month):
    if "link" in month.faults:
        raise Impossible
    one, other = month.random.sample(month.up(), 2)
    month.proxy.set_round_trip(one.number, other.number, math.inf)
    month.faults["link"] = lambda: month.proxy.set_round_trip(one.number, other.number, 0)
    eventually(lambda: month.client().admin.command("psdbHealth")["brokenLinks"], "a relay")


def mend(month):
    if not month.faults:
        raise Impossible
    month.faults.pop(month.random.choice(list(month.faults)))()


WEIGHTS = {
    confine: 3, release: 1, change_factor: 1, switch_balancer: 1, add_node: 2, retire_node: 2,
    create: 3, reshard: 3, fail_index: 2, drop: 2, rename: 1,
    lose_node: 4, fill_disk: 2, break_link: 2, mend: 4, empty_first_node: 2, lose_first_disk: 1,
}
