"""The process under the name mongod, which `run` has put on the path."""

import contextlib
import os
import signal
import socket
import struct
import subprocess
from collections.abc import Iterator
from pathlib import Path

import bson
import pytest
from pymongo import MongoClient
from pymongo.errors import OperationFailure

from tests.harness import (
    ENVIRONMENT,
    TIMEOUT_S,
    Mongod,
    Node,
    Processes,
    Word,
    listens,
    until,
)


@pytest.fixture
def server(tmp_path: Path) -> Iterator[Mongod]:
    with Processes(tmp_path) as processes:
        yield Mongod(processes, "mongod", "data")


def run(*words: Word) -> subprocess.CompletedProcess[str]:
    return subprocess.run(list(map(str, words)), env=ENVIRONMENT, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)


def test_a_directory_of_mongodb_is_refused_untouched(tmp_path: Path) -> None:
    files = {"WiredTiger": "WiredTiger", "mongod.log": "old"}
    for name, text in files.items():
        (tmp_path / name).write_text(text)
    for done in (
        run("psdb", "mongod", "--port", 0, "--dbpath", tmp_path, "--logpath", tmp_path / "mongod.log"),
        run("psdb", "start", "--listen", "127.0.0.1:0", "--data", tmp_path),
    ):
        assert done.returncode != 0 and "psdb migrate" in done.stderr
    assert {path.name: path.read_text() for path in tmp_path.iterdir()} == files


def test_a_forked_node_serves_rotates_its_log_and_is_shut_down(server: Mongod, tmp_path: Path) -> None:
    log, pid, config = tmp_path / "log", tmp_path / "pid", tmp_path / "mongod.conf"
    config.write_text(
        f"storage:\n  dbPath: {server.data}\nnet:\n  port: {server.port}\n  bindIp: 127.0.0.1, 127.0.0.2\n"
        f"systemLog:\n  destination: file\n  path: {log}\nprocessManagement:\n  fork: true\n  pidFilePath: {pid}\n"
    )
    try:
        forked = run("mongod", "-f", config)
        assert forked.returncode == 0 and f"forked process: {pid.read_text()}" in forked.stdout
        second = run("mongod", "-f", config, "--dbpath", tmp_path / "second", "--logappend")
        assert second.returncode == 48 and "Address already in use" in second.stderr
        assert run("mongod", "-f", config).returncode == 100
        assert "Waiting for connections" in log.read_text() and pid.read_text() in forked.stdout
        with MongoClient("127.0.0.2", server.port) as client:
            client.admin.command("logRotate")
        until(lambda: list(tmp_path.glob("log.*")) and log.exists(), "the rotation")
    finally:
        stopped = run("mongod", "-f", config, "--shutdown")
    assert stopped.returncode == 0 and not listens(server.port)
    # The lock file names a process that is no node.
    other = server.processes.start("other", ["sleep", TIMEOUT_S])
    (server.data / "lock").write_text(str(other.pid))
    assert run("mongod", "-f", config, "--shutdown").returncode == 1 and other.poll() is None


def test_parameters_last_for_one_start(server: Mongod) -> None:
    options: list[Word] = ["--setParameter", "ttlMonitorSleepSecs=1", "--slowms", 7, "--profile", 2]
    for server.options, expected in ((options, (1, 7, 2)), ([], (60, 100, 0))):
        with server.start().connect() as client:
            seconds = client.admin.command("getParameter", ttlMonitorSleepSecs=1)["ttlMonitorSleepSecs"]
            profiler = client.shop.command("profile", -1)
            assert (seconds, profiler["slowms"], profiler["was"]) == expected
        server.stop()


def test_only_a_node_that_was_started_as_mongod_obeys_shutdown(server: Mongod) -> None:
    assert run("mongosh", "--port", server.start().port, "--eval", "db.adminCommand({shutdown: 1})").returncode == 0
    assert server.process.wait(TIMEOUT_S) == 0
    with Node(server.processes, "psdb", "n").start().connect() as client, pytest.raises(OperationFailure, match="SIGTERM"):
        client.admin.command("shutdown")


