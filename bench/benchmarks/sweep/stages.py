"""Stages, with the operators of filters, groups and windows. Searches, change streams and diagnostics have no case."""

from collections.abc import Iterator

from .data import Case, Document, names, shuffled
from .expressions import APPROXIMATE, calls

COUNT: Document = {"$count": "n"}
UNWIND: Document = {"$unwind": "$a"}
ACCUMULATORS: Document = {
    "addToSet avg first last max min push stdDevPop stdDevSamp sum": "$i",
    "count": {},
    "firstN lastN maxN minN": {"input": "$i", "n": 5},
    "bottom top": {"sortBy": {"i": 1}, "output": "$s"},
    "bottomN topN": {"sortBy": {"i": 1}, "output": "$s", "n": 5},
    "median": {"input": "$i", "method": "approximate"},
    "percentile": {"input": "$i", "p": [0.9], "method": "approximate"},
}
OF_WINDOWS: Document = {"covariancePop covarianceSamp": ["$i", "$x"], "derivative integral": {"input": "$i"}}
OF_PARTITIONS: Document = {
    "denseRank documentNumber rank": {},
    "linearFill locf": "$gap",
    "expMovingAvg": {"input": "$i", "N": 5},
    "shift": {"output": "$i", "by": 3},
}
OF_ROWS: Document = {
    "addFields project replaceWith set": {"r": "$i"},
    "bucketAuto": {"groupBy": "$i", "buckets": 20},
    "count unset": "s",
    "densify": {"field": "i", "range": {"step": 0.5, "bounds": "full"}},
    "facet": {"all": [{"$project": {"i": 1}}], "count": [COUNT]},
    "fill": {"sortBy": {"_id": 1}, "output": {"gap": {"method": "linear"}}},
    "geoNear": {"near": [0, 0], "distanceField": "r"},
    "group": {"_id": "$s", "all": {"$push": "$$ROOT"}},
    "limit skip": 100,
    "lookup": {"from": "rows", "localField": "i", "foreignField": "_id", "as": "r"},
    "merge out": "copied",
    "redact": "$$DESCEND",
    "replaceRoot": {"newRoot": "$sub"},
    "sort": {"s": 1},
    "sortByCount unwind": "$tags",
    "unionWith": "rows",
}
# The accumulators of a `$group` that gets a large document once for each element of its array.
AFTER_UNWIND: Document = {
    "first last max": "$$ROOT",
    "addToSet": "$map.k1",
    "lastN": {"input": "$$ROOT", "n": 2},
    "top": {"sortBy": {"a": 1}, "output": "$$ROOT"},
}


def filters(n: int) -> Iterator[Case]:
    absent = [-1 - number for number in shuffled(n)]
    conditions = {
        "eq lt lte ne": -1,
        "gt gte size": n,
        "in nin": absent,
        "all": shuffled(n),
        "elemMatch not": {"$lt": 0},
        "exists": True,
        "regex type": "string",
        "mod": [n + 1, n],
        "bitsAllClear bitsAllSet bitsAnyClear bitsAnySet": [30],
    }
    for name, condition in calls(conditions):
        yield Case(f"$match of an array with {name}", "arrays", [{"$match": {"a": condition}}, COUNT])
    for name, condition in calls({"and nor or": [{name: {"$gte": 1}} for name in names(n // 10)], "jsonSchema": {"required": names(n)}}):
        yield Case(f"$match of many fields with {name}", "wide", [{"$match": condition}, COUNT])
    yield Case("$match with uniqueItems", "arrays", [{"$match": {"$jsonSchema": {"properties": {"a": {"uniqueItems": True}}}}}, COUNT])
    yield Case("$match of each document with $in", "rows", [{"$match": {"i": {"$in": absent}}}])
    yield Case("$match of each document with $or", "rows", [{"$match": {"$or": [{"i": number} for number in absent[: n // 10]]}}])


def groups_and_windows(n: int) -> Iterator[Case]:
    def windowed(name: str, output: Document) -> Case:
        pipeline: list[Document] = [{"$setWindowFields": {"sortBy": {"_id": 1}, "output": {"r": output}}}, {"$project": {"r": 1}}]
        return Case(f"$setWindowFields with {name}", "rows", pipeline, is_exact=name not in APPROXIMATE)

    for name, call in calls(ACCUMULATORS | {"mergeObjects": "$sub"}):
        yield Case(f"$group with {name}", "rows", [{"$group": {"_id": "$g", "r": call}}], is_exact=name not in APPROXIMATE)
    for name, call in calls(ACCUMULATORS | OF_WINDOWS):
        # Their results are as large as their windows.
        yield windowed(name, call | {"window": {"documents": [-5 if name in ("$addToSet", "$push") else -n // 10, 0]}})
    for name, call in calls(OF_PARTITIONS):
        yield windowed(name, call)


def large_documents(n: int) -> Iterator[Case]:
    last: Document = {"$group": {"_id": "$_id", "r": {"$last": "$$ROOT"}}}
    for name, call in calls(AFTER_UNWIND):
        yield Case(f"$unwind, then {name}", "nested", [UNWIND, {"$group": {"_id": "$_id", "r": call}}])
    for name, stage in calls({"set": {"seen": True}, "match": {"a": {"$gt": 5}}, "replaceWith": {"_id": 0, "all": "$$ROOT"}}):
        yield Case(f"$unwind, then {name}", "nested", [UNWIND, stage, last])
    yield Case("$unwind, then $set of a path", "nested", [UNWIND, {"$set": {"state.seen": True}}, last])
    yield Case("$unwind with an index", "nested", [{"$unwind": {"path": "$a", "includeArrayIndex": "at"}}, last])
    yield Case("$unwind of a computed document", "nested", [{"$set": {"state.seen": True}}, UNWIND, last])
    yield Case("$unwind beside other arrays", "arrays", [UNWIND, {"$project": {"a": 1}}])
    yield Case("$unwind, then $arrayElemAt", "arrays", [UNWIND, {"$project": {"r": {"$arrayElemAt": ["$b", "$a"]}}}])
    yield Case("$lookup of an array", "arrays", [{"$lookup": {"from": "rows", "localField": "a", "foreignField": "_id", "as": "r"}}])
    of_fields = {"project": dict.fromkeys(names(n), 1), "unset": names(n), "replaceWith set": {f"new_{name}": f"${name}" for name in names(n)}}
    for name, stage in calls(of_fields):
        yield Case(f"{name} of n fields", "wide", [stage])


def cases(n: int) -> Iterator[Case]:
    for name, stage in calls(OF_ROWS | {"bucket": {"groupBy": "$i", "boundaries": list(range(0, n + 10, 10))}, "sample": {"size": n // 2}}):
        yield Case(f"{name} of n documents", "rows", [stage], is_exact=name != "$sample")
    graph = {"from": "rows", "startWith": "$tags", "connectFromField": "tags", "connectToField": "_id", "as": "r"}
    yield Case("$graphLookup of n documents", "rows", [{"$limit": 1}, {"$graphLookup": graph}])
    yield from filters(n)
    yield from groups_and_windows(n)
    yield from large_documents(n)
