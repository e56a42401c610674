"""The cluster of a month, with TLS, users, audit logs and regions, and what its operator and its client know.

Databases are confined only to the home region or to a zone of it. Invariant: the nodes there are encrypted and the others are not,
because a search of encrypted files could never find a mark.
"""

import collections
import contextlib
import itertools
import secrets
import subprocess
import threading

import pymongo
from pymongo.errors import PyMongoError

from tests.harness import ENVIRONMENT, TIMEOUT_S, until
from tests.harness.links import LinkedNode

HOME = "eu"
DATABASES = ("shop", "bank")
USER = "operator"
REQUEST_TIMEOUT_S = 10
# For so long the operator waits for a command before it mends the faults.
PATIENCE_S = 20


def eventually(work, what):
    """Repeats the work until it has a true result. Errors of the cluster count as no result."""
    errors = [None]

    def attempt():
        try:
            with pymongo.timeout(REQUEST_TIMEOUT_S):
                return work()
        except PyMongoError as error:
            errors.append(error)
            return None

    try:
        return until(attempt, what, interval_s=0.3)
    except TimeoutError as late:
        raise late from errors[-1]


class Deployment:
    def __init__(self, processes, proxy, program, random):
        self.processes, self.proxy, self.program, self.random = processes, proxy, program, random
        self.places, self.clients, self.joined = {}, {}, 0
        # What mends each lasting fault, by its kind.
        self.faults = {}
        # The confined databases, each with the nodes abroad that its mark has left.
        self.confined = {}
        # Random, so that compression cannot hide them.
        self.marks = {database: secrets.token_urlsafe(18) for database in DATABASES}
        # The acknowledged ids, by database and collection.
        self.collections, self.lock = {}, threading.Lock()
        self.numbers, self.counts = itertools.count(), collections.Counter()
        for name in ("secret", "key", "password"):
            subprocess.run([program, "config", "secret", self.file(name)], env=ENVIRONMENT, capture_output=True, check=True)

    def file(self, name):
        return self.processes.directory / name

    def add(self, place):
        region, zone = place.split("/")
        options = ["--region", region, "--zone", zone, "--cache-bytes", "64MiB", "--tls", "require", "--auth"]
        options += ["--cluster-secret-file", self.file("secret"), "--audit-log", self.file(f"audit{self.joined}")]
        if region == HOME:
            options += ["--encryption-key-file", self.file("key")]
        else:
            options += ["--without", "encryption"]
        node = LinkedNode(self.proxy, self.joined, self.processes, self.program, options, next(iter(self.up()), None))
        lasting = list(node.options)
        if not self.places:
            node.options += self.first_user(self.file("ca"))
        node.start().options = lasting
        self.clients[node] = self.connect(node, self.file("ca"))
        self.places[node] = place
        self.joined += 1

    def first_user(self, authority):
        """The options of a node that creates a cluster."""
        return ["--first-user", USER, "--first-password-file", self.file("password"), "--authorities-file", authority]

    def connect(self, node, authority):
        return node.connect(tlsCAFile=str(authority), username=USER, password=self.file("password").read_text().strip())

    def up(self):
        return [node for node in list(self.places) if node.is_running()]

    def is_at_home(self, node):
        return self.places[node].startswith(f"{HOME}/")

    def client(self):
        """Of a running node, at home if there is one: requests leave traces on the node that takes them."""
        return self.clients[max(self.up(), key=self.is_at_home)]

    def ask(self, command):
        return eventually(lambda: self.client().admin.command(command), f"an answer to {command}")

    def command(self, command, database="admin"):
        """Sends an operator's command. If it waits for long, the faults are mended meanwhile."""
        mending = threading.Timer(PATIENCE_S, self.mend_all)
        mending.start()
        try:
            with pymongo.timeout(TIMEOUT_S):
                return self.client()[database].command(command)
        finally:
            mending.cancel()
            mending.join()

    def mend_all(self):
        while self.faults:
            self.faults.popitem()[1]()

    def insert(self, name, count, client=None):
        database, collection = name
        ids = [next(self.numbers) for _ in range(count)]
        (client or self.client())[database][collection].insert_many({"_id": each, "email": self.marks[database]} for each in ids)
        with self.lock:
            self.collections.get(name, set()).update(ids)
            self.counts["acknowledged documents"] += count

    def take(self):
        """Takes a collection away from the client. An answer that arrives later is not recorded."""
        name = self.random.choice(list(self.collections))
        with self.lock:
            return name, self.collections.pop(name)

    def work(self, has_ended):
        """The client. Its requests may fail, because a month has outages."""
        while not has_ended.wait(0.2):
            for name in list(self.collections):
                with contextlib.suppress(PyMongoError), pymongo.timeout(REQUEST_TIMEOUT_S):
                    self.insert(name, 1)
