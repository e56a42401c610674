"""A real etcd, API server and controller manager of Kubernetes on loopback. There is no scheduler and no machine."""

import json
import os
import secrets
import ssl
import subprocess
import tempfile
from contextlib import ExitStack
from http.client import HTTPResponse
from pathlib import Path
from urllib.request import HTTPSHandler, ProxyHandler, Request, build_opener

from support import REPOSITORY, WORK, run, wait_until

# The tests have their own network namespace, so these ports are free.
SERVER, ETCD, ETCD_PEERS = "https://127.0.0.1:16443", "http://127.0.0.1:12379", "http://127.0.0.1:12380"
CONTROLLERS = "statefulset,disruption,job,garbagecollector,serviceaccount"


class ControlPlane(ExitStack):
    """Its processes end with the `with` block."""

    def __init__(self, version: str, has_max_unavailable: bool) -> None:
        super().__init__()
        self.version, self.has_max_unavailable = version, has_max_unavailable
        self.programs = REPOSITORY / f"target/kubernetes-{version}/bin"
        self.folder = Path(tempfile.mkdtemp(dir=WORK, prefix=f"kubernetes-{version}-"))
        self.token = secrets.token_hex()
        self.key, self.certificate = self.folder / "key.pem", self.folder / "certificate.pem"
        names = ["-subj", "/CN=kubernetes", "-addext", "subjectAltName=IP:127.0.0.1"]
        run("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-keyout", self.key, "-out", self.certificate, *names)
        self.opener = build_opener(ProxyHandler({}), HTTPSHandler(context=ssl.create_default_context(cafile=self.certificate)))

    def start(self) -> None:
        gates = f"--feature-gates=MaxUnavailableStatefulSet={self.has_max_unavailable}"
        (self.folder / "tokens").write_text(f"{self.token},admin,admin,system:masters\n")
        self.spawn("etcd", f"--listen-client-urls={ETCD}", f"--advertise-client-urls={ETCD}", f"--listen-peer-urls={ETCD_PEERS}")
        self.spawn(
            "kube-apiserver",
            gates,
            f"--etcd-servers={ETCD}",
            "--bind-address=127.0.0.1",
            "--advertise-address=127.0.0.1",
            f"--secure-port={SERVER.rpartition(':')[2]}",
            "--endpoint-reconciler-type=none",
            f"--tls-cert-file={self.certificate}",
            f"--tls-private-key-file={self.key}",
            "--token-auth-file=tokens",
            "--authorization-mode=RBAC",
            f"--service-account-issuer={SERVER}",
            f"--service-account-key-file={self.key}",
            f"--service-account-signing-key-file={self.key}",
        )
        wait_until("the API server is ready", self.is_ready)
        config = f"--kubeconfig={self.environment('default', self.token)['KUBECONFIG']}"
        self.spawn("kube-controller-manager", gates, config, f"--controllers={CONTROLLERS}", "--leader-elect=false", "--secure-port=0")

    def spawn(self, program: str, *options: str) -> None:
        with (self.folder / f"{program}.log").open("w") as log:
            process = subprocess.Popen([self.programs / program, *options], cwd=self.folder, env={}, stdout=log, stderr=log)
        self.callback(process.wait)
        self.callback(process.kill)

    def is_ready(self) -> bool:
        try:
            self.open("GET", "/readyz").close()
        except OSError:
            return False
        return True

    def environment(self, namespace: str, token: str) -> dict[str, str]:
        """All variables for kubectl and Helm. They inherit none, so that they know no other cluster."""
        config = {
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "test", "cluster": {"server": SERVER, "certificate-authority": str(self.certificate)}}],
            "users": [{"name": "test", "user": {"token": token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test", "namespace": namespace}}],
            "current-context": "test",
        }
        with tempfile.NamedTemporaryFile("w", dir=self.folder, prefix="kubeconfig-", delete=False) as file:
            json.dump(config, file)
        return {"KUBECONFIG": file.name, "HOME": str(self.folder), "PATH": f"{self.programs}:{os.defpath}"}

    def open(self, method: str, path: str, body: dict | None = None) -> HTTPResponse:
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": kind}
        return self.opener.open(Request(SERVER + path, body and json.dumps(body).encode(), headers, method=method))

    def call(self, method: str, path: str, body: dict | None = None) -> dict:
        with self.open(method, path, body) as response:
            return json.load(response)
