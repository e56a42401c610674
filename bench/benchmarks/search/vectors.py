"""`$vectorSearch`, exact and approximate. Each approximate index is measured at the least effort that reaches the recall."""

import argparse
import dataclasses
import math
import statistics
from typing import Protocol

from bson import Binary
from bson.binary import VECTOR_SUBTYPE, BinaryVectorDtype

from .embeddings import BUCKETS, WIDTHS, Embeddings, Query
from .measure import LIMIT, Array, Clock, WrongAnswer, row, run_queries
from .node import INDEX, Document, SearchNode, running
from .vector_peers import Faiss, pgvector

RECALL = 0.95
# The loss that still counts as the same recall.
RECALL_TOLERANCE = 0.01
# The first queries find the effort and warm the caches. The others are measured.
TUNING_QUERIES = 100
EFFORT_STEP = 1.25
# The filter of exact searches, which passes 2%.
NARROW_WIDTH = 20
FLOAT32_HEADER = BinaryVectorDtype.FLOAT32.value + b"\0"


class Engine(Protocol):
    effort_name: str
    effort_max: int
    clock: Clock

    def set_effort(self, effort: int) -> None: ...

    def search(self, query: Query) -> list[int]:
        """Returns the numbers of vectors."""


def binary(vector: Array) -> Binary:
    return Binary(FLOAT32_HEADER + vector.tobytes(), VECTOR_SUBTYPE)


class Psdb:
    """Its searches are exact until it gets an effort."""

    effort_name, effort_max = "numCandidates", 10_000

    def __init__(self, node: SearchNode, data: Embeddings) -> None:
        self.node, self.data = node, data
        self.clock: Clock = node.cpu_seconds
        self.mode: Document = {"exact": True}

    def content(self, number: int) -> Document:
        return {"bucket": int(self.data.buckets[number]), "embedding": binary(self.data.vectors[number])}

    def definition(self, is_approximate: bool) -> Document:
        vector = {"type": "vector", "path": "embedding", "numDimensions": self.data.dimensions, "similarity": "cosine"}
        return {"fields": [vector, {"type": "filter", "path": "bucket"}], "approximate": is_approximate}

    def set_effort(self, effort: int) -> None:
        self.mode = {"numCandidates": effort}

    def search(self, query: Query) -> list[int]:
        stage = {"index": INDEX, "path": "embedding", "queryVector": binary(query.vector), "limit": LIMIT, **self.mode}
        if query.has_filter:
            stage["filter"] = {"bucket": {"$gte": query.buckets.start, "$lt": query.buckets.stop}}
        return [self.node.contents[hit["_id"]] for hit in self.node.aggregate([{"$vectorSearch": stage}, {"$project": {"_id": 1}}])]


@dataclasses.dataclass(frozen=True)
class Figure:
    cpu_ms: float
    recall: float
    effort_name: str
    effort: int

    def __str__(self) -> str:
        return f"{self.cpu_ms:.3f} ms (recall {self.recall:.3f}, {self.effort_name} {self.effort})"


def cost_and_recall(engine: Engine, data: Embeddings, queries: list[Query]) -> tuple[float, float]:
    cpu_ms, answers = run_queries(engine.clock, engine.search, queries)
    return cpu_ms, statistics.mean(map(data.recall, queries, answers))


def sweep(engine: Engine, data: Embeddings, width: int, effort: int = LIMIT, recall_min: float = RECALL) -> Figure:
    """Raises the effort until the tuning queries reach the recall, and further if the measured ones do not."""
    for queries in data.queries[width][:TUNING_QUERIES], data.queries[width][TUNING_QUERIES:]:
        while True:
            engine.set_effort(effort)
            cpu_ms, recall = cost_and_recall(engine, data, queries)
            if recall >= recall_min or effort == engine.effort_max:
                break
            effort = min(math.ceil(effort * EFFORT_STEP), engine.effort_max)
    return Figure(cpu_ms, recall, engine.effort_name, effort)


