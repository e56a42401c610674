"""Renders the Helm chart, and runs its pods as containers, as a kubelet would."""

import base64
import json
import os
import re
import tempfile
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path

from containers import Image, Plan
from deployment import Deployment
from hosts import Network
from support import WORK, built, run

NAMESPACE = "shop"
# Only the system's Python has a parser for YAML.
TO_JSON = "import json, sys, yaml; json.dump([document for document in yaml.safe_load_all(sys.stdin) if document], sys.stdout)"
# What Kubernetes gives every pod in a namespace with a Service called psdb, unless the pod opts out.
SERVICE_LINKS = {"PSDB_PORT": "tcp://10.213.9.200:27017", "PSDB_SERVICE_HOST": "10.213.9.200", "PSDB_SERVICE_PORT": "27017"}


def template(release: str = "psdb") -> tuple[str | Path, ...]:
    return ("helm", "template", release, built("psdb-*.tgz"), "--namespace", NAMESPACE, "--values", "-")


def render(values: dict, release: str = "psdb", *options: str) -> dict[str, dict]:
    """The objects by their kinds. The Service that has an address is the ClientService."""
    text = run(*template(release), *options, input=json.dumps(values))
    objects = json.loads(run("/usr/bin/python3", "-c", TO_JSON, input=text))
    return {"ClientService" if "type" in found.get("spec", {}) else found["kind"]: found for found in objects}


def notes(values: dict, *options: str) -> str:
    """What `helm install` prints. `helm template` leaves it out, so a further template includes it."""
    folder = Path(tempfile.mkdtemp(dir=WORK, prefix="chart-"))
    run("tar", "--extract", "--file", built("psdb-*.tgz"), cwd=folder)
    (folder / "psdb/templates/notes.yaml").write_text('text: {{ include "psdb/templates/NOTES.txt" . | toJson }}')
    words = ("helm", "template", "psdb", folder / "psdb", "--namespace", NAMESPACE, "--values", "-", "--show-only", "templates/notes.yaml")
    return json.loads(run(*words, *options, input=json.dumps(values)).partition("text: ")[2])


def new_folder(mode: int, group: int = 0, files: dict[str, bytes] | None = None) -> Path:
    folder = Path(tempfile.mkdtemp(dir=WORK, prefix="volume-"))
    os.chown(folder, 0, group)
    folder.chmod(mode)
    for name, contents in (files or {}).items():
        (folder / name).write_bytes(contents)
        (folder / name).chmod(0o644)
    return folder


class Pods(Deployment):
    def __init__(self, image: Image, network: Network, values: dict, secrets: dict[str, dict[str, bytes]] | None = None) -> None:
        super().__init__(image, network)
        self.objects, self.secrets = render(values), secrets or {}
        self.folder = Path(tempfile.mkdtemp(dir=WORK, prefix="pods-"))
        # The labels that Kubernetes has copied from the machine of each pod.
        self.machines: dict[int, dict[str, str]] = {}
        if made := self.objects.get("Secret"):
            self.secrets[made["metadata"]["name"]] = {key: base64.b64decode(value) for key, value in made["data"].items()}
        self.password = self.environment(0)["PSDB_FIRST_PASSWORD"]

    @property
    def pod(self) -> dict:
        return self.objects["StatefulSet"]["spec"]["template"]["spec"]

    @property
    def container(self) -> dict:
        return self.pod["containers"][0]

    def name(self, node: int) -> str:
        return f"{self.objects['StatefulSet']['metadata']['name']}-{node}"

    def host(self, node: int) -> str:
        service = self.objects["Service"]
        assert service["metadata"]["name"] == self.objects["StatefulSet"]["spec"]["serviceName"]
        return f"{self.name(node)}.{service['metadata']['name']}.{NAMESPACE}.svc.cluster.local"

    def environment(self, node: int) -> dict[str, str]:
        labels = {"apps.kubernetes.io/pod-index": str(node)} | self.machines.get(node, {})
        found = dict(SERVICE_LINKS)
        for variable in self.container["env"]:
            source = variable.get("valueFrom", {})
            if secret := source.get("secretKeyRef"):
                value = self.secrets[secret["name"]][secret["key"]].decode()
            elif field := source.get("fieldRef"):
                label = re.fullmatch(r"metadata\.labels\['(.+)'\]", field["fieldPath"])
                # A label that the pod lacks gives an empty variable.
                value = labels.get(label[1], "") if label else {"metadata.name": self.name(node)}[field["fieldPath"]]
            else:
                value = re.sub(r"\$\((\w+)\)", lambda match: found[match[1]], variable["value"])
            found[variable["name"]] = value
        return found

    def volume(self, name: str, node: int) -> Path:
        group = self.pod["securityContext"]["fsGroup"]
        if any(claim["metadata"]["name"] == name for claim in self.objects["StatefulSet"]["spec"]["volumeClaimTemplates"]):
            if node not in self.volumes:
                self.volumes[node] = new_folder(0o2775, group, {"lost+found": b""})
            return self.volumes[node]
        (volume,) = (volume for volume in self.pod["volumes"] if volume["name"] == name)
        if secret := volume.get("secret"):
            keys = self.secrets[secret["secretName"]]
            items = secret.get("items") or [{"key": key, "path": key} for key in keys]
            return new_folder(0o755, group, {item["path"]: keys[item["key"]] for item in items})
        if config := volume.get("configMap"):
            assert config["name"] == self.objects["ConfigMap"]["metadata"]["name"]
            return new_folder(0o755, group, {key: text.encode() for key, text in self.objects["ConfigMap"]["data"].items()})
        assert "emptyDir" in volume
        return new_folder(0o2777, group)

    def plan(self, node: int) -> Plan:
        assert self.image.name.endswith(f"/{self.container['image']}")
        mounts = {
            mount["mountPath"]: (self.volume(mount["name"], node), "ro" if mount.get("readOnly") else "rw")
            for mount in self.container["volumeMounts"]
        }
        user = (self.pod["securityContext"]["runAsUser"], self.pod["securityContext"]["runAsGroup"])
        return Plan(self.name(node), self.environment(node), self.container["args"], mounts, user)

    def probe(self, kind: str, node: int) -> int | None:
        """The status of the answer."""
        request = self.container[kind]["httpGet"]
        (port,) = (port["containerPort"] for port in self.container["ports"] if port["name"] == request["port"])
        with closing(HTTPConnection(self.network.addresses[self.host(node)], port, timeout=10)) as connection:
            try:
                connection.request("GET", request["path"])
                return connection.getresponse().status
            except ConnectionRefusedError:
                return None

    def is_ready(self, node: int) -> bool:
        assert self.running[node].process.poll() is None, self.running[node].log.read_text()
        # A node that waits for the others must not be restarted.
        assert self.probe("livenessProbe", node) in (200, None)
        return self.probe("readinessProbe", node) == 200

    def authorities(self) -> Path:
        path = self.folder / "authorities.pem"
        if not path.exists():
            path.write_text(self.secrets.get("certificate", {}).get("tls.crt", b"").decode() or self.own_authorities())
        return path

    def own_authorities(self) -> str:
        printed = self.running[0].execute("psdb", "node", "ca")
        assert printed.returncode == 0, printed.stderr
        return printed.stdout
