"""The second image, as Compose files and Testcontainers use an image of MongoDB."""

import contextlib
from collections.abc import Iterator
from pathlib import Path

import pytest
from containers import Container, Image, Plan
from hosts import Network
from pymongo import MongoClient
from pymongo.errors import OperationFailure
from support import PASSWORD, wait_until

INSECURE = {"PSDB_INSECURE": "true"}
SCRIPTS = "/docker-entrypoint-initdb.d"
SEED = """
db.createUser({user: "app", pwd: process.env.APP_PASSWORD, roles: ["readWrite"]});
for (let i = 0; i < 20; i++) {
  ["red", "blue"].forEach((colour) => db.items.insertOne({name: `${colour}-${i}`}));
}
"""


@pytest.fixture(scope="module")
def image(network: Network) -> Image:
    return Image("oci-archive", "*.mongod-image.tar")


def plan_for(image: Image, data: Path, environment: dict[str, str], arguments: list[str] | None = None) -> Plan:
    mounts = {"/data/db": (data, "rw"), "/tmp": (image.new_volume("/tmp"), "rw"), SCRIPTS: (image.new_volume(SCRIPTS), "ro")}
    return Plan("db", environment, arguments, mounts, capabilities=["CAP_CHOWN", "CAP_DAC_OVERRIDE", "CAP_SETGID", "CAP_SETUID"])


@contextlib.contextmanager
def serving(image: Image, plan: Plan, network: Network) -> Iterator[Container]:
    container = Container(image, plan, network.add("db", 100))
    try:
        wait_until("it serves", lambda: "Waiting for connections" in container.log.read_text() or container.process.poll() is not None)
        assert container.execute("psdb", "ready").returncode == 0
        yield container
    finally:
        code = container.stop("SIGTERM")
        network.remove("db")
    assert code == 0


def succeeds(container: Container, line: str) -> None:
    done = container.execute("/bin/sh", "-c", line)
    assert done.returncode == 0, f"{line}: {done.stdout}{done.stderr}"


def test_init_scripts_run_at_the_first_start_only(image: Image, network: Network, tmp_path: Path) -> None:
    variables = {"MONGO_INITDB_ROOT_USERNAME": "root", "MONGO_INITDB_ROOT_PASSWORD": PASSWORD, "MONGO_INITDB_DATABASE": "shop"}
    plan = plan_for(image, tmp_path, INSECURE | variables | {"APP_PASSWORD": "secret"}, ["--replSet", "rs0", "--keyFile", "/tmp/key"])
    (plan.mounts[SCRIPTS][0] / "1.js").write_text(SEED)
    (plan.mounts[SCRIPTS][0] / "2.sh").write_text("openssl rand -base64 32 >/tmp/key\nmongosh <<END\nuse shop\ndb.items.insertOne({})\nEND\n")
    for announcements in (2, 1):
        with serving(image, plan, network) as container:
            with MongoClient("mongodb://app:secret@db/shop") as client:
                assert client.shop.items.count_documents({}) == 41
            with MongoClient("db") as client, pytest.raises(OperationFailure, match="auth"):
                client.shop.items.find_one()
            succeeds(container, 'mongosh -u root -p "$MONGO_INITDB_ROOT_PASSWORD" --quiet --eval "rs.initiate()"')
            assert container.log.read_text().count("Waiting for connections") == announcements
    assert (tmp_path / "store").stat().st_uid == 999


def test_health_checks_initiate_a_replica_set(image: Image, network: Network, tmp_path: Path) -> None:
    initiate = "try { rs.status() } catch (e) { rs.initiate({_id: 'rs0', members: [{_id: 0, host: 'db:27017'}]}) }"
    wait = "var n = 0; while (db.runCommand({isMaster: 1}).ismaster == false) { if (n++ > 60) quit(1); sleep(100) }"
    with serving(image, plan_for(image, tmp_path, INSECURE, ["mongod", "--replSet", "rs0", "--bind_ip_all"]), network) as container:
        for line in (
            """mongosh --eval "db.adminCommand('ping')" """,
            """echo 'db.runCommand("ping").ok' | mongosh localhost:27017/test --quiet | grep -q 1""",
            f'echo "{initiate}" | mongosh --port 27017 --quiet',
            'test "$(mongosh --quiet --eval "rs.status().ok")" -eq 1',
            'mongosh mongo --eval "rs.initiate();"',
            f'mongo admin --quiet --eval "{wait}"',
            "which mongosh && /bin/bash -c '</dev/tcp/localhost/27017'",
            "! mongosh --port 27018 --eval 'db.hello()'",
        ):
            succeeds(container, line)
        with MongoClient("db", replicaSet="rs0") as client, client.start_session() as session:
            session.with_transaction(lambda session: client.shop.orders.insert_one({}, session=session))
            assert client.primary == ("db", 27017)


def test_the_image_does_not_waive_security(image: Image, tmp_path: Path) -> None:
    container = Container(image, plan_for(image, tmp_path, {}))
    assert container.wait() == 2
    assert "PSDB_INSECURE" in container.log.read_text()


def test_a_volume_of_mongodb_keeps_its_files_and_their_owner(image: Image, tmp_path: Path) -> None:
    (tmp_path / "WiredTiger").touch()
    tmp_path.chmod(0o755)
    container = Container(image, plan_for(image, tmp_path, INSECURE))
    assert container.wait() == 100
    assert "psdb migrate" in container.log.read_text()
    assert [(path.name, path.stat().st_uid) for path in tmp_path.iterdir()] == [("WiredTiger", 0)]
