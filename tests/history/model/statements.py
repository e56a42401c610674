"""Random statements. An action is a method of `Generator` that yields statements, each a `Call` or a `Transaction`, which print as Python.

Amounts move only within a document or within a transaction, because other writes of several documents are undone one by one.
"""

import bson

from tests.history.model.state import AMOUNTS, ARRAYS, COMPUTED, SCALARS, fields

KEYS = range(8)


class Call:
    """A method of a collection, or of the database if the name is `None`."""

    def __init__(self, name, method, *arguments, **options):
        self.name, self.method, self.arguments, self.options = name, method, arguments, options

    def run(self, db, session=None):
        return getattr(db[self.name] if self.name else db, self.method)(*self.arguments, **self.options, session=session)

    def written(self):
        """The collections whose documents it writes."""
        if self.method == "aggregate":
            return list(self.arguments[0][-1].values())
        return [self.name] if self.method.endswith(("_one", "_many")) else []

    def addressed(self, state):
        """The documents that it writes one by one. Such a write counts even if it changes nothing."""
        if self.method == "aggregate":
            target = self.arguments[0][-1].get("$merge")
            return {(target, key) for name, key in state if name == self.name} & state.keys()
        if self.method.startswith("delete_") and "_id" in self.arguments[0]:
            return {(self.name, self.arguments[0]["_id"])}
        is_addressed = self.method.startswith(("update_", "replace_")) and "_id" in self.arguments[0]
        return {(self.name, self.arguments[0]["_id"])} & state.keys() if is_addressed else set()

    def __str__(self):
        words = [*map(repr, self.arguments), *(f"{name}={value!r}" for name, value in self.options.items())]
        return f"{'.'.join(filter(None, ['db', self.name, self.method]))}({', '.join(words)})"


class SecondHalf(Call):
    """A call that destroys the source of a move. Another user may send it."""


class Transaction:
    def __init__(self, *calls):
        self.calls = calls

    def run(self, db):
        with db.client.start_session() as session:
            session.with_transaction(lambda own: [call.run(db, own) for call in self.calls])

    def __str__(self):
        return f"transaction({'; '.join(map(str, self.calls))})"


class Unkept:
    """A call whose dropped collection is too young to be kept."""

    def __init__(self, call):
        self.call = call

    def run(self, db):
        db.client.admin.command("setParameter", historyDropMinAgeSeconds=3600)
        try:
            self.call.run(db)
        finally:
            db.client.admin.command("setParameter", historyDropMinAgeSeconds=0)

    def __str__(self):
        return f"too_young_to_keep({self.call})"


class Unlogged:
    """A call while the change log of its collection is turned off."""

    def __init__(self, call):
        self.call = call

    def run(self, db):
        db.command("collMod", self.call.name, psdbChangeLog=False)
        try:
            self.call.run(db)
        finally:
            db.command("collMod", self.call.name, psdbChangeLog=True)

    def __str__(self):
        return f"without_change_log({self.call})"


def update(place, change):
    return Call(place[0], "update_one", {"_id": place[1]}, change)


def delete(place):
    return Call(place[0], "delete_one", {"_id": place[1]})


