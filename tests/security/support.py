"""What the tests of this folder do with nodes."""

import json
import os
import subprocess
import uuid

import pytest
from pymongo.errors import OperationFailure

from tests.harness import ENVIRONMENT, TIMEOUT_S, until

PROGRAM = os.environ["PSDB_PROGRAM"]
PASSWORD = "a-long-password"
FIRST_USER = {"PSDB_FIRST_USER": "root", "PSDB_FIRST_PASSWORD": PASSWORD}


def root_uri(node):
    return f"mongodb://root:{PASSWORD}@{node.address}/"


def invitation(node):
    with node.connect(username="root", password=PASSWORD) as root:
        return ["--token", root.admin.command("psdbNode", invite=1)["token"]]


def psdb(*words, text="", **variables):
    return subprocess.run(
        [PROGRAM, *words], input=text, capture_output=True, text=True, env={**ENVIRONMENT, **variables}, timeout=TIMEOUT_S, check=False
    )


def refusal(run, *arguments, **options):
    with pytest.raises(OperationFailure) as raised:
        run(*arguments, **options)
    return raised.value


def warnings(client):
    return " ".join(warning for node in client.admin.command("psdbHealth")["nodes"] for warning in node.get("warnings", []))


class AuditLog:
    """The lines of a node since the last look."""

    def __init__(self, path, root):
        self.path, self.root, self.seen = path, root, 0
        self.take()

    def take(self, with_sign_ins=False):
        """Pairs of kind and detail, without `commandStarted`. Lines keep their order, so that of a later command shows that all were written."""
        marker = uuid.uuid4().hex
        self.root.markers.command("drop", marker)
        until(lambda: self.path.read_text().count(marker) == 2, "the marker's lines", interval_s=0.01)
        *lines, _ = self.path.read_text().rpartition(marker)[0].split("\n")
        new, self.seen = map(json.loads, lines[self.seen :]), len(lines) + 1
        hidden = ["commandStarted"] if with_sign_ins else ["commandStarted", "authenticate"]
        return [(line["kind"], line["detail"]) for line in new if line["kind"] not in hidden]
