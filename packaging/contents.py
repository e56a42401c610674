"""What all packages are made of, and how it becomes an archive.

Invariant: an archive depends only on its files and on the time of the release, not on the builder's clock, user or umask.
"""

import contextlib
import gzip
import io
import os
import subprocess
import tarfile
from dataclasses import dataclass
from pathlib import Path, PurePosixPath
from typing import BinaryIO, cast

PACKAGING = Path(__file__).resolve().parent
REPOSITORY = PACKAGING.parent
DESCRIPTION = "sharded, replicated document database that speaks the MongoDB wire protocol"
# Where each shell looks for completions, under `share`.
COMPLETIONS = {
    "bash": "bash-completion/completions/psdb",
    "zsh": "zsh/vendor-completions/_psdb",
    "fish": "fish/vendor_completions.d/psdb.fish",
}


class BuildError(Exception):
    """Why the packages cannot be built, as a sentence."""


@dataclass(frozen=True)
class File:
    """A file with these bytes or those of another file. Without a source, it is a folder or a symbolic link."""

    source: bytes | Path | None
    mode: int = 0o644
    owner: int = 0
    link: str = ""

    @staticmethod
    def link_to(target: str) -> "File":
        return File(None, 0o777, link=target)

    def read(self) -> bytes:
        return self.source.read_bytes() if isinstance(self.source, Path) else self.source or b""


# Files by their relative paths.
Tree = dict[str, File]
# The other names of the program, under a prefix. They are not on the path, where MongoDB's programs may be.
OTHER_NAMES = {f"lib/psdb/bin/{name}": File.link_to("../../../bin/psdb") for name in ("mongod", "mongosh")}


@dataclass(frozen=True)
class Release:
    """The program, and what goes with it."""

    program: Path
    version: str
    # As Debian names it.
    architecture: str
    # In seconds since 1970.
    time: int
    manual: bytes
    completions: Tree
    licences: Tree
    documents: Tree

    @staticmethod
    def describe(program: Path, version: str, architecture: str, notices: str) -> "Release":
        documents = [REPOSITORY / "README.md", REPOSITORY / "CHANGELOG.md", *(REPOSITORY / "docs").rglob("*.md")]
        documents.append(REPOSITORY / "packaging/prometheus/alerts.yml")
        return Release(
            program=program,
            version=version,
            architecture=architecture,
            time=int(os.environ.get("SOURCE_DATE_EPOCH") or output("git", "log", "-1", "--format=%ct")),
            manual=output(program, "man").encode(),
            completions={path: File(output(program, "completions", shell).encode()) for shell, path in COMPLETIONS.items()},
            licences={"LICENSE": File(REPOSITORY / "LICENSE"), "THIRD-PARTY.md": File(notices.encode())},
            documents={str(path.relative_to(REPOSITORY)): File(path) for path in documents},
        )


def output(*words: str | Path, folder: Path = REPOSITORY) -> str:
    """Runs a command, and returns what it prints."""
    # The builder's own settings must not reach the manual page, nor the list of libraries.
    environment = {name: value for name, value in os.environ.items() if not name.startswith(("PSDB_", "LD_"))}
    done = subprocess.run(words, cwd=folder, env=environment, capture_output=True, encoding="utf-8", check=False)
    if done.returncode != 0:
        raise BuildError(f"'{' '.join(map(str, words))}' failed: {done.stderr.strip()}")
    return done.stdout


def write_tar(path: Path, tree: Tree, time: int, *, with_folders: bool = True) -> None:
    """Writes an archive, which is compressed if its name ends with `gz`."""
    parents = {str(parent) for name in tree for parent in PurePosixPath(name).parents[:-1] if with_folders}
    entries = dict.fromkeys(parents, File(None, 0o755)) | tree
    with contextlib.ExitStack() as stack:
        stream: BinaryIO = stack.enter_context(path.open("wb"))
        if path.name.endswith("gz"):
            stream = cast(BinaryIO, stack.enter_context(gzip.GzipFile("", "wb", 6, stream, mtime=0)))
        archive = stack.enter_context(tarfile.open(fileobj=stream, mode="w"))
        for name, file in sorted(entries.items()):
            contents, entry = file.read(), tarfile.TarInfo(name)
            entry.type = tarfile.DIRTYPE if file.source is None else tarfile.REGTYPE
            if file.link:
                entry.type, entry.linkname = tarfile.SYMTYPE, file.link
            entry.size, entry.mode, entry.mtime = len(contents), file.mode, time
            entry.uid = entry.gid = file.owner
            archive.addfile(entry, io.BytesIO(contents))
