"""Every stage that gives an order or metadata, before every stage that uses one.

A pipeline is a giver, perhaps a stage in between, and a user. Always holds: its result is defined, with the order of its documents and
of their arrays. MongoDB 8.0 has no search stages here, so each pipeline has a model: plain stages that sort, and keep the score in a field.
"""

import collections
import itertools
from random import Random

from pipelines import OTHER

# The field of a model that stands for the metadata.
MODEL = "_model"
# Stands for `{$meta: ..}` with the name that the giver has.
META = {"$meta": None}
BY_META = {"score": META}
BY_ID = {"$sort": {"_id": 1}}
ORDER, METADATA = "order", "metadata"

# `model` is `None` if the stages are plain. `metadata` is the name of what it gives.
Giver = collections.namedtuple("Giver", "stages is_ordered metadata model", defaults=(True, None, None))

INDEXES = [
    {"name": "text", "key": {"text": "text"}}, {"name": "place", "key": {"place": "2dsphere"}}, {"name": "pair", "key": {"pair": "2d"}},
    {"name": "w", "key": {"w": 1}},
    {"name": "default", "type": "search", "definition": {"mappings": {"dynamic": True}}},
    {"name": "vectors", "type": "vectorSearch",
     "definition": {"fields": [{"type": "vector", "path": "vector", "numDimensions": 2, "similarity": "dotProduct"}]}},
]
TEXT = {"$match": {"$text": {"$search": "tea"}}}
SEARCH = {"range": {"path": "w", "gte": 0, "score": {"function": {"path": "w"}}}}
VECTORS = {"index": "vectors", "path": "vector", "queryVector": [1.0, 0.0], "limit": 12}
NEWER = ("$search", "$vectorSearch", "$rankFusion", "$scoreFusion", "$score")
# Stages that write, that are another name of one here, or whose rows are not the documents of a collection.
UNRELATED = {"$merge", "$out", "$replaceRoot", "$count", "$documents", "$searchMeta", "$changeStream", "$changeStreamSplitLargeEvent",
             "$collStats", "$currentOp", "$indexStats", "$listClusterCatalog", "$listLocalSessions", "$listSearchIndexes", "$listSessions",
             "$planCacheStats", "$querySettings", "$queryStats", "$shardedDataDistribution"}


def documents(random):
    """Fifteen documents. `w` and `n` are unique, and the groups `g` have different sizes."""
    groups = [group for group in range(5) for _ in range(group + 1)]
    columns = zip(*(random.sample(values, 15) for values in (range(1, 16), range(1, 16), groups)), strict=True)
    return [
        {"_id": number, "w": w, "n": n, "g": g, "list": [n, w], "hole": w if n % 3 else None, "text": "tea " * w + "milk " * 3,
         "place": {"type": "Point", "coordinates": [w / 8, 1]}, "pair": [n, 1], "vector": [w / 16, 0.0]}
        for number, (w, n, g) in enumerate(columns)
    ]


def scored(score, direction=-1):
    return [{"$set": {MODEL: score}}, {"$sort": {MODEL: direction}}]


def near(key, point):
    stage = {"$geoNear": {"near": point, "key": key, "distanceField": "distance"}}
    return Giver([stage], True, "geoNearDistance", [stage, *scored("$distance", 1)])


def grouped(stage, number):
    """The groups of a stage, with the fields of the documents."""
    return Giver([stage, {"$set": {"w": number, "n": {"$subtract": [20, number]}, "g": {"$mod": [number, 2]}, "list": [1, 2]}}])


def ranked(field):
    return {"$setWindowFields": {"sortBy": {field: 1}, "output": {f"{MODEL}.{field}": {"$rank": {}}}}}


def reciprocal(weight, field):
    return {"$divide": [weight, {"$add": [60, f"${MODEL}.{field}"]}]}


def fused(score):
    return [{"$score": {"score": score}}]