def test_the_node_grows_into_a_cluster_which_mongod_then_refuses(server: Mongod) -> None:
    with server.start().connect() as client:
        client.shop.orders.insert_one({"_id": 1})
    server.stop()
    first = Node(server.processes, "psdb", "n1")
    first.data = server.data
    second = Node(server.processes, "psdb", "n2", join=first.start()).start()
    with second.connect() as client:
        assert client.shop.orders.find_one() == {"_id": 1}
    second.kill()
    assert "several nodes" in run("mongod", "--port", 0, "--dbpath", second.data).stderr


def test_a_replica_set_is_initiated_once_and_has_no_status_before(server: Mongod) -> None:
    server.options = ["--replSet", "rs0"]
    with server.start().connect() as client:
        with pytest.raises(OperationFailure, match="NotYetInitialized"):
            client.admin.command("replSetGetStatus")
        client.admin.command("replSetInitiate")
    server.kill()
    with server.start().connect() as client:
        assert client.admin.command("replSetGetStatus")["members"][0]["name"] == server.address
        config = client.admin.command("replSetGetConfig")["config"]
        config["members"][0]["host"] = f"localhost:{server.port}"
        with pytest.raises(OperationFailure, match="AlreadyInitialized"):
            client.admin.command("replSetInitiate", config)
        client.admin.command("replSetReconfig", config, force=True)
        assert client.admin.command("hello")["hosts"] == [f"localhost:{server.port}"]


def test_init_scripts_have_their_effect_once_however_the_first_start_ends(server: Mongod, tmp_path: Path) -> None:
    (scripts := tmp_path / "scripts").mkdir()
    (tmp_path / "password").write_text("secret\n")
    (scripts / "1.js").write_text("db.createUser({user: 'app', pwd: 'a', roles: []}); for (const n of [1, 2, 3]) db.items.insertOne({n})")
    server.options = ["--initdb", scripts]
    server.environment = {"MONGO_INITDB_ROOT_USERNAME": "root", "MONGO_INITDB_ROOT_PASSWORD_FILE": str(tmp_path / "password")}

    (scripts / "2.js").write_text("throw new Error('a mistake')")
    server.spawn()
    assert server.process.wait(TIMEOUT_S) == 100 and "a mistake" in server.log.read_text()
    (scripts / "2.js").write_text("db.items.insertOne({n: 4})")

    for ending in (signal.SIGKILL, signal.SIGTERM):
        (scripts / "3.sh").write_text(f"touch {tmp_path / ending.name}; while kill -0 $PPID; do sleep 0.05; done")
        server.spawn()
        until((tmp_path / ending.name).exists, "the last script")
        assert not listens(server.port)
        server.process.send_signal(ending)
        server.process.wait(TIMEOUT_S)
    assert "Waiting for connections" not in server.log.read_text()
    assert "have not completed" in run("mongod", "--port", 0, "--dbpath", server.data).stderr
    # A lost mount leaves the root user, and a folder without scripts.
    (lost := tmp_path / "lost").mkdir()
    (lost / "README").touch()
    server.options = ["--initdb", lost]
    server.spawn()
    assert server.process.wait(TIMEOUT_S) == 100 and "have not completed" in server.log.read_text()
    server.options = ["--initdb", scripts]

    (scripts / "3.sh").unlink()
    for _ in range(2):
        with server.start().connect(username="root", password="secret") as client:
            assert sorted(item["n"] for item in client.test.items.find()) == [1, 2, 3, 4]
        server.kill()
    assert len(list((server.data / "set-aside").iterdir())) == 1


def with_scripts(server: Mongod, tmp_path: Path, scripts: dict[str, str]) -> Mongod:
    (folder := tmp_path / "scripts").mkdir()
    for name, text in scripts.items():
        (folder / name).write_text(text + "\n")
    server.options = ["--initdb", folder]
    return server


