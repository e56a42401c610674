"""Runs a benchmark, or measures tables of the manual.

  bench/run                  measures all tables, and writes them into the manual
  bench/run TABLE...         the same for these tables
  bench/run NAME OPTION...   with options of the benchmark, it only prints the figures
  bench/run NAME --help      lists those options

The tables need Linux, root, `micromamba`, `cc`, valgrind and Debian's PostgreSQL, and those of hung nodes also HAProxy,
iptables, Node.js, Go and Maven. PSDB is built for them, and the other peers are installed in `target`.
A table that fails keeps its figures, the others are still measured, and the exit code is 1."""

import argparse
import dataclasses
import json
import os
import shlex
import signal
import subprocess
import sys
import textwrap
import time
from pathlib import Path

from bench.benchmarks.writes import postgres
from bench.common.options import TPCC_HELP, program, tpcc_checkout

from .commands import BENCHMARKS, ENVIRONMENT, PATH_OPTION, Programs, command_line
from .documents import MissingPlace
from .measurement import SAVED, Measurement, NotMeasured, measure, write
from .output import MissingFigure
from .tables import RECIPES


def new_parser() -> argparse.ArgumentParser:
    def path(text: str) -> Path:
        return Path(program(text)).resolve()

    tables = ", ".join(f"{name} ({recipe.minutes})" for name, recipe in RECIPES.items())
    lists = (f"Benchmarks: {', '.join(BENCHMARKS)}.", f"Tables, with their estimated minutes on two cores: {tables}.")
    parser = argparse.ArgumentParser("bench/run", description=__doc__, add_help=False, allow_abbrev=False)
    parser.formatter_class = argparse.RawDescriptionHelpFormatter
    parser.epilog = "\n\n".join(textwrap.fill(text, 120, break_on_hyphens=False) for text in lists)
    parser.add_argument("names", nargs="*", metavar="NAME", help="a benchmark or a table")
    parser.add_argument("-h", "--help", action="store_true", help="show this text, or the options of NAME")
    parser.add_argument("--program", type=path, help="a release build of this checkout (default for a table: build one)")
    parser.add_argument("--mongod", type=path, help="the server of MongoDB 7.0.34 (default for a table: install it)")
    parser.add_argument("--baseline", type=path, help="an older program of PSDB, for the tables that compare with one (default: leave its rows out)")
    parser.add_argument("--tpcc", metavar="CHECKOUT", type=tpcc_checkout, help=TPCC_HELP)
    parser.add_argument("--busy", action="store_true", help="write a table although other programs use the cores; the table says so")
    modes = parser.add_mutually_exclusive_group()
    modes.add_argument("--print", action="store_true", help="only print the figures, also without options of the benchmark")
    modes.add_argument("--write", action="store_true", help="write a table despite options of the benchmark; the table names them")
    modes.add_argument("--saved", action="store_true", help="measure nothing, and write the tables from the last outputs, in target/figures")
    return parser


def print_figures(commands: list[list[str]]) -> int:
    """The last benchmark replaces this process, so that it gets the signals."""
    *earlier, last = (command_line(*words) for words in commands)
    for words in earlier:
        if status := subprocess.call(words, env=ENVIRONMENT):
            return status
    os.execve(last[0], last, ENVIRONMENT)


def write_tables(names: list[str], options: argparse.Namespace, further_options: list[str]) -> int:
    signal.signal(signal.SIGTERM, lambda number, _frame: sys.exit(128 + number))
    programs, status = Programs(options), 0
    SAVED.mkdir(parents=True, exist_ok=True)
    for name in names:
        saved, began = SAVED / f"{name}.json", time.monotonic()
        try:
            if not options.saved:
                saved.write_text(json.dumps(dataclasses.asdict(measure(name, programs, further_options, options.busy))))
            write(name, Measurement(**json.loads(saved.read_text())))
            print(f"{name} took {time.monotonic() - began:.0f} s", flush=True)
        except (NotMeasured, MissingFigure, MissingPlace, OSError, subprocess.CalledProcessError) as error:
            print(f"{name} was not written: {error}", file=sys.stderr, flush=True)
            status = 1
    return status


def main() -> int:
    parser, words = new_parser(), [word for word in sys.argv[1:] if word != "--print"]
    first = words[0] if words else None
    if first in BENCHMARKS and first not in RECIPES:
        return print_figures([words])
    options, further = parser.parse_known_args()
    if options.help and not options.names:
        parser.print_help()
        return 0
    if unknown := [name for name in options.names if name not in RECIPES]:
        parser.error(f"there is no table {unknown[0]}; `bench/run --help` lists the tables and the benchmarks")
    if (further or options.print or options.help) and options.names != [first]:
        parser.error(f"give exactly one name, before {further[0] if further else 'the options'}")
    if not (options.print or options.help or (further and not options.write)):
        names = options.names or list(RECIPES)
        if not options.saved and {"operations", "load"} & set(names) and not postgres.installed():
            parser.error("the tables operations and load need PostgreSQL: install the package postgresql")
        return write_tables(names, options, further)
    if options.saved or options.busy:
        parser.error("--saved and --busy are for writing tables, but this command only prints")
    if first in BENCHMARKS:
        return print_figures([words])
    commands = RECIPES[options.names[0]].commands
    if options.help:
        shown = dict.fromkeys(PATH_OPTION.sub("", command) for command in commands)
        print("This table runs:", *shown, sep="\n  bench/run ", end="\n\n", flush=True)
        return print_figures([[*shlex.split(command), "--help"] for command in shown])
    programs = Programs(options)
    return print_figures([[*programs.words(command), *further] for command in commands])


if __name__ == "__main__":
    sys.exit(main())
