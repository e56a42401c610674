"""Forms a cluster on three machines with the commands that docs/operate/NODES.md describes, and checks who gets in.

    machines.py --program PROGRAM [--directory D] [--seconds 25]

Each machine is a network namespace. The first node starts with one command, `psdb user add` creates the first user, and
`psdb node invite` prints the command for the other machines. Then strangers try to get in, and clients work while a right is
revoked, the cluster's certificate authority is replaced, and a new node takes the place of an old one. The exit code is 1 if a
stranger got in, or if an operation of a client failed.
"""

import argparse
import math
import os
import random
import shlex
import socket
import subprocess
import sys
import tempfile
import time

from pymongo import MongoClient
from pymongo.errors import OperationFailure, PyMongoError

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(os.path.dirname(HERE), "faults"))

from campaign import NAMESPACE, Round, collect, start_clients
from cluster import START_TIMEOUT_S, USER, Cluster, await_complete, connect, primaries, status
from faults import enter
from network import Network
from shards import shard_collection, violations

# Three machines, and one that takes the place of another.
MACHINES, REPLACED, NEW = 3, 3, 4
FORBIDDEN, SIGN_IN_FAILED = 13, 18
ANSWER_TIMEOUT_S = 3
# What an HTTP/2 client sends first.
PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\x00\x00\x00\x04\x00\x00\x00\x00\x00"


class Machines(Cluster):
    """A cluster whose nodes are started as an operator starts them: one command on each machine."""

    def __init__(self, program, directory, network):
        super().__init__(program, directory, MACHINES, network=network, secure=True)
        self.invitation = None

    def plan(self, number):
        node = super().plan(number)
        node.directory = os.path.join(self.directory, f"n{number}", "data")
        os.makedirs(os.path.dirname(node.directory), exist_ok=True)
        return node

    def start_words(self, node):
        words = self.invitation or ["psdb", "start", "--data", "./data", "--listen", node.host, "--auth"]
        # The names are only for this test, which needs to know who is who.
        return ["env", "-C", os.path.dirname(node.directory), self.program, *words[1:], "--name", node.name]

    def form(self):
        self.start(1)
        self.add_first_user()
        self.invite(range(2, MACHINES + 1))

    def invite(self, numbers):
        """Adds machines with the command that `psdb node invite` prints."""
        printed = self.administer("node", "invite", "--uses", str(len(numbers))).strip()
        print("the command for the next machines:", printed, flush=True)
        self.invitation = shlex.split(printed)
        for number in numbers:
            self.start(number)

    def administer(self, *words):
        """Runs a command of the command line as the first user, on the first machine."""
        node = self.nodes[0]
        words = [self.program, *words, "--uri", node.host, "--tls-ca", self.authorities, "--username", USER]
        environment = os.environ | {"PSDB_PASSWORD": self.password}
        done = subprocess.run(self.network.command(1, words), env=environment, capture_output=True, text=True)
        if done.returncode != 0:
            raise RuntimeError(f"psdb {' '.join(words[1:3])} failed: {done.stderr}")
        return done.stdout


def intrusions(cluster):
    """Describes how a stranger got in from a machine that is not in the cluster."""
    found = []
    for node in cluster.nodes:
        if answer := answer_without_tls(node.host, node.peer_port):
            found.append(f"the port for other nodes of {node.name} answered {answer!r}")
        address = f"{node.host}:{node.port}"
        plain = refusal(f"mongodb://{address}/?directConnection=true")
        if not isinstance(plain, PyMongoError) or isinstance(plain, OperationFailure):
            found.append(f"{node.name} served a client without TLS: {plain}")
        tls = f"/?directConnection=true&tls=true&tlsCAFile={cluster.authorities}"
        for uri, code in ((f"mongodb://{address}{tls}", FORBIDDEN), (f"mongodb://{USER}:wrong@{address}{tls}", SIGN_IN_FAILED)):
            if getattr(refused := refusal(uri), "code", None) != code:
                found.append(f"{node.name} answered {refused!r} instead of error {code}")
    return found


