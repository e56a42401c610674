"""What PSDB and MongoDB have in common. A server keeps its address and its data directory over restarts."""

import abc
import subprocess
from collections.abc import Iterable
from typing import Any, Self

from pymongo import MongoClient

from .processes import HOST, TIMEOUT_S, Processes, Word, free_ports, stop, until

Client = MongoClient[dict[str, Any]]


class Server(abc.ABC):
    """It does not run before `start`. Changes of `program`, `options` and `environment` apply from the next start."""

    def __init__(self, processes: Processes, program: str, name: str, options: Iterable[Word] = ()) -> None:
        self.processes, self.program, self.name, self.options = processes, program, name, list(options)
        self.environment: dict[str, str] = {}
        self.data, self.log = processes.directory / name, processes.log_path(name)
        (self.port,) = free_ports(1)
        self.address = f"{HOST}:{self.port}"
        self._process: subprocess.Popen[bytes] | None = None

    @abc.abstractmethod
    def prepare(self) -> list[Word]:
        """Prepares the files for a start, and returns the arguments that precede the options."""

    @abc.abstractmethod
    def is_serving(self) -> bool: ...

    @property
    def process(self) -> subprocess.Popen[bytes]:
        """That of the last start."""
        if self._process is None:
            raise RuntimeError(f"{self.name} was never started")
        return self._process

    def is_running(self) -> bool:
        return self._process is not None and self._process.poll() is None

    def spawn(self) -> None:
        """Starts the process without waiting, for a server that needs others or is expected to fail."""
        self._process = self.processes.start(self.name, [self.program, *self.prepare(), *self.options], self.environment)

    def start(self) -> Self:
        """Returns when it accepts clients. Fails with the end of its log if it exits instead."""
        self.spawn()
        until(lambda: not self.is_running() or self.is_serving(), f"the start of {self.name}", interval_s=0.01)
        if not self.is_running():
            raise RuntimeError(f"{self.name} has exited with code {self.process.returncode}:\n{self.processes.log(self.name)[-2000:]}")
        return self

    def stop(self) -> None:
        """Fails unless the server shuts down cleanly."""
        if (code := stop(self.process)) != 0:
            raise RuntimeError(f"{self.name} has stopped with code {code}")

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def connect(self, **options: Any) -> Client:
        """A client that uses only this server. The options are those of `MongoClient`."""
        options.setdefault("serverSelectionTimeoutMS", TIMEOUT_S * 1000)
        return MongoClient(self.address, directConnection=True, **options)
