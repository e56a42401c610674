"""The documents of a backup do not depend on a placement key. PSDB_SEED repeats a run."""

import os
import random

from processes import Backup, Cluster


def value(chance: random.Random) -> object:
    return chance.choice([*range(6), "a", {"b": 1}, None, [], [chance.randrange(6), chance.randrange(6)]])


def fields(chance: random.Random) -> dict[str, object]:
    return {name: value(chance) for name in ("user", "town") if chance.random() < 0.8}


def write(source: Cluster, chance: random.Random) -> None:
    """Changes both fields in every way, and gives the `_id` of deleted documents to others, which may lie in another shard."""
    things = source.client.shop.things
    things.delete_many({"_id": {"$in": chance.sample(range(60), 10)}})
    free = sorted(set(range(60)) - set(things.distinct("_id")))
    things.insert_many({"_id": number, "number": number, **fields(chance)} for number in free)
    for name in ("user", "town"):
        things.update_many({name: chance.randrange(6)}, {"$set": {name: value(chance)}})
        things.update_many({"_id": {"$mod": [9, chance.randrange(9)]}}, {"$unset": {name: 1}})
    replaced, moved = chance.sample(range(60), 2)
    things.replace_one({"_id": replaced}, {"number": replaced, **fields(chance)})
    with source.client.start_session() as session, session.start_transaction():
        things.delete_one({"_id": moved}, session=session)
        things.insert_one({"_id": moved, "number": moved, **fields(chance)}, session=session)


def contents(cluster: Cluster) -> tuple[object, ...]:
    """Without its shards."""
    things = cluster.client.shop.things
    return cluster.documents("shop.things"), things.index_information(), things.options()


def test_each_moment_comes_back_while_the_key_changes(source: Cluster, target: Cluster, backup: Backup) -> None:
    seed = int(os.environ.get("PSDB_SEED", random.getrandbits(32)))
    print(f"PSDB_SEED={seed}")
    chance, admin = random.Random(seed), source.client.admin
    moments: dict[str, object] = {}
    admin.command("psdbReshard", "shop.things", shards=4)
    source.client.shop.things.create_index("number", unique=True)
    for key in ("user", "user", "town", "_id"):
        write(source, chance)
        admin.command("psdbReshard", "shop.things", placementKey=key)
        write(source, chance)
        created = backup.ok("create", source)
        assert created["documents"] == (0 if moments else 60), "only the first run copies the collection"
        moments[created["newest"]] = contents(source)
    assert backup.ok("verify")["collectionsCompared"] == 1
    for moment, expected in moments.items():
        backup.ok("restore", target, "--replace", "--at", moment)
        assert contents(target) == expected, moment
