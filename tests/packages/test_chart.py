"""The Helm chart: Helm renders it, and its pods run as containers. No Kubernetes is involved; `Pods` does what its kubelet would."""

import json
import os
import re
import tomllib
from contextlib import closing
from urllib.parse import quote

import pytest
from containers import Image
from hosts import Network
from pods import NAMESPACE, Pods, notes, render, template
from pymongo import MongoClient
from support import PASSWORD, WORK, attempt, built, run


def test_helm_finds_no_mistake() -> None:
    assert "0 chart(s) failed" in run("helm", "lint", "--strict", built("psdb-*.tgz"))


@pytest.mark.parametrize("release", ["psdb", "1.db", "a" * 53])
def test_the_objects_fit_together(release: str) -> None:
    objects = render({"podLabels": {"app.kubernetes.io/name": "other", "team": "shop"}}, release)
    stateful, service, budget = (objects[kind]["spec"] for kind in ("StatefulSet", "Service", "PodDisruptionBudget"))
    assert service["selector"] == stateful["selector"]["matchLabels"] == budget["selector"]["matchLabels"]
    assert stateful["template"]["metadata"]["labels"] == service["selector"] | {"team": "shop"}
    assert re.fullmatch(r"[a-z][-a-z0-9]{0,50}[a-z0-9]", stateful["serviceName"])
    # The other tests take these for granted.
    assert (stateful["podManagementPolicy"], service["clusterIP"], service["publishNotReadyAddresses"]) == ("Parallel", "None", True)
    assert budget["maxUnavailable"] == 1
    clients = objects["ClientService"]
    assert clients["spec"] == {"type": "ClusterIP", "selector": service["selector"], "ports": service["ports"][:1]}
    assert re.fullmatch(r"[a-z][-a-z0-9]{0,54}-clients", clients["metadata"]["name"])


def test_the_service_for_clients_can_lead_outside() -> None:
    objects = render({"clientService": {"type": "LoadBalancer", "annotations": {"a": "b"}}, "tls": {"names": ["db.example.com", "fd00::9"]}})
    assert (objects["ClientService"]["spec"]["type"], objects["ClientService"]["metadata"]["annotations"]) == ("LoadBalancer", {"a": "b"})
    assert '.svc.cluster.local,db.example.com,fd00::9"' in json.dumps(objects["StatefulSet"])


@pytest.mark.parametrize("values", [{"clientService": {"enabled": False}}, {"clientService": None, "tls": {"names": None}}])
def test_nothing_is_left_of_a_service_for_clients_that_is_off(values: dict) -> None:
    text = json.dumps(render(values)) + notes(values)
    assert [word for word in ("psdb-clients", "PSDB_TLS_NAMES", "preStop", "loadBalanced") if word in text] == []


@pytest.mark.parametrize(("version", "waits"), [("1.29.9", False), ("1.30.0-eks", True), (None, False)])
def test_a_pod_waits_before_it_stops_if_kubernetes_can(version: str | None, waits: bool) -> None:
    cluster = ("--kube-version", version, "--api-versions", "apps/v1/StatefulSet") if version else ()
    (container,) = render({}, "psdb", *cluster)["StatefulSet"]["spec"]["template"]["spec"]["containers"]
    assert ("lifecycle" in container) == waits


@pytest.mark.parametrize(("values", "mode"), [({}, 0o440), ({"privateSecrets": None}, None)])
def test_secrets_are_private_unless_the_values_are_of_an_older_chart(values: dict, mode: int | None) -> None:
    volumes = render(values | {"tls": {"existingSecret": "mine"}})["StatefulSet"]["spec"]["template"]["spec"]["volumes"]
    assert [volume["secret"].get("defaultMode") for volume in volumes if "secret" in volume] == [mode, mode]


