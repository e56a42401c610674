"""The options that the commands share."""

import argparse
import shutil
import signal
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
RELEASE_PROGRAM = ROOT / "target/release/psdb"
TPCC_HELP = "of github.com/mongodb-labs/py-tpcc (default: TPC-C is left out)"


def program(text: str) -> str:
    if not shutil.which(text):
        raise argparse.ArgumentTypeError(f"cannot run {text}")
    return text


def positive(text: str) -> int:
    if (number := int(text)) <= 0:
        raise argparse.ArgumentTypeError("must be above 0")
    return number


def tpcc_checkout(text: str) -> Path:
    if not Path(text, "pytpcc/drivers/mongodbdriver.py").is_file():
        raise argparse.ArgumentTypeError(f"{text} is no checkout of py-tpcc: it lacks pytpcc/drivers/mongodbdriver.py")
    return Path(text).resolve()


def parser_of(name: str, description: str | None, epilog: str | None = None) -> argparse.ArgumentParser:
    # An exception stops the servers; the signal's default action would leave them running.
    signal.signal(signal.SIGTERM, lambda number, _frame: sys.exit(128 + number))
    parser = argparse.ArgumentParser(prog=f"bench/run {name}", description=description, epilog=epilog)
    parser.add_argument("--program", dest="psdb", metavar="PROGRAM", type=program, default=str(RELEASE_PROGRAM), help="default: that of `cargo build --release`")
    return parser
