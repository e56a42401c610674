"""Measures tables of docs/reference/PERFORMANCE.md, and writes each there with the commit and the machine. The README's figures follow.

Needs Linux, root, idle cores, `micromamba`, `cc`, valgrind and Debian's PostgreSQL. It builds PSDB and installs the other peers in `target`.
A table that fails keeps its figures, the others are still measured, and the exit code is 1."""

import argparse
import dataclasses
import functools
import json
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

from bench.scale_bench.options import program
from bench.write_bench import postgres

from . import documents, machine
from .output import MissingFigure, Output
from .tables import BASELINE, RECIPES

ROOT = Path(__file__).resolve().parents[2]
PAGE, README = ROOT / "docs/reference/PERFORMANCE.md", ROOT / "README.md"
SAVED = ROOT / "target/figures"
# What a build of the program reads.
SOURCES = ["Cargo.toml", "Cargo.lock", "src", "crates"]
# From a few percent on, waking a thread is expensive, which slows PSDB down more than its peers.
STOLEN_MAX = 0.05


class NotMeasured(Exception):
    pass


@dataclasses.dataclass(frozen=True)
class Measurement:
    origin: str
    outputs: list[str]


def printed(*words: str) -> str:
    return subprocess.check_output(words, cwd=ROOT, text=True).strip()


def installed(name: str, *packages: str) -> Path:
    """The folder with the programs of packages of conda-forge."""
    prefix = ROOT / "target" / name
    if not (prefix / "bin").is_dir():
        printed("micromamba", "create", "--yes", "--quiet", "--prefix", str(prefix), "--channel", "conda-forge", *packages)
    return prefix / "bin"


def built() -> Path:
    printed("cargo", "build", "--release", "--locked", "--package", "psdb")
    return ROOT / "target/release/psdb"


class Programs:
    """The paths in the commands of the tables. Each is built or installed when the first command needs it."""

    def __init__(self, options: argparse.Namespace) -> None:
        finders: dict[str, Callable[[], object]] = {
            "psdb": lambda: options.program or built(),
            "baseline": lambda: options.baseline,
            "mongod": lambda: options.mongod or installed("mongodb-7.0.34", "mongodb=7.0.34") / "mongod",
            "pgvector": lambda: installed("pgvector", "postgresql", "pgvector=0.8"),
            "tools": lambda: printed("tests/drivers/database-tools"),
            "python": lambda: sys.executable,
        }
        self.finders = {f"{{{name}}}": functools.cache(find) for name, find in finders.items()}

    def words(self, command: str) -> list[str]:
        if not self.finders["{baseline}"]():
            command = command.replace(BASELINE, "")
        return [str(self.finders[word]()) if word in self.finders else word for word in command.split()]


def measure(name: str, programs: Programs) -> Measurement:
    if printed("git", "status", "--porcelain", "--", *SOURCES):
        raise NotMeasured("the source has changes that no commit names")
    commit = printed("git", "log", "-1", "--format=%h", "--abbrev=8", "--", *SOURCES)
    commands = list(map(programs.words, RECIPES[name].commands))
    if not machine.becomes_idle():
        raise NotMeasured("other programs keep the cores busy")
    before = machine.Ticks.now()
    with (SAVED / f"{name}.log").open("w") as log:
        outputs = []
        for words in commands:
            ended = subprocess.run(words, cwd=ROOT, text=True, stdout=subprocess.PIPE, stderr=log, check=False)
            print(ended.stdout, file=log, flush=True)
            if ended.returncode:
                raise NotMeasured(f"`{' '.join(words)}` has failed; see {log.name}")
            outputs.append(ended.stdout)
    if (stolen := before.stolen_since()) > STOLEN_MAX:
        raise NotMeasured(f"the host has withheld {stolen:.0%} of the cores' time; see {log.name}")
    return Measurement(f"commit `{commit}`, {machine.description()}.", outputs)


def write(name: str, measurement: Measurement) -> None:
    table = RECIPES[name].table(*map(Output, measurement.outputs))
    page, readme = documents.with_table(PAGE.read_text(), name, measurement.origin, table), documents.with_headlines(README.read_text(), table)
    if table.plot:
        PAGE.with_name(f"{name}.svg").write_text((ROOT / table.plot).read_text())
    PAGE.write_text(page)
    README.write_text(readme)
    print(f"\n{table.markdown()}")


def parse_options() -> argparse.Namespace:
    def path(text: str) -> Path:
        return Path(program(text)).resolve()

    parser = argparse.ArgumentParser(prog="bench/run", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("names", nargs="*", metavar="NAME", help=f"default: all, which are {', '.join(RECIPES)}")
    parser.add_argument("--program", type=path, help="a release build of this checkout (default: build one)")
    parser.add_argument("--mongod", type=path, help="the server of MongoDB 7.0.34 (default: install it)")
    parser.add_argument("--baseline", type=path, help="an older program of PSDB, for the tables that compare with one (default: leave its rows out)")
    parser.add_argument("--saved", action="store_true", help="measure nothing, and write the tables from the last outputs, in target/figures")
    options = parser.parse_args()
    options.names = options.names or list(RECIPES)
    if unknown := [name for name in options.names if name not in RECIPES]:
        parser.error(f"there is no table {unknown[0]}; the tables are {', '.join(RECIPES)}")
    if not options.saved and {"operations", "load"} & set(options.names) and not postgres.installed():
        parser.error("the tables operations and load need PostgreSQL: install the package postgresql")
    return options


def main() -> int:
    options, status = parse_options(), 0
    programs = Programs(options)
    SAVED.mkdir(parents=True, exist_ok=True)
    for name in options.names:
        saved, began = SAVED / f"{name}.json", time.monotonic()
        try:
            if not options.saved:
                saved.write_text(json.dumps(dataclasses.asdict(measure(name, programs))))
            write(name, Measurement(**json.loads(saved.read_text())))
            print(f"{name} took {time.monotonic() - began:.0f} s", flush=True)
        except (NotMeasured, MissingFigure, documents.MissingPlace, OSError, subprocess.CalledProcessError) as error:
            print(f"{name} was not written: {error}", file=sys.stderr, flush=True)
            status = 1
    return status


if __name__ == "__main__":
    sys.exit(main())
