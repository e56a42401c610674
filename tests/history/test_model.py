"""Random statements of several users, and an undo of some, against a plain model. Nodes are killed and the collection is resharded meanwhile.

The model knows only each document before and after each statement.
"""

import contextlib
import itertools
import os
import random
from concurrent.futures import ThreadPoolExecutor

import bson
from bson.codec_options import CodecOptions
from bson.raw_bson import RawBSONDocument
from pymongo.errors import ConnectionFailure, PyMongoError

from tests.harness import until
from tests.history.support import history, last, shard, undo

SEED = int(os.environ.get("PSDB_SEED", random.randrange(1 << 32)))
ROUNDS = int(os.environ.get("PSDB_ROUNDS", "12"))
USERS = ["first", "second", "third"]
KEYS = range(24)
VALUES = ["a", "b", "c", "o.x", "o.y"]
# The last one stands for the existence of the document.
FIELDS = [*VALUES, "tags", "_id"]


def stored(collection):
    raw = collection.with_options(codec_options=CodecOptions(document_class=RawBSONDocument))
    return {document["_id"]: document.raw for document in raw.find()}


def field(raw, path):
    value = bson.decode(raw) if raw else {}
    for name in path.split("."):
        value = value.get(name) if isinstance(value, dict) else None
    return value


def fresh(rng, key):
    fields = [(name, rng.randrange(100)) for name in "abc" if rng.random() < 0.8] + [("o", {"x": rng.randrange(100)}), ("tags", [])]
    return {"_id": key, "k": key % 5, **dict(rng.sample(fields, len(fields)))}


def write(rng, collection, present):
    name, value, key = rng.choice(VALUES), rng.randrange(100, 1 << 30), rng.choice(KEYS)
    some = {"_id": {"$in": rng.sample(KEYS, rng.choice([1, 2, 6, 20]))}}
    updates = [{"$set": {name: value}}, {"$inc": {name: value}}, {"$unset": {name: 1}}, {"$push": {"tags": value}}, {"$rename": {"a": "b"}}]
    kind = rng.random()
    if kind < 0.65:
        collection.update_many(some, rng.choice(updates))
    elif kind < 0.75:
        collection.delete_many({"_id": {"$in": rng.sample(KEYS, 3)}})
    elif kind < 0.85 or len(present) == len(KEYS):
        collection.replace_one({"_id": key, "k": key % 5}, fresh(rng, key), upsert=True)
    else:
        collection.insert_many([fresh(rng, key) for key in KEYS if key not in present][:4])


def run_statement(rng, collection, present):
    if rng.random() < 0.8:
        return write(rng, collection, present)
    seed = rng.random()

    def body(session):
        own = random.Random(seed)
        # Two writes to a document could cancel out, which the model would not see.
        keys = own.sample(KEYS, 3)
        collection.update_one({"_id": keys[0]}, {"$inc": {"c": 1000}}, session=session)
        collection.delete_one({"_id": keys[1]}, session=session)
        collection.update_one({"_id": keys[2]}, {"$push": {"tags": 0}}, session=session)

    with collection.database.client.start_session() as session:
        return session.with_transaction(body)


def check(states, chosen, reply, now):
    """`states[n + 1]` is the result of statement n."""
    assert reply["conflictCount"] == len(reply["conflicts"])
    for key in KEYS:
        versions, conflicts = [state.get(key) for state in states], [each for each in reply["conflicts"] if each["id"] == key]
        steps = list(enumerate(itertools.pairwise(versions)))
        for path in FIELDS:
            writes = [n for n, (before, after) in steps if field(before, path) != field(after, path) or (before is None) != (after is None)]
            if writes and writes[-1] not in chosen and not any(each["overwritten"] for each in conflicts):
                is_older = path == "_id" or not any(n in chosen and versions[n + 1] is None for n, _ in steps)
                assert not is_older or field(now.get(key), path) == field(versions[-1], path), f"a later write to {path} of {key} is lost"
            if not conflicts:
                back = len(steps)
                while writes and writes[-1] in chosen:
                    back = writes.pop()
                assert field(now.get(key), path) == field(versions[back], path), f"{path} of {key} is not restored"
        if all(n in chosen or before == after for n, (before, after) in steps[min(chosen) :]):
            assert (now.get(key), conflicts) == (versions[min(chosen)], []), f"{key} lacks its earlier bytes"


def persist(action):
    """Repeats an undo whose node or primary has gone."""

    def attempt():
        try:
            return [action()]
        except PyMongoError as error:
            if not isinstance(error, ConnectionFailure) and error.code not in (91, 189, 262, 10107, 11600, 11602):
                raise
            return None

    return until(attempt, "the end of the undo")[0]


def test_undo_follows_the_model(cluster, client):
    print(f"PSDB_SEED={SEED}")
    with contextlib.ExitStack() as stack:
        pool, clients = stack.enter_context(ThreadPoolExecutor(2)), {}
        for user, node in zip(USERS, cluster, strict=True):
            client.admin.command("createUser", user, pwd=user, roles=["root"])
            clients[user] = stack.enter_context(node.connect(username=user, password=user))
        for number in range(ROUNDS):
            rng, collection = random.Random(f"{SEED} {number}"), client.model[f"round{number}"]
            shard(collection, rng.choice([1, 3, 12]))
            collection.insert_many([fresh(rng, key) for key in KEYS[:20]])
            states, statements, work = [stored(collection)], [], []
            while len(statements) < 14:
                if len(statements) == 5 and number % 3 == 1 and not work:
                    key = rng.choice([{"_id": 1}, {"k": "hashed"}])
                    work.append(pool.submit(client.admin.command, "reshardCollection", collection.full_name, key=key, numInitialChunks=4))
                user = rng.choice(USERS)
                run_statement(rng, clients[user].model[collection.name], states[-1])
                after = stored(collection)
                if changed := [key for key in KEYS if after.get(key) != states[-1].get(key)]:
                    states.append(after)
                    statements.append((last(collection, changed[0]), user))
            listed = {each["statement"]: each["user"] for each in history(collection, limit=100)["statements"]}
            assert [listed[statement] for statement, _ in statements] == [f"{user}@admin" for _, user in statements]

            kind, options = rng.choice(["last", "some", "user"]), {"force": rng.random() < 0.25, "atomic": rng.random() < 0.5}
            chosen = {"last": range(rng.randrange(14), 14), "some": rng.sample(range(14), rng.randint(1, 5))}.get(kind)
            ids = [statements[n][0] for n in chosen] if chosen else 1
            if not chosen:
                user = statements[rng.randrange(14)][1]
                chosen = [n for n in range(14) if statements[n][1] == user]
                options |= {"user": user, "scope": collection.full_name, "since": bson.Timestamp(1, 0)}
            print(number, kind, list(chosen), options)
            preview = undo(client, ids, dryRun=True, **options)
            assert (preview["statementCount"], stored(collection)) == (len(chosen), states[-1])
            victim = cluster[rng.choice([1, 2])] if number % 4 == 2 else None
            if victim:
                work.append(pool.submit(victim.kill))
            reply = persist(lambda: undo(client, ids, asOf=preview["asOf"], **options))  # noqa: B023
            check(states, set(chosen), reply, now := stored(collection))
            assert reply["conflicts"] == preview["conflicts"]
            if now != states[-1]:
                assert undo(client, reply["undo"])["conflicts"] == []
                assert stored(collection) == states[-1], "the undo of the undo"
            for each in work:
                each.result()
            if victim:
                victim.start()
                cluster.await_replicas()
