"""Compiles the benchmarks' helpers that are written in C. Needs `cc`."""

import subprocess
from pathlib import Path


def program(source: Path, directory: Path, *options: str, suffix: str = "") -> Path:
    output = directory / f"{source.stem}{suffix}"
    subprocess.run(["cc", "-O2", "-Wall", "-Wextra", "-o", output, source, *options], check=True)
    return output


def library(source: Path, directory: Path) -> Path:
    """For LD_PRELOAD."""
    return program(source, directory, "-shared", "-fPIC", "-ldl", suffix=".so")
