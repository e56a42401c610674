"""Counts the instructions that the server executes for one operation, with valgrind.

    bench/run instructions target/release/psdb [another program to compare with] [--auth] [--one-node] [--change-log on|off|both]

One client sends N commands of a kind as a warm-up, and then four times as many. The script prints the lowest of the four counts,
divided by N. "replicated insert" is the sum over the three nodes of a cluster. It includes their
heartbeats, and so is some percent higher on a busy machine. With `--auth`, the client signs in first, without TLS. Needs valgrind, and takes some
minutes.

The store's flushes and compactions are not counted. A timer starts them, so their share would depend on the machine's
speed. `bench/run writes` includes them.

"bulk load" is for one document of 1 KB in unordered batches of 100. `--change-log off` measures collections with `psdbChangeLog: false`,
and `both` compares them with collections that have their log. A program without change logs is measured as it is.
"""

import argparse
import base64
import hashlib
import hmac
import pathlib
import re
import socket
import struct
import subprocess
import sys
import tempfile
import time

START_SECONDS_MAX = 120
TEXT = "0123456789" * 10
BULK_DOCUMENTS = 100
ACCOUNTS, USERS = 2000, 100
# A run has this many times fewer batches than single commands.
BULK_ROUNDS_DIVISOR = 20
# The function in which the store writes its tables. Its module differs between releases.
STORE_JOB = "storage::lsm::*::execute"
USER, PASSWORD = "bench", "a password for a benchmark"


def encode(document):
    """Encodes a document with the BSON types that this script uses."""
    body = b""
    for name, value in document.items():
        key = name.encode() + b"\0"
        if isinstance(value, bool):
            body += b"\x08" + key + (b"\1" if value else b"\0")
        elif isinstance(value, int):
            body += b"\x10" + key + struct.pack("<i", value)
        elif isinstance(value, str):
            text = value.encode() + b"\0"
            body += b"\x02" + key + struct.pack("<i", len(text)) + text
        elif isinstance(value, bytes):
            body += b"\x05" + key + struct.pack("<iB", len(value), 0) + value
        elif isinstance(value, dict):
            body += b"\x03" + key + encode(value)
        elif isinstance(value, list):
            body += b"\x04" + key + encode({str(at): item for at, item in enumerate(value)})
        else:
            raise TypeError(f"{name}: {value!r}")
    return struct.pack("<i", len(body) + 5) + body + b"\0"


class Client:
    """A connection that sends commands. Exits if a reply is not successful."""

    def __init__(self, port):
        self.socket = socket.create_connection(("127.0.0.1", port), timeout=300)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    def run(self, command, database="bench"):
        body = struct.pack("<i", 0) + b"\0" + encode(command | {"$db": database})
        self.socket.sendall(struct.pack("<iiii", len(body) + 16, 1, 0, 2013) + body)
        (length,) = struct.unpack("<i", self.read(4))
        reply = self.read(length - 4)
        if b"\x01ok\0" + struct.pack("<d", 1.0) not in reply or b"writeErrors" in reply:
            sys.exit(f"{next(iter(command))} failed: {reply!r}")
        return reply

    def sign_in(self):
        """Signs in with SCRAM-SHA-256 (RFC 5802 and 7677)."""
        first = f"n={USER},r=0123456789abcdef"
        start = {"saslStart": 1, "mechanism": "SCRAM-SHA-256", "payload": b"n,," + first.encode()}
        challenge = payload(self.run(start, "admin"))
        fields = dict(part.split("=", 1) for part in challenge.split(","))
        salted = hashlib.pbkdf2_hmac("sha256", PASSWORD.encode(), base64.b64decode(fields["s"]), int(fields["i"]))
        key = hmac.digest(salted, b"Client Key", "sha256")
        last = f"c=biws,r={fields['r']}"
        signed = hmac.digest(hashlib.sha256(key).digest(), f"{first},{challenge},{last}".encode(), "sha256")
        proof = base64.b64encode(bytes(a ^ b for a, b in zip(key, signed))).decode()
        answer = f"{last},p={proof}".encode()
        reply = self.run({"saslContinue": 1, "conversationId": 1, "payload": answer}, "admin")
        if b"\x08done\0\1" not in reply:
            self.run({"saslContinue": 1, "conversationId": 1, "payload": b""}, "admin")

    def read(self, length):
        data = b""
        while len(data) < length:
            part = self.socket.recv(length - len(data))
            if not part:
                sys.exit("the server closed the connection")
            data += part
        return data


