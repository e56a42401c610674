"""Random aggregation pipelines.

A pipeline begins with a sort by `_id`, because the order of the documents in a collection is not defined. Always holds: its result
is defined too, except for its order.
"""

from values import PLACES

ACCUMULATORS = {
    "$sum": "number", "$avg": "number", "$min": "any", "$max": "any", "$first": "any", "$last": "any", "$push": "any",
    "$addToSet": "any", "$count": "nothing", "$stdDevPop": "number", "$stdDevSamp": "number", "$mergeObjects": "document",
    "$firstN": "n", "$lastN": "n", "$minN": "n", "$maxN": "n", "$top": "top", "$bottom": "top", "$topN": "topN", "$bottomN": "topN",
    "$median": "median", "$percentile": "percentile",
}
WINDOW_FUNCTIONS = {
    "$rank": "nothing", "$denseRank": "nothing", "$documentNumber": "nothing", "$shift": "shift", "$expMovingAvg": "moving",
    "$covariancePop": "pair", "$covarianceSamp": "pair", "$derivative": "slope", "$integral": "slope", "$linearFill": "any",
    "$locf": "any",
}
# Those that take no window.
WITHOUT_WINDOW = {"$rank", "$denseRank", "$documentNumber", "$shift", "$expMovingAvg", "$linearFill", "$locf"}
# About the server, newer than the reference, or in need of a program that it does not have. tests/javascript/compare.py has scripts.
NOT_GENERATED = {"$accumulator", "$listClusterCatalog", "$listSearchIndexes", "$rankFusion", "$vectorSearch",
                 "$score", "$scoreFusion", "$search", "$searchMeta",
                 "$collStats", "$indexStats", "$currentOp", "$listSessions", "$listLocalSessions", "$planCacheStats",
                 "$shardedDataDistribution", "$querySettings", "$queryStats", "$concatArrays", "$setUnion",
                 "$changeStream", "$changeStreamSplitLargeEvent"}
# Stages whose result has no defined order, and those whose arrays have none.
UNORDERED = ("$group", "$sortByCount", "$unionWith", "$bucket", "$bucketAuto", "$densify", "$sample")
UNORDERED_ARRAYS = ("$addToSet", "$graphLookup")
SORT = {"$sort": {"_id": 1}}
OTHER = "other"