class Generator:
    """Makes one action for a state. It prefers the documents and fields in `aims`, so that statements collide.

    `label` begins its values. In a document, `k` is a possible shard key, `u` a possibly unique key, and `v` what a validator checks.
    """

    def __init__(self, rng, label, names, state, aims):
        self.rng, self.label, self.names, self.state, self.aims, self.count = rng, label, names, state, aims, 0
        self.places = sorted(place for place in state if place[1] is not None)
        aimed = [place for place in self.places if place in aims]
        self.place = self.prefer(aimed, self.places or [(names[0], 0)])
        self.name = self.place[0]
        self.other_name = rng.choice([name for name in names if name != self.name])
        self.other_place = rng.choice([place for place in self.places if place != self.place] or [self.place])

    def prefer(self, preferred, others):
        return self.rng.choice(preferred if preferred and self.rng.random() < 0.75 else others)

    def value(self):
        self.count += 1
        return f"{self.label}{self.count}"

    def amount(self):
        """Large enough that no two cancel out by chance."""
        return self.rng.randrange(1, 10**7)

    def held(self, path, place=None):
        return fields(self.state.get(place or self.place)).get(path)

    def path(self, paths):
        return self.prefer([path for path in paths if path in self.aims.get(self.place, ())], paths)

    def source_and_target(self, paths):
        source = self.rng.choice([path for path in paths if self.held(path)] or paths)
        return source, self.rng.choice([path for path in paths if path != source])

    def document(self, key, unique):
        optional = [("x", self.value()), ("y", self.value()), ("n", self.amount()), ("o", {"x": self.value(), "m": self.amount()})]
        pairs = [("m", self.amount()), ("s", [self.value()]), ("u", unique), ("v", key % 2), *self.rng.sample(optional, self.rng.randint(1, 3))]
        return {"_id": key, "k": key % 5, **dict(self.rng.sample(pairs, len(pairs)))}

    def documents(self):
        return [bson.decode(self.state[place]) for place in self.places if place[0] == self.name]

    def free_unique(self, name):
        """Often one that a statement has just given up."""
        return min(set(range(100)) - {self.held("u", place) for place in self.places if place[0] == name})

    def free_place(self):
        free = [(name, key) for name in self.names for key in KEYS if (name, key) not in self.state]
        return self.prefer([place for place in free if place in self.aims], free or [self.place])

    def some(self):
        return {} if self.rng.random() < 0.4 else {"_id": self.place[1]}

    def update_some(self, change):
        return Call(self.name, "update_many", self.some(), change)

    # Plain writes.

    def set(self):
        yield self.update_some({"$set": {self.path(SCALARS): self.value() for _ in range(self.rng.randint(1, 2))}})

    def set_parent(self):
        yield update(self.place, {"$set": {self.rng.choice("op"): self.rng.choice([{}, {"x": self.value()}, self.value()])}})

    def unset(self):
        yield self.update_some({"$unset": {self.path([*SCALARS, *ARRAYS, "o", "p"]): 1}})

    def deposit(self):
        yield update(self.place, {"$inc": {self.path(AMOUNTS): self.amount()}})

    def push(self):
        yield update(self.place, {"$push": {self.path(ARRAYS): self.value()}})

    def change_element(self):
        path = self.path(ARRAYS)
        yield update(self.place, self.rng.choice([{"$pop": {path: -1}}, {"$set": {f"{path}.0": self.value()}}]))

    def insert(self):
        name, key = self.free_place()
        yield Call(name, "insert_one", self.document(key, self.free_unique(name)))

    def delete(self):
        yield Call(self.name, "delete_many", self.some())

    def delete_again(self):
        yield delete(self.free_place())

    def replace(self):
        key = self.place[1]
        yield Call(self.name, "replace_one", {"_id": key, "k": key % 5}, self.document(key, self.held("u")), upsert=True)

    # Values that move within a document.

    def rename_field(self):
        source, target = self.source_and_target(SCALARS) if self.rng.random() < 0.7 else self.rng.sample("op", 2)
        yield self.update_some({"$rename": {source: target}})

    def move_by_pipeline(self):
        source, target = self.source_and_target(SCALARS)
        moved = [{"$set": {target: f"${source}"}}, {"$unset": source}]
        exchanged = [{"$set": {target: f"${source}", source: f"${target}"}}]
        wrapped = [{"$set": {"t": [f"${source}"], source: None}}]
        yield self.update_some(self.rng.choice([moved, exchanged, wrapped]))

    def move_by_replacement(self):
        source, target = self.source_and_target(["x", "y", "z"])
        for old in self.documents()[:1]:
            new = {{source: target, target: source}.get(name, name): value for name, value in old.items()}
            yield Call(self.name, "replace_one", {"_id": old["_id"], "k": old["k"]}, new)

    def move_element(self):
        source, target = self.source_and_target(ARRAYS)
        for element in (self.held(source) or [])[:1]:
            yield update(self.place, {"$pull": {source: element}, "$push": {target: element}})

    def transfer_within(self):
        (source, target), amount = self.source_and_target(AMOUNTS), self.amount()
        yield self.update_some({"$inc": {source: -amount, target: amount}})

    def copy_then_unset(self):
        (source, target), some = self.source_and_target(SCALARS), self.some()
        yield Call(self.name, "update_many", some, [{"$set": {target: f"${source}"}}])
        yield Call(self.name, "update_many", some, {"$unset": {source: 1}})

    # Values that move between documents.

    def transfer(self):
        amount = self.amount()
        yield Transaction(*(update(place, {"$inc": {self.path(AMOUNTS): by}}) for place, by in [(self.place, -amount), (self.other_place, amount)]))

    def copy_then_delete(self):
        if self.place in self.state:
            name, key = self.free_place()
            yield Call(name, "insert_one", bson.decode(self.state[self.place]) | {"_id": key, "k": key % 5, "u": self.free_unique(name)})
            yield delete(self.place)

    def move_document(self):
        yield Transaction(*self.copy_then_delete())

    def push_then_unset(self):
        source, _ = self.source_and_target(SCALARS)
        yield update(self.other_place, {"$push": {"t": self.held(source)}})
        yield update(self.place, {"$unset": {source: 1}})

    def set_then_unset(self):
        source, target = self.source_and_target(SCALARS)
        yield update(self.other_place, {"$set": {target: self.held(source)}})
        yield update(self.place, {"$unset": {source: 1}})

    def compute(self, value):
        return value + self.rng.choice([COMPUTED, COMPUTED, ""]) if isinstance(value, str) else value

    def destroy(self, path):
        change = self.rng.choice([None, {"$unset": {path: 1}}, {"$set": {path: self.value()}}])
        return SecondHalf(self.name, "update_one" if change else "delete_one", {"_id": self.place[1]}, *[change] * bool(change))

    def compute_in_place(self):
        source, target = self.source_and_target(SCALARS)
        by_pipeline = self.update_some([{"$set": {target: {"$concat": [f"${source}", COMPUTED]}}}])
        yield self.rng.choice([by_pipeline, update(self.place, {"$set": {target: self.compute(self.held(source))}})])
        yield self.destroy(source)

    def compute_elsewhere(self):
        source, target = self.source_and_target(SCALARS)
        yield update(self.other_place, {"$set": {target: self.compute(self.held(source))}})
        yield self.destroy(source)

    def compute_document(self):
        (source, _), (name, key) = self.source_and_target(SCALARS), self.free_place()
        yield Call(name, "insert_one", {"_id": key, "k": key % 5, "u": self.free_unique(name), "v": 1, "x": self.compute(self.held(source))})
        yield self.destroy(source)

    def exchange_values(self):
        source, target = self.source_and_target(SCALARS)
        yield update(self.other_place, {"$set": {target: self.held(source)}})
        yield update(self.place, {"$set": {source: self.held(target, self.other_place) or self.value()}})

    def hand_over(self):
        yield Transaction(*self.push_then_unset())

    def close_account(self):
        amount = sum(self.held(path) or 0 for path in [*AMOUNTS, "p.m"])
        yield Transaction(delete(self.place), update(self.other_place, {"$inc": {"m": amount}}))

    def mixed_transaction(self):
        actions = [self.set, self.unset, self.push, self.insert, self.delete, self.rename_field, self.transfer_within]
        yield Transaction(*(call for action in self.rng.sample(actions, 3) for call in action()))

    # Unique keys and validators.

    def take_key(self):
        yield update(self.place, {"$set": {"u": self.free_unique(self.name)}})

    def apart_or_together(self, calls):
        return calls if self.rng.random() < 0.6 else [Transaction(*calls)]

    def exchange_keys(self):
        ring = self.documents()[: self.rng.randint(2, 3)]
        keys = [-1, *(each["u"] for each in ring)]
        yield from self.apart_or_together([update((self.name, each["_id"]), {"$set": {"u": key}}) for each, key in zip(ring + ring[:1], keys)])

    def shift_keys(self):
        by = self.rng.choice([-1, 1])
        ordered = sorted(self.documents(), key=lambda each: -by * (each["u"] or 0))
        yield from self.apart_or_together([update((self.name, each["_id"]), {"$inc": {"u": by}}) for each in ordered])

    def reload(self):
        if old := self.documents():
            new = [each | {"_id": key, "k": key % 5} for each, key in zip(old, self.rng.sample(KEYS, len(KEYS)))]
            yield from self.apart_or_together([Call(self.name, "delete_many", {}), Call(self.name, "insert_many", new)])

    def make_valid(self):
        yield self.update_some({"$set": {"v": 1}})

    # Collections.

    def drop(self):
        yield Call(self.name, "drop")

    def drop_and_seed(self):
        yield from self.drop()
        yield Call(self.name, "insert_one", self.document(self.rng.choice(KEYS), 50))

    def drop_database(self):
        yield Call(None, "command", "dropDatabase")

    def create(self):
        yield Call(self.free_place()[0], "create_index", "k")

    def rename(self):
        yield Call(self.name, "rename", self.other_name, dropTarget=True)

    def exchange_names(self):
        first, second, spare = self.names
        yield from (Call(source, "rename", target) for source, target in [(first, spare), (second, first), (spare, second)])

    def out(self):
        yield Call(self.name, "aggregate", [{"$match": self.some()}, {"$set": {"z": self.value()}}, {"$out": self.rng.choice(self.names)}])

    def rebuild(self):
        yield Call(self.name, "aggregate", [{"$set": {"w": self.value()}}, {"$out": self.name}])

    def convert_to_capped(self):
        yield Call(None, "command", "convertToCapped", self.name, size=4096)

    def copy(self, target):
        documents = [each | {"z": self.value()} for each in self.documents()]
        if documents and self.rng.random() < 0.6:
            return Call(target, "insert_many", documents)
        return Call(self.name, "aggregate", [{self.rng.choice(["$out", "$merge"]): target}])

    def migrate(self, lose=lambda call: call):
        spare = [name for name in self.names if name != self.name][-1]
        yield self.copy(spare)
        if self.rng.random() < 0.5:
            yield lose(Call(spare, "rename", self.name, dropTarget=True))
        else:
            yield lose(Call(self.name, "drop"))
            yield Call(spare, "rename", self.name)

    # Steps without history.

    def migrate_unkept(self):
        yield from self.migrate(Unkept)

    def drop_unkept(self):
        yield Unkept(Call(self.name, "drop"))

    def archive_unlogged(self):
        yield self.copy(self.other_name)
        yield Unlogged(Call(self.name, "delete_many", self.some()))

    # Beside an undo.

    def addition(self):
        """A write that destroys nothing, whenever it arrives. Also the values and the amount that it adds."""
        value, amount, (name, key), path = self.value(), self.amount(), self.free_place(), self.path(SCALARS)
        new = {"_id": key, "k": key % 5, "u": self.free_unique(name), "v": 1, "x": value}
        return self.rng.choice(
            [
                (Call(name, "insert_one", new), [value], 0),
                (Call(self.name, "update_one", {"_id": self.place[1], path: {"$exists": False}}, {"$set": {path: value}}), [value], 0),
                (update(self.place, {"$push": {self.path(ARRAYS): value}}), [value], 0),
                (update(self.place, {"$inc": {self.path(AMOUNTS): amount}}), [], amount),
            ]
        )


