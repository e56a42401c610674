"""Keeps MongoDB's figures and answers for runs without it. A result is filed under the hash of what was executed, so a changed query
finds none. A file is a sequence of BSON documents: the figures, then the answer."""

import dataclasses
import datetime
import hashlib
from pathlib import Path

import bson

from .answers import Document
from .measure import Result


@dataclasses.dataclass(frozen=True)
class SavedResults:
    directory: Path

    def path(self, definition: Document) -> Path:
        return self.directory / f"{hashlib.sha256(bson.encode(definition)).hexdigest()[:16]}.bson"

    def write(self, definition: Document, server_name: str, result: Result) -> None:
        origin = f"{server_name} on {datetime.datetime.now(datetime.UTC):%Y-%m-%d}"
        header = {"origin": origin, "figures": {name: value for name, value in vars(result).items() if name != "answer"}}
        self.directory.mkdir(exist_ok=True)
        partial = self.directory / "partial"
        partial.write_bytes(b"".join(map(bson.encode, [header, *result.answer])))
        partial.replace(self.path(definition))

    def read(self, definition: Document) -> tuple[Result, str] | None:
        """The result, and which server gave it when."""
        if not self.path(definition).exists():
            return None
        header, *answer = bson.decode_all(self.path(definition).read_bytes())
        return Result(**header["figures"], answer=answer), header["origin"]
