"""The image alone, as `docker run` starts it."""

import time

from containers import Container, Image, Plan
from hosts import Network
from pymongo import MongoClient
from support import FIRST_WRITE_S, PASSWORD, WORK, wait_until


def test_a_driver_writes_within_a_minute_of_loading_the_image(network: Network) -> None:
    began = time.monotonic()
    # The other tests load the same file as an OCI archive.
    image = Image("docker-archive")
    volume, secret = image.new_volume("/var/lib/psdb"), WORK / "password"
    secret.write_text(PASSWORD + "\n")
    secret.chmod(0o444)
    environment = {"PSDB_FIRST_USER": "admin", "PSDB_FIRST_PASSWORD_FILE": "/run/secrets/password", "PSDB_ADVERTISE": "db"}
    plan = Plan("db", environment, mounts={"/var/lib/psdb": (volume, "rw"), "/run/secrets/password": (secret, "ro")})
    container = Container(image, plan, network.add("db", 100))
    try:
        wait_until("the node is ready", lambda: container.execute("psdb", "ready").returncode == 0)
        with MongoClient("db", username="admin", password=PASSWORD, tlsCAFile=str(volume / "data/authorities.pem")) as client:
            client.shop.orders.insert_one({"total": 25})
        print(f"image: first write after {(seconds := time.monotonic() - began):.1f} s")
        assert seconds < FIRST_WRITE_S
        assert (volume / "data").stat().st_uid != 0
    finally:
        code = container.stop("SIGTERM")
        network.remove("db")
    assert code == 0


def test_with_insecure_a_user_signs_in_without_tls(image: Image, network: Network) -> None:
    environment = {"PSDB_INSECURE": "true", "PSDB_FIRST_USER": "admin", "PSDB_FIRST_PASSWORD": PASSWORD}
    plan = Plan("db", environment, mounts={"/var/lib/psdb": (image.new_volume("/var/lib/psdb"), "rw")})
    container = Container(image, plan, network.add("db", 100))
    try:
        with MongoClient("db", username="admin", password=PASSWORD) as client:
            client.shop.orders.insert_one({"total": 25})
        assert "Unauthorized" in container.execute("psdb", "count", "shop.orders").stderr
    finally:
        container.stop("SIGKILL")
        network.remove("db")


def test_without_a_choice_about_security_the_node_does_not_start(image: Image) -> None:
    container = Container(image, Plan("db"))
    assert container.wait() == 2
    assert "--insecure" in container.log.read_text()


def test_the_image_has_one_program(image: Image) -> None:
    assert [path.name for path in image.root.glob("**/*bin/*")] == ["psdb"]


def test_the_nodes_of_the_demo_do_not_get_the_variables_of_the_image(image: Image) -> None:
    plan = Plan("demo", arguments=["demo", "--keep", "--data", "demo"], mounts={"/var/lib/psdb": (image.new_volume("/var/lib/psdb"), "rw")})
    plan.mounts["/tmp"] = (image.new_volume("/tmp"), "rw")
    container = Container(image, plan)
    try:
        wait_until("its node answers", lambda: "mongodb://" in container.log.read_text() or container.process.poll() is not None)
        assert "mongodb://" in container.log.read_text()
    finally:
        container.stop("SIGKILL")
