"""What pymongo and the command line do through a load balancer while all nodes run."""

import socket
import ssl
import subprocess
from pathlib import Path

import pytest
from pymongo import MongoClient, monitoring
from pymongo.errors import OperationFailure

from tests.harness import (
    ENVIRONMENT,
    HOST,
    TIMEOUT_S,
    Cluster,
    LoadBalancer,
    Node,
    Processes,
    until,
)

NO_SUCH_TRANSACTION = 251
ADD = {"$inc": {"n": 1}}


class Services(monitoring.CommandListener):
    """The nodes to which a client has sent a command."""

    def __init__(self, command: str) -> None:
        self.command, self.ids = command, []

    def started(self, event: monitoring.CommandStartedEvent) -> None:
        if event.command_name == self.command:
            self.ids.append(event.service_id)

    def succeeded(self, event: monitoring.CommandSucceededEvent) -> None:
        pass

    def failed(self, event: monitoring.CommandFailedEvent) -> None:
        pass


def held(node: Node) -> tuple[int, int]:
    """The numbers of its open cursors and transactions."""
    with node.connect() as client:
        status = client.admin.command("serverStatus")
    return status["metrics"]["cursor"]["open"]["total"], status["transactions"]["currentOpen"]


def psdb(program: str, *words: str | Path) -> str:
    done = subprocess.run([program, *words], capture_output=True, text=True, env=ENVIRONMENT, timeout=TIMEOUT_S, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout


def test_cursors_and_transactions_stay_on_their_nodes(cluster: Cluster, balancer: LoadBalancer) -> None:
    services = Services("getMore")
    with MongoClient(balancer.uri, event_listeners=[services]) as client, client.start_session() as session:
        items = client.shop.items
        cursors = [items.find(batch_size=30).sort("_id") for _ in range(3)]
        assert [{row["_id"] for row in rows} for rows in zip(*cursors, strict=True)] == [{number} for number in range(100)]
        assert len(set(services.ids)) == 3
        with session.start_transaction():
            for item in items.find({"_id": {"$lt": 20}}, batch_size=5, session=session):
                items.update_one(item, ADD, session=session)
                assert items.find_one(item["_id"])["n"] == 0
        assert items.count_documents({"n": 1}) == 20
        with items.find(batch_size=1) as closed:
            next(closed)
        assert [held(node) for node in cluster] == [(0, 0)] * 3


def test_only_a_balanced_connection_takes_its_cursors_and_transactions_along(cluster: Cluster, balancer: LoadBalancer) -> None:
    balancer.servers = [cluster[0]]
    with MongoClient(balancer.uri) as client, MongoClient(balancer.uri.replace("true", "false")) as plain:
        cursors, sessions = [], []
        for number, each in enumerate((client, plain)):
            cursors.append(each.shop.items.find(batch_size=1, no_cursor_timeout=True))
            next(cursors[-1])
            sessions.append(each.start_session())
            sessions[-1].start_transaction()
            each.shop.items.update_one({"_id": number}, ADD, session=sessions[-1])
        assert held(cluster[0]) == (2, 2)
        balancer.cut()
        until(lambda: held(cluster[0]) == (1, 1), "the end of the balanced connections")
        with pytest.raises(OperationFailure) as aborted:
            sessions[0].commit_transaction()
        assert (aborted.value.code, aborted.value.has_error_label("TransientTransactionError")) == (NO_SUCH_TRANSACTION, True)
        sessions[1].commit_transaction()
        assert len(list(cursors[1])) == 99
        assert client.shop.items.distinct("_id", {"n": 1}) == [1]


def test_a_write_is_applied_once_if_another_node_gets_its_retry(balancer: LoadBalancer) -> None:
    services = Services("findAndModify")
    with MongoClient(balancer.uri, event_listeners=[services]) as client:
        balancer.lose_reply(b"findAndModify")
        assert client.shop.items.find_one_and_update({"_id": 7}, ADD) == {"_id": 7, "n": 0}
        assert client.shop.items.find_one(7)["n"] == 1
    assert len(set(services.ids)) == 2


@pytest.mark.parametrize("is_executed", [True, False])
def test_another_node_knows_the_outcome_of_a_commit(balancer: LoadBalancer, is_executed: bool) -> None:
    services, attempts = Services("commitTransaction"), []
    with MongoClient(balancer.uri, event_listeners=[services]) as client, client.start_session() as session:

        def add_to_all(_: object) -> None:
            attempts.append(client.shop.items.update_many({}, ADD, session=session).modified_count)
            if len(attempts) == 1 and is_executed:
                balancer.lose_reply(b"commitTransaction")
            elif len(attempts) == 1:
                balancer.cut()

        session.with_transaction(add_to_all)
        assert client.shop.items.count_documents({"n": 1}) == 100
    assert services.ids[0] != services.ids[1]
    assert attempts == ([100] if is_executed else [100, 100])


def test_a_change_stream_resumes_on_each_node(balancer: LoadBalancer) -> None:
    services = Services("aggregate")
    with MongoClient(balancer.uri, event_listeners=[services]) as client, client.shop.items.watch(batch_size=2) as stream:
        with balancer.servers[0].connect() as writer:
            for number in range(8):
                writer.shop.items.update_one({"_id": number}, ADD)
        for number in range(8):
            assert next(stream)["documentKey"] == {"_id": number}
            balancer.cut()
    assert len(set(services.ids)) == 3


def test_the_command_line_works(program: str, cluster: Cluster, balancer: LoadBalancer, tmp_path: Path) -> None:
    script = """
        const items = db.getSiblingDB('shop').items, cursors = [1, 2, 3].map(() => items.find().sort({_id: 1}).batchSize(10));
        let sum = 0;
        while (cursors[0].hasNext()) for (const cursor of cursors) sum += cursor.next()._id;
        const session = db.getMongo().startSession(), inside = session.getDatabase('shop').items;
        session.withTransaction(() => inside.find({_id: {$lt: 9}}).batchSize(2).forEach(item => {
            inside.updateOne(item, {$inc: {n: 1}});
            sum += items.findOne({_id: item._id}).n;
        }));
        print(sum, items.countDocuments({n: 1}));
    """
    assert psdb(program, "shell", "--uri", balancer.uri, "--eval", script).split() == [str(3 * sum(range(100))), "9"]
    assert set(balancer.chosen) == set(cluster)

    balancer.lose_reply(b"$inc")
    script = "const items = db.getSiblingDB('shop').items; items.updateOne({_id: 50}, {$inc: {n: 1}}); print(items.findOne({_id: 50}).n)"
    assert psdb(program, "shell", "--uri", balancer.uri, "--eval", script).splitlines()[-1] == "1"

    psdb(program, "backup", "create", tmp_path / "backup", "--uri", balancer.uri)
    psdb(program, "backup", "restore", tmp_path / "backup", "--namespace", "shop.items", "--as", "copy", "--uri", balancer.uri)
    assert psdb(program, "count", "shop.copy", "--uri", balancer.uri).split() == ["100"]


def test_users_sign_in_with_tls_also_if_other_clients_see_a_replica_set(program: str, tmp_path: Path) -> None:
    (tmp_path / "password").write_text("a long password")
    options = ["--replica-set", "rs0", "--first-user", "ada", "--first-password-file", tmp_path / "password"]
    options += ["--tls-names", "db.test,192.0.2.7"]
    with Processes(tmp_path) as processes:
        node = Node(processes, program, "node", options).start()
        with LoadBalancer([node]) as balancer:
            uri = balancer.uri.replace("127.0.0.1", "ada:a%20long%20password@127.0.0.1") + f"&tlsCAFile={node.data}/authorities.pem"
            with MongoClient(uri) as client, MongoClient(uri.replace("loadBalanced", "directConnection")) as direct:
                hello, direct_hello = client.admin.command("hello"), direct.admin.command("hello")
                assert (hello["msg"], hello["serviceId"]) == ("isdbgrid", direct_hello["topologyVersion"]["processId"])
                assert ("setName" in hello, "serviceId" in direct_hello, direct_hello["setName"]) == (False, False, "rs0")
                client.shop.items.insert_one({})
            assert psdb(program, "count", "shop.items", "--uri", uri).split() == ["1"]
            trust = ssl.create_default_context(cafile=node.data / "authorities.pem")
            with trust.wrap_socket(socket.create_connection((HOST, balancer.port)), server_hostname="db.test") as secured:
                assert ("IP Address", "192.0.2.7") in secured.getpeercert()["subjectAltName"]