def answer_without_tls(host, port):
    """What a node sends to another one that has no TLS."""
    try:
        with socket.create_connection((host, port), timeout=ANSWER_TIMEOUT_S) as connection:
            connection.sendall(PREFACE)
            return connection.recv(1024)
    except OSError:
        return b""


def refusal(uri):
    """The error of a read. None if it succeeds."""
    client = MongoClient(uri, serverSelectionTimeoutMS=ANSWER_TIMEOUT_S * 1000)
    try:
        client.faults.lists.find_one()
        return None
    except PyMongoError as error:
        return error
    finally:
        client.close()


def revoke(cluster, client):
    """Revokes a right through one node, and waits until another one refuses an open connection."""
    client.admin.command("createUser", "reader", pwd="reader", roles=[{"role": "read", "db": "faults"}])
    other = cluster.node(2)
    tls = f"/?directConnection=true&tls=true&tlsCAFile={cluster.authorities}"
    reader = connect(f"mongodb://reader:reader@{other.host}:{other.port}{tls}")
    await_result(lambda: reader.faults.lists.find_one() is not None)
    client.admin.command("revokeRolesFromUser", "reader", roles=[{"role": "read", "db": "faults"}])
    began = time.monotonic()
    await_result(lambda: is_refused(reader))
    print(f"n2 refused the user {1000 * (time.monotonic() - began):.0f} ms after the right was revoked", flush=True)
    reader.close()


def is_refused(reader):
    try:
        reader.faults.lists.find_one()
        return False
    except OperationFailure as error:
        return error.code == FORBIDDEN


def await_result(look):
    deadline = time.monotonic() + START_TIMEOUT_S
    while time.monotonic() < deadline:
        try:
            if look():
                return
        except OperationFailure:
            pass
        time.sleep(0.01)
    raise RuntimeError("timed out")


def replace_node(cluster, client):
    """Lets a new node take the place of another."""
    cluster.nodes.append(cluster.plan(NEW))
    cluster.invite([NEW])
    await_result(lambda: len(status(client)["nodes"]) > MACHINES)
    cluster.administer("node", "drain", f"n{REPLACED}")
    cluster.administer("node", "remove", f"n{REPLACED}")
    cluster.stop(REPLACED)
    cluster.forget(REPLACED)


def run(cluster, options, directory):
    cluster.form()
    client = connect(cluster.uri())
    await_complete(client, cluster.replicas_wanted())
    shard_collection(client, NAMESPACE)
    result = Round("machines", 0, None, 0)
    result.violations += intrusions(cluster)
    clients, until = start_clients(cluster, None, directory, "machines", math.inf, None), time.monotonic() + options.seconds
    revoke(cluster, client)
    for change in (lambda: cluster.administer("node", "ca", "--replace"), lambda: replace_node(cluster, client)):
        time.sleep(2)
        change()
    is_covered = all(process.poll() is None for process, _ in clients)
    time.sleep(max(0, until - time.monotonic()))
    for process, _ in clients:
        process.stdin.close()
    collect(clients, result)
    await_complete(client, cluster.replicas_wanted())
    result.violations += violations(client, NAMESPACE)
    if not is_covered:
        result.violations.append("the clients ended before the changes")
    result.description = f"primaries are on {sorted({node for _, node in primaries(status(client), NAMESPACE).values()})}"
    result.show()
    return len(result.failed) + len(result.violations)


def main():
    arguments = argparse.ArgumentParser(description=__doc__)
    arguments.add_argument("--program", required=True)
    arguments.add_argument("--directory")
    arguments.add_argument("--seconds", type=float, default=25, help="how long clients work at least; they go on until the changes are done")
    options = arguments.parse_args()
    directory = os.path.abspath(options.directory or tempfile.mkdtemp(prefix="psdb-machines-"))
    os.makedirs(directory, exist_ok=True)
    network = Network(NEW, str(random.randrange(1 << 16)))
    cluster = Machines(os.path.abspath(options.program), directory, network)
    try:
        enter(network)
        failed = run(cluster, options, directory)
    finally:
        cluster.stop_all()
        network.remove()
    sys.exit(1 if failed else 0)


if __name__ == "__main__":
    main()
