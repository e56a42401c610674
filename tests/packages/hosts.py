"""A network of hosts, each in a network namespace, with a name server. The tests' own namespace has the bridge.

A name exists only while its host does, as in Kubernetes and Docker.
"""

import socket
import struct
import threading
from pathlib import Path

from support import WORK, run

PREFIX = "10.213.9."
NAME_SERVER = PREFIX + "254"
RESOLVER_FILE = WORK / "resolv.conf"
HEADER_BYTES = 12
ADDRESS_RECORD = 1
ANSWER, NO_SUCH_NAME = 0x8580, 0x8583


class Network:
    def __init__(self) -> None:
        self.addresses: dict[str, str] = {}
        run("mount", "-t", "tmpfs", "tmpfs", "/run")
        run("ip", "link", "set", "lo", "up")
        # Without an address of its own, a bridge takes that of a port, and changes it with the ports.
        run("ip", "link", "add", "hub", "address", "02:00:00:00:00:fe", "up", "type", "bridge")
        run("ip", "address", "add", f"{NAME_SERVER}/24", "dev", "hub")
        RESOLVER_FILE.write_text(f"nameserver {NAME_SERVER}\n")
        RESOLVER_FILE.chmod(0o644)
        resolver = Path("/etc/resolv.conf").resolve()
        if not resolver.exists():
            # It was a link into /run.
            resolver.parent.mkdir(parents=True, exist_ok=True)
            resolver.touch()
        run("mount", "--bind", RESOLVER_FILE, resolver)
        self.socket = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self.socket.bind((NAME_SERVER, 53))
        threading.Thread(target=self.serve_names, daemon=True).start()

    def add(self, name: str, number: int) -> str:
        """Makes a host whose address ends with the number. Returns the path of its namespace."""
        space, address = f"host{number}", f"{PREFIX}{number}"
        run("ip", "netns", "add", space)
        # The hardware address follows the number, so no host has an outdated one in its cache.
        peer = ["peer", "name", "eth0", "address", f"02:00:00:00:00:{number:02x}", "netns", space]
        run("ip", "link", "add", space, "master", "hub", "up", "type", "veth", *peer)
        run("ip", "-n", space, "-batch", "-", input=f"address add {address}/24 dev eth0\nlink set eth0 up\nlink set lo up\n")
        self.addresses[name] = address
        return f"/run/netns/{space}"

    def remove(self, name: str) -> None:
        space = "host" + self.addresses.pop(name).removeprefix(PREFIX)
        run("ip", "link", "delete", space)
        run("ip", "netns", "delete", space)

    def serve_names(self) -> None:
        while True:
            question, client = self.socket.recvfrom(512)
            self.socket.sendto(self.answer(question), client)

    def answer(self, question: bytes) -> bytes:
        """The reply to a query (RFC 1035, section 4.1)."""
        labels, end = [], HEADER_BYTES
        while length := question[end]:
            labels.append(question[end + 1 : end + 1 + length].decode())
            end += 1 + length
        address = self.addresses.get(".".join(labels).lower())
        record = b""
        if address and struct.unpack_from("!H", question, end + 1) == (ADDRESS_RECORD,):
            record = struct.pack("!HHHIH", 0xC000 | HEADER_BYTES, ADDRESS_RECORD, 1, 0, 4) + socket.inet_aton(address)
        header = struct.pack("!HHHHH", ANSWER if address else NO_SUCH_NAME, 1, bool(record), 0, 0)
        return question[:2] + header + question[HEADER_BYTES : end + 5] + record
