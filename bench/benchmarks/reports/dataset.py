"""The data of a workload as raw BSON and as a file of DuckDB.

Invariant: the folder's name has a hash of the workload's source, and it appears only when it is complete.
"""

import hashlib
import inspect
import itertools
import json
import sys
import tempfile
from collections.abc import Iterator
from datetime import datetime
from functools import cached_property
from pathlib import Path

import bson
import duckdb
from bson.raw_bson import RawBSONDocument

from .workload import Workload

DUCKDB_OPTIONS = {"threads": "1", "autoinstall_known_extensions": "false"}


def as_text(value: object) -> str:
    return value.isoformat(" ", "milliseconds") if isinstance(value, datetime) else str(value)


def generate(workload: Workload, count: int, folder: Path) -> None:
    lines = folder / "documents.jsonl"
    with (folder / "documents.bson").open("wb") as binary, lines.open("w") as text:
        for document in workload.documents(count):
            binary.write(bson.encode(document))
            print(json.dumps(document, default=as_text), file=text)
    with duckdb.connect(folder / "tables.duckdb", config=DUCKDB_OPTIONS) as tables:
        tables.execute("CREATE TEMPORARY TABLE source AS FROM read_json(?, sample_size = -1, field_appearance_threshold = 0)", [str(lines)])
        tables.execute(workload.tables)
    lines.unlink()


class Dataset:
    def __init__(self, workload: Workload, scale: float) -> None:
        self.workload, self.count = workload, round(workload.count * scale)
        digest = hashlib.sha256(Path(inspect.getfile(workload.documents)).read_bytes()).hexdigest()[:8]
        self.folder = Path(sys.prefix) / "data" / f"{workload.name}-{self.count}-{digest}"
        if not self.folder.exists():
            with tempfile.TemporaryDirectory(dir=sys.prefix) as scratch:
                generate(workload, self.count, Path(scratch))
                self.folder.parent.mkdir(exist_ok=True)
                if not self.folder.exists():
                    Path(scratch).rename(self.folder)
        self.bytes = (self.folder / "documents.bson").stat().st_size

    def documents(self) -> Iterator[RawBSONDocument]:
        with (self.folder / "documents.bson").open("rb") as file:
            while length := file.read(4):
                yield RawBSONDocument(length + file.read(int.from_bytes(length, "little") - 4))

    def batches(self, size: int) -> Iterator[list[RawBSONDocument]]:
        documents = self.documents()
        while batch := list(itertools.islice(documents, size)):
            yield batch

    @cached_property
    def ids(self) -> list[object]:
        return [bson.decode(document.raw)["_id"] for document in self.documents()]
