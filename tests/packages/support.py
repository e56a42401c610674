"""What all tests of the packages use: the built files, commands, and waiting."""

import os
import subprocess
import time
from collections.abc import Callable
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parents[2]
WORK = Path(os.environ["PSDB_WORK"])
# From the first command to the first write.
FIRST_WRITE_S = 60
PATIENCE_S = 90
# It needs quotes in every format that it passes.
PASSWORD = "p@ss: \"w\" $ö/#%"


def built(pattern: str) -> Path:
    (path,) = (WORK / "packages").glob(pattern)
    return path


def attempt(*words: str | Path, **options) -> subprocess.CompletedProcess[str]:
    return subprocess.run(words, capture_output=True, text=True, timeout=PATIENCE_S, check=False, **options)


def run(*words: str | Path, **options) -> str:
    """Runs a command that must succeed, and returns its output."""
    done = attempt(*words, **options)
    assert done.returncode == 0, f"{words}: {done.stdout}{done.stderr}"
    return done.stdout


def wait_until(what: str, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + PATIENCE_S
    while not condition():
        assert time.monotonic() < deadline, f"timed out waiting until {what}"
        time.sleep(0.2)
