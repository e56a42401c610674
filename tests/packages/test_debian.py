"""The Debian package, installed with dpkg in a throwaway root."""

import json
import re
import shutil
import time
from contextlib import closing
from http.client import HTTPConnection

import pytest
from pymongo import MongoClient
from support import FIRST_WRITE_S, built, wait_until
from units import Root, Unit

UNITS = ("psdb.service", "psdb-backup.service")
# On systemd's scale from 0 to 100. A service that uses the network cannot get much lower.
EXPOSURE_MAX = 15
BACKUP = "/var/lib/psdb-backup"


def install(root: Root) -> None:
    shutil.copyfile(built("*.deb"), root / "psdb.deb")
    root.run("dpkg", "--install", "/psdb.deb")


def configure(root: Root, name: str, **values: str | None) -> None:
    """Enables lines that the file has as comments. With `None`, a line keeps its example."""
    path = root / f"etc/psdb/{name}"
    for variable, value in values.items():
        text, count = re.subn(f"(?m)^#{variable}=(.*)$", variable + "=" + (value or r"\1"), path.read_text())
        assert count == 1, variable
        path.write_text(text)


@pytest.fixture(scope="module")
def installed() -> Root:
    install(root := Root())
    return root


def test_the_names_of_mongodb_stay_off_the_path(installed: Root) -> None:
    paths = installed.run("dpkg", "--listfiles", "psdb").split()
    assert sorted(path for path in paths if "/mongo" in path) == ["/usr/lib/psdb/bin/mongod", "/usr/lib/psdb/bin/mongosh"]
    assert installed.run("/usr/lib/psdb/bin/mongod", "--version").startswith("db version")


def test_a_driver_writes_within_a_minute_and_the_data_outlasts_the_package() -> None:
    root, began = Root(), time.monotonic()
    install(root)
    node = Unit(root, "psdb")
    with MongoClient("127.0.0.1") as client:
        client.shop.orders.insert_one({"total": 25})
    print(f"Debian package: first write after {(seconds := time.monotonic() - began):.1f} s")
    assert seconds < FIRST_WRITE_S
    node.stop()

    # An upgrade keeps the settings.
    configure(root, "psdb.env", PSDB_AUDIT_LOG=None)
    install(root)
    assert "\nPSDB_AUDIT_LOG=" in (root / "etc/psdb/psdb.env").read_text()
    assert "/var/lib/psdb is kept" in root.run("dpkg", "--purge", "psdb")
    assert not any((root / path).exists() for path in ("usr/bin/psdb", "etc/psdb"))

    install(root)
    node = Unit(root, "psdb")
    root.run("psdb", "ready", "--wait", "60")
    assert root.run("psdb", "count", "shop.orders") == "1\n"
    node.stop()


def test_the_demo_needs_no_checkout(installed: Root) -> None:
    demo = installed.run("psdb", "demo", "--nodes", "3")
    assert "acknowledged writes found" in demo and "n4 has taken over" in demo


def test_the_files_are_in_their_places(installed: Root) -> None:
    assert installed.run("dpkg", "--verify", "psdb") == ""
    assert installed.run("stat", "--format", "%U %a", "/var/lib/psdb", "/etc/psdb/psdb.env") == "psdb 700\nroot 600\n"
    assert "PSDB_FIRST_USER" in installed.run("man", "psdb")
    assert "_psdb" in installed.run("bash", "-c", "source /usr/share/bash-completion/completions/psdb && complete -p psdb")


@pytest.mark.parametrize("unit", UNITS)
def test_systemd_accepts_the_unit_and_finds_it_hardened(installed: Root, unit: str) -> None:
    path = f"/usr/lib/systemd/system/{unit}"
    verified = installed.attempt("systemd-analyze", "verify", path)
    assert (verified.returncode, verified.stdout + verified.stderr) == (0, "")
    print(installed.run("systemd-analyze", "security", "--offline=true", f"--threshold={EXPOSURE_MAX}", path).splitlines()[-1])


def test_the_examples_in_the_settings_give_a_protected_node_with_a_backup(installed: Root) -> None:
    examples = dict.fromkeys(("PSDB_LISTEN", "PSDB_ADVERTISE", "PSDB_AUTH", "PSDB_FIRST_USER", "PSDB_AUDIT_LOG"))
    configure(installed, "psdb.env", PSDB_FIRST_PASSWORD="first", **examples)
    configure(installed, "backup.env", PSDB_URI=None, PSDB_PASSWORD="second", PSDB_BACKUP_PASSPHRASE="a" * 32, BACKUP_OPTIONS=None)
    configure(installed, "backup.env", BACKUP_RETENTION=None)
    node = Unit(installed, "psdb")
    installed.run("psdb", "ready", "--wait", "60")
    with MongoClient("127.0.0.1", username="admin", password="first", tlsCAFile=str(installed / "run/psdb/authorities.pem")) as client:
        client.admin.command("createUser", "backup", pwd="second", roles=["backup"])
        client.shop.orders.insert_one({"total": 25})
        backup = Unit(installed, "psdb-backup")
        wait_until("there is a backup", lambda: has_backup(backup))
        backup.stop()
        client.shop.orders.drop()
        uri = "mongodb://admin:first@127.0.0.1/?tlsCAFile=/run/psdb/authorities.pem"
        installed.run("psdb", "backup", "restore", BACKUP, PSDB_URI=uri, PSDB_BACKUP_PASSPHRASE="a" * 32)
        assert client.shop.orders.find_one()["total"] == 25
    node.stop()
    assert json.loads((installed / "var/log/psdb/audit.log").read_text().splitlines()[0])["kind"] == "createUser"


def has_backup(backup: Unit) -> bool:
    assert backup.process.poll() is None, backup.log.read_text()
    with closing(HTTPConnection("127.0.0.1", 27217)) as connection:
        connection.request("GET", "/metrics")
        return re.search(rb"\npsdb_backup_newest_time_seconds [1-9]", connection.getresponse().read()) is not None
