"""The compose file: Docker Compose resolves it, and its services run as containers. No Docker engine is involved."""

import json
import os
from contextlib import closing
from pathlib import Path

from containers import Container, Image, Plan
from deployment import Deployment
from hosts import Network
from support import PASSWORD, WORK, attempt, built, run


def resolve(**variables: str) -> dict:
    environment = {"PATH": os.environ["PATH"], "HOME": str(WORK), "PSDB_PASSWORD": PASSWORD} | variables
    text = run("docker-compose", "--file", built("compose.yaml"), "config", "--format", "json", env=environment)
    # The output is a compose file again.
    return json.loads(text.replace("$$", "$"))


class Compose(Deployment):
    password = PASSWORD

    def __init__(self, image: Image, network: Network, **variables: str) -> None:
        super().__init__(image, network)
        self.file = resolve(**variables)
        self.shared: dict[str, Path] = {}

    def host(self, node: int) -> str:
        return f"psdb-{node + 1}"

    def plan(self, node: int) -> Plan:
        # Compose runs them again with every `up`.
        for name in self.file["services"][self.host(node)]["depends_on"]:
            assert Container(self.image, self.service(name, node)).wait() == 0
        return self.service(self.host(node), node)

    def service(self, name: str, node: int) -> Plan:
        service = self.file["services"][name]
        assert self.image.name.endswith(f"/{service['image']}")
        plan = Plan(service.get("hostname", name), service.get("environment", {}), service.get("command"))
        for volume in service["volumes"]:
            volumes, key = (self.volumes, node) if volume["source"] == self.host(node) else (self.shared, volume["source"])
            if key not in volumes:
                volumes[key] = self.image.new_volume(volume["target"])
            plan.mounts[volume["target"]] = (volumes[key], "ro" if volume.get("read_only") else "rw")
        for config in service.get("configs", []):
            path = WORK / f"{name}.toml"
            path.write_text(self.file["configs"][config["source"]]["content"])
            path.chmod(0o444)
            plan.mounts[config["target"]] = (path, "ro")
        return plan

    def is_ready(self, node: int) -> bool:
        kind, *words = self.file["services"][self.host(node)]["healthcheck"]["test"]
        assert kind == "CMD", "the image has no shell"
        return self.running[node].execute(*words).returncode == 0

    def authorities(self) -> Path:
        return self.shared["psdb-public"] / "authorities.pem"


def test_there_is_no_default_password() -> None:
    refused = attempt("docker-compose", "--file", built("compose.yaml"), "config", env={"PATH": os.environ["PATH"], "HOME": str(WORK)})
    assert refused.returncode != 0
    assert "PSDB_PASSWORD" in refused.stderr


def test_ports_are_published_only_on_loopback() -> None:
    assert {port["host_ip"] for service in resolve()["services"].values() for port in service.get("ports", [])} == {"127.0.0.1"}


def test_the_nodes_survive_bad_days(image: Image, network: Network) -> None:
    with closing(Compose(image, network)) as compose:
        compose.survive_bad_days()


def test_variables_make_a_replica_set() -> None:
    services = resolve(PSDB_REPLICA_SET="rs0", PSDB_ADVERTISE_CLIENT_2="localhost:27018")["services"]
    environments = [services[f"psdb-{number}"]["environment"] for number in (1, 2, 3)]
    assert [environment["PSDB_REPLICA_SET"] for environment in environments] == ["rs0"] * 3
    assert [environment["PSDB_ADVERTISE_CLIENT"] for environment in environments] == ["", "localhost:27018", ""]
