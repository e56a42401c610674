"""Three nodes, each with its own network namespace and file system, HAProxy in front of them, and the faults of the first node.

Invariant: this process and all clients are in a further namespace, so no packet and no fault reaches anything else.
"""

import contextlib
import ctypes
import os
import re
import signal
from collections.abc import Iterator
from pathlib import Path

from tests.faults.disks import Disks
from tests.faults.network import CLIENTS, PREFIX, Network
from tests.harness import HOST, Node, Processes, Word, listens, until

MANUAL = Path(__file__).parents[3] / "docs/operate"
NODES = 3
PORT, PEER_PORT, ADMIN_PORT = 27017, 27117, 27217
CLONE_NEWNET = 0x40000000


def from_manual(page: str, pattern: str) -> str:
    """The first match. So the benchmark measures the settings that users copy."""
    return str(re.findall(pattern, (MANUAL / page).read_text(), re.DOTALL)[0])


class Machine(Node):
    def __init__(self, processes: Processes, program: str, network: Network, disks: Disks, number: int, join: Node | None) -> None:
        host = network.address(number)
        ip, *self.prefix = network.command(number, [program])
        super().__init__(processes, ip, f"n{number}", ["--insecure", "--admin", f"{host}:{ADMIN_PORT}"], join)
        self.options += ["--disk-reserve-bytes", 16 << 20, "--cache-bytes", 256 << 20]
        self.address, self.peer_address, self.data = f"{host}:{PORT}", f"{host}:{PEER_PORT}", Path(disks.path(number), "data")

    def prepare(self) -> list[Word]:
        return [*self.prefix, *super().prepare()]


class Machines:
    """Everything is removed when `stack` is closed."""

    def __init__(self, stack: contextlib.ExitStack, directory: Path, program: str) -> None:
        self.network = Network(NODES, f"hung{os.getpid()}")
        stack.callback(self.network.remove)
        self.disks = Disks(directory, NODES)
        stack.callback(self.disks.remove)
        with Path("/run/netns", self.network.namespace(CLIENTS)).open("rb") as namespace:
            if ctypes.CDLL(None, use_errno=True).setns(namespace.fileno(), CLONE_NEWNET) != 0:
                raise OSError(ctypes.get_errno(), "cannot enter the clients' network namespace")
        self.processes = stack.enter_context(Processes(directory))
        self.nodes: list[Machine] = []
        for number in range(1, NODES + 1):
            self.nodes.append(Machine(self.processes, program, self.network, self.disks, number, next(iter(self.nodes), None)).start())
        configuration = directory / "haproxy.cfg"
        configuration.write_text(from_manual("LOAD_BALANCERS.md", "```haproxy\n(.*?)```").replace("10.0.0.", PREFIX))
        self.processes.start("haproxy", ["haproxy", "-db", "-f", configuration])
        until(lambda: listens(PORT), "the start of HAProxy")
        self.direct_uri = f"mongodb://{','.join(node.address for node in self.nodes)}/hung"
        self.balanced_uri = f"mongodb://{HOST}:{PORT}/hung?loadBalanced=true"

    @contextlib.contextmanager
    def fault(self, name: str) -> Iterator[None]:
        try:
            if name == "frozen":
                self.nodes[0].process.send_signal(signal.SIGSTOP)
            elif name == "disk":
                self.disks.stall(1)
            else:
                for other in [*range(2, NODES + 1), *([CLIENTS] if name == "unplugged" else [])]:
                    self.network.block(1, other)
                    self.network.block(other, 1)
            yield
        finally:
            self.disks.heal()
            self.network.heal()
            self.nodes[0].process.send_signal(signal.SIGCONT)
