"""The options of a run: which servers it starts, and how its scale shrinks sizes and waits."""

import argparse
import contextlib
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import TypeVar

from bench.common import deployments

from . import postgres
from .server import CACHE_BYTES, Server
from .wire_server import WireServer

Figure = TypeVar("Figure")
Started = contextlib.AbstractContextManager[Server]


class Run:
    def __init__(self, options: argparse.Namespace) -> None:
        self.options = options

    def scaled(self, size: int, least: int = 1) -> int:
        return max(least, round(size * float(self.options.scale)))

    @contextlib.contextmanager
    def directory(self) -> Iterator[Path]:
        with tempfile.TemporaryDirectory(dir=self.options.directory) as directory:
            yield Path(directory)

    @contextlib.contextmanager
    def wire_server(self, is_psdb: bool, nodes: int) -> Iterator[WireServer]:
        start = deployments.psdb if is_psdb else deployments.mongodb
        with self.directory() as directory, start(self.options, str(directory), nodes, CACHE_BYTES) as servers:
            yield WireServer(servers, directory, self.options.psdb)

    @contextlib.contextmanager
    def postgres(self) -> Iterator[Server]:
        with self.directory() as directory, postgres.running(self.options.postgres, directory) as server:
            yield server

    def wire_servers(self, nodes: int) -> list[contextlib.AbstractContextManager[WireServer]]:
        return [self.wire_server(is_psdb, nodes) for is_psdb in ([True] if self.options.no_peers else [True, False])]

    def servers(self, nodes: int) -> list[Started]:
        """In the order of the table's columns. Each starts with an empty directory when it is entered."""
        has_postgres = nodes == 1 and self.options.postgres and not self.options.no_peers
        return [*self.wire_servers(nodes), *([self.postgres()] if has_postgres else [])]

    @contextlib.contextmanager
    def together(self, nodes: int) -> Iterator[list[Server]]:
        with contextlib.ExitStack() as stack:
            yield [stack.enter_context(started) for started in self.servers(nodes)]

    def on_each(self, nodes: int, measure: Callable[[Server], Figure]) -> list[Figure]:
        """One server runs at a time."""
        figures = []
        for started in self.servers(nodes):
            with started as server:
                figures.append(measure(server))
        return figures