class Pipelines:
    """A source of random pipelines over a collection and `OTHER`."""

    def __init__(self, values, expressions, statements):
        self.values, self.expressions, self.statements, self.random = values, expressions, statements, values.random
        self.stages = {
            "$addFields": self.added, "$set": self.added, "$bucket": self.bucket, "$bucketAuto": self.bucket_auto,
            "$count": lambda: "n", "$densify": self.densify, "$documents": self.documents, "$facet": self.facet, "$fill": self.fill,
            "$graphLookup": self.graph_lookup, "$group": self.group, "$limit": lambda: values.small(1, 5), "$lookup": self.lookup,
            "$match": statements.filter, "$project": statements.projection, "$redact": self.redact,
            "$replaceRoot": lambda: {"newRoot": self.root()}, "$replaceWith": self.root, "$setWindowFields": self.windows,
            "$sample": lambda: {"size": 1000}, "$skip": lambda: values.small(0, 3), "$sort": statements.sort, "$sortByCount": lambda: expressions.expression(),
            "$unionWith": self.union, "$unset": values.path, "$unwind": self.unwind,
            "$merge": self.merge, "$out": lambda: OTHER, "$geoNear": lambda: self.near()["$geoNear"],
        }

    def pipeline(self, stages=2, writes=False):
        """A pipeline in which each stage has input in a defined order. `writes`: it may end with `$merge` or `$out`."""
        found = [self.near(), SORT] if writes and self.random.random() < 0.01 else [SORT]
        for _ in range(self.values.small(1, stages)):
            name = self.random.choice([name for name in self.stages if name not in ("$documents", "$merge", "$out", "$geoNear")])
            if next(iter(found[-1])) in UNORDERED:
                found.append(SORT)
            found.append({name: self.stages[name]()})
        if writes and self.random.random() < 0.04:
            name = self.random.choice(("$merge", "$merge", "$out"))
            found.append({name: self.stages[name]()})
        return found

    def near(self):
        found = {"near": self.random.choice(PLACES[:3]), "distanceField": self.random.choice(("distance", "a.b")), "key": "place"}
        options = {"maxDistance": 1e6, "minDistance": 1, "query": self.statements.filter(0), "distanceMultiplier": 2, "includeLocs": "at"}
        return {"$geoNear": found | {name: value for name, value in options.items() if self.random.random() < 0.2}}

    def merge(self):
        found = {"into": OTHER}
        if self.random.random() < 0.7:
            found["whenMatched"] = self.random.choice(("replace", "keepExisting", "merge", "fail", [{"$set": {"a": "$$new.b"}}]))
        if self.random.random() < 0.5:
            found["whenNotMatched"] = self.random.choice(("insert", "discard", "fail"))
        return found

    def inner(self, variables=()):
        """A short pipeline for another stage, which defines these variables."""
        before, self.expressions.variables = self.expressions.variables, variables
        found = self.pipeline(1)
        self.expressions.variables = before
        return found

    def expression(self, type="any"):
        return self.expressions.expression(type, 1)

    def added(self):
        return {self.values.path(): self.expression() for _ in range(self.values.small(1, 2))}

    def root(self):
        return {"$mergeObjects": [{"_id": "$_id"}, self.expression("document")]}

    def accumulator(self):
        name, shape = self.random.choice(list(ACCUMULATORS.items()))
        return {name: self.accumulated(shape)}

    def accumulated(self, shape):
        if shape in ("number", "any", "document"):
            return self.expression(shape)
        order = {"sortBy": {self.random.choice("abcd"): self.random.choice((1, -1)), "_id": 1}}
        return {
            "nothing": lambda: {},
            "n": lambda: {"n": self.values.small(1, 3), "input": self.expression()},
            "top": lambda: order | {"output": self.expression()},
            "topN": lambda: order | {"output": self.expression(), "n": self.values.small(1, 3)},
            "median": lambda: {"input": self.expression("number"), "method": "approximate"},
            "percentile": lambda: {"input": self.expression("number"), "p": [0.5, 0.9], "method": "approximate"},
            "shift": lambda: {"output": self.expression(), "by": self.values.small(-2, 2), "default": None},
            "moving": lambda: {"input": self.expression("number"), "N": self.values.small(1, 3)},
            "pair": lambda: [self.expression("number"), self.expression("number")],
            "slope": lambda: {"input": "$a"},
        }[shape]()

    def group(self):
        return {"_id": self.expression(), "x": self.accumulator(), "y": self.accumulator()}

    def bucket(self):
        boundaries = self.random.choice(([0, 2, 100], [-1.5, 1, 10], ["a", "b", "z"]))
        return {"groupBy": self.expression("number"), "boundaries": boundaries, "default": "rest", "output": {"x": self.accumulator()}}

    def bucket_auto(self):
        found = {"groupBy": "$" + self.random.choice(("_id", "a")), "buckets": self.values.small(1, 4)}
        return found | ({"granularity": self.random.choice(("R5", "1-2-5", "POWERSOF2"))} if self.random.random() < 0.2 else {})

    def densify(self):
        return {"field": self.random.choice(("_id", "a")), "range": {"step": self.values.small(1, 3), "bounds": [0, self.values.small(1, 9)]}}

    def documents(self):
        return [self.values.document() for _ in range(self.values.small(1, 3))]

    def facet(self):
        return {name: self.pipeline(1)[1:] or [{"$count": "n"}] for name in "xy"}

    def fill(self):
        method = self.random.choice(({"method": "linear"}, {"method": "locf"}, {"value": self.values.scalar()}))
        return {"sortBy": {"_id": 1}, "output": {self.random.choice("abcd"): method}}

    def graph_lookup(self):
        found = {"from": OTHER, "startWith": self.expression(), "connectFromField": self.values.path(), "connectToField": "a", "as": "found"}
        return found | ({"maxDepth": 1, "depthField": "depth"} if self.random.random() < 0.3 else {})

    def lookup(self):
        found = {"from": OTHER, "as": self.random.choice(("found", "a"))}
        draw = self.random.random()
        if draw < 0.7:
            found |= {"localField": self.values.path(), "foreignField": self.values.path()}
        if draw > 0.5:
            condition = self.random.choice(({"$eq": ["$$x", "$a"]}, self.expression("bool")))
            found |= {"let": {"x": self.expression()}, "pipeline": [{"$match": {"$expr": condition}}, *self.inner(("x",))]}
        return found

    def redact(self):
        return {"$cond": [self.expression("bool"), self.random.choice(("$$DESCEND", "$$KEEP")), "$$PRUNE"]}

    def union(self):
        return OTHER if self.random.random() < 0.4 else {"coll": OTHER, "pipeline": self.inner()}

    def unwind(self):
        path = "$" + self.values.path()
        options = {"path": path, "includeArrayIndex": "index", "preserveNullAndEmptyArrays": self.random.random() < 0.5}
        return path if self.random.random() < 0.5 else options

    def windows(self):
        name, shape = self.random.choice([*ACCUMULATORS.items(), *WINDOW_FUNCTIONS.items()])
        output = {name: self.accumulated(shape)}
        if name not in WITHOUT_WINDOW:
            output["window"] = self.random.choice(({"documents": [-1, 1]}, {"documents": ["unbounded", "current"]}, {"range": [-2, 0]}))
        partition = {"partitionBy": self.expression()} if self.random.random() < 0.4 else {}
        return partition | {"sortBy": {"_id": 1}, "output": {"x": output}}


def is_ordered(pipeline):
    """Whether the order of the result, and of all arrays in it, is defined."""
    if any(name in repr(pipeline) for name in UNORDERED_ARRAYS):
        return False
    if not all(isinstance(stage, dict) for stage in pipeline):
        return True
    ordered = True
    for stage in pipeline:
        ordered = "$sort" in stage or ordered and not any(name in UNORDERED for name in stage)
        if any(name in repr(list(stage.values())) for name in UNORDERED):
            return False
    return ordered


def is_defined(command):
    """Whether all parts of the command have input in a defined order."""
    if "sort" in command or next(iter(command)) == "findAndModify":
        return "_id" in command.get("sort", ())
    if "find" in command:
        return "$near" in repr(command) or "limit" not in command and "skip" not in command
    return "pipeline" not in command or is_defined_pipeline(command["pipeline"])


def is_defined_pipeline(stages, sorted=False):
    if not isinstance(stages, list):
        return True
    for stage in stages:
        if not isinstance(stage, dict) or len(stage) != 1:
            return True
        (name, argument), = stage.items()
        sorted = sorted or name == "$sort" and isinstance(argument, dict) and "_id" in argument
        if not sorted and name not in ("$match", "$geoNear", "$documents"):
            return False
        inner = argument.get("pipeline", []) if isinstance(argument, dict) and name in ("$lookup", "$unionWith") else []
        if not is_defined_pipeline(inner):
            return False
        sorted = sorted and name not in UNORDERED
    return True
