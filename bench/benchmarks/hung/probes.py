"""Programs with the drivers of several languages, which time their operations.

A probe takes a connection string, a pause in milliseconds, and the names of its clients, which share one pool. The start of a name says
what that client repeats on its own document: a read, a retryable write, or a transaction. After each operation, the client prints its
name, the milliseconds, and the error if there was one. Only the driver retries.
With the variable WORKAROUND, the probes of Node.js and Java have the code that the manual gives for their drivers.
"""

import subprocess
import sys
from pathlib import Path
from typing import NamedTuple

from tests.harness import Client, Processes, Word
from tests.replica_set.workers import COPY, DRIVERS

HERE = Path(__file__).parent
KINDS = 2 * ["read"] + 9 * ["write"] + 2 * ["transaction"]
PAUSE_MS = 500
SHELL = "psdb"


class Operation(NamedTuple):
    client: str
    seconds: float
    error: str


def build(work: Path, program: str) -> dict[str, list[Word]]:
    """The command of each driver's probe."""
    if not (DRIVERS / "node/node_modules").is_dir():
        subprocess.run(["npm", "ci", "--silent", "--no-audit", "--no-fund", "--ignore-scripts"], cwd=DRIVERS / "node", check=True)
    subprocess.run(["go", "build", "-mod=readonly", "-o", work / "probe", "./probe"], cwd=DRIVERS / "tools", check=True)
    subprocess.run(["mvn", "--batch-mode", "--quiet", COPY, f"-DoutputDirectory={work}"], cwd=HERE, check=True)
    subprocess.run(["javac", "-Xlint:all", "-Werror", "-cp", f"{work}/*", "-d", work, *HERE.glob("*.java")], check=True)
    return {
        "Python": [sys.executable, HERE / "probe.py"],
        "Node.js": ["node", DRIVERS / "node/probe.js"],
        "Java": ["java", "-XX:TieredStopAtLevel=1", "-cp", f"{work}:{work}/*", "Probe"],
        "Go": [work / "probe"],
        SHELL: [program, "shell"],
    }


class Probe:
    """One driver with one connection string. It runs until its `processes` are closed."""

    def __init__(self, processes: Processes, client: Client, driver: str, way: str, command: list[Word], uri: str) -> None:
        self.processes, self.name = processes, f"{driver}, {way}"
        self.clients = [f"{kind}-{number}-{driver}-{way}" for number, kind in enumerate(KINDS)]
        client.hung.counters.insert_many({"_id": name, "n": 0} for name in self.clients)
        arguments: list[list[Word]] = [[PAUSE_MS, *self.clients]]
        if driver == SHELL:
            arguments = [["--eval", f"const name = '{name}', pauseMs = {PAUSE_MS};", HERE / "shell.js"] for name in self.clients]
        self.running = [processes.start(self.name, [*command, uri, *words]) for words in arguments]

    def operations(self) -> list[Operation]:
        lines = (line.split(" ", 2) for line in self.processes.log(self.name).split("\n")[:-1])
        return [Operation(words[0], int(words[1]) / 1000, words[2]) for words in lines if words[0] in self.clients]

    def has_progressed(self, since: int) -> bool:
        """Whether each client has ended an operation after the first `since` operations."""
        if ended := [process.args for process in self.running if process.poll() is not None]:
            sys.exit(f"{ended[0]!r} has ended:\n{self.processes.log(self.name)[-2000:]}")
        return {operation.client for operation in self.operations()[since:]} == set(self.clients)

    def check_counters(self, client: Client) -> None:
        """Fails if a write was lost or applied twice. A failed write and the running one may have been applied."""
        before = self.operations()
        counters = {document["_id"]: document["n"] for document in client.hung.counters.find()}
        after = self.operations()
        for name in (name for name in self.clients if not name.startswith("read")):
            least, most = sum(each.client == name and not each.error for each in before), sum(each.client == name for each in after) + 1
            if not least <= counters[name] <= most:
                sys.exit(f"{name} has counted to {counters[name]}, instead of {least} to {most}")
