"""A cluster of the fault campaign with admin addresses and zones, which `harness.js` controls.

Usage: nodes.py PROGRAM NODES require|allow|open; the last word says whether clients need TLS, or not even a password. Each line of
the input is a JSON array with a method and its arguments, and gets one line with the result. The nodes end with the input.
"""

import json
import random
import socket
import sys
import tempfile
import threading
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parent.parent / "faults"))
from cluster import USER, Cluster, await_complete, connect

ADMIN_OFFSET = 50
PEER_OFFSET = 100


def is_free(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) != 0


def free_first_port(count):
    """Below the range of ephemeral ports, so that no connection takes the port of a node while it is down."""
    offsets = [kind + node for kind in (0, ADMIN_OFFSET, PEER_OFFSET) for node in range(count)]
    return next(first for first in random.sample(range(29500, 29890), 100) if all(is_free(first + each) for each in offsets))


class ConsoleCluster(Cluster):
    def __init__(self, program, directory, count, security):
        self.security = security
        super().__init__(program, directory, count, first_port=free_first_port(count), secure=security != "open")

    def write_config(self, count):
        super().write_config(count)
        text = Path(self.config).read_text().replace('"faults"', '"shop"').replace('"require"', f'"{self.security}"')
        for node in self.nodes:
            name, zone = f'name = "{node.name}"\n', "abc"[(node.number - 1) % 3]
            text = text.replace(name, f'{name}admin = "{self.admin(node)}"\nlabels = {{ zone = "{zone}" }}\n')
        Path(self.config).write_text(text)

    def start_words(self, node):
        return [self.program, "start", "--config", self.config, "--node", node.name]

    def admin(self, node):
        return f"{node.host}:{node.port + ADMIN_OFFSET}"

    def describe(self):
        scheme = "https" if self.security == "require" else "http"
        urls = [f"{scheme}://{self.admin(node)}/" for node in self.nodes]
        return {"urls": urls, "uri": self.uri([1]), "user": USER, "password": self.password, "authorities": self.authorities}

    def settle(self):
        with connect(self.uri([1])) as client:
            await_complete(client, self.replicas_wanted())

    def load(self, per_second):
        """Sends this many operations a second to each node from now on. One in four is a write."""
        for number in self.numbers():
            orders = connect(self.uri([number])).shop.orders
            threading.Thread(target=steady_load, args=(orders, per_second), daemon=True).start()

    def open_store(self, name):
        """An application with clients at all nodes. `name` is that of its collection, of a field, and of itself."""
        self.store = [connect(self.uri([number]), appname=name).store[name] for number in self.numbers()]
        self.store[0].insert_many({"_id": n, "lines": [{name: n}] * 20} for n in range(3000))

    def browse(self, rounds):
        """Each client searches by a field without an index, and reads three times as often by `_id`."""
        for orders in self.store * rounds:
            list(orders.find({f"lines.{orders.name}": random.randrange(3000)}))
            for _ in range(3):
                orders.find_one(random.randrange(3000))

    def block(self):
        """Leaves a transaction open, after a write of another client has waited for it."""
        self.session = self.store[1].database.client.start_session()
        self.session.start_transaction()
        self.store[1].update_one({"_id": 1}, {"$set": {"paid": True}}, session=self.session)
        self.store[2].update_one({"_id": 1}, {"$set": {"paid": False}})


def steady_load(orders, per_second):
    started = time.monotonic()
    for sent in range(sys.maxsize):
        time.sleep(max(0, started + sent / per_second - time.monotonic()))
        order = {"_id": random.randrange(5000)}
        if sent % 4:
            orders.find_one(order)
        else:
            orders.update_one(order, {"$inc": {"items": 1}}, upsert=True)


def main(program, count, security):
    with tempfile.TemporaryDirectory() as directory:
        cluster = ConsoleCluster(program, directory, int(count), security)
        try:
            cluster.start_all()
            cluster.settle()
            for line in sys.stdin:
                method, *arguments = json.loads(line)
                print(json.dumps(getattr(cluster, method)(*arguments)), flush=True)
        finally:
            threading.excepthook = lambda _: None  # The load fails when the nodes end.
            for node in cluster.nodes:
                if node.process and not cluster.has_ended(node.number):
                    cluster.kill(node.number)


if __name__ == "__main__":
    main(*sys.argv[1:])
