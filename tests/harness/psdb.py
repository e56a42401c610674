"""Nodes and clusters of PSDB. Options are those of `psdb start`."""

from collections.abc import Iterable, Iterator, Mapping, Sequence

from tests.faults.cluster import REPLICAS_MAX, await_complete

from .processes import HOST, Processes, Word, free_ports
from .server import Server


class Node(Server):
    """Founds a cluster, or joins that of another node."""

    def __init__(self, processes: Processes, program: str, name: str, options: Iterable[Word] = (), join: "Node | None" = None) -> None:
        super().__init__(processes, program, name, options)
        self.join, self.port_file = join, processes.directory / f"{name}.port"
        self.peer_address: str = f"{HOST}:{free_ports(1)[0]}"

    def prepare(self) -> list[Word]:
        self.port_file.unlink(missing_ok=True)
        words: list[Word] = ["start", "--data", self.data, "--listen", self.address, "--port-file", self.port_file]
        # Such a node is no member of its cluster.
        if "--read-only" in self.options:
            return words
        words += ["--name", self.name, "--peer-listen", self.peer_address]
        return [*words, "--join", self.join.peer_address] if self.join else words

    def is_serving(self) -> bool:
        return self.port_file.exists() and self.port_file.read_text().endswith("\n")


class Cluster:
    """Running nodes, which are numbered from 0: `cluster[0]` has founded it. `environments` has further variables for each node."""

    def __init__(
        self,
        processes: Processes,
        program: str,
        name: str = "n",
        count: int = 1,
        options: Sequence[Word] = (),
        environments: Sequence[Mapping[str, str]] | None = None,
    ) -> None:
        self.processes, self.program, self.name = processes, program, name
        self._nodes: list[Node] = []
        for number in range(count):
            self.add(options, environments[number] if environments else None)

    def __getitem__(self, number: int) -> Node:
        return self._nodes[number]

    def __iter__(self) -> Iterator[Node]:
        return iter(self._nodes)

    def __len__(self) -> int:
        return len(self._nodes)

    def add(self, options: Iterable[Word] = (), environment: Mapping[str, str] | None = None) -> Node:
        """Starts one more node, which joins through the first."""
        node = Node(self.processes, self.program, f"{self.name}{len(self)}", options, join=self[0] if self._nodes else None)
        node.environment.update(environment or {})
        self._nodes.append(node)
        return node.start()

    @property
    def address(self) -> str:
        """The addresses of all nodes, as in a connection string."""
        return ",".join(node.address for node in self)

    @property
    def uri(self) -> str:
        return f"mongodb://{self.address}/"

    def await_replicas(self) -> None:
        """Waits until each shard has all its voters, with the default replication factor. Asks the first node, without signing in."""
        replicas = min(len(self), REPLICAS_MAX)
        if replicas % 2 == 0:
            raise ValueError("Of two nodes, only one votes. Wait with a write concern instead.")
        with self[0].connect() as client:
            await_complete(client, replicas)