def test_init_scripts_share_one_shell(server: Mongod, tmp_path: Path) -> None:
    (tmp_path / "name").write_text('a "b" \\ c\n')
    server.environment = {"NAME_FILE": str(tmp_path / "name")}
    scripts = {
        "1.sh": f"""file_env NAME; export MONGO_INITDB_DATABASE=shop; plain=1; cd {tmp_path}
            add() {{ ${{mongo[@]}} shop --eval "db.c.insertOne({{_id: $(_js_escape "$1")}})"; }}
            [ -n "$MONGO_INITDB_ROOT_USERNAME" ] || return 0
            false""",
        "2.sh": 'add "$plain $NAME"; cat',
        "3.js": "db.c.insertOne({_id: `3 ${process.env.NAME} ${fs.existsSync('name')}`})",
        "4.sh": "exit 0",
        "5.sh": f"""(until [ -e {tmp_path}/serving ] || ! kill -0 $PPID; do sleep 0.05; done
            "${{mongo[@]}}" shop --eval 'db.c.insertOne({{_id: "5"}})') &""",
    }
    with with_scripts(server, tmp_path, scripts).start().connect() as client:
        (tmp_path / "serving").touch()
        until(lambda: client.shop.c.find_one({"_id": "5"}), "the job in the background")
        assert sorted(client.shop.c.distinct("_id")) == ['1 a "b" \\ c', '3 a "b" \\ c true', "5"]


def test_init_scripts_reach_the_node_by_each_local_address(server: Mongod, tmp_path: Path) -> None:
    hosts = ["0.0.0.0", "127.0.0.1", "localhost"]
    script = "\n".join(f"""mongosh --host {host} --eval 'db.c.insertOne({{_id: "{host}"}})'""" for host in hosts)
    with with_scripts(server, tmp_path, {"1.sh": script}).start().connect() as client:
        assert sorted(client.test.c.distinct("_id")) == hosts


@pytest.mark.skipif(os.geteuid() != 0 or not Path("/proc/net/tcp").exists(), reason="needs a second account, on Linux")
def test_the_port_of_init_scripts_admits_no_other_account(server: Mongod, tmp_path: Path) -> None:
    script = f"echo $PSDB_INITDB_PORT > {tmp_path}/new; mv {tmp_path}/new {tmp_path}/port; while kill -0 $PPID; do sleep 0.05; done"
    with_scripts(server, tmp_path, {"1.sh": script}).spawn()
    until((tmp_path / "port").exists, "the script")
    port = int((tmp_path / "port").read_text())
    body = bytes(5) + bson.encode({"listDatabases": 1, "$db": "admin"})

    def is_answered(account: int) -> bool:
        os.seteuid(account)
        try:
            connection = socket.create_connection(("127.0.0.1", port), TIMEOUT_S)
        finally:
            os.seteuid(0)
        with connection, contextlib.suppress(ConnectionError):
            connection.sendall(struct.pack("<4i", 16 + len(body), 1, 0, 2013) + body)
            return bool(connection.recv(1))
        return False

    assert is_answered(0) and not is_answered(65534)


@pytest.mark.parametrize("script", ["false\ntrue", "false | true", "set -u; echo $UNSET", "return 1", "exit 3", "if", "set +e"])
def test_a_failure_in_the_shell_of_the_scripts_serves_nobody(server: Mongod, tmp_path: Path, script: str) -> None:
    with_scripts(server, tmp_path, {"1.sh": script, "2.js": "quit(1)"}).spawn()
    assert server.process.wait(TIMEOUT_S) == 100
    assert f"{'2.js' if script == 'set +e' else '1.sh'} has failed" in server.log.read_text()


def test_the_log_can_be_a_standard_output_that_cannot_be_opened_again(tmp_path: Path) -> None:
    ours, theirs = socket.socketpair()
    ours.settimeout(TIMEOUT_S)
    words = ["mongod", "--port", "0", "--dbpath", str(tmp_path), "--logpath", "/dev/stdout"]
    with ours, ours.makefile() as log, subprocess.Popen(words, env=ENVIRONMENT, stdout=theirs.fileno()) as process:
        theirs.close()
        try:
            assert any("Waiting for connections" in line for line in log)
            process.send_signal(signal.SIGUSR2)
            assert any("SIGUSR2 is ignored" in line for line in log)
        finally:
            process.terminate()
    assert process.returncode == 0


def test_a_root_user_needs_no_scripts(server: Mongod, tmp_path: Path) -> None:
    (scripts := tmp_path / "scripts").mkdir()
    server.options = ["--initdb", scripts]
    server.environment = {"MONGO_INITDB_ROOT_USERNAME": "root", "MONGO_INITDB_ROOT_PASSWORD": "secret"}
    for count in (1, 2):
        with server.start().connect(username="root", password="secret") as client:
            client.test.items.insert_one({})
            assert client.test.items.count_documents({}) == count
        server.kill()
