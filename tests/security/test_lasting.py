"""Protection after a change or a failure: new nodes, new authorities, failing key services and full disks."""

import json
import os
import shlex
import signal
import socket
import ssl
import subprocess

import pytest
from provider import Provider, Tokens
from support import FIRST_USER, PROGRAM, psdb, refusal, warnings

from tests.harness import HOST, TIMEOUT_S, until

ADA = {"user": "corp/ada", "db": "$external"}


@pytest.fixture
def key(tmp_path):
    path = tmp_path / "the node's key"
    path.touch(0o600)
    path.write_text(os.urandom(32).hex())
    return path


@pytest.mark.parametrize("command", ["killAllSessions", "killAllSessionsByPattern", "killSessions"])
def test_the_session_of_a_token_is_listed_and_killed_from_another_node(cluster, provider, root, command):
    with Tokens(provider.token).connect(cluster[1]) as client, client.start_session() as session:
        session.start_transaction()
        client.shop.items.delete_many({}, session=session)
        (listed,) = client.admin.aggregate([{"$currentOp": {}}, {"$match": {"transaction": {"$exists": True}}}])
        assert listed["effectiveUsers"] == [ADA]
        selections = {"killAllSessions": ADA, "killAllSessionsByPattern": {"users": [ADA]}, "killSessions": listed["lsid"]}
        root.admin.command(command, [selections[command]])
        refusal(session.commit_transaction)
    assert root.shop.items.count_documents({}) == 6


@pytest.mark.parametrize(("claims", "is_named"), [({"exp": 1}, True), ({"groups": 1}, True), ({"aud": "jobs"}, True), ({"alg": "none"}, False)])
def test_a_refused_token_names_its_user_if_it_is_signed(cluster, provider, audit, claims, is_named):
    with Tokens(lambda: provider.token(sub="refused", **claims)).connect(cluster[0]) as client:
        refusal(client.shop.items.find_one)
    assert ("corp/refused@$external" in str(audit.take(with_sign_ins=True))) == is_named


def test_the_command_line_finds_the_token_of_a_pod(cluster, provider, tmp_path):
    (file := tmp_path / "token").write_text(provider.token())
    uri = f"mongodb://{cluster[0].address}/?authMechanism=MONGODB-OIDC&authMechanismProperties=ENVIRONMENT:k8s"
    assert psdb("count", "shop.items", "--uri", uri, AZURE_FEDERATED_TOKEN_FILE=str(file)).stdout == "6\n"


def self_signed(path, address):
    names = ["-subj", "/CN=provider", "-addext", f"subjectAltName=IP:{address}", "-addext", "basicConstraints=critical,CA:TRUE"]
    words = ["openssl", "req", "-config", os.devnull, "-x509", "-newkey", "ed25519", "-nodes", "-keyout", "-", *names]
    path.write_bytes(subprocess.run(words, capture_output=True, check=True).stdout)
    return path


@pytest.mark.parametrize(("address", "is_listed"), [(HOST, True), (HOST, False), ("127.0.0.9", True)])
def test_a_provider_with_nested_claims_needs_its_own_listed_certificate(own, tmp_path, address, is_listed):
    certificate = self_signed(tmp_path / "provider.pem", address)
    trusted = certificate if is_listed else self_signed(tmp_path / "other.pem", address)
    with Provider(certificate) as provider:
        entry = json.loads(provider.parameter(authorizationClaim="resource_access.my.app.roles"))[:1]
        node = own.add(["--oidc-identity-providers", json.dumps(entry)], {**FIRST_USER, "SSL_CERT_FILE": str(trusted)})
        if is_listed and address == HOST:
            with node.connect(username="root", password=FIRST_USER["PSDB_FIRST_PASSWORD"]) as root:
                root.admin.command("createRole", "corp/readers", privileges=[], roles=["readAnyDatabase"])
            with Tokens(lambda: provider.token(resource_access={"my.app": {"roles": ["readers"]}})).connect(node) as client:
                assert client.shop.items.count_documents({}) == 0
        else:
            until(lambda: "invalid peer certificate" in node.log.read_text(), "the refusal of the certificate")


@pytest.mark.parametrize("value", ["private", 4111111111111111, {"private": 1}])
def test_the_audit_log_has_no_id(root, audit, value):
    root.admin.command("psdbHistory", "shop.items", id=value)
    assert [detail["args"]["id"] for _, detail in audit.take()] == ["###"]


@pytest.mark.parametrize(
    ("field", "refused", "accepted"),
    [
        ("users", "corp/*@example.com", "corp/*@example.com@$external"),
        ("users", "*@*.com", "*@example.*"),
        ("users", "corp/clerks@admin", "clerks@admin"),
        ("users", "ada@$external", "CN=ada@$external"),
        ("collections", "hr..*", "*.*"),
        ("collections", "hr.system.buckets.*", "hr.system.*"),
    ],
)
def test_an_audit_rule_must_be_able_to_match(provider, tmp_path, field, refused, accepted):
    file = tmp_path / "psdb.toml"
    for pattern in (refused, accepted):
        file.write_text(f"oidc_identity_providers = '{provider.parameter()}'\naudit_filter = '{json.dumps([{field: [pattern]}])}'\n")
        assert (f'"{pattern}" matches no' in psdb("config", "check", file).stderr) == (pattern == refused)


