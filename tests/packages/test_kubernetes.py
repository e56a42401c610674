"""Installs, upgrades and rolls back the Helm chart on a real control plane, with the commands of docs/operate/KUBERNETES.md."""

import itertools
import re
import subprocess
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta

import pytest
from containers import Image
from control_plane import ControlPlane
from hosts import Network
from kubelet import WITNESS, Kubelet, is_ready, tag
from pods import Pods
from support import REPOSITORY, attempt, built, run, wait_until

ROLLING_CHART = "b85c357c:packaging/helm"
NUMBERS = itertools.count(1)
UPGRADE = "helm upgrade psdb psdb-*.tgz --reuse-values"
REPLACE = "sh replace-pods psdb"
MIN_READY_S = 15


def documented(heading: str) -> str:
    """The first block of commands under a heading."""
    return re.search(rf"(?s)# {heading}\n.*?```sh\n(.*?)```", (REPOSITORY / "docs/operate/KUBERNETES.md").read_text())[1]


class Release:
    """The release psdb in a namespace of its own, and an administrator's shell in a folder with the charts."""

    def __init__(self, plane: ControlPlane) -> None:
        namespace = f"shop-{next(NUMBERS)}"
        labels = {"pod-security.kubernetes.io/enforce": "restricted"}
        plane.call("POST", "/api/v1/namespaces", {"metadata": {"name": namespace, "labels": labels}})
        self.kubelet = Kubelet(plane, namespace)
        folder = plane.folder / namespace
        folder.mkdir()
        self.options = {"cwd": folder, "env": plane.environment(namespace, plane.token) | {"TAG": "new", "REGISTRY": "example.com"}}
        run("cp", built("psdb-*.tgz"), folder)
        run("git", "archive", "--output", folder / "rolling.tgz", ROLLING_CHART, "psdb", cwd=REPOSITORY)
        self.run("tar --extract --file psdb-*.tgz --strip-components 1 psdb/replace-pods")

    def run(self, commands: str) -> str:
        return run("sh", "-ec", commands, **self.options)

    def refused(self, commands: str) -> str:
        done = attempt("sh", "-ec", commands, **self.options)
        assert done.returncode != 0, done.stdout
        return done.stderr

    def install(self, arguments: str = "psdb-*.tgz") -> None:
        self.run(f"helm install psdb {arguments} --set image.tag=old")
        self.wait_for("old", "old", "old")

    def wait_for(self, *tags: str | None) -> None:
        """Waits until the pods are ready with these tags. None is an unready pod."""
        wait_until(f"the pods are {tags}", lambda: self.tags() == tags)

    def tags(self) -> tuple[str | None, ...]:
        return tuple(tag(pod) if is_ready(pod) else None for _, pod in sorted(self.kubelet.pods.items()))

    def replace_until_stuck_at(self, pod: int) -> None:
        assert f"Gave up waiting for unready pods: psdb-{pod}." in self.refused(f"WAIT_SECONDS=6 {REPLACE}")


@pytest.fixture(scope="module", params=["1.25", "1.34", "1.34+maxUnavailable"])
def plane(request: pytest.FixtureRequest) -> Iterator[ControlPlane]:
    version, _, gate = request.param.partition("+")
    with ControlPlane(version, has_max_unavailable=bool(gate)) as started:
        started.start()
        growing = {"metadata": {"name": "growing"}, "provisioner": "example.com/test", "allowVolumeExpansion": True}
        started.call("POST", "/apis/storage.k8s.io/v1/storageclasses", growing)
        yield started


@pytest.fixture
def release(plane: ControlPlane) -> Iterator[Release]:
    made = Release(plane)
    with made.kubelet.running():
        yield made
    assert made.kubelet.unsafe == []


def test_a_rolling_update_loses_the_majority(release: Release, plane: ControlPlane) -> None:
    """The reason for the script, and the proof that these tests notice the fault."""
    release.install("rolling.tgz")
    release.kubelet.failing = {0}
    release.wait_for(None, "old", "old")
    release.run("helm upgrade psdb rolling.tgz --set image.tag=new")
    if plane.has_max_unavailable:
        release.run("kubectl wait statefulset/psdb --for 'jsonpath={.status.observedGeneration}=2'")
        assert release.kubelet.deleted == []
    else:
        release.wait_for(None, "new", "new")
        assert release.kubelet.unsafe[0] == 2
        release.kubelet.unsafe.clear()
    assert "Upgrade the release to this chart first" in release.refused(REPLACE)