def payload(reply):
    """The text of a SASL reply."""
    start = reply.index(b"\x05payload\0") + len(b"\x05payload\0")
    (length,) = struct.unpack_from("<i", reply, start)
    return reply[start + 5 : start + 5 + length].decode()


class Node:
    """A server process whose instructions are counted."""

    def __init__(self, program, directory, name, auth, join=None):
        self.directory = pathlib.Path(directory)
        self.counts = str(self.directory / f"{name}.callgrind")
        port_file = self.directory / f"{name}.port"
        command = ["valgrind", "--tool=callgrind", f"--callgrind-out-file={self.counts}", "--quiet"]
        # In this order: the first option also turns counting off at the start.
        command += [f"--toggle-collect={STORE_JOB}", "--collect-atstart=yes"]
        command += [program, "start", "--data", str(self.directory / name), "--listen", "127.0.0.1:0"]
        command += ["--port-file", str(port_file)] + (["--join", join] if join else [])
        command += ["--auth"] if auth else []
        self.log = open(self.directory / f"{name}.log", "w+")
        self.process = subprocess.Popen(command, stdout=self.log, stderr=subprocess.STDOUT)
        self.port = int(self.wait_for(lambda: port_file.exists() and port_file.read_text().strip()))
        text = self.wait_for(lambda: re.search(r"other nodes on (\S+)", self.output()))
        self.peer = text.group(1)

    def output(self):
        self.log.flush()
        return pathlib.Path(self.log.name).read_text()

    def wait_for(self, look):
        for _ in range(START_SECONDS_MAX * 10):
            if found := look():
                return found
            if self.process.poll() is not None:
                break
            time.sleep(0.1)
        sys.exit(f"the node did not start:\n{self.output()}")

    def instructions(self):
        """The number of instructions since the last call."""
        control = ["callgrind_control", "--dump", str(self.process.pid)]
        subprocess.run(control, check=True, stdout=subprocess.DEVNULL)
        dumps = sorted(self.directory.glob(pathlib.Path(self.counts).name + ".*"), key=lambda it: int(it.suffix[1:]))
        (total,) = re.findall(r"^(?:totals|summary): (\d+)", dumps[-1].read_text(), re.M)[-1:]
        return int(total)

    def stop(self):
        self.process.terminate()
        self.process.wait(timeout=60)


def operations(client, collection):
    """The operations to measure. Each is a function of the number of the call."""
    document = lambda number: {"_id": number, "n": number, "text": TEXT}
    return {
        "point read": lambda n: client.run(
            {"find": collection, "filter": {"_id": n % 100}, "limit": 1, "singleBatch": True}
        ),
        "insert": lambda n: client.run({"insert": collection, "documents": [document(1_000_000 + n)]}),
        "update": lambda n: client.run(
            {"update": collection, "updates": [{"q": {"_id": n % 100}, "u": {"$inc": {"n": 1}}}]}
        ),
    }


def indexed_reads(client):
    """Loads accounts with two indexes, and returns the reads to measure on them."""
    email = "user{:09}@example.com".format
    indexes = [{"key": {"email": 1}, "name": "email", "unique": True}, {"key": {"user": 1, "at": -1}, "name": "newest"}]
    client.run({"createIndexes": "accounts", "indexes": indexes})
    client.run({"insert": "accounts", "documents": [{"_id": n, "email": email(n), "user": n % USERS, "at": n} for n in range(ACCOUNTS)]})

    def find(query, limit, **options):
        reply = client.run({"find": "accounts", "filter": query, "limit": limit, **options})
        if reply.count(b"@example.com") != limit:
            sys.exit(f"{query} has not found {limit} documents: {reply!r}")

    return {
        "read by unique field": lambda n: find({"email": email(n % USERS)}, 1, singleBatch=True),
        "a user's newest ten": lambda n: find({"user": n % USERS}, 10, sort={"at": -1}),
    }


