"""Loads the image with buildah, and runs it with runc, the runtime of Docker and Kubernetes.

Every container has a read-only root, no capabilities unless its plan has some, and the program as its process 1.
"""

import itertools
import json
import subprocess
from dataclasses import dataclass, field
from pathlib import Path

from hosts import RESOLVER_FILE
from support import PATIENCE_S, WORK, attempt, built, run

NUMBERS = itertools.count(1)
RUNC = ("runc", "--root", "/run/runc", "--rootless", "true")


class Image:
    def __init__(self, transport: str, pattern: str = "*.image.tar") -> None:
        store = WORK / f"images-{next(NUMBERS)}"
        buildah = ("buildah", "--storage-driver", "vfs", "--root", store / "root", "--runroot", store / "run")
        run(*buildah, "pull", "--quiet", f"{transport}:{built(pattern)}")
        (self.name,) = json.loads(run(*buildah, "images", "--json"))[0]["names"]
        self.settings = json.loads(run(*buildah, "inspect", "--type", "image", self.name))["OCIv1"]["config"]
        self.root = Path(run(*buildah, "mount", run(*buildah, "from", "--pull-never", self.name).strip()).strip())

    def new_volume(self, target: str) -> Path:
        """An empty volume as Docker makes it: with the owner and mode of the image's folder."""
        volume = WORK / f"volume-{next(NUMBERS)}"
        run("cp", "--archive", self.root / target.lstrip("/"), volume)
        return volume


@dataclass
class Plan:
    """What to run. Missing values are those of the image."""

    hostname: str
    environment: dict[str, str] = field(default_factory=dict)
    arguments: list[str] | None = None
    # The source and `ro` or `rw`, by target.
    mounts: dict[str, tuple[Path, str]] = field(default_factory=dict)
    user: tuple[int, int] | None = None
    capabilities: list[str] = field(default_factory=list)


class Container:
    def __init__(self, image: Image, plan: Plan, network_namespace: str | None = None) -> None:
        self.id = f"{plan.hostname}-{next(NUMBERS)}"
        bundle = WORK / self.id
        bundle.mkdir()
        (bundle / "config.json").write_text(json.dumps(specification(image, plan, network_namespace)))
        self.log = bundle / "log"
        with self.log.open("w") as log:
            words = [*RUNC, "run", "--bundle", bundle, self.id]
            self.process = subprocess.Popen(words, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def execute(self, *words: str) -> subprocess.CompletedProcess[str]:
        assert self.process.poll() is None, f"{self.id} has ended: {self.log.read_text()}"
        return attempt(*RUNC, "exec", self.id, *words)

    def wait(self) -> int:
        return self.process.wait(PATIENCE_S)

    def stop(self, signal: str) -> int:
        attempt(*RUNC, "kill", self.id, signal)
        return self.wait()


def specification(image: Image, plan: Plan, network_namespace: str | None) -> dict[str, object]:
    """The `config.json` of the OCI runtime specification."""
    user, group = plan.user or map(int, image.settings["User"].split(":"))
    environment = dict(variable.split("=", 1) for variable in image.settings["Env"]) | plan.environment
    binds = plan.mounts | {"/etc/resolv.conf": (RESOLVER_FILE, "ro")}
    mounts = [
        {"destination": "/proc", "type": "proc", "source": "proc"},
        {"destination": "/dev", "type": "tmpfs", "source": "tmpfs", "options": ["mode=755"]},
        *({"destination": target, "source": str(source), "options": ["bind", mode]} for target, (source, mode) in binds.items()),
    ]
    network = {"type": "network"} | ({"path": network_namespace} if network_namespace else {})
    return {
        "ociVersion": "1.0.2",
        "hostname": plan.hostname,
        "root": {"path": str(image.root), "readonly": True},
        "mounts": mounts,
        "linux": {"namespaces": [network, *({"type": kind} for kind in ("pid", "mount", "uts", "ipc"))]},
        "process": {
            "user": {"uid": user, "gid": group},
            "args": image.settings["Entrypoint"] + (plan.arguments or image.settings["Cmd"]),
            "env": [f"{name}={value}" for name, value in environment.items()],
            "cwd": image.settings["WorkingDir"],
            "capabilities": dict.fromkeys(("bounding", "effective", "permitted"), plan.capabilities),
            "noNewPrivileges": True,
        },
    }