def test_pods_wait_before_they_stop_if_this_kubernetes_can(release: Release, plane: ControlPlane) -> None:
    release.install()
    (container,) = release.kubelet.pods[0]["spec"]["containers"]
    assert ("lifecycle" in container) == (plane.version != "1.25")


def test_a_cold_start_needs_only_a_majority(release: Release) -> None:
    release.run(documented("Kubernetes").partition("kubectl exec")[0])
    release.run(f"{UPGRADE} --set image.tag=new")
    release.kubelet.failing = {0, 1, 2}
    release.wait_for(None, None, None)
    release.run("kubectl delete pods --all --wait=false")
    release.kubelet.failing = {0}
    release.wait_for(None, "new", "new")


@pytest.mark.parametrize(("chart", "unready"), [("rolling.tgz", 0), ("psdb-*.tgz", 1)])
def test_an_upgrade_waits_for_an_unready_pod(release: Release, chart: str, unready: int) -> None:
    release.install(chart)
    show_secret = "kubectl get secret psdb --output 'jsonpath={.data}'"
    secret = release.run(show_secret)
    release.kubelet.failing = {unready}
    wait_until("a pod is unready", lambda: None in release.tags())
    assert REPLACE in release.run(f"{UPGRADE} --set image.tag=new")
    release.replace_until_stuck_at(unready)
    assert release.kubelet.deleted == [unready]
    release.kubelet.failing = set()
    release.run(documented("Upgrade or change settings"))
    assert (release.tags(), len(release.kubelet.deleted), release.run(show_secret)) == (("new",) * 3, 3, secret)


def test_a_pod_that_fails_during_an_upgrade_pauses_it(release: Release) -> None:
    release.install()
    release.kubelet.failing = {(0, "new")}
    release.run(f"{UPGRADE} --set image.tag=new")
    with ThreadPoolExecutor() as pool:
        script = pool.submit(release.run, REPLACE)
        release.wait_for(None, "old", "old")
        release.kubelet.failing = {0, 2}
        release.wait_for(None, None, None)
        release.kubelet.failing = {2}
        release.wait_for("new", "old", None)
        # Several rounds of the script.
        time.sleep(6)
        assert release.kubelet.deleted == [0]
        release.kubelet.failing = set()
        script.result()
    assert release.tags() == ("new",) * 3


def test_a_broken_upgrade_is_rolled_back(release: Release) -> None:
    release.install("rolling.tgz")
    release.run(f"{UPGRADE}; {REPLACE}")
    assert release.kubelet.deleted == []
    release.run(documented("Upgrade or change settings"))
    # A rolling update would now delete pod 2.
    release.kubelet.failing = {(1, "new")}
    release.wait_for("new", None, "new")
    release.run(documented("Roll back"))
    assert (release.tags(), release.kubelet.deleted) == (("old",) * 3, [0, 1, 2, 1, 0, 2])


def test_a_broken_first_upgrade_is_rolled_back_to_rolling_updates(release: Release, plane: ControlPlane) -> None:
    release.install("rolling.tgz")
    release.kubelet.failing = {(1, "new")}
    release.run(f"{UPGRADE} --set image.tag=new")
    release.replace_until_stuck_at(1)
    release.run("helm rollback psdb")
    if plane.has_max_unavailable:
        release.run("kubectl delete pod psdb-1 --wait=false")
    release.wait_for("old", "old", "old")
    assert release.kubelet.deleted == [0, 1, 1, 0]


def test_an_upgrade_repairs_a_cluster_without_ready_pods(release: Release) -> None:
    release.install()
    release.kubelet.failing = {(0, "old"), (2, "old")}
    release.wait_for(None, None, None)
    release.run(documented("Upgrade or change settings"))
    assert release.tags() == ("new",) * 3


def test_the_script_obeys_the_budget_and_may_run_twice_at_once(release: Release) -> None:
    release.install()
    allow = """kubectl patch poddisruptionbudget psdb --patch '{"spec": {"maxUnavailable": %d}}'"""
    release.run(f"{allow % 0}; kubectl rollout restart statefulset/psdb")
    assert "Gave up waiting for permission to evict psdb-0" in release.refused(f"WAIT_SECONDS=2 {REPLACE}")
    release.run(f"{allow % 1}; {REPLACE} & {REPLACE}; wait $!")
    assert release.kubelet.deleted == [0, 1, 2]


