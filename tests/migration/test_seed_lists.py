"""`mongodb+srv://`, against a name server of the test's own.

The name is `db.0.0.1`, so that its domain contains the host `127.0.0.1`, for which the system asks no name server.
"""

import socketserver
import struct
import subprocess
import threading

import pytest
from processes import ENVIRONMENT, PROGRAM, TIMEOUT_S, Cluster

SRV, TXT = 33, 16
NAME = "db.0.0.1"


def strings(parts):
    return b"".join(bytes([len(part)]) + part.encode() for part in parts)


def question(name, kind):
    return strings([*name.split("."), ""]) + struct.pack(">HH", kind, 1)


class Query(socketserver.BaseRequestHandler):
    def handle(self):
        message, sender = self.request
        asked = message[12 : message.index(0, 12) + 5]
        records = self.server.records.get(asked.lower(), [])
        answers = b"".join(asked + struct.pack(">IH", 60, len(record)) + record for record in records)
        sender.sendto(message[:2] + struct.pack(">5H", 0x8580, 1, len(records), 0, 0) + asked + answers, self.client_address)


@pytest.fixture
def name_server():
    with socketserver.UDPServer(("127.0.0.1", 0), Query) as server:
        threading.Thread(target=server.serve_forever).start()
        yield server
        server.shutdown()


def test_hosts_and_options_come_from_dns(processes, name_server):
    node = Cluster(processes, "new")
    node.client.people.command("createUser", "ann", pwd="password", roles=[{"role": "root", "db": "admin"}])
    node.client.shop.orders.insert_many({} for _ in range(42))

    def check(code, part, options="tls=false", *, name=NAME, hosts=("127.0.0.1",), texts=(["authSource=", "people"],), service="mongodb"):
        targets = [struct.pack(">3H", 0, 0, node.ports[0]) + strings([*host.split("."), ""]) for host in hosts]
        name_server.records = {question(f"_{service}._tcp.{name}", SRV): targets, question(name, TXT): [strings(text) for text in texts]}
        words = [PROGRAM, "count", "shop.orders", "--uri", f"mongodb+srv://ann:password@{name}/shop?{options}"]
        environment = ENVIRONMENT | {"PSDB_NAME_SERVER": f"127.0.0.1:{name_server.server_address[1]}"}
        done = subprocess.run(words, capture_output=True, text=True, env=environment, timeout=TIMEOUT_S, check=False)
        assert done.returncode == code and part in done.stdout + done.stderr, done

    check(0, "42")
    check(0, "42", name="0.1")
    check(0, "42", "ssl=false&authSource=people", texts=[])
    check(0, "42", "tls=false&AUTHSOURCE=people", texts=[["authSource=admin&loadBalanced=false"]])
    check(0, "42", "tls=false&srvServiceName=own&srvMaxHosts=1&directConnection=false", service="own")
    check(0, "minPoolSize is not supported; it is ignored", "tls=false&minPoolSize=5")
    check(3, "the server does not use TLS", "")
    check(3, "no member of the replica set other", texts=[["replicaSet=other"]])
    check(3, "it has no SRV record", hosts=[])
    check(2, "not below 0.0.1", hosts=["127.0.0.1", "127.10.0.1"])
    check(2, "not below 127.0.0.1", name="db.127.0.0.1")
    check(2, "not below 5.1", name="5.1")
    check(2, 'may not have the option "ssl"', "", texts=[["ssl=false"]])
    check(2, "more than one", texts=[["authSource=a"], ["authSource=b"]])
    check(2, "has no value", texts=[["authSource"]])
    check(2, "srvMaxHosts contradicts replicaSet", "srvMaxHosts=1", texts=[["replicaSet=other"]])
    check(0, "42", texts=[["authSource=people&loadBalanced=true"]])
    check(2, "srvMaxHosts contradicts loadBalanced", "srvMaxHosts=1", texts=[["loadBalanced=true"]])
    check(2, "directConnection contradicts", "directConnection=true")
    check(2, "one host name, without a port", name=f"{NAME}:1")
    check(2, "one host name, without a port", name=f"{NAME},{NAME}")
