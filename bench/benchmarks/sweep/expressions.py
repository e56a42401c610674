"""The operators of expressions: for each of n documents, once for a value of size n, and n times within one document."""

from collections.abc import Iterator

from .data import Case, Document, names, shuffled

THIS, VALUE = "$$this", "$$value"
APPROXIMATE = {"$rand", "$median", "$percentile"}

# The operators that take the same arguments, and these arguments.
OF_ROWS: Document = {
    "abs acos asin asinh atan atanh ceil cos cosh degreesToRadians exp floor ln log10 radiansToDegrees sin sinh sqrt tan tanh": "$x",
    "acosh": {"$add": ["$x", 1]},
    "add and atan2 cmp divide eq gt gte ifNull lt lte mod multiply ne or pow subtract": ["$i", "$x"],
    "log round trunc": ["$x", 2],
    "bitAnd bitOr bitXor": ["$i", "$g"],
    "bitNot isNumber literal not toBool toDecimal toHashedIndexKey toString type": "$i",
    "toDouble toInt toLong": "$digits",
    "toObjectId": "$hex",
    "toDate": "$day",
    "convert": {"input": "$s", "to": "int", "onError": 0},
    "cond": ["$g", "$s", "$x"],
    "switch": {"branches": [{"case": "$g", "then": "$s"}], "default": 0},
    "let": {"vars": {"v": "$i"}, "in": "$$v"},
    "dayOfMonth dayOfWeek dayOfYear hour isoDayOfWeek isoWeek isoWeekYear millisecond minute month second week year": "$date",
    "dateAdd dateSubtract": {"startDate": "$date", "unit": "month", "amount": "$g"},
    "dateDiff": {"startDate": "$date", "endDate": {"$toDate": "2030-01-01"}, "unit": "week"},
    "dateFromParts": {"year": 2024, "hour": "$g"},
    "dateFromString": {"dateString": "$day"},
    "dateToParts": {"date": "$date", "timezone": "Europe/Paris"},
    "dateToString": {"date": "$date", "timezone": "Europe/Paris", "format": "%Y-%m-%d %H:%M"},
    "dateTrunc": {"date": "$date", "unit": "week"},
    "tsIncrement tsSecond": "$time",
    "regexFind regexFindAll regexMatch": {"input": "$s", "regex": "$rule"},
    "rand": {},
}
OF_LARGE_VALUES: Document = {
    "allElementsTrue anyElementTrue avg first isArray last max min reverseArray size stdDevPop stdDevSamp sum": "$a",
    "concatArrays eq setDifference setEquals setIntersection setIsSubset setUnion": ["$a", "$b"],
    "arrayElemAt indexOfArray slice": ["$a", -1],
    "in": [-1, "$a"],
    "range": [0, {"$size": "$a"}],
    "firstN lastN maxN minN": {"input": "$a", "n": {"$size": "$a"}},
    "median": {"input": "$a", "method": "approximate"},
    "percentile": {"input": "$a", "p": [0.1, 0.9], "method": "approximate"},
    "map": {"input": "$items", "in": {"name": "$$this.k"}},
    "filter": {"input": "$items", "cond": "$$this.v"},
    "sortArray": {"input": "$items", "sortBy": {"v": 1}},
    "zip": {"inputs": ["$a", "$names"]},
    "arrayToObject": "$items",
    "bsonSize objectToArray": "$map",
    "mergeObjects": ["$map", "$map"],
    "getField unsetField": {"input": "$map", "field": "k1"},
    "setField": {"input": "$map", "field": "k1", "value": 2},
    "binarySize strLenBytes strLenCP toLower toUpper": "$text",
    "concat strcasecmp": ["$text", "$text"],
    "indexOfBytes indexOfCP": ["$text", "kk"],
    "split": ["$text", " "],
    "substr substrBytes substrCP": ["$text", 5, 1_000_000],
    "ltrim rtrim trim": {"input": "$text", "chars": "k0123456789 "},
    "replaceAll replaceOne": {"input": "$text", "find": "k", "replacement": "key"},
    "regexFind regexFindAll regexMatch": {"input": "$text", "regex": "k([0-9]+)7"},
}
# The bodies of a `$map` over n numbers.
IN_LOOPS: Document = {
    "$arrayElemAt": {"$arrayElemAt": ["$b", THIS]},
    "$arrayElemAt of a path": {"$arrayElemAt": ["$items.v", THIS]},
    "$size": {"$add": [THIS, {"$size": "$b"}]},
    "$first and $last": {"$add": [THIS, {"$first": "$b"}, {"$last": "$b"}]},
    "$slice": {"$slice": ["$b", THIS, 2]},
    "$in": {"$in": [THIS, "$b"]},
    "$indexOfArray": {"$indexOfArray": ["$b", THIS]},
    "$max": {"$subtract": [{"$max": "$b"}, THIS]},
    "$filter": {"$filter": {"input": "$b", "as": "other", "cond": {"$ne": ["$$other", THIS]}, "limit": 1}},
    "$cond": {"$arrayElemAt": [{"$cond": [THIS, "$a", "$b"]}, THIS]},
    "$let": {"$let": {"vars": {"all": "$b"}, "in": {"$arrayElemAt": ["$$all", THIS]}}},
    "$substrBytes": {"$substrBytes": ["$text", THIS, 1]},
    "$substrCP": {"$substrCP": ["$text", THIS, 1]},
    "a field of a large document": {"$add": [THIS, "$map.k1"]},
}
# The input, the first value and the body of a `$reduce`.
REDUCTIONS: dict[str, tuple[str, object, Document]] = {
    "$add": ("$a", 0, {"$add": [VALUE, THIS]}),
    "$concat": ("$names", "", {"$concat": [VALUE, ",", THIS]}),
    "$concatArrays": ("$items", [], {"$concatArrays": [VALUE, [THIS]]}),
    "$concatArrays at the front": ("$items", [], {"$concatArrays": [[THIS], VALUE]}),
    "$concatArrays of new values": ("$a", [], {"$cond": [{"$in": [THIS, VALUE]}, VALUE, {"$concatArrays": [VALUE, [THIS]]}]}),
    "$concatArrays of running sums": ("$a", [0], {"$concatArrays": [VALUE, [{"$add": [{"$last": VALUE}, THIS]}]]}),
    "$concatArrays in a field": ("$items", {"n": 0, "all": []}, {"n": {"$add": ["$$value.n", 1]}, "all": {"$concatArrays": ["$$value.all", [THIS]]}}),
    "$mergeObjects": ("$items", {}, {"$mergeObjects": [VALUE, {"$arrayToObject": [[THIS]]}]}),
    "$setUnion": ("$a", [], {"$setUnion": [VALUE, [{"$floor": {"$divide": [THIS, 10]}}]]}),
}