VECTOR_MODEL = [*scored({"$divide": [{"$add": [1, {"$first": "$vector"}]}, 2]}), {"$limit": VECTORS["limit"]}]
GIVERS = {
    "$sort": Giver([{"$sort": {"n": -1}}]),
    "$sort by an index": Giver([{"$sort": {"w": -1}}]),
    "$sort of a computed field": Giver([{"$set": {"x": {"$subtract": [0, "$n"]}}}, {"$sort": {"x": 1}}]),
    "$geoNear on the sphere": near("place", {"type": "Point", "coordinates": [0, 0]}),
    "$geoNear in the plane": near("pair", [20, 0]),
    "$text": Giver([TEXT], False, "textScore", [TEXT, {"$set": {MODEL: {"$meta": "textScore"}}}]),
    "$sortByCount": grouped({"$sortByCount": "$g"}, "$count"),
    "$bucket": grouped({"$bucket": {"groupBy": "$w", "boundaries": [0, 3, 6, 9, 13, 16]}}, "$_id"),
    "$bucketAuto": grouped({"$bucketAuto": {"groupBy": "$w", "buckets": 5}}, "$_id.min"),
    "$setWindowFields": Giver([{"$setWindowFields": {"partitionBy": "$g", "sortBy": {"n": -1}, "output": {"x": {"$rank": {}}}}}]),
    "$fill": Giver([{"$fill": {"sortBy": {"n": 1}, "output": {"hole": {"method": "locf"}}}}]),
    "$densify": Giver([{"$densify": {"field": "w", "range": {"step": 1, "bounds": "full"}}}]),
    # Its order is random, so the model cannot have it.
    "$sample": Giver([TEXT, {"$sample": {"size": 99}}], False, "textScore", [TEXT, {"$set": {MODEL: {"$meta": "textScore"}}}]),
    "$search": Giver([{"$search": SEARCH}], True, "searchScore", scored({"$toDouble": "$w"})),
    "$search with a sort": Giver(
        [{"$search": SEARCH | {"sort": {"n": 1}}}], True, "score", [{"$set": {MODEL: {"$toDouble": "$w"}}}, {"$sort": {"n": 1}}]),
    "$vectorSearch": Giver([{"$vectorSearch": VECTORS | {"numCandidates": 100}}], True, "vectorSearchScore", VECTOR_MODEL),
    "$vectorSearch that is exact": Giver([{"$vectorSearch": VECTORS | {"exact": True}}], True, "score", VECTOR_MODEL),
    "$rankFusion": Giver(
        [{"$rankFusion": {"input": {"pipelines": {"a": [{"$sort": {"w": 1}}], "b": [{"$sort": {"n": 1}}]}},
                          "combination": {"weights": {"a": 1, "b": 0.37}}}}],
        True, "score", [ranked("w"), ranked("n"), *scored({"$add": [reciprocal(1, "w"), reciprocal(0.37, "n")]})]),
    "$scoreFusion": Giver(
        [{"$scoreFusion": {"input": {"pipelines": {"a": fused("$w"), "b": fused({"$divide": ["$n", 16]})}, "normalization": "none"}}}],
        True, "score", scored({"$avg": ["$w", {"$divide": ["$n", 16]}]})),
    "$score": Giver(fused("$n"), False, "score", [{"$set": {MODEL: {"$toDouble": "$n"}}}]),
}

# Each with what it keeps.
BETWEEN = [
    ({"$match": {"g": {"$ne": 2}}}, {ORDER, METADATA}),
    ({"$set": {"y": {"$add": ["$n", 1]}}}, {ORDER, METADATA}),
    ({"$project": dict.fromkeys(("w", "n", "g", "list", "hole", MODEL), 1)}, {ORDER, METADATA}),
    ({"$unset": "text"}, {ORDER, METADATA}),
    ({"$replaceWith": {"$mergeObjects": ["$$ROOT", {"y": 1}]}}, {ORDER, METADATA}),
    ({"$redact": {"$cond": [{"$eq": ["$g", 2]}, "$$PRUNE", "$$KEEP"]}}, {ORDER, METADATA}),
    ({"$unwind": "$list"}, {ORDER, METADATA}),
    ({"$skip": 1}, {ORDER, METADATA}),
    ({"$limit": 11}, {ORDER, METADATA}),
    ({"$lookup": {"from": OTHER, "localField": "g", "foreignField": "g", "as": "y"}}, {ORDER, METADATA}),
    ({"$lookup": {"from": OTHER, "let": {"g": "$g"}, "pipeline": [{"$match": {"$expr": {"$eq": ["$g", "$$g"]}}}], "as": "y"}}, {ORDER, METADATA}),
    ({"$graphLookup": {"from": OTHER, "startWith": "$g", "connectFromField": "g", "connectToField": "g", "as": "y"}}, {ORDER, METADATA}),
    ({"$fill": {"output": {"hole": {"value": 0}}}}, {ORDER, METADATA}),
    ({"$setWindowFields": {"output": {"y": {"$max": "$n"}}}}, {ORDER, METADATA}),
    ({"$setWindowFields": {"sortBy": {"n": 1}, "output": {"y": {"$rank": {}}}}}, {METADATA}),
    ({"$sort": {"n": 1}}, {METADATA}),
    ({"$sample": {"size": 99}}, {METADATA}),
    ({"$unionWith": {"coll": OTHER, "pipeline": [BY_ID]}}, {ORDER}),
]


