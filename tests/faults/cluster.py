"""Real psdb processes that form a cluster from one configuration file. Each one has its own network namespace or uses loopback,
and has its own disk or directory.

The campaign uses it. Nodes can join and leave; `nodes` are the current members. In a secure cluster, clients must use TLS and sign
in, and nodes join with a shared secret. Invariant: only processes that were started here are stopped, by their ids.
"""

import os
import secrets
import shutil
import signal
import subprocess
import time

from pymongo import MongoClient

START_TIMEOUT_S = 60
DISK_RESERVE_BYTES = 16 << 20
CACHE_BYTES = 64 << 20
CATALOG_VOTERS_MAX = 5
REPLICAS_MAX = 3
USER = "campaign"


class Node:
    def __init__(self, number, host, port, peer_port, directory):
        self.number, self.host, self.port, self.peer_port = number, host, port, peer_port
        self.name = f"n{number}"
        self.directory = directory
        self.process = None
        self.log = None
        # Whether it joins with --join. Otherwise, it uses the configuration file.
        self.joins = False


class Cluster:
    def __init__(self, program, directory, count, network=None, disks=None, routers=0, first_port=27501, secure=False, cache_bytes=None,
                 witnesses=None):
        """The last `routers` of the `count` nodes store no data. The ports of two clusters on loopback must differ by at least
        200. With `witnesses`, shards have two copies; if it is "alone", the last node is only a witness."""
        self.witnesses = witnesses
        self.program, self.directory, self.network, self.disks = program, directory, network, disks
        self.first_port, self.storing = first_port, count - routers
        self.cache_bytes = cache_bytes or CACHE_BYTES
        self.authorities = os.path.join(directory, "authorities.pem")
        self.secret_file = os.path.join(directory, "secret")
        self.password = secrets.token_hex(16) if secure else None
        if secure:
            with open(self.secret_file, "w") as file:
                file.write(secrets.token_hex(32))
        self.nodes = [self.plan(number) for number in range(1, count + 1)]
        self.config = os.path.join(directory, "psdb.toml")
        self.write_config(count)

    def plan(self, number):
        directory = os.path.join(self.directory, f"n{number}")
        if self.disks:
            # A subdirectory, because a mount point cannot be removed.
            directory = os.path.join(self.disks.path(number), "data")
        if self.network:
            return Node(number, self.network.address(number), 27017, 27117, directory)
        return Node(number, "127.0.0.1", self.first_port + number - 1, self.first_port + number + 99, directory)

    def write_config(self, count):
        lines = ["insecure = true"]
        if self.password:
            lines = ["auth = true", 'tls = "require"', f'cluster_secret_file = "{self.secret_file}"']
        lines += [f"disk_reserve_bytes = {DISK_RESERVE_BYTES}", f"cache_bytes = {self.cache_bytes}", "[cluster]"]
        lines += ['name = "faults"', f"replication_factor = {2 if self.witnesses else min(self.storing, REPLICAS_MAX)}"]
        for node in self.nodes:
            lines += ["[[nodes]]", f'name = "{node.name}"', f'listen = "{node.host}:{node.port}"']
            lines += [f'peer = "{node.host}:{node.peer_port}"', f'data = "{node.directory}"']
            if node.number > self.storing:
                lines.append('roles = ["router"]')
            elif node.number == count and self.witnesses == "alone":
                lines.append('roles = ["witness"]')
        with open(self.config, "w") as file:
            file.write("\n".join(lines) + "\n")

    def node(self, number):
        return next(node for node in self.nodes if node.number == number)

    def numbers(self):
        return [node.number for node in self.nodes]

    def replicas_wanted(self):
        return min(len(self.nodes), REPLICAS_MAX)

    def unused_number(self):
        """The lowest unused node number."""
        return next(number for number in range(1, len(self.nodes) + 2) if number not in self.numbers())

    def add(self, number):
        """Starts a new node with an empty data directory, which joins through any of the others."""
        node = self.plan(number)
        shutil.rmtree(node.directory, ignore_errors=True)
        node.joins = True
        self.nodes.append(node)
        self.start(number)

    def forget(self, number):
        """Forgets a node that was stopped and removed from the cluster."""
        self.nodes.remove(self.node(number))

    def start_words(self, node):
        if not node.joins:
            return [self.program, "start", "--config", self.config, "--node", node.name]
        words = [self.program, "start", "--name", node.name, "--data", node.directory]
        words += ["--auth", "--tls", "require", "--cluster-secret-file", self.secret_file] if self.password else ["--insecure"]
        words += ["--listen", f"{node.host}:{node.port}", "--peer-listen", f"{node.host}:{node.peer_port}"]
        words += ["--disk-reserve-bytes", str(DISK_RESERVE_BYTES), "--cache-bytes", str(self.cache_bytes)]
        for other in self.nodes:
            if other is not node:
                words += ["--join", f"{other.host}:{other.peer_port}"]
        return words

    def start(self, number):
        node = self.node(number)
        words = self.start_words(node)
        if self.network:
            words = self.network.command(number, words)
        node.log = open(os.path.join(self.directory, f"{node.name}.log"), "a")
        node.process = subprocess.Popen(words, stdout=node.log, stderr=node.log, stdin=subprocess.DEVNULL)

    def start_all(self):
        for node in self.nodes:
            self.start(node.number)
        if self.password:
            self.add_first_user()

    def add_first_user(self):
        """Creates the user of all clients, from the machine of the first node. Nobody else may do so."""
        node = self.nodes[0]
        written = os.path.join(node.directory, "authorities.pem")
        words = [self.program, "user", "add", USER, "--role", "root", "--password-stdin", "--tls-ca", written]
        words += ["--uri", f"{node.host}:{node.port}"]
        if self.network:
            words = self.network.command(node.number, words)
        deadline = time.monotonic() + START_TIMEOUT_S
        while True:
            added = subprocess.run(words, input=self.password, text=True, capture_output=True)
            if added.returncode == 0:
                shutil.copy(written, self.authorities)
                return
            if time.monotonic() > deadline:
                raise RuntimeError(f"the first user could not be created: {added.stderr}")
            time.sleep(0.2)

    def uri(self, numbers=None):
        chosen = [node for node in self.nodes if numbers is None or node.number in numbers]
        addresses = ",".join(f"{node.host}:{node.port}" for node in chosen)
        if self.password:
            return f"mongodb://{USER}:{self.password}@{addresses}/?tls=true&tlsCAFile={self.authorities}"
        return f"mongodb://{addresses}/"

    def pid(self, number):
        # `ip netns exec` replaces itself by the program, so this is the process of psdb.
        return self.node(number).process.pid

    def signal(self, number, what):
        os.kill(self.pid(number), what)

    def kill(self, number):
        self.signal(number, signal.SIGKILL)
        self.node(number).process.wait()

    def stop(self, number):
        self.signal(number, signal.SIGTERM)
        code = self.node(number).process.wait(timeout=60)
        if code != 0:
            raise RuntimeError(f"n{number} stopped with {code}")

    def has_ended(self, number):
        return self.node(number).process.poll() is not None

    def log_bytes(self, number):
        return os.path.getsize(self.node(number).log.name)

    def log_since(self, number, position):
        with open(self.node(number).log.name, errors="replace") as log:
            log.seek(position)
            return log.read()

    def wipe(self, number):
        shutil.rmtree(self.node(number).directory)

    def stop_all(self):
        for node in self.nodes:
            if node.process and node.process.poll() is None:
                os.kill(node.process.pid, signal.SIGCONT)
                node.process.terminate()
        for node in self.nodes:
            if node.process:
                node.process.wait(timeout=60)