def test_the_connection_string_of_the_notes_works_with_each_pod(image: Image, network: Network) -> None:
    with closing(Pods(image, network, {"replicaSet": "rs0"})) as pods:
        pods.start({0: 1, 1: 2, 2: 3})
        pods.check()
        uri = re.search(r"mongodb://\S+loadBalanced\S+", notes({"replicaSet": "rs0"}))[0]
        uri = uri.replace("PASSWORD", quote(pods.password, safe="")).replace("authorities.pem", str(pods.authorities()))
        host = f"{pods.objects['ClientService']['metadata']['name']}.{NAMESPACE}.svc.cluster.local"
        services = set()
        for node in pods.running:
            network.addresses[host] = network.addresses[pods.host(node)]
            with MongoClient(uri) as client:
                assert len(list(client.shop.orders.find(batch_size=50))) == pods.written
                services.add(client.admin.command("hello")["serviceId"])
        del network.addresses[host]
        assert len(services) == 3


@pytest.mark.parametrize("selector", [None, {"pool": "databases"}])
def test_the_job_runs_where_the_nodes_may(selector: dict | None) -> None:
    placement = {"nodeSelector": selector, "tolerations": None, "priorityClassName": None}
    pod = render({"kubectlImage": "tools", "image": {"pullSecrets": ["login"]}} | placement)["Job"]["spec"]["template"]["spec"]
    assert (pod.get("nodeSelector"), pod["imagePullSecrets"]) == (selector, [{"name": "login"}])


@pytest.mark.parametrize(
    ("values", "reason"),
    [
        ({"replicas": 0}, "replicas"),
        ({"replica": 3}, "replica"),
        ({"replicas": 1, "witness": {"enabled": True}}, "2 or more"),
        ({"zones": ["a", "b"], "witness": {"enabled": True, "zone": "b"}}, "a further zone"),
        ({"auth": {"username": "a@b"}}, "username"),
        ({"auth": {"password": "a", "existingSecret": "b"}}, "not both"),
        ({"zones": ["a"], "zonesFromMachines": True}, "not both"),
        ({"zones": ["a", "b"], "env": {"PSDB_ZONE": "c"}}, "set by the chart"),
        ({"zonesFromMachines": True, "env": {"PSDB_REGION": "eu"}}, "set by the chart"),
        ({"tls": {"names": ["a"], "existingSecret": "b"}}, "not both"),
        ({"encryption": {"existingSecret": "a", "keyCommand": "b"}}, "not both"),
        ({"tls": {"names": ["db:27017"]}}, "names"),
        ({"extraVolumes": [{"name": "data"}]}, "set by the chart"),
        ({"serviceAccount": {"annotations": {"a": "b"}}}, "needs serviceAccount.create"),
        ({"advertiseClient": "db:1"}, "needs replicaSet"),
        ({"env": {"PSDB_DATA": "/tmp"}}, "set by the chart"),
    ],
)
def test_wrong_values_are_refused(values: dict, reason: str) -> None:
    refused = attempt(*template(), input=json.dumps(values))
    assert refused.returncode != 0
    assert reason in refused.stderr


@pytest.mark.parametrize("release", ["psdb", "a" * 53])
def test_a_witness_is_small_and_apart_and_outdates_no_pod(release: str) -> None:
    plain = {"replicas": 2, "zones": ["a", "b"], "zoneSpread": "required", "env": {"PSDB_CACHE_BYTES": "1GiB"}, "nodeSelector": {"pool": "db"}}
    values = plain | {"witness": {"enabled": True, "zone": "c"}}
    own, others = (render(values, release, "--show-only", f"templates/{name}.yaml") for name in ("witness", "statefulset"))
    assert others["StatefulSet"]["spec"] == render(plain, release)["StatefulSet"]["spec"]
    objects, name, pod = render(values, release), own["Service"]["metadata"]["name"], own["StatefulSet"]["spec"]["template"]
    assert re.fullmatch(r"[a-z][-a-z0-9]{0,43}-witness", name)
    assert own["Service"]["spec"]["selector"] == pod["metadata"]["labels"] != objects["ClientService"]["spec"]["selector"]
    assert pod["spec"]["nodeSelector"] == {"pool": "db", "topology.kubernetes.io/zone": "c"}
    assert pod["spec"]["containers"][0]["resources"]["limits"] == {"memory": "512Mi"}
    assert "PSDB_CACHE_BYTES" not in json.dumps(pod)
    node = tomllib.loads(objects["ConfigMap"]["data"]["psdb.toml"])["nodes"][-1]
    assert (node["roles"], node["advertise"]) == (["witness"], f"{name}-0.{name}.{NAMESPACE}.svc.cluster.local")
    assert "witness" not in notes(values)


