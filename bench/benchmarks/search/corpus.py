"""Generated texts with the statistics of prose, and queries that are drawn from them.

Words follow Zipf's law, and frequent ones are short. A third of the words of a text come from its topic, so rare words repeat and occur
together. Invariant: tantivy's default tokenizer and `lucene.standard` find the same words, so their scores can be compared.
"""

import math
import random
import re
import string
from dataclasses import dataclass
from typing import Literal

import numpy as np

from .measure import Array

VOCABULARY = 200_000
# So many of the most frequent words stand for "the" and "of".
COMMON_WORDS = 100
TOPICS = 2_000
TOPIC_WORDS = 200
MEDIAN_WORDS = 50
BATCH_TEXTS = 5_000


@dataclass(frozen=True)
class Shape:
    name: str
    words: int
    criterion: Literal["any", "all", "phrase"] = "any"
    has_common_words: bool = True

    def matches(self, query: str, text: str) -> bool:
        words = words_of(text)
        if self.criterion == "phrase":
            return f" {query} " in f" {' '.join(words)} "
        found = [word in words for word in query.split()]
        return all(found) if self.criterion == "all" else any(found)


SHAPES = [
    Shape("one word", 1),
    Shape("any of three words", 3),
    Shape("any of three, without common words", 3, has_common_words=False),
    Shape("any of ten words", 10),
    Shape("all of three words", 3, "all"),
    Shape("a phrase of two words", 2, "phrase"),
]


def words_of(text: str) -> list[str]:
    return re.findall("[a-z]+", text.lower())


def vocabulary() -> list[str]:
    chance = random.Random(0)
    words: dict[str, None] = {}
    while len(words) < VOCABULARY:
        length = round(1.3 * math.log10(len(words) + 3)) + chance.randint(1, 3)
        words["".join(chance.choices(string.ascii_lowercase, k=length))] = None
    return list(words)


def zipf(uniform: Array, count: int) -> Array:
    """Ranks below `count`, with frequencies near 1 / (rank + 1)."""
    return np.exp(uniform * math.log(count)).astype(np.int32) - 1


class Corpus:
    def __init__(self, count: int) -> None:
        words, chance = vocabulary(), np.random.default_rng(0)
        self.common = set(words[:COMMON_WORDS])
        # Each word in four forms, padded with zeros: plain, with a capital, with a comma, and as the end of a text.
        forms = np.array([(f"{word} ", f"{word.title()} ", f"{word}, ", f"{word}.\n") for word in words], dtype="S")
        form_choices = np.array([0] * 10 + [1, 2])
        topics = chance.integers(COMMON_WORDS, VOCABULARY // 4, (TOPICS, TOPIC_WORDS))
        self.texts: list[str] = []
        while size := min(BATCH_TEXTS, count - len(self.texts)):
            lengths = chance.lognormal(math.log(MEDIAN_WORDS), 0.6, size).astype(int) + 1
            uniform = chance.random(lengths.sum(), np.float32)
            of_topic = topics[chance.integers(0, TOPICS, size).repeat(lengths), zipf(uniform, TOPIC_WORDS)]
            ranks = np.where(chance.random(len(uniform), np.float32) < 1 / 3, of_topic, zipf(uniform, VOCABULARY))
            form = chance.choice(form_choices, len(ranks))
            form[lengths.cumsum() - 1] = 3
            self.texts += forms[ranks, form].tobytes().translate(None, b"\0").decode().splitlines()

    def queries(self, shape: Shape, count: int) -> list[str]:
        """No two are equal. The words of each come from one text."""
        chance = random.Random(shape.name)
        queries: dict[str, None] = {}
        while len(queries) < count:
            words = [word for word in words_of(chance.choice(self.texts)) if shape.has_common_words or word not in self.common]
            chosen = words[chance.randint(0, len(words)) :][: shape.words]
            if len(set(chosen)) == shape.words:
                queries[" ".join(chosen)] = None
        return list(queries)
