"""Passwords, files with keys, synonyms and encrypted fields, and what the doctor says about them."""

import json
import os
import pty
import subprocess
from pathlib import Path

import pytest
from bson import Binary, CodecOptions
from pymongo.encryption import Algorithm, ClientEncryption
from support import PASSWORD, PROGRAM, invitation, psdb, refusal, root_uri, warnings

from tests.harness import ENVIRONMENT, until

ENCRYPTED = {"$jsonSchema": {"properties": {"card": {"encrypt": {"bsonType": "string"}}}}}


def states(uri, *options):
    """The worst state of each check."""
    findings = json.loads(psdb("doctor", "--json", "--uri", uri, *options).stdout)["findings"]
    return {finding["check"]: finding["state"] for finding in reversed(findings)}


def test_no_way_sets_a_short_password(cluster, root, tmp_path):
    for command, reason in [
        ({"createUser": "short", "pwd": "elevenchars", "roles": []}, "at least 12"),
        ({"updateUser": "root", "pwd": "elevenchars"}, "at least 12"),
        ({"updateUser": "root", "pwd": "0" * 32, "digestPassword": False, "mechanisms": ["SCRAM-SHA-1"]}, "minimum length"),
    ]:
        assert reason in str(refusal(root.admin.command, command))
    assert "at least 12" in psdb("user", "reset-password", "root", "--data", cluster[1].data, "--password-stdin", text="short").stderr
    words = ("start", "--data", tmp_path, "--listen", "127.0.0.1:0", "--first-user", "a", "--password-min-length", "12")
    assert "at least 12" in psdb(*words, PSDB_FIRST_PASSWORD="short").stderr


def test_imported_credentials_do_not_get_around_the_least_length(cluster, root):
    root.admin.command("createUser", "keeper", pwd=PASSWORD, roles=["userAdminAnyDatabase"])
    (user,) = root.admin.command("usersInfo", "keeper", showCredentials=True)["users"]
    command = {"createUser": "imported", "psdbCredentials": user["credentials"], "roles": []}
    with cluster[0].connect(username="keeper", password=PASSWORD) as keeper:
        assert "needs the role restore" in str(refusal(keeper.admin.command, command))
    root.admin.command(command)
    for name in ("keeper", "imported"):
        root.admin.command("dropUser", name)


def test_weak_points_are_warnings_unless_the_doctor_is_strict(own, tmp_path):
    file = tmp_path / "password"
    file.write_text(PASSWORD)
    file.chmod(0o640)
    node = own.add(["--first-user", "root", "--first-password-file", file])
    own.add(["--auth", "--password-min-length", "9", *invitation(node)])
    uri = root_uri(node)
    added = psdb("user", "add", "ada", "--role", "clusterMonitor", "--password-stdin", "--uri", uri, text="1\n")
    assert added.returncode == 0 and "is trivial" in added.stderr and "is trivial" in node.log.read_text()
    strict, usual = states(uri, "--strict"), states(uri)
    assert [strict[check] for check in ("passwords", "options", "audit")] == ["problem"] * 3
    assert [usual[check] for check in ("passwords", "options", "audit")] == ["warning", "warning", "ok"]
    with node.connect(username="ada", password="1") as monitor:
        assert "ada@admin" not in str(monitor.admin.command("psdbDoctor"))
        assert f"chmod 600 {file}" in warnings(monitor)
        file.chmod(0o600)
        until(lambda: str(file) not in warnings(monitor), "the end of the warning")


def test_a_configuration_file_is_checked(tmp_path):
    file = tmp_path / "psdb.toml"
    file.write_text("""oidc_identity_providers = '[{}]'\naudit_filter = '[{"users": ["ada"]}]'\n""")
    said = psdb("config", "check", file).stderr
    assert ":1: oidc_identity_providers: provider 1" in said and ":2: audit_filter: write" in said


@pytest.mark.parametrize("has_history", [False, True])
def test_the_shell_shows_neither_its_password_nor_its_history(cluster, tmp_path, has_history):
    history, (ours, theirs) = tmp_path / "history", pty.openpty()
    if has_history:
        history.touch(0o644)
    words = [PROGRAM, "shell", root_uri(cluster[0]), "-p", PASSWORD]
    variables = {**ENVIRONMENT, "PSDB_HISTORY": str(history)}
    with subprocess.Popen(words, stdin=theirs, stdout=theirs, stderr=theirs, env=variables, umask=0, start_new_session=True) as shell:
        try:
            until(lambda: history.exists() and history.stat().st_mode & 0o777 == 0o600, "a private history", interval_s=0.01)
            shown = Path(f"/proc/{shell.pid}/cmdline").read_text()
        finally:
            shell.kill()
            os.close(ours)
            os.close(theirs)
    assert cluster[0].address in shown and PASSWORD not in shown


