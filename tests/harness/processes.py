"""Processes with log files, ports for them, and waiting for what they do."""

import os
import socket
import subprocess
import time
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path
from typing import Self, TypeVar

T = TypeVar("T")
# One argument of a command line.
Word = str | int | float | Path

HOST = "127.0.0.1"
# Far longer than anything takes.
TIMEOUT_S = 180
# Without the machine's credentials, proxies and PSDB_ options.
ENVIRONMENT = {"PATH": os.environ["PATH"], "HOME": "/nonexistent"}
RESERVATIONS: list[socket.socket] = []


def until(condition: Callable[[], T], what: str, interval_s: float = 0.1) -> T:
    """Returns the first true result of the condition. `what` names the event, as in "an election"."""
    deadline = time.monotonic() + TIMEOUT_S
    while not (result := condition()):
        if time.monotonic() > deadline:
            raise TimeoutError(f"{what} has not happened")
        time.sleep(interval_s)
    return result


def free_ports(count: int) -> list[int]:
    """Ports that stay free for a server, also while it is down. A socket stays bound to each and never listens, so Linux gives it to
    nobody who asks for any port. A server can still listen there, because both sockets have SO_REUSEADDR."""
    sockets = [socket.socket() for _ in range(count)]
    for each in sockets:
        each.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        each.bind((HOST, 0))
    RESERVATIONS.extend(sockets)
    return [each.getsockname()[1] for each in sockets]


def listens(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex((HOST, port)) == 0


def stop(process: subprocess.Popen[bytes]) -> int:
    """Sends SIGTERM, and returns the exit code. A process that does not end is killed, and that is an error."""
    process.terminate()
    try:
        return process.wait(TIMEOUT_S)
    finally:
        process.kill()
        process.wait()


class Processes:
    """Starts processes, and kills those that are left when it is closed. The directory has their logs and data, and stays."""

    def __init__(self, directory: Path, environment: Mapping[str, str] = ENVIRONMENT) -> None:
        self.directory, self.environment = directory, environment
        self.all: list[subprocess.Popen[bytes]] = []

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_error: object) -> None:
        self.close()

    def start(self, name: str, words: Iterable[Word], environment: Mapping[str, str] | None = None) -> subprocess.Popen[bytes]:
        """The output is appended to the log of this name. `environment` has further variables."""
        variables = {**self.environment, **(environment or {})}
        with self.log_path(name).open("ab") as log:
            process = subprocess.Popen(list(map(str, words)), stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=variables)
        self.all.append(process)
        return process

    def log_path(self, name: str) -> Path:
        return self.directory / f"{name}.log"

    def log(self, name: str) -> str:
        return self.log_path(name).read_text(errors="replace")

    def close(self) -> None:
        for process in self.all:
            process.kill()
            process.wait()