def test_lost_lines_are_counted_and_a_failed_rotation_is_reported(own, tmp_path):
    (path := tmp_path / "audit").symlink_to("/dev/full")
    node = own.add(["--audit-log", path, "--audit-required=false"])
    with node.connect() as client:
        for _ in range(20):
            client.t.command("drop", "c")
        path.unlink()
        path.mkdir()
        assert refusal(client.admin.command, "logRotate", "audit").code == 96
        until(lambda: "not rotated" in warnings(client), "a warning")
        path.rmdir()
        node.process.send_signal(signal.SIGUSR1)
        until(lambda: "audit log" not in warnings(client), "the end of the warnings")
    assert [json.loads(line)["detail"] for line in path.read_text().splitlines()] == [{"lines": 21}]


@pytest.mark.parametrize(
    "command", ["false | sha256sum | cut -c1-64", 'echo "$(false)" | sha512sum | cut -c1-64', "false | (cat; echo salt) | sha256sum | cut -c1-64"]
)
def test_a_failed_fetch_gives_no_master_key(own, command):
    with pytest.raises(RuntimeError, match=r"the key command .*has failed"):
        own.add(["--encryption-key-command", command])


def test_a_rotation_keeps_the_key_if_the_fetch_fails(own, key):
    node = own.add(["--encryption-key-command", f"cat {shlex.quote(str(key))} | sha256sum | cut -c1-64"])
    invited = psdb("node", "invite", "--uri", node.address).stdout
    assert "--encryption-key-command" in invited and "sha256sum" not in invited
    before = psdb("encryption", "status", "--uri", node.address).stdout.strip()
    key.unlink()
    rotated = psdb("encryption", "rotate", "--uri", node.address)
    assert rotated.returncode == 1 and rotated.stdout.startswith(before)


def test_an_invited_node_is_protected_and_others_are_reported(own, provider, key, tmp_path):
    def complaints():
        findings = json.loads(psdb("doctor", "--json", "--uri", first.address).stdout)["findings"]
        return [one["message"] for one in findings if one["state"] != "ok" and one["check"] in ("audit", "encryption", "options")]

    def invited(*options):
        return shlex.split(psdb("node", "invite", *options, "--uri", first.address).stdout)[6:]

    audit = ["--audit-log", tmp_path / "audit", "--audit-required=false", "--audit-filter", '[{"users": ["*@$external"]}]']
    place = ["--region", "eu", "--zone", "a"]
    first = own.add(["--encryption-key-file", key, *audit, "--oidc-identity-providers", provider.parameter(), *place])
    assert invited()[-4:] == place
    own.add([*invited(), "--zone", "b"])
    until(lambda: psdb("encryption", "status", "--uri", first.address).stdout.count("all data") == 2, "two encrypted nodes")
    assert psdb("backup", "create", tmp_path / "safe", "--key-file", key, "--uri", first.address).returncode == 0
    assert complaints() == []

    assert psdb("placement", "shop", "--only", "eu", "--uri", first.address).returncode == 0
    assert "--region" not in invited()
    assert invited("--zone", "b")[-4:] == ["--region", "eu", "--zone", "b"]

    assert psdb("backup", "create", tmp_path / "plain", "--unencrypted", "--uri", first.address).returncode == 0
    assert complaints() == [f"The backup in {tmp_path / 'plain'} is not encrypted, although nodes are."]
    own.add(["--without", "encryption,audit-log"])
    until(lambda: {"On n2, nothing is audited.", "On n2, the data directory is not encrypted."} <= set(complaints()), "warnings")
    assert "n2 is not encrypted" in psdb("status", "--uri", first.address).stdout


def test_a_list_outlasts_two_authorities_and_a_watch_reads_the_new_list(own, tmp_path):
    def is_watched(name):
        with node.connect() as client:
            client.shop.items.insert_one({"name": name})
        assert watch.poll() is None, own.processes.log("watch")
        return name in own.processes.log("watch")

    node, given = own.add(["--tls", "allow"]), tmp_path / "given.pem"
    published = node.data / "authorities.pem"
    lists = [published.read_text()]
    given.write_text(lists[0])
    watch = own.processes.start("watch", [PROGRAM, "watch", "shop.items", "--uri", node.address, "--tls-ca", given])
    until(lambda: is_watched("earlier"), "an event")
    for _ in range(4):
        replaced = psdb("node", "ca", "--replace", "--uri", node.address)
        assert "Next, give this list" in replaced.stderr
        lists.append(replaced.stdout)
        until(lambda: published.read_text() == lists[-1], "the new certificate")
        for authorities in lists[-3:]:
            context = ssl.create_default_context(cadata=authorities)
            context.verify_flags |= ssl.VERIFY_X509_STRICT
            context.wrap_socket(socket.create_connection((HOST, node.port), TIMEOUT_S), server_hostname=HOST).close()
    given.write_text(lists[-1])
    node.stop()
    node.start()
    until(lambda: is_watched("restarted"), "an event after the restart")
