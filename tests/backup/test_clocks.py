"""Nodes whose wall clocks are wrong or years later, through libfaketime."""

import datetime
import json
import pathlib
import shutil
import socket
import ssl
import time

import pymongo
import pytest
from processes import PROGRAM, Backup, Cluster, seconds, stop, until

DAY_S = 86_400
YEAR_S = 365 * DAY_S


class Clock:
    def __init__(self, processes, error_s=0):
        libraries = list(pathlib.Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"))
        assert libraries, "these tests need the package libfaketime"
        self.path = processes.directory / "clock"
        self.environment = {"LD_PRELOAD": str(libraries[0]), "FAKETIME_TIMESTAMP_FILE": str(self.path)}
        self.environment |= {"FAKETIME_CACHE_DURATION": "0", "FAKETIME_DONT_FAKE_MONOTONIC": "1", "NO_FAKE_STAT": "1"}
        self.set(error_s)

    def set(self, error_s, *ports):
        """Returns when the nodes at these ports show the time."""
        draft = self.path.with_name("next-clock")
        draft.write_text(f"{error_s:+}")
        draft.replace(self.path)
        for port in ports:
            with pymongo.MongoClient(port=port, tz_aware=True) as client:
                until(lambda: abs(client.admin.command("hello")["localTime"].timestamp() - time.time() - error_s) < 60, "the jump")


def now():
    return datetime.datetime.now(datetime.UTC)


def days_ahead(cluster):
    return round((cluster.client.admin.command("ping")["operationTime"].time - time.time()) / DAY_S)


def write_everywhere(cluster):
    cluster.client.shop.get_collection("all", write_concern=pymongo.WriteConcern(w=len(cluster.nodes))).insert_one({})


def replace_last(cluster):
    last = len(cluster.nodes) - 1
    cluster.kill(last)
    shutil.rmtree(cluster.data(last))
    cluster.start(last)
    write_everywhere(cluster)


def test_documents_outlast_a_jump_and_restarts_until_the_date_is_trusted(processes):
    clock = Clock(processes)
    cluster = Cluster(processes, "node", environments=[clock.environment])
    admin, shop = cluster.client.admin, cluster.client.shop
    admin.command("setParameter", ttlMonitorSleepSecs=1)
    shop.visits.create_index("at", expireAfterSeconds=3_600)
    shop.create_collection("series", timeseries={"timeField": "at"}, expireAfterSeconds=3_600)
    both = [shop.visits, shop.series]
    for each in both:
        each.insert_one({"at": now()})
    clock.set(YEAR_S, *cluster.ports)
    for _ in range(2):
        cluster.kill(0)
        cluster.start(0)
    assert shop.visits.count_documents({}) == 1
    for each in both:
        each.insert_one({"at": now() - datetime.timedelta(days=1), "old": True})
    until(lambda: not any(each.find_one({"old": True}) for each in both), "the expiry of old documents")
    assert ([each.count_documents({}) for each in both], days_ahead(cluster)) == ([1, 1], 0)
    until(lambda: "trustedDate" in processes.log("node0"), "a warning")

    def has_expired():
        admin.command("setParameter", trustedDate=int(admin.command("hello")["localTime"].strftime("%Y%m%d")))
        return not any(each.find_one() for each in both)

    until(has_expired, "the expiry by a trusted clock")


@pytest.mark.parametrize(("founded_s", "jump_s"), [(0, 200 * YEAR_S), (0, 300), (YEAR_S, 0), (-YEAR_S, 0)])
def test_a_date_is_restored_after_the_clock_was_wrong(processes, backup, founded_s, jump_s):
    clock = Clock(processes, founded_s)
    cluster = Cluster(processes, "node", environments=[clock.environment])
    shop = cluster.client.shop
    shop.orders.insert_one({})
    backup.ok("create", cluster)
    for error_s in (jump_s, 0):
        clock.set(error_s, *cluster.ports)
        shop.orders.insert_one({})
    date = now().isoformat(timespec="milliseconds")
    time.sleep(0.01)
    shop.orders.delete_many({})
    newest = backup.ok("create", cluster, "--full")["newest"]
    assert seconds(date) < seconds(newest) < time.time() + 60
    Backup(processes, backup.location, environment=clock.environment).ok("prune", "--keep", "1h")
    clock.set(YEAR_S)
    Backup(processes, backup.location, environment=clock.environment).ok("prune", "--keep", "1h")
    for name, at, count in (("then", date, 3), ("last", newest, 0)):
        backup.ok("restore", cluster, "--namespace", "shop.orders", "--as", name, "--at", at)
        assert shop[name].count_documents({}) == count


def test_a_cluster_whose_timestamps_stay_ahead_takes_nodes_and_keeps_its_log_in_time(processes):
    clock = Clock(processes, 15 * YEAR_S)
    cluster = Cluster(processes, "node", 3, environments=[clock.environment] * 3)
    write_everywhere(cluster)
    until(lambda: cluster.client.admin.command("psdbHealth")["level"] == "ok", "three copies")
    clock.set(0, *cluster.ports)
    replace_last(cluster)
    assert days_ahead(cluster) == 15 * 365
    written = cluster.client.shop.command("insert", "orders", documents=[{"_id": 7}])["operationTime"]
    watcher = processes.start("watch", [PROGRAM, "watch", "shop.orders", "--since", "0s", "--uri", cluster.uri])
    until(lambda: "watching" in processes.log("watch") or watcher.poll() is not None, "the start of the stream")
    cluster.client.shop.orders.insert_one({"_id": "later"})
    until(lambda: json.dumps("later") in processes.log("watch") or watcher.poll() is not None, "an event")
    assert stop(watcher) == 0
    cluster.client.admin.command("setParameter", changeLogRetentionSeconds=1)

    def is_trimmed():
        try:
            with cluster.client.shop.orders.watch(start_at_operation_time=written) as stream:
                stream.try_next()
        except pymongo.errors.OperationFailure as error:
            return error.code == 286
        return False

    until(is_trimmed, "the end of the retention")


def test_the_secret_and_the_first_authority_work_after_thirty_years_of_uptime(processes):
    clock, secret = Clock(processes, -30 * YEAR_S), processes.directory / "secret"
    secret.write_text("a secret that all nodes of this test have in common")
    cluster = Cluster(processes, "node", 3, ["--cluster-secret-file", secret, "--tls", "allow"], [clock.environment] * 3)
    context = ssl.create_default_context(cadata=cluster.client.admin.command("psdbNode", authorities=True)["authorities"])
    write_everywhere(cluster)
    until(lambda: cluster.client.admin.command("psdbHealth")["level"] == "ok", "three copies")

    def is_trusted(port):
        try:
            with socket.create_connection(("127.0.0.1", port)) as plain, context.wrap_socket(plain, server_hostname="127.0.0.1"):
                return True
        except ssl.SSLCertVerificationError:
            return False

    for years in (-19, -8, 0):
        assert not is_trusted(cluster.ports[0])
        clock.set(years * YEAR_S, *cluster.ports)
        write_everywhere(cluster)
    until(lambda: all(map(is_trusted, cluster.ports)), "the renewal of the certificates for clients")
    replace_last(cluster)
