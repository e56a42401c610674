"""Documents with an ascending `_id`, a random `key`, and fields of random letters, which LZ4 and Snappy cannot compress.

The client shares the cores with the servers, so a document is a template that is filled with one call. Invariant: a batch depends only
on its shape and its ids, so all servers get the same values.
"""

import json
import random
import re
import struct
from collections.abc import Iterator

import bson
from bson.int64 import Int64

KEY_BYTES_MIN = 16
BATCH_DOCUMENTS = 1_000
BATCH_BYTES_MAX = 16 << 20
LETTERS = bytes(ord("a") + byte % 26 for byte in range(256))
PLACEHOLDER = re.compile(rb"#{8,}")
PLACEHOLDER_ID = Int64(int.from_bytes(b"#" * 8, "little"))


class Shape:
    """Documents of exactly `size` bytes as BSON."""

    def __init__(self, size: int, fields: int = 10) -> None:
        self.size, self.fields = size, [f"field{number}" for number in range(fields)]
        shortest = {"key": "#" * KEY_BYTES_MIN} | dict.fromkeys(self.fields, "")
        field_bytes, rest = divmod(size - len(bson.encode({"_id": PLACEHOLDER_ID, **shortest})), fields)
        texts = {"key": "#" * (KEY_BYTES_MIN + rest)} | dict.fromkeys(self.fields, "#" * field_bytes)
        self.texts = struct.Struct("".join(f"{len(text)}s" for text in texts.values()))
        self.bson_template = PLACEHOLDER.sub(b"%b", bson.encode({"_id": PLACEHOLDER_ID, **texts}).replace(b"%", b"%%"))
        self.row_template = b"%d\t" + PLACEHOLDER.sub(b"%b", json.dumps(texts).encode()) + b"\n"

    def batches(self, ids: range) -> list[range]:
        length = min(BATCH_DOCUMENTS, BATCH_BYTES_MAX // self.size)
        return [ids[first : first + length] for first in range(0, len(ids), length)]

    def values(self, ids: range) -> Iterator[tuple[int, tuple[bytes, ...]]]:
        letters = random.Random(ids.start).randbytes(len(ids) * self.texts.size).translate(LETTERS)
        return zip(ids, self.texts.iter_unpack(letters), strict=True)

    def as_bson(self, ids: range) -> list[bytes]:
        return [self.bson_template % (number.to_bytes(8, "little"), *texts) for number, texts in self.values(ids)]

    def as_rows(self, ids: range) -> bytes:
        """For PostgreSQL's COPY: the id, and the other fields as JSON."""
        return b"".join(self.row_template % (number, *texts) for number, texts in self.values(ids))