def test_a_node_hides_its_invitation(cluster):
    assert "--token\0xxxxxxxx" in Path(f"/proc/{cluster[1].process.pid}/cmdline").read_text()


def test_a_search_with_synonyms_needs_find_on_them(cluster, root):
    def may_find(name):
        return [{"resource": {"db": "texts", "collection": name}, "actions": ["find"]}]

    texts, mapping = root.texts, {"name": "s", "analyzer": "lucene.standard", "source": {"collection": "words"}}
    texts.words.insert_one({"mappingType": "equivalent", "synonyms": ["car", "auto"]})
    texts.c.insert_one({"t": "auto"})
    texts.c.create_search_index({"definition": {"mappings": {"dynamic": True}, "synonyms": [mapping]}})
    root.admin.command("createRole", "reader", privileges=may_find("c"), roles=[])
    root.admin.command("createUser", "reader", pwd=PASSWORD, roles=["reader"])
    search = {"text": {"path": "t", "query": "car", "synonyms": "s"}}
    with cluster[0].connect(username="reader", password=PASSWORD) as reader:
        collection, inner = reader.texts.c, [{"$search": search}]
        assert list(collection.aggregate([{"$search": {"text": {"path": "t", "query": "auto"}}}]))
        for stage in [
            *inner,
            {"$searchMeta": search},
            {"$unionWith": {"coll": "c", "pipeline": inner}},
            {"$lookup": {"from": "c", "pipeline": inner, "as": "hits"}},
            {"$rankFusion": {"input": {"pipelines": {"a": inner}}}},
        ]:
            assert refusal(lambda stage: list(collection.aggregate([stage], batchSize=0)), stage).code == 13
        root.admin.command("grantPrivilegesToRole", "reader", privileges=may_find("words"))
        assert list(collection.aggregate(inner))


def test_a_driver_encrypts_a_field_explicitly(root):
    people = root.vault.create_collection("people", validator=ENCRYPTED)
    with ClientEncryption({"local": {"key": os.urandom(96)}}, "vault.keys", root, CodecOptions()) as encryption:
        key, algorithm = encryption.create_data_key("local"), Algorithm.AEAD_AES_256_CBC_HMAC_SHA_512_Deterministic
        people.insert_many({"card": encryption.encrypt(card, algorithm, key)} for card in ("4111-1111", "5500-0000"))
        (found,) = people.find({"card": encryption.encrypt("5500-0000", algorithm, key)})
        assert isinstance(found["card"], Binary) and b"5500-0000" not in found["card"]
        assert encryption.rewrap_many_data_key({}).bulk_write_result.modified_count == 1
        assert encryption.decrypt(found["card"]) == "5500-0000"
        for wrong in ("4111-1111", encryption.encrypt(4111, algorithm, key)):
            assert refusal(people.insert_one, {"card": wrong}).code == 121


@pytest.mark.parametrize("lax", [{"validationAction": "warn"}, {"validationLevel": "moderate"}, {"validationLevel": "off"}])
def test_an_encrypted_field_excludes_lax_validation_in_any_order(root, lax):
    db, (name,) = root.vault, lax.values()
    nested = {"$and": [{"$jsonSchema": {"allOf": [{"patternProperties": {"a": ENCRYPTED["$jsonSchema"]}}]}}]}
    assert refusal(db.command, "create", name, validator=nested, **lax).code == 224
    db.command("create", name, validator={"$jsonSchema": {"properties": {"encrypt": {}}}}, **lax)
    assert refusal(db.command, "collMod", name, validator=ENCRYPTED).code == 224
    db.command("collMod", name, validator=ENCRYPTED, validationAction="error", validationLevel="strict")
    assert refusal(db.command, "collMod", name, **lax).code == 224


def test_a_stored_lax_schema_is_restored_and_reported(own, tmp_path):
    options = {"validator": ENCRYPTED, "validationAction": "warn"}
    with own.add().connect() as client:
        # Only a restore can still make what older releases have stored.
        client.t.create_collection("tmp.restore.old", **options).rename("old")
        client.t.old.insert_one({"card": "clear"})
        assert psdb("backup", "create", tmp_path / "backup", "--uri", own.uri).returncode == 0
        client.t.old.drop()
        assert psdb("backup", "restore", tmp_path / "backup", "--uri", own.uri).returncode == 0
        client.t.command("create", "old", **options)
        client.t.command("collMod", "old", changeStreamPreAndPostImages={"enabled": True})
        assert client.t.old.find_one()["card"] == "clear"
    assert states(own.uri)["schemas"] == "warning"
