"""What drivers expect of a single `mongod`, which `run` has put on the path: any read preference, and backpressure."""

import contextlib
import socket
import subprocess
from pathlib import Path

import pytest
from pymongo import monitoring
from pymongo.errors import ConnectionFailure

from tests.harness import ENVIRONMENT, HOST, TIMEOUT_S, Mongod, Processes


@pytest.mark.parametrize("options", [[], ["--replSet", "rs0"]])
def test_a_single_node_answers_reads_for_secondaries(tmp_path: Path, options: list[str]) -> None:
    with Processes(tmp_path) as processes:
        server = Mongod(processes, "mongod", "data", options).start()
        with server.connect(readPreference="secondary", readPreferenceTags="use:reports") as client:
            client.shop.orders.insert_one({"_id": 1})
            assert list(client.shop.orders.find()) == [{"_id": 1}]


class Topology(monitoring.ServerListener):
    """Collects the errors for which a driver has given up a server."""

    def __init__(self) -> None:
        self.errors: list[Exception] = []

    def description_changed(self, event: monitoring.ServerDescriptionChangedEvent) -> None:
        if event.new_description.error:
            self.errors.append(event.new_description.error)

    def opened(self, event: monitoring.ServerOpeningEvent) -> None:
        pass

    def closed(self, event: monitoring.ServerClosedEvent) -> None:
        pass


@pytest.mark.parametrize(("command", "advice"), [("mongod --maxConns 12", "--max-connections"), ("prlimit --nofile=256 mongod", "ulimit -n")])
def test_a_refused_connection_leaves_the_others_of_its_client_in_use(tmp_path: Path, command: str, advice: str) -> None:
    program, topology = tmp_path / "limited", Topology()
    program.write_text(f'#!/bin/sh\nexec {command} "$@"\n')
    program.chmod(0o755)
    with Processes(tmp_path) as processes, contextlib.ExitStack() as crowd:
        server = Mongod(processes, str(program), "data").start()
        client = crowd.enter_context(server.connect(event_listeners=[topology], serverMonitoringMode="poll"))
        client.shop.orders.insert_many([{"_id": number} for number in range(5)])
        # While its only connection is in use, the client needs a new one.
        with client._conn_for_writes(None, "command"):
            for _ in range(32):
                crowd.enter_context(socket.create_connection((HOST, server.port)))
            with pytest.raises(ConnectionFailure) as refused:
                client.shop.orders.find_one()
        assert refused.value.has_error_label("SystemOverloadedError")
        assert client.shop.orders.count_documents({}) == 5
        assert topology.errors == []

        assert advice in processes.log("data")
        assert client.admin.command("serverStatus")["connections"]["rejected"] > 0
        assert any(advice in problem["advice"] for problem in client.admin.command("psdbHealth")["problems"])
        words = ["psdb", "count", "shop.orders", "--uri", f"mongodb://{server.address}/?serverSelectionTimeoutMS=300"]
        assert advice in subprocess.run(words, env=ENVIRONMENT, capture_output=True, text=True, timeout=TIMEOUT_S, check=False).stderr
