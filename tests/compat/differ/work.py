"""Queries whose plans matter: skewed documents, the kinds of indexes that applications have, and filters that mostly meet them.

Each answer is defined whatever the plan is. A query with a limit therefore returns only the fields of its sort, and a constant field
that no index has, so that the servers must fetch each document that they return.
"""

import random

from cases import CASES_PER_GROUP, Case
from pipelines import OTHER
from servers import COLLECTION, MEASURED

DOCUMENTS = 2000
SCALARS = ("state", "firm", "owner", "at", "name", "topic", "info.size")
ARRAYS = ("tags", "items.sku", "items.count")
IGNORING_CASE = {"locale": "en", "strength": 2}


class Workload:
    """A collection and queries on it."""

    def __init__(self, seed):
        self.random = random.Random(seed)
        self.paths = self.random.sample(SCALARS, 3) + self.random.sample(ARRAYS, self.random.choice((0, 1, 1, 2)))
        self.collation = {"collation": IGNORING_CASE} if self.chance(0.1) else {}
        self.partial = self.random.choice(({"state": 1}, {"topic": {"$exists": True}}, {"at": {"$gte": DOCUMENTS - 100}}))

    def group(self):
        documents = [self.document(number) for number in range(DOCUMENTS)]
        indexes = {repr(index["key"]): index for index in (self.index() for _ in range(self.random.randint(2, 7)))}
        named = [index | {"name": f"i{number}"} for number, index in enumerate(indexes.values())]
        commands = [self.command() | self.collation | {"comment": MEASURED} for _ in range(CASES_PER_GROUP)]
        return Case(documents, self.random.sample(documents, 5), named, {"count": COLLECTION}), commands

    def chance(self, probability):
        return self.random.random() < probability

    def value(self, path):
        """Most documents have one of a few values, except in `at` and `owner`."""
        if path in ("at", "owner"):
            return self.random.randrange(DOCUMENTS if path == "at" else DOCUMENTS // 5)
        rank = min(int(self.random.paretovariate(5 if path == "state" else 0.9)) - 1, 999)
        return f"n{rank}" if path == "name" else rank

    def document(self, number):
        document = {"_id": number, "one": 1, "at": number, "info": {"size": self.value("info.size")}}
        document |= {path: self.value(path) for path in ("state", "firm", "owner", "name") if self.chance(0.99)}
        document |= {"topic": self.value("topic")} if self.chance(0.02) else {}
        document["tags"] = [self.value("tags") for _ in range(self.random.randint(1, 3))]
        document["items"] = [{name: self.value(f"items.{name}") for name in ("sku", "count")} for _ in range(self.random.randint(1, 2))]
        return document

    def index(self):
        if self.chance(0.1):
            return {"key": self.random.choice(({"$**": 1}, {"$**": 1}, {"items.$**": 1}, {"firm": 1, "info.$**": 1}))} | self.collation
        if self.chance(0.05):
            return {"key": {self.scalar(): "hashed"}}
        paths = self.random.sample(self.paths, self.random.choice((1, 1, 2, 2, 3)))
        # No index can have two arrays.
        key = {path: self.random.choice((1, 1, -1)) for path in paths if "tags" not in paths or not path.startswith("items")}
        options = self.random.choices(({}, {"sparse": True}, {"partialFilterExpression": self.partial}), (8, 8 if "topic" in key else 1, 1))
        return {"key": key} | options[0] | self.collation

    def scalar(self):
        return self.random.choice(self.paths[:3])

    def operand(self, path):
        """A common value or a rare one."""
        return max(self.value(path) for _ in range(1 if path in ("at", "owner") else self.random.choice((1, 10, 40))))

    def comparison(self, path):
        value, values = self.operand(path), [self.operand(path) for _ in range(self.random.randint(2, 3))]
        between = {"$regex": f"^{value}"} if path == "name" else {"$gte": value, "$lt": value + 5}
        beyond = {self.random.choice(("$gt", "$gte", "$lt")): value}
        return self.random.choices(({"$eq": value}, {"$in": values}, between, beyond), (5, 2, 2, 1))[0]

    def condition(self):
        path = self.random.choice(self.paths if self.chance(0.93) else SCALARS)
        if path in ARRAYS and self.chance(0.5):
            return self.on_array(path)
        if self.chance(0.4 if path == "topic" else 0.02):
            return {path: self.random.choice(({"$exists": True}, {"$exists": True}, {"$ne": None}))}
        if self.chance(0.75):
            return {path: self.comparison(path)}
        common = self.value(path)
        return self.random.choice((
            {path: {"$ne": common}}, {path: {"$nin": [common, self.value(path)]}}, {path: {"$not": self.comparison(path)}},
            {"$nor": [{path: common}]}, {path: None}, {path: {"$exists": False}}, {path: {"$type": "string"}}, self.partial,
            {"$expr": self.expression(self.operand)}))

    def on_array(self, path):
        if self.chance(0.5):
            return {path: {"$all": [self.value(path), self.operand(path)]}}
        if path == "tags":
            return {path: {"$elemMatch": self.comparison(path)}}
        sku, count = ({name: self.comparison(f"items.{name}")} for name in ("sku", "count"))
        return {"items": {"$elemMatch": self.random.choice((sku | count, {"$or": [sku, count]}))}}

    def expression(self, operand):
        paths = self.random.sample(self.paths[:3], self.random.randint(1, 2))
        parts = [{self.random.choice(("$eq", "$eq", "$eq", "$gt")): [f"${path}", operand(path)]} for path in paths]
        return {self.random.choice(("$and", "$or")): parts}

    def filter(self, depth=2):
        has_branches = depth > 0 and self.chance(0.3)
        parts = [self.condition() for _ in range(self.random.choice((1, 2, 2, 3)) - has_branches)]
        parts += [{"$or": [self.filter(depth - 1) for _ in range(self.random.randint(2, 3))]}] if has_branches else []
        return {"$and": parts} if len(parts) > 1 else parts[0]

    def command(self):
        return self.random.choices((self.find, self.page, self.count, self.distinct, self.aggregate), (35, 30, 10, 5, 20))[0]()

    def find(self):
        return {"find": COLLECTION, "filter": self.filter(), "projection": {"one": 1}, "batchSize": DOCUMENTS + 1}

    def page(self):
        paths = [self.random.choice(self.paths), self.scalar()][:self.random.choice((0, 1, 1, 1, 2))]
        sort = dict.fromkeys(paths, self.random.choice((1, -1)))
        projection = {"_id": 0, "one": 1} | {path: 1 for path in sort if path in SCALARS}
        wanted = self.filter() if self.chance(0.9) else {}
        return {"find": COLLECTION, "filter": wanted, "sort": sort, "projection": projection, "limit": self.random.choice((1, 10, 50))}

    def count(self):
        return {"count": COLLECTION, "query": self.filter()}

    def distinct(self):
        # With an index, MongoDB returns null for a missing field.
        return {"distinct": COLLECTION, "key": self.random.choice(("at", "info.size", "tags")), "query": self.filter(1)}

    def aggregate(self):
        path, other = self.scalar(), self.scalar()
        match, wanted = {"$match": self.filter(1)}, self.comparison(path)
        join = {"from": COLLECTION, "as": "joined"}
        correlated = {"let": {name.replace(".", ""): {"$ifNull": [f"${name}", -1]} for name in self.paths[:3]},
                      "pipeline": [{"$match": {"$expr": self.expression(lambda name: "$$" + name.replace(".", ""))}}]}
        source, stages = self.random.choice((
            (COLLECTION, [{"$unionWith": COLLECTION}, match]),
            (COLLECTION, [{"$set": {"info.seen": True}}, {"$sort": {other: 1}}, match]),
            (COLLECTION, [{"$project": dict.fromkeys([*self.paths, "one"], 1)}, match]),
            (COLLECTION, [{"$project": {"new": f"${path}", "one": 1}}, {"$match": {"$or": [{"new": wanted}, {"_id": 7}]}}]),
            (COLLECTION, [{"$unwind": "$tags"}, match]),
            (COLLECTION, [{"$group": {"_id": f"${path}", "one": {"$sum": "$one"}}}, {"$match": {"_id": wanted}}]),
            (COLLECTION, [{"$group": {"_id": {"a": f"${path}", "b": "$one"}, "one": {"$sum": 1}}}, {"$match": {"_id.a": wanted}}]),
            (OTHER, [{"$lookup": join | {"localField": other, "foreignField": other}}, {"$unwind": "$joined"},
                     {"$match": {f"joined.{path}": wanted}}]),
            (OTHER, [{"$lookup": join | correlated}, {"$unwind": "$joined"}])))
        sums = {"$group": {"_id": None, "rows": {"$sum": "$one"}, "ids": {"$sum": "$_id"}, "joined": {"$sum": "$joined._id"}}}
        return {"aggregate": source, "pipeline": [*stages, sums], "cursor": {}}