def calls(table: Document) -> Iterator[tuple[str, Document]]:
    return ((f"${name}", {f"${name}": arguments}) for group, arguments in table.items() for name in group.split())


def computing(name: str, collection: str, expression: Document) -> Case:
    return Case(name, collection, [{"$project": {"r": expression}}], is_exact=APPROXIMATE.isdisjoint(expression))


def cases(n: int) -> Iterator[Case]:
    for name, call in calls(OF_ROWS):
        yield computing(f"{name} of each document", "rows", call)
    yield computing("$regexMatch with n words", "rows", {"$regexMatch": {"input": "k12 K345", "regex": "$s", "options": "i"}})
    yield computing("$regexMatch with n patterns", "rows", {"$regexMatch": {"input": "k1234", "regex": "$own_rule"}})
    of_lists = {"in": ["$s", names(n)], "arrayElemAt indexOfArray": [shuffled(n), "$i"], "setIsSubset": ["$tags", shuffled(n)], "slice": [names(n), "$i", 1]}
    for name, call in calls(of_lists):
        yield computing(f"{name} with a constant list", "rows", call)
    for name, call in calls(OF_LARGE_VALUES):
        yield computing(f"{name} of a large value", "arrays", call)
    for name, body in IN_LOOPS.items():
        yield computing(f"$map with {name}", "arrays", {"$map": {"input": "$a", "in": body}})
    yield computing("$map with the last of n fields", "wide", {"$map": {"input": "$a", "in": {"$eq": [THIS, "$last"]}}})
    for name, (elements, first, body) in REDUCTIONS.items():
        yield computing(f"$reduce with {name}", "arrays", {"$reduce": {"input": elements, "initialValue": first, "in": body}})
