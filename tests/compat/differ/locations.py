"""Geospatial indexes: which odd values they accept, and the nearest documents.

Always holds: random places have different distances from any point, so the order of a search is defined.
"""

import math

POINT = {"type": "Point", "coordinates": [1, 2]}
LEAVES = (1, 2.5, -170, 95, 181, math.nan, None, "a", [], {}, [1, 2], [3, 4, 5], {"x": 1, "y": 2}, [1], POINT)
# Where the faces of the sphere's cells meet, the poles, the antimeridian, and a town.
CENTERS = ((45, 35.26), (0, 90), (180, 0), (-179.99, -60), (13.4, 52.5))
KEYS = ({"place": "2dsphere"}, {"place": "2d"}, {"kind": 1, "place": "2dsphere"}, {"place": "2d", "kind": 1})


def odd_value(random, depth=2):
    """Points and other values, in arrays and documents."""
    if depth == 0 or random.random() < 0.3:
        return random.choice(LEAVES)
    parts = [odd_value(random, depth - 1) for _ in range(random.randint(1, 3))]
    return parts if random.random() < 0.5 else dict(zip(("coordinates", "b", "c"), parts, strict=False))


def position(random, center):
    """From a metre to half of the earth away."""
    spread = 10 ** random.uniform(-5, 2)
    latitude = center[1] + random.gauss(0, spread)
    return [(center[0] + random.gauss(0, spread) + 180) % 360 - 180, math.degrees(math.asin(math.sin(math.radians(latitude))))]


def documents(random, center, key, has_several):
    """Places around a center. With `has_several`, some documents have a line or two points."""
    found = []
    for number in range(90):
        place = position(random, center)
        if has_several and number % 5 == 0:
            place = [place, position(random, center)]
            place = {"type": random.choice(("LineString", "MultiPoint")), "coordinates": place} if key["place"] == "2dsphere" else place
        found.append({"_id": number, "kind": number % 3, "place": place})
    return found


def search(random, center, key):
    """A filter for the nearest documents."""
    point = position(random, center)
    limits = {name: 10 ** random.uniform(-5, 2) for name in random.choice(((), (), ("$maxDistance",), ("$minDistance",)))}
    if key["place"] == "2dsphere":
        near = {"$near": {"$geometry": {"type": "Point", "coordinates": point}} | {name: limit * 1e5 for name, limit in limits.items()}}
    elif random.random() < 0.5:
        near = {"$near": point} | limits
    else:
        near = {"$nearSphere": point} | {name: math.radians(limit) for name, limit in limits.items()}
    others = [{"kind": 1}, {"kind": {"$in": [0, 2]}}]
    # MongoDB needs a condition on the first field of the index.
    return {"place": near} | random.choice(others if next(iter(key)) == "kind" else [*others, {}, {}, {"_id": {"$mod": [7, 0]}}])
