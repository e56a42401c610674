"""What /readyz, the metrics and the command line say while nodes fail."""

import contextlib
import http.client
import os
import subprocess

from pymongo.errors import OperationFailure

from tests.harness import Cluster, Node, Processes, until

PROGRAM = os.environ["PSDB_PROGRAM"]


def health(node):
    with node.connect() as client:
        return client.admin.command("psdbHealth")


def page(node, path, method="GET"):
    address = next(each["admin"] for each in health(node)["nodes"] if each["name"] == node.name)
    with contextlib.closing(http.client.HTTPConnection(address, timeout=30)) as connection:
        connection.request(method, path)
        reply = connection.getresponse()
        return reply.status, reply.read().decode()


def await_gauges(node, *lines):
    until(lambda: {f"psdb_cluster_{line}" for line in lines} <= set(page(node, "/metrics")[1].splitlines()), str(lines))


def psdb(node, *words):
    return subprocess.run([PROGRAM, *words, "--uri", node.address], capture_output=True, text=True, check=False, timeout=120)


def test_gauges_and_readiness_follow_the_loss_of_nodes(tmp_path):
    with Processes(tmp_path) as processes:
        # The node named n1 has the id 2.
        first, second, third = Cluster(processes, PROGRAM, count=3)
        first.connect().shop.orders.insert_one({})
        await_gauges(first, "copies_missing 0", "groups_lacking_voters 0", 'losses_survived{domain="node"} 1')
        second.stop()
        await_gauges(first, "copies_missing 1", "shards_unavailable 0", "health_level 1", 'losses_survived{domain="node"} 0')
        assert f"n1 at {second.peer_address}" in psdb(first, "node", "list").stdout
        until(lambda: page(first, "/readyz", "OPTIONS") == (200, "ok\n"), "readiness")
        third.stop()
        await_gauges(first, "copies_missing 2", "shards_unavailable 1", "health_level 2", "catalog_has_majority 0")
        assert page(first, "/readyz", "OPTIONS")[0] == 503
        refused = psdb(first, "node", "remove", "n2")
        assert refused.returncode == 1 and "no quorum" in refused.stderr


def test_a_node_that_serves_without_the_catalog_is_ready(tmp_path):
    with Processes(tmp_path) as processes:
        cluster = Cluster(processes, PROGRAM, options=["--region", "eu"])
        home, abroad = cluster[0], [cluster.add(["--region", region]) for region in ("us", "ap")]
        until(lambda: health(home)["survives"]["nodes"] == 1, "three voters")
        client = home.connect()
        client.admin.command("psdbReplication", factor=1)
        client.admin.command("psdbPlacement", "shop", only="eu")
        client.shop.orders.insert_one({})
        assert "shop: only eu" in psdb(home, "status").stdout and " ap " in psdb(home, "node", "list").stdout
        for node in abroad:
            node.stop()
        until(lambda: not health(home)["hasMajority"] and page(home, "/readyz")[0] == 200, "readiness without the catalog")
        client.shop.orders.insert_one({})


def test_a_node_without_its_required_audit_log_is_not_ready(tmp_path):
    with Processes(tmp_path) as processes:
        log = tmp_path / "audit"
        log.symlink_to("/dev/full")
        node = Node(processes, PROGRAM, "n1", ["--audit-log", log, "--audit-required", "--audit-filter", "[{}]"]).start()
        with contextlib.suppress(OperationFailure):
            node.connect().shop.orders.find_one()
        until(lambda: "audit log" in page(node, "/readyz")[1], "the refusal")
        assert health(node)["level"] == "critical"
        log.unlink()
        until(lambda: page(node, "/readyz")[0] == 200, "readiness")
