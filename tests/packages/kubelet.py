"""Acts as the scheduler, the kubelet and the storage driver of one namespace, and records in which state pods are deleted."""

import json
import signal
import subprocess
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from http import HTTPStatus
from urllib.error import HTTPError

from control_plane import ControlPlane
from pods import Pods

# The number by which tests name the pod of the witness.
WITNESS = 9


def number(pod: dict) -> int:
    name, _, index = pod["metadata"]["name"].rpartition("-")
    return WITNESS if name.endswith("-witness") else int(index)


def tag(pod: dict) -> str:
    return pod["spec"]["containers"][0]["image"].rpartition(":")[2]


def is_deleted(pod: dict) -> bool:
    return "deletionTimestamp" in pod["metadata"]


def is_ready(pod: dict) -> bool:
    conditions = {condition["type"]: condition["status"] for condition in pod["status"].get("conditions", [])}
    return conditions.get("Ready") == "True" and not is_deleted(pod)


class Kubelet:
    def __init__(self, plane: ControlPlane, namespace: str) -> None:
        self.plane, self.namespace, self.path = plane, namespace, f"/api/v1/namespaces/{namespace}"
        # Pods with these numbers, or with these numbers and tags, do not work.
        self.failing: set[int | tuple[int, str]] = set()
        self.majority = 2
        # Readiness is backdated, so that tests need not wait for minReadySeconds.
        self.backdating = timedelta(minutes=1)
        # If set, pods are real nodes.
        self.containers: Pods | None = None
        self.pods: dict[int, dict] = {}
        self.deleted: list[int] = []
        # Ready pods that were deleted while another was unready or missing.
        self.unsafe: list[int] = []
        self.jobs: dict[str, subprocess.Popen] = {}
        self.stopping = threading.Event()

    @contextmanager
    def running(self) -> Iterator[None]:
        with ThreadPoolExecutor() as pool:
            tasks = [pool.submit(self.watch), pool.submit(self.serve)]
            try:
                yield
            finally:
                self.stopping.set()
        for process in self.jobs.values():
            process.kill()
            process.wait()
        if self.containers:
            self.containers.close()
        for task in tasks:
            task.result()

    def watch(self) -> None:
        """A watch has every change in order, so no short state is missed."""
        path = f"{self.path}/pods?labelSelector=app.kubernetes.io/name!=psdb-replace"
        version = self.plane.call("GET", path)["metadata"]["resourceVersion"]
        while not self.stopping.is_set():
            with self.plane.open("GET", f"{path}&watch=true&timeoutSeconds=1&resourceVersion={version}") as events:
                for line in events:
                    pod = json.loads(line)["object"]
                    version = pod["metadata"]["resourceVersion"]
                    self.record(pod)

    def record(self, pod: dict) -> None:
        if is_deleted(pod) and not is_deleted(before := self.pods[number(pod)]):
            if is_ready(before) and not all(map(is_ready, self.pods.values())):
                self.unsafe.append(number(pod))
            self.deleted.append(number(pod))
        self.pods = self.pods | {number(pod): pod}

    def serve(self) -> None:
        while not self.stopping.wait(0.2):
            try:
                for claim in self.plane.call("GET", f"{self.path}/persistentvolumeclaims")["items"]:
                    if claim["status"].get("capacity") != (size := claim["spec"]["resources"]["requests"]):
                        self.set_status("persistentvolumeclaims", claim, {"phase": "Bound", "capacity": size})
                for pod in self.plane.call("GET", f"{self.path}/pods")["items"]:
                    self.reconcile(pod)
            except HTTPError as error:
                # The object has changed since the list.
                if error.code not in (HTTPStatus.NOT_FOUND, HTTPStatus.CONFLICT):
                    raise

    def set_status(self, resource: str, item: dict, status: dict) -> None:
        self.plane.call("PUT", f"{self.path}/{resource}/{item['metadata']['name']}/status", item | {"status": item["status"] | status})

    def reconcile(self, pod: dict) -> None:
        name, uid = pod["metadata"]["name"], pod["metadata"]["uid"]
        if is_deleted(pod):
            if uid in self.jobs:
                self.jobs[uid].kill()
            elif self.containers:
                self.containers.stop(number(pod), by=signal.SIGTERM)
            self.plane.call("DELETE", f"{self.path}/pods/{name}", {"gracePeriodSeconds": 0, "preconditions": {"uid": uid}})
        elif "nodeName" not in pod["spec"]:
            self.plane.call("POST", f"{self.path}/pods/{name}/binding", {"metadata": {"name": name}, "target": {"name": "machine"}})
        elif "job-name" in pod["metadata"]["labels"]:
            self.run_job(pod)
        elif (ready := self.run_node(pod)) != is_ready(pod) or pod["status"]["phase"] == "Pending":
            condition = {"type": "Ready", "status": str(ready), "lastTransitionTime": (datetime.now(UTC) - self.backdating).isoformat()}
            self.set_status("pods", pod, {"phase": "Running", "conditions": [condition]})

    def run_node(self, pod: dict) -> bool:
        """Returns whether it is ready."""
        if not self.containers:
            return self.works(pod) and sum(map(self.works, self.pods.values())) >= self.majority
        if number(pod) not in self.containers.running:
            self.containers.pod.update(pod["spec"])
            self.containers.start({number(pod): 10 * len(self.deleted) + number(pod) + 1})
        return self.containers.is_ready(number(pod))

    def works(self, pod: dict) -> bool:
        return not is_deleted(pod) and self.failing.isdisjoint({number(pod), (number(pod), tag(pod))})

    def run_job(self, pod: dict) -> None:
        """Runs the container's command as a process, with the rights of the pod's service account."""
        uid, (container,) = pod["metadata"]["uid"], pod["spec"]["containers"]
        if uid not in self.jobs:
            answer = self.plane.call("POST", f"{self.path}/serviceaccounts/{pod['spec']['serviceAccountName']}/token", {"spec": {}})
            environment = self.plane.environment(self.namespace, answer["status"]["token"])
            self.jobs[uid] = subprocess.Popen(container["command"] + container["args"], env=environment)
        phase = {None: "Running", 0: "Succeeded"}.get(self.jobs[uid].poll(), "Failed")
        if phase != pod["status"]["phase"]:
            self.set_status("pods", pod, {"phase": phase})