G = Generator
PLAIN = [G.set, G.set, G.set, G.set_parent, G.unset, G.deposit, G.push, G.change_element, G.insert, G.insert, G.delete, G.replace]
TRANSFERS = [G.transfer, G.transfer, G.transfer_within, G.move_document, G.close_account]
MOVES = [G.rename_field, G.rename_field, G.move_by_pipeline, G.move_by_replacement, G.move_element, G.hand_over]
COPIES = [G.copy_then_unset, G.copy_then_delete, G.push_then_unset, G.set_then_unset, G.exchange_values, G.compute_in_place, G.compute_elsewhere, G.compute_document]
KEY_CHANGES = [G.exchange_keys, G.shift_keys, G.reload, G.take_key]
DEFINITIONS = [G.drop, G.drop_and_seed, G.drop_database, G.rename, G.rename, G.exchange_names, G.out, G.migrate, G.migrate, G.convert_to_capped]
GAPS = [G.migrate_unkept, G.migrate_unkept, G.drop_unkept, G.archive_unlogged]
WRITES = [*PLAIN, *TRANSFERS, *MOVES, *COPIES, G.mixed_transaction, G.mixed_transaction]

# For each theme, the actions of the mistake and those of other users.
THEMES = {
    "writes": (WRITES, WRITES + [G.delete_again] * 3),
    "transfers": (TRANSFERS, [*TRANSFERS, G.deposit, G.deposit, G.insert, G.set, G.delete_again]),
    "moves": (MOVES + COPIES, PLAIN + MOVES),
    "keys": (KEY_CHANGES * 2 + TRANSFERS + [G.delete, G.copy_then_delete], [*KEY_CHANGES, G.insert, G.insert, G.set, G.deposit]),
    "validators": ([*TRANSFERS, *COPIES, G.make_valid, G.make_valid, G.delete, G.reload], PLAIN),
    "collections": (DEFINITIONS * 4 + WRITES, PLAIN + [G.insert] * 6 + [G.create, G.create, G.rename, G.drop, G.out, G.transfer, G.move_document]),
    "renames": ([G.rename, G.rename, G.exchange_names, G.migrate, G.set, G.transfer, G.move_document], [G.insert, G.set, G.rename, G.transfer]),
    "recreations": ([G.drop, G.drop, G.drop_and_seed, G.drop_database, G.set, G.delete], [G.insert, G.insert, G.insert, G.create, G.push]),
    "rebuilds": ([G.rebuild] * 5 + [G.migrate] * 3 + [G.drop, G.transfer], [G.insert, G.set, G.push, G.deposit, G.transfer]),
    "gaps": (GAPS * 2 + [G.insert, G.set, G.rename, G.drop, G.move_document], PLAIN),
}