def test_no_copy_may_run_in_the_zone_of_the_witness() -> None:
    required, pool = "requiredDuringSchedulingIgnoredDuringExecution", {"key": "pool", "operator": "Exists"}
    outside = {"key": "topology.kubernetes.io/zone", "operator": "NotIn", "values": ["c"]}
    own = {"nodeAffinity": {required: {"nodeSelectorTerms": [{"matchExpressions": [pool]}] * 2}}}
    for values, expected in [({}, [[outside]]), ({"zones": ["a", "b"]}, [[outside]]), ({"affinity": own}, [[pool, outside]] * 2)]:
        objects = render(values | {"replicas": 2, "witness": {"enabled": True, "zone": "c"}}, "db", "--show-only", "templates/statefulset.yaml")
        terms = objects["StatefulSet"]["spec"]["template"]["spec"]["affinity"]["nodeAffinity"][required]["nodeSelectorTerms"]
        assert [term["matchExpressions"] for term in terms] == expected


def test_pods_get_their_zones() -> None:
    configuration = render({"replicas": 4, "zones": ["a", "b", "c"]})["ConfigMap"]["data"]["psdb.toml"]
    assert re.findall(r'zone = "(.)"', configuration) == ["a", "b", "c", "a"]
    pod = render({"zonesFromMachines": True})["StatefulSet"]["spec"]["template"]["spec"]
    (zone,) = (variable for variable in pod["containers"][0]["env"] if variable["name"] == "PSDB_ZONE")
    assert pod["topologySpreadConstraints"][0]["topologyKey"] in zone["valueFrom"]["fieldRef"]["fieldPath"]


@pytest.mark.parametrize(
    ("spread", "rules"), [("preferred", ["ScheduleAnyway"]), ("required", ["DoNotSchedule"]), ("none", []), (None, [])]
)
def test_pods_are_spread_over_listed_zones_unless_the_values_are_of_an_older_chart(spread: str | None, rules: list[str]) -> None:
    own = {"maxSkew": 1, "topologyKey": "kubernetes.io/hostname", "whenUnsatisfiable": "DoNotSchedule"}
    pod = render({"zones": ["a", "b"], "zoneSpread": spread, "topologySpreadConstraints": [own]})["StatefulSet"]["spec"]["template"]["spec"]
    first, *added = pod["topologySpreadConstraints"]
    assert (first, [rule["whenUnsatisfiable"] for rule in added]) == (own, rules)
    assert ('["a", "b"]' in json.dumps(pod["affinity"])) == bool(rules)


def test_pods_get_a_service_account_and_further_volumes() -> None:
    volume, mount = {"name": "audit", "emptyDir": {}}, {"name": "audit", "mountPath": "/audit"}
    account = {"create": True, "automount": True, "annotations": {"role": "keys"}}
    objects = render({"serviceAccount": account, "extraVolumes": [volume], "extraVolumeMounts": [mount]})
    pod, made = objects["StatefulSet"]["spec"]["template"]["spec"], objects["ServiceAccount"]["metadata"]
    assert (pod["serviceAccountName"], pod["automountServiceAccountToken"], made["annotations"]) == (made["name"], True, {"role": "keys"})
    assert (pod["volumes"][-1], pod["containers"][0]["volumeMounts"][-1]) == (volume, mount)
    objects = render({"serviceAccount": {"name": "mine"}})
    assert (objects["StatefulSet"]["spec"]["template"]["spec"]["serviceAccountName"], objects.get("ServiceAccount")) == ("mine", None)


def test_new_zones_outdate_the_pods_and_new_pods_do_not() -> None:
    changes = [{}, {"zones": ["a", "b"]}, {"zones": ["a", "c"]}, {"zones": ["a", "c"], "replicas": 4}]
    none, first, second, grown = (render(values)["StatefulSet"]["spec"]["template"] for values in changes)
    assert none != first != second == grown
    assert "annotations" not in none["metadata"]
    assert "topology.kubernetes.io" not in json.dumps(none)
    annotated = render({"zones": ["a"], "podAnnotations": {"team": "shop"}})["StatefulSet"]["spec"]["template"]
    assert annotated["metadata"]["annotations"] == {"psdb/zones": "a", "team": "shop"}