def shown(*fields):
    return {"$project": dict.fromkeys(fields, 1)}


def group(**fields):
    return [{"$group": {"_id": "$g", **fields}}, BY_ID]


def windows(output, **options):
    return [{"$setWindowFields": {**options, "output": output}}, shown(*output)]


def picks(**options):
    """The accumulators that have an order of their own."""
    return {name[1:]: {name: {"sortBy": BY_META, "output": "$n", **options}} for name in (("$topN", "$bottomN") if options else ("$top", "$bottom"))}


IN_ORDER = {
    "first": {"$first": "$n"}, "last": {"$last": "$n"}, "all": {"$push": "$n"}, "firstN": {"$firstN": {"input": "$n", "n": 2}},
    "lastN": {"$lastN": {"input": "$n", "n": 2}}, "merged": {"$mergeObjects": {"n": "$n"}},
}
LOOKED_UP = {"$lookup": {"from": OTHER, "localField": "g", "foreignField": "g", "as": "found"}}
# By what they use.
USERS = {
    ORDER: {
        **{f"$group with {next(iter(accumulator))}": group(x=accumulator) for accumulator in IN_ORDER.values()},
        "$group of all": [{"$group": {"_id": None, **IN_ORDER}}],
        "$bucket": [{"$bucket": {"groupBy": "$w", "boundaries": [0, 8, 99], "output": IN_ORDER}}],
        # In MongoDB, `$mergeObjects` does not always agree with `$last` here.
        "$bucketAuto": [{"$bucketAuto": {"groupBy": "$g", "buckets": 2, "output": {name: IN_ORDER[name] for name in IN_ORDER if name != "merged"}}}],
        "$setWindowFields": windows({name: IN_ORDER[name] for name in ("first", "last", "all")}),
        "$fill": [{"$fill": {"output": {"hole": {"method": "locf"}}}}, shown("hole")],
        "$limit": [{"$limit": 3}, shown("n")],
        "$skip": [{"$skip": 2}, shown("n")],
        "$skip, $limit and $group": [{"$skip": 1}, {"$limit": 4}, *group(x={"$sum": "$n"})],
        "$facet": [{"$facet": {"page": [{"$limit": 2}, shown("n")], "groups": group(**IN_ORDER)}}],
        "$facet of groups": [{"$facet": {"groups": group(x=IN_ORDER["first"]), "total": [{"$count": "n"}]}}],
        "$lookup": [LOOKED_UP, {"$unwind": "$found"}, shown("n", "found.n")],
        "$unionWith": [{"$unionWith": {"coll": OTHER, "pipeline": [BY_ID]}}, shown("n")],
        "$unwind": [{"$unwind": "$list"}, shown("list")],
    },
    METADATA: {
        "$project": [{"$project": {"x": META}}, BY_ID],
        "$addFields": [{"$addFields": {"x": {"$multiply": [META, 2]}}}, BY_ID, shown("x")],
        "$replaceWith": [{"$replaceWith": {"_id": "$_id", "x": META}}, BY_ID],
        "$match": [{"$match": {"$expr": {"$gt": [{"$mod": [{"$multiply": [META, 977]}, 2]}, 0.9]}}}, BY_ID, shown("n")],
        "$redact": [{"$redact": {"$cond": [{"$gt": [{"$mod": [{"$multiply": [META, 977]}, 2]}, 0.9]}, "$$KEEP", "$$PRUNE"]}}, BY_ID, shown("n")],
        "$sort": [{"$sort": BY_META}, {"$project": {"x": META}}],
        "$sort and $limit": [{"$sort": {"g": 1} | BY_META}, {"$limit": 4}, {"$project": {"x": META}}],
        "$group": group(x={"$max": META}),
        "$group with $top": group(**picks()),
        "$group with $topN": group(**picks(n=2)),
        "$sortByCount": [{"$sortByCount": META}, BY_ID],
        "$bucket": [{"$bucket": {"groupBy": "$w", "boundaries": [0, 8, 99], "output": picks(n=2) | {"x": {"$min": META}}}}],
        "$bucketAuto": [{"$bucketAuto": {"groupBy": META, "buckets": 3, "output": picks()}}],
        "$setWindowFields with ranks": windows({"rank": {"$rank": {}}, "dense": {"$denseRank": {}}}, sortBy=BY_META),
        "$setWindowFields with partitions": windows(
            {"rank": {"$rank": {}}, "number": {"$documentNumber": {}}, "next": {"$shift": {"output": META, "by": 1}}},
            partitionBy="$g", sortBy=BY_META),
        "$setWindowFields with $top": windows(
            {name: pick | {"window": {"documents": [-2, 1]}} for name, pick in (picks() | picks(n=2)).items()}, sortBy={"n": 1}),
        "$fill": [{"$fill": {"sortBy": BY_META, "output": {"hole": {"method": "locf"}}}}, shown("hole")],
        "$facet": [{"$facet": {"page": [{"$sort": BY_META}, {"$limit": 2}, shown("n")], "groups": group(**picks()), "total": [{"$count": "n"}]}}],
        "$lookup": [{"$lookup": {"from": OTHER, "let": {"x": META}, "pipeline": [{"$limit": 1}, {"$project": {"_id": 0, "x": "$$x"}}], "as": "x"}},
                    BY_ID, shown("x")],
        "$lookup and $unwind": [LOOKED_UP, {"$unwind": "$found"}, {"$project": {"x": META}}, BY_ID],
        "$unwind": [{"$unwind": "$list"}, {"$project": {"x": META}}, BY_ID],
    },
}
PAIRS = [(giver, used, user) for giver in GIVERS for used in USERS for user in USERS[used] if used == ORDER or GIVERS[giver].metadata]


