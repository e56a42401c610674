"""Measures full-text and vector search on one node, beside tantivy, faiss and pgvector, and prints a Markdown table.
Exits with 1 if an answer is wrong."""

import argparse
import sys
from importlib.metadata import version
from pathlib import Path

from bench.common.options import parser_of, positive

from . import cranfield, text, vectors
from .embeddings import BUCKETS, DIMENSIONS, QUERIES
from .measure import HEADER, LIMIT, WrongAnswer

PARTS = ["text", "cranfield", "exact", "vectors"]


def parse_options() -> argparse.Namespace:
    parser = parser_of("search", __doc__)
    add = parser.add_argument
    add("--only", action="append", choices=PARTS, help="a part to run; can be repeated")
    add("--documents", type=positive, default=100_000, metavar="N", help="default: %(default)s")
    add("--shards", type=positive, default=1, metavar="N", help="default: %(default)s")
    add("--cache-mib", type=positive, default=1024, metavar="N", help="of PSDB and of PostgreSQL (default: %(default)s)")
    add("--vectors", type=Path, metavar="FILE", help=f"a .npy matrix with {QUERIES} more rows than documents (default: generated vectors)")
    add("--postgres", type=Path, metavar="FOLDER", help="the bin folder of a PostgreSQL with pgvector 0.8; without it, pgvector is left out")
    add("--cranfield", type=Path, metavar="FOLDER", help="a clone of github.com/oussbenk/cranfield-trec-dataset; without it, that part is left out")
    add("--no-faiss", dest="faiss", action="store_false", help="leave out faiss, whose graph of a million vectors takes minutes")
    add("--no-replace", dest="replace", action="store_false", help="leave out the searches after half of the documents were replaced")
    options = parser.parse_args()
    options.only = options.only or [part for part in PARTS if part != "cranfield" or options.cranfield]
    if options.documents < BUCKETS:
        parser.error(f"--documents must be at least {BUCKETS}")
    if "cranfield" in options.only and not (options.cranfield and all((options.cranfield / name).is_file() for name in cranfield.FILES)):
        parser.error(f"--cranfield must name a folder with {', '.join(cranfield.FILES)}")
    if options.vectors and not options.vectors.is_file():
        parser.error(f"--vectors: there is no file {options.vectors}")
    if options.postgres:
        options.postgres = options.postgres.resolve()
        if not (options.postgres / "initdb").is_file():
            parser.error(f"--postgres: {options.postgres} has no initdb")
    return options


def main() -> None:
    options = parse_options()
    source = options.vectors.name if options.vectors else f"generated, {DIMENSIONS} numbers"
    print(f"{options.documents:,} documents; shards: {options.shards}; cache: {options.cache_mib:,} MiB; vectors: {source}.")
    print(f"tantivy {version('tantivy')}, faiss {version('faiss-cpu')}. A time in ms is the mean CPU time for the best {LIMIT}.\n\n{HEADER}")
    try:
        if "text" in options.only:
            text.run(options)
        if "cranfield" in options.only:
            cranfield.run(options)
        if {"exact", "vectors"} & set(options.only):
            vectors.run(options)
    except WrongAnswer as error:
        sys.exit(f"A wrong answer: {error}")


if __name__ == "__main__":
    main()
