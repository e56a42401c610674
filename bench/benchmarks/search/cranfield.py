"""The nDCG@10 of `$search` on the Cranfield collection: 1,400 abstracts, 225 questions, and judgments of relevance."""

import argparse
import collections
import math
import re
import statistics
from pathlib import Path

from .measure import LIMIT, row
from .node import running
from .text import definition, pipeline

FILES = ("cran.all.1400.xml", "cran.qry.xml", "cranqrel.trec.txt")
# Measured with Lucene 10.1.0: a TextField with `text`, the default similarity, and QueryBuilder.createBooleanQuery.
LUCENE = {"lucene.standard": 0.3493, "lucene.english": 0.3741}
TOLERANCE = 0.01


def elements(file: Path, tag: str) -> list[str]:
    return re.findall(f"<{tag}>(.*?)</{tag}>", file.read_text(), re.DOTALL)


def judgments(file: Path) -> dict[int, set[int]]:
    """The relevant documents of each question. The file numbers both by their positions from 1, and the result from 0."""
    relevant = collections.defaultdict(set)
    for line in file.read_text().strip().splitlines():
        question, _, document, grade = map(int, line.split())
        if grade > 0:
            relevant[question - 1].add(document - 1)
    return relevant


def ndcg(ranking: list[int], relevant: set[int]) -> float:
    gains = [1 / math.log2(rank + 2) for rank in range(LIMIT)]
    return sum(gains[rank] for rank, document in enumerate(ranking) if document in relevant) / sum(gains[: len(relevant)])


def run(options: argparse.Namespace) -> None:
    abstracts_file, questions_file, judgments_file = (options.cranfield / name for name in FILES)
    texts, questions, relevant = elements(abstracts_file, "text"), elements(questions_file, "title"), judgments(judgments_file)
    for analyzer, theirs in LUCENE.items():
        for shards, layout in (1, "one shard"), (12, "12 shards"):
            with running(options, shards) as node:
                node.load(len(texts), lambda number: {"text": texts[number]})
                node.create_index("search", definition(analyzer))
                rankings = [[hit["_id"] for hit in node.aggregate(pipeline(question))] for question in questions]
            ours = statistics.mean(ndcg(ranking, relevant[number]) for number, ranking in enumerate(rankings))
            is_met = abs(ours - theirs) <= TOLERANCE
            row(f"Cranfield: nDCG@10, {analyzer}, {layout}", f"{ours:.4f}", f"Lucene {theirs:.4f}", f"within {TOLERANCE}", is_met)