def status(client):
    return client.admin.command("psdbStatus")


def all_shards(answer):
    """The shards of the catalog, of all collections, and of the archive of change logs, which older programs do not have."""
    return answer["shards"] + answer.get("archive", [])


def replicas(answer):
    for node in answer["nodes"]:
        for replica in node.get("replicas", []):
            yield node, replica


def primaries(answer, namespace):
    """For each shard of the collection with a primary: its term, and the number in the name of its node."""
    found = {}
    for node, replica in replicas(answer):
        if replica.get("collection") == namespace and replica["role"] == "primary":
            found[replica["shard"]] = max(found.get(replica["shard"], (0, 0)), (replica["term"], int(node["name"][1:])))
    return found


def await_primaries(client, namespace):
    """Waits until every shard of the collection has a primary, and returns them."""
    deadline = time.monotonic() + START_TIMEOUT_S
    while time.monotonic() < deadline:
        answer = status(client)
        found = primaries(answer, namespace)
        if found and all(shard["shard"] in found for shard in answer["shards"] if shard["collection"] == namespace):
            return found
        time.sleep(0.02)
    raise RuntimeError(f"{namespace} has no primary")


def primary_of(client, namespace):
    """The number of the node with the primary of the collection's first shard."""
    return min(await_primaries(client, namespace).items())[1][1]


def await_complete(client, count, timeout_s=120):
    """Waits until every shard has `count` voters that have almost caught up with its primary."""
    deadline = time.monotonic() + timeout_s
    answer = None
    while time.monotonic() < deadline:
        answer = status(client)
        if all(is_complete(answer, shard["shard"], count) for shard in all_shards(answer)):
            return
        time.sleep(0.05)
    missing = [shard for shard in all_shards(answer) if not is_complete(answer, shard["shard"], count)]
    raise RuntimeError(f"not complete with {count} replicas: {missing} of {answer}")


def is_complete(answer, shard, count):
    """Whether the shard's group matches its placement in the catalog and has `count` voters. The catalog's own group may have
    other members, and five voters."""
    placed = next(each for each in all_shards(answer) if each["shard"] == shard)
    wanted = sorted(replica["replica"] for replica in [*placed["replicas"], placed.get("witness")] if replica)
    for _, replica in replicas(answer):
        if replica["shard"] == shard and replica["role"] == "primary":
            members = replica["members"]
            return (sum(member["votes"] for member in members) in (count, count if placed["collection"] else CATALOG_VOTERS_MAX)
                    and (placed["collection"] is None or len(members) == count)
                    and sorted(member["replica"] for member in members) == wanted
                    and all(member["matched"] + 100 >= replica["committed"] for member in members))
    return False


def connect(uri, **options):
    return MongoClient(uri, serverSelectionTimeoutMS=60000, **options)
