"""The kinds of groups that the differ runs. Each function makes the documents, indexes and commands of the group with a number."""

import random

import clocks
import locations
import orders
from cases import Case, Generator
from servers import COLLECTION, EXACT, MODEL
from work import Workload

COUNT = {"count": COLLECTION}


def general(seed, number):
    return Generator(f"{seed}.{number}").group()


def aggregate(pipeline):
    return {"aggregate": COLLECTION, "pipeline": pipeline, "cursor": {}, "comment": EXACT}


def pairs(seed, number):
    """All pairs of a giver and a user of an order, with no, one or two stages in between."""
    source = random.Random(f"{seed}.{number}")
    case = Case(orders.documents(source), orders.others(), orders.INDEXES, COUNT)
    return case, [aggregate(given) | ({MODEL: model} if orders.needs_model(given) else {}) for given, model in orders.cases(source, number % 3)]


def dates(seed, number):
    source, (zone, year) = random.Random(f"{seed}.{number}"), clocks.YEARS[number % len(clocks.YEARS)]
    return Case(clocks.documents(source, zone, year), [], [], COUNT), [aggregate(stages) for stages in clocks.pipelines(source, zone)]


def places(seed, number):
    source = random.Random(f"{seed}.{number}")
    key, center = locations.KEYS[number % len(locations.KEYS)], locations.CENTERS[number % len(locations.CENTERS)]
    searches = [locations.search(source, center, key) for _ in range(60)]
    # With a 2d index, MongoDB misses places on the sphere beyond the antimeridian and the poles.
    commands = [{"find": COLLECTION, "filter": search, "limit": source.choice((1, 3, 10, 40))} for search in searches if "$near" in search["place"]]
    for _ in range(15):
        commands.append({"update": COLLECTION, "updates": [{"q": {"_id": 0}, "u": {"$set": {"place": locations.odd_value(source)}}}]})
        commands.append({"find": COLLECTION, "filter": {"_id": 0, "place": {"$geoWithin": {"$box": [[0, 0], [2, 3]]}}}})
    return Case(locations.documents(source, center, key, number % 3 == 0), [], [{"name": "place", "key": key}], COUNT), commands


def work(seed, number):
    return Workload(f"{seed}.{number}").group()


# Each with the number of groups that has all of its combinations, if there is one.
SUITES = {"general": (general, None), "orders": (pairs, 3), "dates": (dates, len(clocks.YEARS)), "places": (places, 20),
          "work": (work, None)}