def others():
    """One document for each group."""
    return [{"_id": 100 + g, "g": g, "w": 20 + g, "n": 20 + g, "list": [g]} for g in range(5)]


def replaced(value, metadata, in_sort):
    """The value with these in place of `META`, and of a key of a sort with it."""
    if isinstance(value, list):
        return [replaced(part, metadata, in_sort) for part in value]
    if value == META or not isinstance(value, dict):
        return metadata if value == META else value
    return dict(in_sort if (name, part) == ("score", META) else (name, replaced(part, metadata, in_sort)) for name, part in value.items())


def is_cut(stage):
    return "$limit" in stage or "$skip" in stage


def pipelines(pair, between=()):
    """The pipeline of a pair with some stages in between, and its model."""
    giver, used, user = GIVERS[pair[0]], *pair[1:]
    needs_order = used == ORDER or any(map(is_cut, between))
    later = [*([{"$sort": BY_META}] if needs_order and not giver.is_ordered else []), *between, *USERS[used][user]]
    metadata = {"$meta": giver.metadata}
    return (giver.stages + replaced(later, metadata, ("score", metadata)),
            (giver.model or giver.stages) + replaced(later, f"${MODEL}", (MODEL, -1)))


def cases(random, betweens):
    """The pipelines of all pairs with so many random stages in between, each with its model."""
    for pair in PAIRS:
        stages = random.sample([stage for stage, kept in BETWEEN if pair[1] in kept], betweens)
        # Others may lose the order that a cut needs.
        yield pipelines(pair, sorted(stages, key=is_cut, reverse=True))


def needs_model(pipeline):
    """Whether MongoDB 8.0.23 lacks a stage or cannot run it: it fails at most sorts by the text score, and at metadata in a `$match`."""
    has_filter = any("$meta" in repr(stage.get("$match")) for stage in pipeline)
    return next(iter(pipeline[0])) in NEWER or pipeline[0] == TEXT or has_filter


def uncovered(stages):
    """Which of these stages are in no pipeline, and which giver never comes before a user. Looks at the generated pipelines."""
    generated = [pipeline for betweens in (0, 1) for pipeline, _ in cases(Random(0), betweens)]
    unknown = set(stages) - UNRELATED - {name for pipeline in generated for stage in pipeline for name in stage}
    for (name, giver), used in itertools.product(GIVERS.items(), USERS):
        own, metadata = [pipeline for pipeline in generated if pipeline[:len(giver.stages)] == giver.stages], {"$meta": giver.metadata}
        for user, ending in USERS[used].items() if used == ORDER or giver.metadata else ():
            ending = replaced(ending, metadata, ("score", metadata))
            if not any(pipeline[-len(ending):] == ending for pipeline in own):
                unknown.add(f"{name} before {user}")
    return sorted(unknown)
