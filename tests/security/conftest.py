"""Three nodes with users, an identity provider and audit logs. Tests that need other options start a node of their own."""

import json

import pytest
from provider import Provider
from support import FIRST_USER, PASSWORD, PROGRAM, AuditLog, invitation

from tests.harness import Cluster, Processes

FILTER = [{"collections": ["hr.pay*"]}, {"users": ["corp/watched@*"], "operations": ["write"]}]


@pytest.fixture(scope="session")
def provider():
    with Provider() as provider:
        yield provider


@pytest.fixture(scope="session")
def cluster(provider, tmp_path_factory):
    with Processes(tmp_path_factory.mktemp("cluster")) as processes:
        options = ["--oidc-identity-providers", provider.parameter(), "--audit-filter", json.dumps(FILTER), "--password-min-length", "12"]
        cluster = Cluster(processes, PROGRAM, count=0)
        for number in range(3):
            token = invitation(cluster[0]) if number else []
            cluster.add([*options, *token, "--audit-log", processes.directory / f"audit{number}"], FIRST_USER)
        with cluster[0].connect(username="root", password=PASSWORD) as root:
            root.admin.command("createRole", "corp/clerks", privileges=[], roles=[{"role": "readWrite", "db": "shop"}])
            root.shop.items.insert_many({"_id": number} for number in range(6))
        yield cluster


@pytest.fixture(scope="session")
def root(cluster):
    with cluster[0].connect(username="root", password=PASSWORD) as client:
        yield client


@pytest.fixture
def audit(cluster, root):
    return AuditLog(cluster.processes.directory / "audit0", root)


@pytest.fixture
def own(tmp_path):
    """A cluster without nodes."""
    with Processes(tmp_path) as processes:
        yield Cluster(processes, PROGRAM, count=0)
