"""The benchmarks that exist, their command lines, and the programs that they need. Whatever is installed goes into `target`."""

import argparse
import functools
import os
import pkgutil
import re
import shlex
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

from bench.common.options import RELEASE_PROGRAM, ROOT

FOLDER = ROOT / "bench/benchmarks"
BENCHMARKS = {module.name.replace("_", "-"): module.name for module in pkgutil.iter_modules([str(FOLDER)])}
# The modules of the fault campaign import each other without a package.
ENVIRONMENT = {**os.environ, "PYTHONPATH": f"{ROOT}:{ROOT / 'tests/faults'}"}
# As in `--mongod {mongod}`.
PATH_OPTION = re.compile(r" (--\S+) \{(\w+)\}")


def printed(*words: str | Path) -> str:
    return subprocess.check_output(words, cwd=ROOT, text=True).strip()


def interpreter(module: str) -> str:
    """A Python that has the benchmark's requirements."""
    wanted, environment = FOLDER / module / "requirements.txt", ROOT / f"target/bench-{module}"
    if not wanted.exists():
        return sys.executable
    present = environment / wanted.name
    if not present.exists() or present.read_text() != wanted.read_text():
        printed(sys.executable, "-m", "venv", "--clear", environment)
        printed(environment / "bin/pip", "install", "--quiet", "--disable-pip-version-check", "-r", wanted)
        present.write_text(wanted.read_text())
    return str(environment / "bin/python")


def command_line(name: str, *options: str) -> list[str]:
    """Starts a benchmark, in a process with `ENVIRONMENT`."""
    return [interpreter(BENCHMARKS[name]), "-P", "-m", f"bench.benchmarks.{BENCHMARKS[name]}", *options]


def installed(name: str, *packages: str) -> Path:
    """The folder with the programs of packages of conda-forge."""
    prefix = ROOT / "target" / name
    if not (prefix / "bin").is_dir():
        printed("micromamba", "create", "--yes", "--quiet", "--prefix", prefix, "--channel", "conda-forge", *packages)
    return prefix / "bin"


def built() -> Path:
    printed("cargo", "build", "--release", "--locked", "--package", "psdb")
    return RELEASE_PROGRAM


class Programs:
    """The paths in the commands of the tables. Each is built or installed when the first command needs it."""

    def __init__(self, options: argparse.Namespace) -> None:
        finders: dict[str, Callable[[], object]] = {
            "psdb": lambda: options.program or built(),
            "baseline": lambda: options.baseline,
            "tpcc": lambda: options.tpcc,
            "mongod": lambda: options.mongod or installed("mongodb-7.0.34", "mongodb=7.0.34") / "mongod",
            "pgvector": lambda: installed("pgvector", "postgresql", "pgvector=0.8"),
            "tools": lambda: printed("tests/drivers/database-tools"),
        }
        self.finders = {name: functools.cache(find) for name, find in finders.items()}

    def words(self, command: str) -> list[str]:
        """An option without a path is left out."""

        def option(match: re.Match[str]) -> str:
            path = self.finders[match[2]]()
            return f" {match[1]} {shlex.quote(str(path))}" if path else ""

        return shlex.split(PATH_OPTION.sub(option, command))
