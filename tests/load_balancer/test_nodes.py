"""Nodes behind a load balancer die, stop and join."""

from pathlib import Path

from pymongo import MongoClient

from tests.harness import Cluster, LoadBalancer, until
from tests.replica_set.workers import Workers


def test_drivers_see_no_error_while_nodes_die_and_stop(cluster: Cluster, balancer: LoadBalancer, tmp_path: Path) -> None:
    workers = Workers(cluster, balancer.uri, ["python", "node", "go"], tmp_path)
    # The stream begins on the first node.
    with MongoClient(balancer.uri) as client, client.failover.single.watch() as stream, workers:
        workers.await_rounds()
        for node, end in ((cluster[0], cluster[0].kill), (cluster[1], cluster[1].stop)):
            end()
            workers.await_rounds()
            node.start()
            cluster.await_replicas()
        workers.finish()
        counts = dict.fromkeys(workers.rounds, 0)
        while counts != workers.rounds:
            event = next(stream)
            counts[event["documentKey"]["_id"]] += 1
            assert event["updateDescription"]["updatedFields"] == {"n": counts[event["documentKey"]["_id"]]}


def test_a_new_node_gets_the_connections_that_replace_idle_ones(cluster: Cluster, balancer: LoadBalancer) -> None:
    with MongoClient(balancer.uri) as lasting, MongoClient(balancer.uri, maxIdleTimeMS=100) as renewing:

        def service(client: MongoClient) -> object:
            assert len(list(client.shop.items.find(batch_size=40))) == 100
            return client.admin.command("hello")["serviceId"]

        before = service(lasting)
        service(renewing)
        node = cluster.add()
        balancer.servers.append(node)
        with node.connect() as direct:
            new = direct.admin.command("hello")["topologyVersion"]["processId"]
        until(lambda: service(renewing) == new, "the turn of the new node", interval_s=0.2)
        assert service(lasting) == before
