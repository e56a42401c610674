"""The options that the commands share."""

import argparse
import shutil
import signal
import sys

from bench.stream_bench.__main__ import RELEASE_PROGRAM


def program(text: str) -> str:
    if not shutil.which(text):
        raise argparse.ArgumentTypeError(f"cannot run {text}")
    return text


def positive(text: str) -> int:
    if (number := int(text)) <= 0:
        raise argparse.ArgumentTypeError("must be above 0")
    return number


def parser_of(command: str, description: str | None) -> argparse.ArgumentParser:
    # An exception stops the servers; the signal's default action would leave them running.
    signal.signal(signal.SIGTERM, lambda number, _frame: sys.exit(128 + number))
    parser = argparse.ArgumentParser(prog=command, description=description)
    parser.add_argument("--program", dest="psdb", type=program, default=str(RELEASE_PROGRAM), help="default: target/release/psdb")
    return parser