def test_the_script_refuses_wrong_arguments(release: Release) -> None:
    for command in ("sh replace-pods", "sh replace-pods --namespace shop", f"WAIT_SECONDS=10m {REPLACE}"):
        assert "Usage" in release.refused(command)
    assert "not found" in release.refused(REPLACE)


def test_the_job_upgrades_and_rolls_back(release: Release) -> None:
    release.install("rolling.tgz")
    release.run(f"{UPGRADE} --set image.tag=new,kubectlImage=tools")
    assert release.tags() == ("new",) * 3
    release.kubelet.failing = {(1, "broken")}
    assert "post-upgrade hooks failed" in release.refused(f"{UPGRADE} --set image.tag=broken --timeout 5s")
    release.wait_for("broken", None, "new")
    release.run("helm rollback psdb")
    assert (release.tags(), release.kubelet.deleted[3:]) == (("new",) * 3, [0, 1, 1, 0])


def test_a_witness_is_replaced_in_turn_and_shares_the_budget(release: Release) -> None:
    release.install("psdb-*.tgz --set replicas=2,witness.enabled=true")
    release.kubelet.failing = {(WITNESS, "old")}
    release.wait_for("old", "old", None)
    release.run("kubectl wait poddisruptionbudget/psdb --for 'jsonpath={.status.disruptionsAllowed}=0'")
    release.run(f"{UPGRADE} --set image.tag=new,kubectlImage=tools")
    release.run(f"{UPGRADE} --set image.tag=newer")
    assert (release.tags(), release.kubelet.deleted) == (("newer",) * 3, [WITNESS, 0, 1, 0, 1, WITNESS])


def test_the_job_installs_upgrades_and_grows_a_single_node(release: Release) -> None:
    release.kubelet.majority = 1
    release.run("helm install psdb psdb-*.tgz --set image.tag=old,kubectlImage=tools,replicas=1")
    assert release.tags() == ("old",)
    release.run(f"{UPGRADE} --set image.tag=new")
    release.run(f"{UPGRADE} --set replicas=3")
    assert (release.tags(), release.kubelet.deleted) == (("new",) * 3, [0])


def test_a_rendered_chart_is_applied_on_the_server_side(release: Release) -> None:
    apply = "helm template psdb {} --set image.tag={},auth.existingSecret=mine | kubectl apply --server-side --filename -"
    release.run(apply.format("rolling.tgz", "old"))
    release.wait_for("old", "old", "old")
    assert "only allowed for updateStrategy" in release.refused(apply.format("psdb-*.tgz", "new"))
    release.run(documented("Releases with rolling updates"))
    release.run(f"{apply.format('psdb-*.tgz', 'new')}; {REPLACE}")
    assert release.tags() == ("new",) * 3


@pytest.mark.parametrize("chart", ["rolling.tgz", "psdb-*.tgz"])
def test_volumes_grow_without_a_restart(release: Release, chart: str) -> None:
    release.install(f"{chart} --set storage.className=growing")
    assert "Forbidden" in release.refused(f"{UPGRADE} --set storage.size=20Gi")
    release.run(documented("Grow the volumes"))
    release.run(f"{UPGRADE} --set replicas=4; {REPLACE}")
    assert release.run("kubectl get persistentvolumeclaims --output 'jsonpath={..capacity.storage}'").split() == ["20Gi"] * 4
    assert "Forbidden" in release.refused("helm rollback psdb 1")
    assert release.kubelet.deleted == []


def test_real_nodes_take_writes_during_an_upgrade(release: Release, image: Image, network: Network) -> None:
    pods = release.kubelet.containers = Pods(image, network, {})
    release.run("helm install psdb rolling.tgz")
    wait_until("three nodes run", lambda: len(pods.running) == 3)
    pods.check()
    release.kubelet.backdating = timedelta()
    release.run(f"{UPGRADE} --set env.PSDB_CACHE_BYTES=100000000")
    started = time.monotonic()
    with pods.client([0, 1, 2]) as client, subprocess.Popen(f"WAIT_SECONDS=90 {REPLACE}", shell=True, **release.options) as script:
        while script.poll() is None:
            client.shop.orders.insert_one({"_id": pods.written})
            pods.written += 1
            time.sleep(0.05)
    assert (script.returncode, release.kubelet.deleted) == (0, [0, 1, 2])
    assert time.monotonic() - started > 3 * (MIN_READY_S - 1)
    pods.check()