@pytest.mark.parametrize(("is_on", "version", "warns"), [(True, "1.34.2", True), (True, "1.35.0-gke.1", False), (False, "1.34.2", False)])
def test_the_notes_say_if_pods_may_get_no_zones(is_on: bool, version: str, warns: bool) -> None:
    assert ("PodTopologyLabelsAdmission" in notes({"zonesFromMachines": is_on}, "--kube-version", version)) == warns


@pytest.mark.parametrize(
    ("values", "expected"),
    [
        ({"zonesFromMachines": True}, [{"zone": "eu-1a", "region": "eu"}, {"zone": "rack.2"}, {}]),
        ({"zones": ["a", "b"], "env": {"PSDB_REGION": "us"}}, [{"zone": zone, "region": "us"} for zone in "aba"]),
    ],
)
def test_nodes_run_in_their_zones(image: Image, network: Network, values: dict, expected: list[dict]) -> None:
    with closing(Pods(image, network, values)) as pods:
        zone, region = "topology.kubernetes.io/zone", "topology.kubernetes.io/region"
        pods.machines = {0: {zone: "eu-1a", region: "eu"}, 1: {zone: "rack.2"}}
        pods.start({0: 1, 1: 2, 2: 3})
        pods.check()
        labels = {node["name"]: node["labels"] for node in pods.health(0)["nodes"]}
        assert [labels[pods.name(node)] for node in range(3)] == expected


def test_values_become_variables(image: Image, network: Network) -> None:
    variables = {"PSDB_CACHE_BYTES": 10**9, "PSDB_NO_CHANGE_LOG": True}
    values = {"replicaSet": "rs0", "advertiseClient": "$(POD_NAME).example.com:3000$(POD_INDEX)", "env": variables}
    environment = Pods(image, network, values | {"auth": {"password": PASSWORD}}).environment(2)
    names = ["PSDB_REPLICA_SET", "PSDB_ADVERTISE_CLIENT", "PSDB_FIRST_PASSWORD", *variables]
    assert [environment[name] for name in names] == ["rs0", "psdb-2.example.com:30002", PASSWORD, "1000000000", "true"]


def test_the_pods_survive_bad_days(image: Image, network: Network) -> None:
    with closing(Pods(image, network, {})) as pods:
        pods.survive_bad_days()


def test_a_cluster_with_own_secrets_grows_and_shrinks(image: Image, network: Network) -> None:
    key, certificate = WORK / "tls.key", WORK / "tls.crt"
    names = ["-subj", "/CN=psdb", "-addext", f"subjectAltName=DNS:*.psdb.{NAMESPACE}.svc.cluster.local"]
    run("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-keyout", key, "-out", certificate, *names)
    secrets = {
        "mine": {"password": PASSWORD.encode(), "cluster-secret": os.urandom(32).hex().encode()},
        "master": {"key": os.urandom(32).hex().encode()},
        "certificate": {"tls.crt": certificate.read_bytes(), "tls.key": key.read_bytes()},
    }
    values = {"auth": {"existingSecret": "mine"}, "tls": {"existingSecret": "certificate"}, "encryption": {"existingSecret": "master"}}
    with closing(Pods(image, network, values, secrets)) as pods:
        assert "Secret" not in pods.objects
        pods.start({0: 1, 1: 2, 2: 3})
        pods.check()
        assert pods.running[0].execute("psdb", "encryption", "status").stdout.count("all data is under the current key") == 3
        before, pods.objects = pods.pod, render(values | {"replicas": 4})
        assert pods.pod == before, "the other pods would be restarted"
        pods.start({3: 4})
        pods.check()
        for action in ("drain", "remove"):
            done = pods.running[0].execute("psdb", "node", action, "psdb-3")
            assert done.returncode == 0, done.stderr
        pods.running.pop(3).stop("SIGTERM")
        network.remove(pods.host(3))
        pods.check()
