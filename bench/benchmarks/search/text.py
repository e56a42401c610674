"""`$search` beside tantivy, which runs in this process. Both index one field with positions, and do not count the matches."""

import argparse
import math
import tempfile
import time
from pathlib import Path

import tantivy

from bench.common import usage

from .corpus import SHAPES, Corpus, Shape
from .measure import LIMIT, WrongAnswer, cost_of, row, run_queries
from .node import Document, SearchNode, running

WARM_UP_QUERIES = 200
MEASURED_QUERIES = 500
# tantivy has the factor k1 + 1 of BM25, which Lucene has dropped.
TANTIVY_SCALE = 2.2
SCORE_TOLERANCE = 1e-3
ALLOWANCE_MS = 0.3


def definition(analyzer: str) -> Document:
    return {"mappings": {"dynamic": False, "fields": {"text": {"type": "string", "analyzer": analyzer}}}}


def pipeline(query: str, criterion: str = "any") -> list[Document]:
    terms = {"query": query, "path": "text"}
    operator = {"phrase": terms} if criterion == "phrase" else {"text": {**terms, "matchCriteria": criterion}}
    return [{"$search": operator}, {"$limit": LIMIT}, {"$project": {"score": {"$meta": "searchScore"}}}]


class Tantivy:
    def __init__(self, directory: str, texts: list[str]) -> None:
        self.index = tantivy.Index(tantivy.SchemaBuilder().add_text_field("text").build(), directory)
        # Only its own threads count, and not this one, which converts the documents from Python.
        self.build = cost_of(lambda: time.process_time() - time.thread_time(), lambda: self.add(texts))
        self.index.reload()
        self.searcher = self.index.searcher()
        self.size = f"{usage.space_bytes(Path(directory)) / usage.MIB:,.0f} MiB, segments: {self.searcher.num_segments}"

    def add(self, texts: list[str]) -> None:
        writer = self.index.writer(num_threads=1)
        for text in texts:
            document = tantivy.Document()
            document.add_text("text", text)
            writer.add_document(document)
        writer.commit()
        writer.wait_merging_threads()

    def measure(self, shape: Shape, queries: list[str]) -> tuple[float, list[list[float]]]:
        """The mean ms of CPU, and the best scores for each query on Lucene's scale."""
        texts = [f'"{query}"' if shape.criterion == "phrase" else query for query in queries]
        parsed = [self.index.parse_query(text, ["text"], conjunction_by_default=shape.criterion == "all") for text in texts]
        before = time.thread_time()
        answers = [self.searcher.search(query, LIMIT, count=False) for query in parsed]
        cpu_ms = (time.thread_time() - before) * 1000 / len(queries)
        return cpu_ms, [[score / TANTIVY_SCALE for score, _ in answer.hits] for answer in answers]


def compare(node: SearchNode, peer: Tantivy, corpus: Corpus, shape: Shape, checks_scores: bool) -> tuple[float, float]:
    """The ms of CPU of PSDB and of tantivy, for the same queries."""
    queries = corpus.queries(shape, WARM_UP_QUERIES + MEASURED_QUERIES)
    for batch in queries[:WARM_UP_QUERIES], queries[WARM_UP_QUERIES:]:
        ours_ms, answers = run_queries(node.cpu_seconds, node.aggregate, [pipeline(query, shape.criterion) for query in batch])
        asked = batch[: len(answers)]
        theirs_ms, expected = peer.measure(shape, asked)
        for query, hits, scores in zip(asked, answers, expected, strict=True):
            matching = {hit["_id"] for hit in hits if shape.matches(query, corpus.texts[node.contents[hit["_id"]]])}
            if not len(matching) == len(hits) == len(scores):
                raise WrongAnswer(f"{shape.name}, '{query}': {len(matching)} of {hits} match, and tantivy finds {len(scores)}")
            pairs = zip(hits, scores, strict=True)
            if checks_scores and not all(math.isclose(hit["score"], score, rel_tol=SCORE_TOLERANCE) for hit, score in pairs):
                raise WrongAnswer(f"{shape.name}, '{query}': {hits}, and tantivy's scores are {scores}")
    return ours_ms, theirs_ms


def run(options: argparse.Namespace) -> None:
    corpus = Corpus(options.documents)

    def content(number: int) -> Document:
        return {"text": corpus.texts[number]}

    with tempfile.TemporaryDirectory() as directory, running(options, options.shards) as node:
        peer = Tantivy(directory, corpus.texts)
        node.load(options.documents, content)
        build, limit = node.build("search", definition("lucene.standard")), 2 * peer.build.cpu_s
        row("text: build", build, f"tantivy {peer.build}", f"≤ {limit:.2f} s of CPU", build.cpu_s <= limit)
        row(f"text: index of {sum(map(len, corpus.texts)) / usage.MIB:,.0f} MiB of text", node.index_size(), f"tantivy {peer.size}")
        node.report_floor()
        before = {}
        for shape in SHAPES:
            ours, theirs = compare(node, peer, corpus, shape, checks_scores=True)
            before[shape], limit = ours, 2 * theirs + ALLOWANCE_MS
            row(f"text: {shape.name}", f"{ours:.3f} ms", f"tantivy {theirs:.3f} ms", f"≤ {limit:.3f} ms", ours <= limit)
        if options.replace:
            row("text: replace half", f"{node.replace_half(content)}; then {node.index_size()}")
            for shape, earlier in before.items():
                # The statistics of BM25 may count replaced documents until a merge.
                ours, _ = compare(node, peer, corpus, shape, checks_scores=False)
                row(f"text, replaced: {shape.name}", f"{ours:.3f} ms", f"before {earlier:.3f} ms", f"≤ {2 * earlier:.3f} ms", ours <= 2 * earlier)
        node.report_memory("text")
