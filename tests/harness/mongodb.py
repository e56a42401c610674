"""MongoDB, as the peer of a benchmark or the source of a test. Options are those of `mongod` or `mongos`."""

from collections.abc import Sequence

from .processes import HOST, TIMEOUT_S, Processes, Word, listens, until
from .server import Server


class Mongod(Server):
    def prepare(self) -> list[Word]:
        self.data.mkdir(exist_ok=True)
        return ["--dbpath", self.data, "--bind_ip", HOST, "--port", self.port, "--nounixsocket"]

    def is_serving(self) -> bool:
        return listens(self.port)


class Mongos(Server):
    def prepare(self) -> list[Word]:
        return ["--bind_ip", HOST, "--port", self.port, "--nounixsocket"]

    def is_serving(self) -> bool:
        return listens(self.port)


def replica_set(processes: Processes, program: str, name: str, count: int = 1, options: Sequence[Word] = ()) -> list[Mongod]:
    """Returns the members when all of them replicate. Only the first one can be the primary."""
    servers = [Mongod(processes, program, f"{name}{number}", ["--replSet", name, *options]).start() for number in range(count)]
    members = [{"_id": number, "host": server.address, "priority": int(number == 0)} for number, server in enumerate(servers)]
    with servers[0].connect() as client:
        client.admin.command("replSetInitiate", {"_id": name, "members": members, "settings": {"electionTimeoutMillis": 3000}})
        until(lambda: client.admin.command("hello")["isWritablePrimary"], "an election")
        client.admin.command("appendOplogNote", data={"for": "all members"}, writeConcern={"w": count, "wtimeout": TIMEOUT_S * 1000})
    return servers