def bulk_load(client: Client, number: int) -> None:
    keys = range(number * BULK_DOCUMENTS, (number + 1) * BULK_DOCUMENTS)
    client.run({"insert": "bulk", "documents": [{"_id": key, "n": key, "text": TEXT * 10} for key in keys], "ordered": False})


def turn_log_off(client: Client) -> None:
    if b"changeLogEnabled" in client.run({"getParameter": "*"}, "admin"):
        for collection in ("small", "bulk"):
            client.run({"create": collection, "psdbChangeLog": False})


def count(nodes, run, rounds):
    """The number of instructions per operation."""
    totals, number = [], 0
    for _ in range(5):
        for _ in range(rounds):
            run(number)
            number += 1
        totals.append(sum(node.instructions() for node in nodes))
    # The first round is a warm-up. Other background work only adds instructions: the lowest count has the least of it.
    return min(totals[1:]) / rounds


def measure(program, rounds, auth, change_log, one_node):
    results = {}
    with tempfile.TemporaryDirectory() as directory:
        node = Node(program, directory, "n1", auth)
        client = Client(node.port)
        if b"\x08debug\0\1" in client.run({"buildInfo": 1}, "admin"):
            node.stop()
            sys.exit(f"{program} is a debug build, whose extra checks would distort every count. Use `cargo build --release`.")
        if auth:
            client.run({"createUser": USER, "pwd": PASSWORD, "roles": ["root"]}, "admin")
            client.sign_in()
        if change_log == "off":
            turn_log_off(client)
        client.run({"insert": "small", "documents": [{"_id": n, "n": 0, "text": TEXT} for n in range(100)]})
        for name, run in (indexed_reads(client) | operations(client, "small")).items():
            results[name] = count([node], run, rounds)
        batches = max(1, rounds // BULK_ROUNDS_DIVISOR)
        results["bulk load"] = count([node], lambda n: bulk_load(client, n), batches) / BULK_DOCUMENTS
        # Their replicas would be copied to the other nodes during the next count.
        client.run({"drop": "bulk"})
        client.run({"drop": "accounts"})
        if auth or one_node:
            node.stop()
            return results
        others = [Node(program, directory, name, auth, join=node.peer) for name in ("n2", "n3")]
        time.sleep(30)  # until all replicas are complete
        insert = operations(client, "small")["insert"]
        results["replicated insert"] = count([node, *others], lambda n: insert(1_000_000 + n), rounds)
        for each in (*others, node):
            each.stop()
    return results


def main():
    parser = argparse.ArgumentParser(prog="bench/run instructions", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("programs", nargs="+", help="one or two psdb binaries")
    parser.add_argument("--rounds", type=int, default=1000, help="N")
    parser.add_argument("--auth", action="store_true", help="sign in first; leaves out the replicated insert")
    parser.add_argument("--one-node", action="store_true", help="leaves out the replicated insert")
    parser.add_argument("--change-log", choices=("on", "off", "both"), default="on", help="both: first off, then on, for each program")
    arguments = parser.parse_args()
    logs = ("off", "on") if arguments.change_log == "both" else (arguments.change_log,)
    runs = [(program, log) for program in arguments.programs for log in logs]
    all_results = [measure(program, arguments.rounds, arguments.auth, log, arguments.one_node) for program, log in runs]
    for name in all_results[0]:
        figures = [results[name] for results in all_results]
        change = f"  {100 * (figures[1] / figures[0] - 1):+.1f}%" if len(figures) == 2 else ""
        print(f"{name:20}" + "".join(f"{figure:12,.0f}" for figure in figures) + change)


if __name__ == "__main__":
    main()
