"""Builds and controls proxy.c and fsync.c. The delays can change while the servers run."""

import dataclasses
import struct
from collections.abc import Mapping
from pathlib import Path

from bench.common import native
from tests.harness import Processes, listens, until

# As in state.h.
DELAYS, STATE = struct.Struct("2Q"), struct.Struct("3Q")
NS_PER_MS = 1_000_000


@dataclasses.dataclass(frozen=True)
class Delays:
    round_trip_ms: float
    fsync_ms: float

    @property
    def durable_write_ms(self) -> float:
        """The least possible: the client's round trip, and a second server's round trip and fsync."""
        return 2 * self.round_trip_ms + self.fsync_ms

    def __str__(self) -> str:
        return f"round trips of {self.round_trip_ms:g} ms and fsyncs of {self.fsync_ms:g} ms"


class Injector:
    """Delays the servers that have its `environment`, and the connections to the public ports of its proxy."""

    def __init__(self, processes: Processes, delays: Delays) -> None:
        self.processes, self.state = processes, processes.directory / "delays.state"
        self.state.write_bytes(bytes(STATE.size))
        library = native.library(Path(__file__).with_name("fsync.c"), processes.directory)
        self.environment = {"LD_PRELOAD": str(library), "DELAYS_STATE": str(self.state)}
        self.set(delays)

    def set(self, delays: Delays) -> None:
        self.delays = delays
        with self.state.open("r+b") as file:
            file.write(DELAYS.pack(round(delays.round_trip_ms * NS_PER_MS / 2), round(delays.fsync_ms * NS_PER_MS)))

    def fsyncs(self) -> int:
        return int(STATE.unpack(self.state.read_bytes())[2])

    def start_proxy(self, public_ports: Mapping[int, int]) -> None:
        """The keys are the servers' own ports."""
        program = native.program(Path(__file__).with_name("proxy.c"), self.processes.directory)
        routes = [f"{public}:{own}" for own, public in public_ports.items()]
        proxy = self.processes.start("proxy", [program, *routes], {"DELAYS_STATE": str(self.state)})
        until(lambda: proxy.poll() is not None or all(map(listens, public_ports.values())), "the start of the proxy", interval_s=0.01)
        if proxy.poll() is not None:
            raise RuntimeError(f"The proxy has exited: {self.processes.log('proxy')}")
