"""Generated commands for the documents of `documents`. Each has one right answer, apart from the order that `answers` ignores."""

from dataclasses import dataclass

from .documents import FIELDS, SMALL, SPECIAL, WIDE, WORDS, anything, moment

NUMERIC = ["rank", "level", "price", "wide", "number"]
NESTED = ["inner.x", "inner.y", "inner.y.x", "any.x", "any.0", "any.x.y", "tags.0", "lines.count", "lines.word", "lines.parts.x", "lines.1.count"]
COMPARISONS = ["$eq", "$ne", "$lt", "$lte", "$gt", "$gte"]
COLLATIONS = [{"locale": "en", "strength": 1}, {"locale": "en", "strength": 2}, {"locale": "en", "numericOrdering": True}]


@dataclass
class Query:
    verb: str
    fields: dict
    is_sorted: bool = False


class Queries:
    def __init__(self, random, count, has_order):
        """`has_order`: both sides read the documents in the same order, so `$first` and `$limit` need no sort."""
        self.random, self.count, self.has_order = random, count, has_order
        self.paths, self.numeric = FIELDS + NESTED, NUMERIC

    def one(self, *choices):
        chosen = self.random.choice(choices)
        return chosen() if callable(chosen) else chosen

    def path(self):
        return self.one(*self.paths)

    def constant(self, path):
        number = self.random.randrange(-5, self.count + 5)
        if self.random.random() < 0.15 or path.startswith(("any", "rare")):
            return self.one(None, anything(self.random))
        if path.endswith(("word", "tags", "tags.0", "y.x")):
            return self.one(*WORDS)
        return self.one(*{"time": [moment(number)], "rank": [number, number + 0.5], "wide": WIDE + SPECIAL, "price": SMALL + SPECIAL}.get(path, SMALL))

    def comparison(self, path):
        return {self.one(*COMPARISONS): self.constant(path)}

    def condition(self, path):
        return self.one(
            *[lambda: self.comparison(path)] * 5,
            lambda: {"$gte": self.constant(path), "$lt": self.constant(path)},
            lambda: {self.one("$in", "$nin", "$all"): [self.constant(path) for _ in range(self.one(1, 3))]},
            lambda: {self.one("$not", "$not", "$elemMatch"): self.comparison(path)},
            lambda: {"$exists": self.one(True, False)},
            lambda: {"$type": self.one("number", "int", "double", "null", "array", "object", "string")},
            lambda: self.one({"$size": 0}, {"$size": 2}, {"$regex": "^a", "$options": "i"}, {"$mod": [2, 1]}),
        )

    def filter(self):
        path = self.one(self.path, self.path, "time", "rank")
        return self.one(
            *[lambda: {path: self.condition(path)}] * 6,
            *[lambda: {self.one("$and", "$or", "$nor"): [self.filter(), self.filter()]}] * 2,
            lambda: {"lines": {"$elemMatch": {"count": self.condition("count"), "word": self.comparison("word")}}},
            lambda: {"$expr": self.test()},
        )

    def test(self):
        path = self.path()
        return self.one(
            *[lambda: {self.one(*COMPARISONS): [f"${path}", {"$literal": self.constant(path)}]}] * 3,
            lambda: {self.one(*COMPARISONS): [self.number(), f"${path}"]},
            lambda: {"$in": [f"${path}", {"$literal": [self.constant(path), self.constant(path)]}]},
            lambda: {self.one("$and", "$or"): [self.test(), f"${path}"]},
        )

    def array(self):
        path = self.one("$lines", "$tags", "$any", "$lines.count")
        return {"$cond": [{"$isArray": path}, path, []]}

    def number(self):
        field = f"${self.one(*self.numeric)}"
        return self.one(
            *[field] * 5,
            *[lambda: {self.one("$add", "$subtract", "$multiply"): [field, self.one(self.number, 2, 0.5)]}] * 3,
            lambda: self.one({"$divide": [field, 4]}, {"$mod": [field, 3]}, {"$floor": field}, {"$toDouble": field}),
            lambda: {"$cond": [self.test(), field, 0]},
            lambda: self.one({"$size": self.array()}, {self.one("$sum", "$max", "$avg"): "$lines.count"}),
        )

    def date(self):
        zone = self.one({}, {}, {"timezone": "Asia/Kolkata"}, {"timezone": "America/New_York"})
        return self.one(
            {"$dateTrunc": {"date": "$time", "unit": self.one("hour", "day", "week", "month"), "binSize": self.one(1, 5), **zone}},
            {self.one("$year", "$month", "$dayOfWeek", "$hour"): {"date": "$time", **zone}},
            {"$dateToString": {"date": "$time", "format": self.one("%Y-%m-%d", "%H"), **zone}},
            {"$dateDiff": {"startDate": moment(100), "endDate": "$time", "unit": "day", **zone}},
        )

    def value(self):
        field = f"${self.path()}"
        return self.one(
            *[field] * 6,
            self.number,
            self.date,
            self.test,
            lambda: self.one({"$type": field}, {"$ifNull": [field, "none"]}, {"$toUpper": "$word"}, {"$arrayElemAt": [self.array(), -1]}),
            lambda: {"$map": {"input": self.array(), "in": self.one("$$this.count", {"$gt": ["$$this.count", "$level"]})}},
        )

    def sort(self):
        return {self.one(self.path, "time"): self.one(1, -1), "_id": self.one(1, -1)}

    def accumulator(self, is_unwound):
        choices = [{"$sum": 1}, {"$stdDevPop": "$level"}, lambda: {"$addToSet": self.value()}]
        choices += [lambda: {self.one("$sum", "$avg"): self.one(self.number, self.value)}, lambda: {self.one("$min", "$max"): self.value()}] * 3
        if self.has_order:
            choices.append(lambda: {self.one("$first", "$last", "$push"): self.value()})
        if not is_unwound:
            choices.append(lambda: {self.one("$top", "$bottom"): {"sortBy": self.sort(), "output": self.value()}})
        return self.one(*choices)

    def group(self, is_unwound=False):
        key = self.one(None, self.value, self.value, lambda: {"a": self.value(), "b": f"${self.path()}"})
        accumulators = [self.accumulator(is_unwound) for _ in range(self.one(1, 2, 3))]
        return {"$group": {"_id": key, **{f"{next(iter(each))[1:]}{number}": each for number, each in enumerate(accumulators)}}}

    def unwinds(self):
        paths = self.one(["lines"], ["lines"], ["lines", "lines.parts"], ["tags"], ["any"], ["lines", "tags"], ["inner.x"])
        if "lines" in paths:
            self.numeric = NUMERIC + ["lines.count"] * 4
        options = [{}, {}, {"preserveNullAndEmptyArrays": True}, {"preserveNullAndEmptyArrays": True, "includeArrayIndex": "level"}]
        return [{"$unwind": {"path": f"${path}", **self.one(*options)}} for path in paths]

    def matches(self):
        return self.one([], lambda: [{"$match": self.filter()}])

    def report(self):
        stages = self.matches()
        stages += (unwinds := self.one([], self.unwinds))
        stages += self.one([], [], [], lambda: [{"$set": {self.one("any", "inner.x", "lines.word"): self.value()}}], [{"$unset": self.one("inner.y", "lines.count")}])
        stages += self.matches() if unwinds else []
        last = self.one(
            *[lambda: self.group(bool(unwinds))] * 7,
            {"$count": "n"},
            lambda: {"$bucket": {"groupBy": self.number(), "boundaries": [0, 1, 2.5, 100], "default": "other"}},
            lambda: {"$facet": {name: [*self.matches(), self.group(bool(unwinds))] for name in ("facet0", "facet1")}},
            lambda: {"$project": {self.path(): 1, "v": self.value()}},
        )
        self.numeric = NUMERIC
        return Query("aggregate", {"pipeline": [*stages, last]})

    def best(self):
        sort = self.one(self.sort, {self.path(): -1}) if self.has_order else self.sort()
        fields = {"filter": self.one({}, self.filter), "sort": sort, "skip": self.one(0, 3), "limit": self.one(1, 30), "projection": {self.path(): 1}}
        return Query("find", fields, is_sorted=True)

    def next(self):
        query = self.one(
            *[self.report] * 8,
            self.best,
            lambda: Query("count", {"query": self.filter()}),
            lambda: Query("distinct", {"key": self.path(), "query": self.one({}, self.filter)}),
        )
        if self.random.random() < 0.15:
            query.fields["collation"] = self.one(*COLLATIONS)
        return query