def exact_ms(engine: Engine, data: Embeddings, width: int) -> float:
    warm_up, *queries = data.queries[width]
    engine.search(warm_up)
    cpu_ms, recall = cost_and_recall(engine, data, queries)
    if recall < 1:
        raise WrongAnswer(f"an exact search has a recall of {recall:.4f} ({filter_name(width)})")
    return cpu_ms


def filter_name(width: int) -> str:
    return "no filter" if width == BUCKETS else f"filter passes {100 * width / BUCKETS:g}%"


def run_exact(psdb: Psdb) -> None:
    row("exact vectors: build", f"{psdb.node.build('vectorSearch', psdb.definition(False))}; {psdb.node.index_size()}")
    for width in BUCKETS, NARROW_WIDTH:
        row(f"exact vectors: {filter_name(width)}", f"{exact_ms(psdb, psdb.data, width):.3f} ms")
    psdb.node.report_memory("exact vectors")
    psdb.node.collection.drop_search_index(INDEX)


def run_approximate(options: argparse.Namespace, psdb: Psdb) -> None:
    node, data = psdb.node, psdb.data
    build = node.build("vectorSearch", psdb.definition(True))
    ours = {width: sweep(psdb, data, width) for width in WIDTHS}

    def compare(width: int, theirs: str, limit_ms: float) -> None:
        figure = ours[width]
        row(f"vectors: {filter_name(width)}", figure, theirs, f"≤ {limit_ms:.3f} ms", figure.cpu_ms <= limit_ms and figure.recall >= RECALL)

    if options.postgres:
        with pgvector(options.postgres, options.cache_mib, data) as peer:
            limit = peer.build.cpu_s / 5
            row("vectors: build", build, f"pgvector {peer.build}", f"≤ {limit:.2f} s of CPU", build.cpu_s <= limit)
            row("vectors: index", node.index_size(), peer.size)
            for width in WIDTHS:
                theirs = sweep(peer, data, width)
                compare(width, f"pgvector {theirs}", theirs.cpu_ms)
            peer.replace_graph_by_btree()
            for width in WIDTHS[WIDTHS.index(NARROW_WIDTH) :]:
                row(f"vectors: {filter_name(width)}", ours[width], f"pgvector, exact with a B-tree, {exact_ms(peer, data, width):.3f} ms")
    else:
        row("vectors: build", f"{build}; {node.index_size()}")
        for width, figure in ours.items():
            row(f"vectors: {filter_name(width)}", figure, "", f"recall ≥ {RECALL}", figure.recall >= RECALL)
    if options.faiss:
        library = Faiss(data)
        row("vectors: build", build, f"faiss {library.build}")
        theirs = sweep(library, data, BUCKETS)
        compare(BUCKETS, f"faiss {theirs}", 5 * theirs.cpu_ms)
    if options.replace:
        run_replaced(psdb, ours)
    node.report_memory("vectors")


def run_replaced(psdb: Psdb, figures: dict[int, Figure]) -> None:
    row("vectors: replace half", f"{psdb.node.replace_half(psdb.content)}; then {psdb.node.index_size()}")
    for width, before in figures.items():
        after = sweep(psdb, psdb.data, width, before.effort, recall_min=0)
        limit_ms, recall_min = 2 * before.cpu_ms, before.recall - RECALL_TOLERANCE
        is_met = after.cpu_ms <= limit_ms and after.recall >= recall_min
        row(f"vectors, replaced: {filter_name(width)}", after, f"before {before}", f"≤ {limit_ms:.3f} ms, recall ≥ {recall_min:.3f}", is_met)


def run(options: argparse.Namespace) -> None:
    data = Embeddings(options.documents, options.vectors)
    with running(options, options.shards) as node:
        psdb = Psdb(node, data)
        node.load(options.documents, psdb.content)
        if "exact" in options.only:
            run_exact(psdb)
        if "vectors" in options.only:
            run_approximate(options, psdb)
