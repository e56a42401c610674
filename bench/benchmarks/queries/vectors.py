"""PSDB's exact vector search. MongoDB has none, so the expected answer is computed here."""

import functools
import heapq
import math
import operator
import random

from .answers import Answer, Document, Rules
from .data import Shop, vector
from .load import VECTOR_INDEX
from .workload import Query, aggregate

LIMIT = 10
WANTED = vector(random.Random("query"))
# A server may compute with floats of 32 bits.
RULES = Rules(ranked_by="score", limited=True, tolerance=1e-6)


def searches(shop: Shop) -> list[Query]:
    search = {"index": VECTOR_INDEX["name"], "path": "embedding", "queryVector": WANTED, "exact": True, "limit": LIMIT}
    stages: list[Document] = [{"$vectorSearch": search}, {"$project": {"score": {"$meta": "vectorSearchScore"}}}]
    return [
        aggregate(f"$vectorSearch in {shop.product_count:,} {form}", *stages, collection=collection, rules=RULES)
        for collection, form in (("vectors", "arrays"), ("binaryVectors", "binary vectors"))
    ]


def score(stored: list[float]) -> float:
    product: float = sum(map(operator.mul, stored, WANTED))
    return (1 + product / (math.hypot(*stored) * math.hypot(*WANTED))) / 2


@functools.cache
def expected(shop: Shop) -> Answer:
    scored = ({"_id": document["_id"], "score": score(document["embedding"])} for document in shop.vectors())
    return heapq.nlargest(LIMIT, scored, key=operator.itemgetter("score"))
