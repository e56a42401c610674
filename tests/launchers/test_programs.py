"""The options with which programs and Compose files start `mongod`, which `run` has put on the path."""

import subprocess
from pathlib import Path

import pytest
from pymongo.errors import OperationFailure

from tests.harness import ENVIRONMENT, TIMEOUT_S, Mongod, Processes, until

# The flags, those among them that are logged as ignored, and the minutes after which a session ends.
PROGRAMS = {
    "UniFi": ("--unixSocketPrefix {0} --logRotate reopen --pidfilepath {0}/pid --wiredTigerEngineConfigString=cache_size=256M", ["--unixSocketPrefix"], 30),
    "Omada": ("-pidfilepath {0}/pid --nohttpinterface --journal", ["--nohttpinterface", "--journal"], 30),
    "Wekan": (
        "--replSet rs0 --oplogSize 128 --quiet --setParameter logicalSessionRefreshMillis=600000 --setParameter localLogicalSessionTimeoutMinutes=40",
        ["logicalSessionRefreshMillis"],
        40,
    ),
}


@pytest.mark.parametrize("program", PROGRAMS)
def test_it_starts_and_logs_what_it_ignores(tmp_path: Path, program: str) -> None:
    (flags, ignored, minutes), log = PROGRAMS[program], tmp_path / "mongod.log"
    with Processes(tmp_path) as processes:
        server = Mongod(processes, "mongod", "data", ["--logappend", "--logpath", log, *flags.format(tmp_path).split()]).start()
        with server.connect() as client:
            client.shop.orders.insert_one({})
            assert client.admin.command("hello")["logicalSessionTimeoutMinutes"] == minutes
        until(lambda: "Waiting for connections" in log.read_text(), "the announcement")
        assert all(f"{name} has no effect" in log.read_text() for name in ignored)
        assert (tmp_path / "pid").exists() == ("pidfilepath" in flags)


@pytest.mark.parametrize(("enabled", "other"), [("SCRAM-SHA-1", "SCRAM-SHA-256"), ("SCRAM-SHA-256", "SCRAM-SHA-1")])
def test_only_the_listed_mechanisms_sign_in(tmp_path: Path, enabled: str, other: str) -> None:
    with Processes(tmp_path) as processes:
        server = Mongod(processes, "mongod", "data", ["--auth", "--setParameter", f"authenticationMechanisms={enabled}"]).start()
        with server.connect() as client:
            client.admin.command("createUser", "ada", pwd="secret", roles=["root"])
            assert client["$external"].command("authenticate", mechanism="MONGODB-X509", check=False)["code"] == 334
        with server.connect(username="ada", password="secret") as client:
            assert client.admin.command("getParameter", authenticationMechanisms=1)["authenticationMechanisms"] == [enabled]
        with server.connect(username="ada", password="secret", authMechanism=other) as client, pytest.raises(OperationFailure, match="not enabled"):
            client.shop.orders.find_one()
        subprocess.run(["psdb", "count", "shop.orders", "--uri", f"mongodb://ada:secret@{server.address}/"], env=ENVIRONMENT, timeout=TIMEOUT_S, check=True)


def test_the_localhost_exception_can_be_turned_off(tmp_path: Path) -> None:
    with Processes(tmp_path) as processes:
        server = Mongod(processes, "mongod", "data", ["--auth", "--setParameter", "enableLocalhostAuthBypass=false"]).start()
        with server.connect() as client, pytest.raises(OperationFailure, match="requires authentication"):
            client.admin.command("createUser", "ada", pwd="secret", roles=["root"])
        server.stop()
        server.environment.update(MONGO_INITDB_ROOT_USERNAME="ada", MONGO_INITDB_ROOT_PASSWORD="secret")
        server.options += ["--initdb", tmp_path]
        with server.start().connect(username="ada", password="secret") as client:
            client.shop.orders.insert_one({})


@pytest.mark.parametrize(("variable", "flags", "runs"), [("false", [], False), ("", [], True), ("true", ["--noscripting"], False)])
def test_the_variable_for_javascript_counts_unless_a_flag_overrides_it(tmp_path: Path, variable: str, flags: list[str], runs: bool) -> None:
    with Processes(tmp_path) as processes:
        server = Mongod(processes, "mongod", "data", flags)
        server.environment.update(PSDB_JAVASCRIPT=variable)
        with server.start().connect() as client:
            assert client.shop.command("find", "orders", filter={"$where": "true"}, check=False)["ok"] == runs
