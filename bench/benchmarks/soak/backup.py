"""`psdb backup create --follow` beside the load. At the end its files are verified, restored, and compared with the live collections."""

import contextlib
import hashlib
import json
import subprocess
import time
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path

from pymongo.database import Database

from tests.harness import stop

from .changes import Document

RESTORED = "restored"
CATCH_UP_TIMEOUT_S = 120


def digest(database: Database[Document], collection: str) -> bytes:
    checksum = hashlib.sha256()
    for batch in database[collection].find_raw_batches(sort=[("_id", 1)]):
        assert isinstance(batch, bytes)
        checksum.update(batch)
    return checksum.digest()


class Backup:
    def __init__(self, program: str, uri: str, directory: Path) -> None:
        self.program, self.uri, self.location, self.log = program, uri, directory / "backup", directory / "backup.log"
        with self.log.open("wb") as output:
            words = [program, "backup", "create", str(self.location), "--follow", "--uri", uri]
            self.process = subprocess.Popen(words, stdin=subprocess.DEVNULL, stdout=output, stderr=output)

    def expect_running(self) -> None:
        if self.process.poll() is not None:
            raise RuntimeError(f"The backup has ended with code {self.process.returncode}: {self.log.read_text()[-2_000:]}")

    def command(self, name: str, *more: str) -> Document:
        ended = subprocess.run([self.program, "backup", name, str(self.location), "--json", *more], capture_output=True, text=True, check=False)
        if ended.returncode != 0:
            raise RuntimeError(f"`psdb backup {name}` has ended with code {ended.returncode}: {ended.stdout} {ended.stderr}")
        report: Document = json.loads(ended.stdout)
        return report

    def finish(self) -> Document:
        """Stops it when it has everything up to now. Returns its list of periods and gaps."""
        now, deadline = datetime.now(UTC), time.monotonic() + CATCH_UP_TIMEOUT_S
        while not any(datetime.fromisoformat(period["until"]) >= now for period in self.command("list")["periods"]):
            self.expect_running()
            if time.monotonic() > deadline:
                raise RuntimeError(f"The backup has not caught up within {CATCH_UP_TIMEOUT_S} s.")
            time.sleep(1)
        stop(self.process)
        if self.process.returncode != 0:
            self.expect_running()
        return self.command("list")

    def differing(self, database: Database[Document], collections: list[str]) -> list[str]:
        """Restores the database beside itself."""
        self.command("restore", "--uri", self.uri, "--namespace", f"{database.name}.*", "--as", RESTORED)
        return [name for name in collections if digest(database, name) != digest(database.client[RESTORED], name)]


@contextlib.contextmanager
def following(program: str, uri: str, directory: Path) -> Iterator[Backup]:
    backup = Backup(program, uri, directory)
    try:
        yield backup
    finally:
        stop(backup.process)
