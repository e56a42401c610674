"""Vectors, queries with filters, and their exact answers.

Each vector is in a random bucket, and a filter is a range of buckets. Invariants: vectors have the length 1, so that cosine and dot
product agree, and no query is a row of the collection.
"""

import sys
from dataclasses import dataclass
from pathlib import Path

import numpy as np

from .measure import LIMIT, Array, WrongAnswer

DIMENSIONS = 384
LATENT_DIMENSIONS = 64
CLUSTERS = 300
# The lengths of a vector's parts, where its distance from the centre of its cluster is 1.
CENTRE_LENGTH, SHARED_LENGTH, NOISE_LENGTH = 0.7, 0.5, 0.25
BATCH_VECTORS = 2_000

BUCKETS = 1_000
# How many buckets the filters pass. The first stands for no filter.
WIDTHS = (BUCKETS, 500, 100, 20, 5, 1)
QUERIES = 400
BATCH_QUERIES = 100
# Of a dot product in 32 bits.
ROUNDING = 2e-6


def unit(vectors: Array) -> Array:
    """Scales the rows in place."""
    vectors /= np.sqrt(np.einsum("ij,ij->i", vectors, vectors))[:, None]
    return vectors


def generate(count: int) -> Array:
    """Like embeddings, these form overlapping clusters of unequal sizes, vary in few directions within each, and have a mean far from 0."""
    chance = np.random.default_rng(0)
    basis = np.linalg.qr(chance.standard_normal((DIMENSIONS, LATENT_DIMENSIONS), np.float32)).Q.T
    spectrum = np.arange(2, LATENT_DIMENSIONS + 2, dtype=np.float32) ** -0.5
    centres = CENTRE_LENGTH * unit(chance.standard_normal((CLUSTERS, LATENT_DIMENSIONS), np.float32) * spectrum)
    spreads = unit(chance.permuted(np.tile(spectrum, (CLUSTERS, 1)), axis=1) * np.sqrt(spectrum))
    shared = SHARED_LENGTH * unit(chance.standard_normal((1, DIMENSIONS), np.float32))
    vectors = np.empty((count, DIMENSIONS), np.float32)
    for start in range(0, count, BATCH_VECTORS):
        batch = vectors[start : start + BATCH_VECTORS]
        clusters = (chance.random(len(batch)) ** 2 * CLUSTERS).astype(int)
        latent = centres[clusters] + spreads[clusters] * chance.standard_normal((len(batch), LATENT_DIMENSIONS), np.float32)
        batch[:] = latent @ basis + shared + NOISE_LENGTH * unit(chance.random(batch.shape, np.float32) - 0.5)
    return vectors


def read(file: Path, count: int) -> Array:
    stored = np.load(file, mmap_mode="r")
    if stored.ndim != 2 or len(stored) < count:
        sys.exit(f"{file} has the shape {stored.shape}. It needs {count:,} rows: one for each document, and {QUERIES} for queries.")
    vectors = stored[np.random.default_rng(0).permutation(count)].astype(np.float32, copy=False)
    if not (np.isfinite(vectors).all() and vectors.any(axis=1).all()):
        sys.exit(f"{file} has a row that is zero or not finite, and so has no cosine.")
    return vectors


@dataclass(frozen=True)
class Query:
    vector: Array
    buckets: range
    # The similarities of the exact answer.
    best: Array

    @property
    def has_filter(self) -> bool:
        return len(self.buckets) < BUCKETS


class Embeddings:
    def __init__(self, count: int, file: Path | None) -> None:
        rows, chance = unit(read(file, count + QUERIES) if file else generate(count + QUERIES)), np.random.default_rng(1)
        self.vectors, self.buckets, self.dimensions = rows[:count], chance.permutation(count) % BUCKETS, rows.shape[1]
        # For each width of the filter.
        self.queries: dict[int, list[Query]] = {width: [] for width in WIDTHS}
        order = np.argsort(self.buckets, kind="stable")
        starts = np.searchsorted(self.buckets[order], np.arange(BUCKETS + 1))
        for batch in np.split(rows[count:], QUERIES // BATCH_QUERIES):
            for vector, similarities in zip(batch, batch @ self.vectors.T, strict=True):
                by_bucket = similarities[order]
                for width, queries in self.queries.items():
                    first = int(chance.integers(0, BUCKETS - width + 1))
                    passed = by_bucket[starts[first] : starts[first + width]]
                    best = np.partition(passed, -min(LIMIT, len(passed)))[-LIMIT:].copy()
                    queries.append(Query(vector, range(first, first + width), best))

    def recall(self, query: Query, rows: list[int]) -> float:
        """A hit counts if it is as similar as the last of the exact answer, so ties may be broken in any way."""
        if len(rows) > LIMIT or len(set(rows)) < len(rows) or any(bucket not in query.buckets for bucket in self.buckets[rows].tolist()):
            raise WrongAnswer(f"the hits {rows} are too many, repeated, or outside of the buckets {query.buckets}")
        return int(np.sum(self.vectors[rows] @ query.vector >= query.best.min() - ROUNDING)) / len(query.best)
