"""A cluster refuses nodes and backups that lack a protection which all its nodes have had."""

import json
import os

import pymongo
import pytest
from support import PASSWORD, psdb, refusal, root_uri

from tests.harness import until


@pytest.fixture
def key(tmp_path):
    assert psdb("config", "secret", tmp_path / "key").returncode == 0
    return tmp_path / "key"


def restart(node, *options):
    node.kill()
    node.options = list(options)
    return node.start()


def is_refused(start, option):
    with pytest.raises(RuntimeError) as raised:
        start()
    return f"the cluster requires {option}" in str(raised.value)


@pytest.mark.parametrize("protection", ["auth", "encryption", "audit-log", "audit-filter"])
def test_a_node_joins_without_a_protection_only_on_request(own, key, tmp_path, protection):
    audit = ["--audit-log", tmp_path / "audit"]
    options = {"auth": ["--auth"], "encryption": ["--encryption-key-file", key], "audit-log": audit, "audit-filter": [*audit, "--audit-filter", "[{}]"]}
    weaker = audit if protection == "audit-filter" else []
    own.add(options[protection])
    assert is_refused(lambda: own.add(weaker), f"--{protection}")
    assert not (own[1].data / "identity.json").exists()
    own[1].options += ["--without", protection]
    own[1].start()
    assert is_refused(lambda: own.add(weaker), f"--{protection}")


def test_sign_in_binds_with_the_last_node_and_ends_with_it(own):
    def is_open(node):
        return psdb("count", "shop.items", "--uri", node.address).returncode == 0

    first, second, third = own.add(), own.add(), own.add()
    own.await_replicas()
    with first.connect() as client:
        client.admin.command("createUser", "root", pwd=PASSWORD, roles=["root"])
    assert not is_open(restart(first, "--auth"))
    assert is_open(restart(first)), "the other nodes have never had it"
    for node in own:
        restart(node, "--auth")
    until(lambda: "Required of each node: auth" in psdb("status", "--uri", root_uri(first)).stdout, "the last node's report")
    assert is_refused(lambda: restart(first), "--auth")
    assert is_refused(lambda: restart(first, "--insecure"), "--auth")
    with pytest.raises(RuntimeError, match="add --auth"):
        restart(first, "--read-only")

    assert is_open(restart(first, "--without", "auth"))
    assert is_refused(lambda: restart(second), "--auth")
    for node in (second, third):
        assert is_open(restart(node, "--without", "auth"))
    until(lambda: "Required of" not in psdb("status", "--uri", first.address).stdout, "the last node's report")
    assert is_open(restart(first))


def test_a_node_that_keeps_its_protections_starts_without_a_majority(own):
    first, *others = [own.add(["--auth"]) for _ in range(3)]
    first.stop()
    for node in others:
        node.kill()
    with first.start().connect() as stranger:
        assert refusal(stranger.shop.items.find_one).code == 13


def test_a_backup_in_clear_text_goes_on_as_a_problem_and_no_other_begins(own, key, tmp_path):
    def back_up(name, *options):
        return psdb("backup", "create", tmp_path / name, *options, "--uri", node.address)

    def problems():
        findings = json.loads(psdb("doctor", "--json", "--uri", node.address).stdout)["findings"]
        return [one["message"] for one in findings if (one["check"], one["state"]) == ("encryption", "problem")]

    node = own.add()
    assert back_up("old").returncode == 0
    restart(node, "--encryption-key-file", key)
    until(lambda: "clear text" in back_up("old").stderr, "a warning")
    assert back_up("old").returncode == 0
    assert problems() == [f"The backup in {tmp_path / 'old'} is not encrypted, although nodes are."]

    refused = back_up("new")
    assert refused.returncode == 1 and "--key-file" in refused.stderr and "--unencrypted" in refused.stderr
    assert not any(names for _, _, names in os.walk(tmp_path / "new"))
    assert back_up("new", "--key-file", key).returncode == 0
    assert back_up("asked", "--unencrypted").returncode == 0


def test_an_earlier_tool_begins_no_first_backup_and_a_report_is_clear_text_only_on_request(own, key, tmp_path):
    node = own.add(["--encryption-key-file", key])
    until(lambda: "Required of each node" in psdb("status", "--uri", node.address).stdout, "the requirement")
    with pymongo.MongoClient(node.address, directConnection=True) as client:
        with pytest.raises(pymongo.errors.OperationFailure, match="clear text"):
            client.admin.command("psdbDefinitions", 1)
        assert psdb("backup", "create", tmp_path / "backup", "--key-file", key, "--uri", node.address).returncode == 0
        assert client.admin.command("psdbDefinitions", 1)["cursor"]["firstBatch"]

    node.kill()
    report = ["recover", "--data", node.data, "--encryption-key-file", key, "--report", tmp_path / "report"]
    refused = psdb(*report)
    assert refused.returncode == 1 and "--unencrypted" in refused.stderr and not (tmp_path / "report").exists()
    assert psdb(*report, "--unencrypted").returncode == 0
