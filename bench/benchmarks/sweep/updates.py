"""Update operators: for one of n fields, for all of them, and for arrays of n elements."""

from collections.abc import Iterator

from .data import Case, Document, names, shuffled
from .expressions import calls

OF_FIELDS: Document = {"inc max mul set setOnInsert unset": 2, "min": 0, "bit": {"or": 2}, "currentDate": True}


def updating(name: str, collection: str, update: object, **options: object) -> Case:
    return Case(f"update: {name}", collection, update={"q": {"_id": 0}, "u": update, **options}, is_exact="$currentDate" not in name)


def cases(n: int) -> Iterator[Case]:
    places = [("one of n fields", "wide", ["last"]), ("one of n nested fields", "nested", ["map.k1.u"]), ("n fields", "wide", names(n))]
    for place, collection, paths in places:
        for name, call in calls(OF_FIELDS):
            yield updating(f"{name} of {place}", collection, {name: dict.fromkeys(paths, call[name])})
        yield updating(f"$rename of {place}", collection, {"$rename": {path: f"{path}_new" for path in paths}})
    item, numbers = {"k": "new", "v": -1}, [2 * number for number in shuffled(n)]
    for name, update in calls({"addToSet push": {"items": item}, "pop": {"items": -1}, "pull": {"items": {"v": 1}}, "inc": {"items.5.v": 1}}):
        yield updating(f"{name} of one element", "arrays", update)
    of_elements = {"addToSet push": {"a": {"$each": numbers}}, "pull": {"a": {"$in": numbers}}, "pullAll": {"a": numbers}, "inc": {"items.$[].v": 1}}
    for name, update in calls(of_elements):
        yield updating(f"{name} of n elements", "arrays", update)
    for name, clause in calls({"position": 0, "slice": -n, "sort": {"v": 1}}):
        yield updating(f"$push with {name}", "arrays", {"$push": {"items": {"$each": [item], **clause}}})
    yield updating("$set with $", "arrays", {"$set": {"items.$.k": "new"}}, q={"_id": 0, "items.v": 1})
    yield updating("$set with arrayFilters", "arrays", {"$set": {"items.$[item].k": "new"}}, arrayFilters=[{"item.v": 1}])
    yield updating("a pipeline", "nested", [{"$set": {"seen": True}}])
    yield updating("a replacement", "nested", {"map": {name: {"u": 2} for name in names(n)}})
