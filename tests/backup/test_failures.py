"""Damaged files, wrong keys, interruptions, second writers, full disks and lost history."""

import json
import os
import shutil
import subprocess
import time

from processes import PROGRAM, Backup, Cluster, stop, until

DAMAGED = 4


def load(cluster, count):
    cluster.client.shop.orders.insert_many({"_id": n, "noise": os.urandom(1_000)} for n in range(count))


def test_each_damaged_or_missing_file_is_named(processes, source, target):
    backup = Backup(processes, processes.directory / "backup")
    load(source, 20)
    for number in range(3):
        source.client.shop.orders.update_one({"_id": 0}, {"$set": {"n": number}})
        backup.ok("create", source)
    files = sorted(path.relative_to(backup.location) for path in backup.location.rglob("*") if path.is_file())
    assert {path.parts[0] for path in files} == {"bases", "head", "log", "manifests"} and len(files) == backup.ok("verify")["files"]
    for number, (name, damage) in enumerate((name, damage) for name in files for damage in ("flip", "cut", "remove")):
        copy = Backup(processes, shutil.copytree(backup.location, processes.directory / f"copy{number}"))
        path = copy.location / name
        data = bytearray(path.read_bytes())
        data[len(data) // 2] ^= 1
        path.unlink() if damage == "remove" else path.write_bytes(data if damage == "flip" else data[: len(data) // 2])
        copy.fails(DAMAGED, str(name), "verify")
        # A restore can do without the head, and with one copy of the manifest.
        is_needed = name.parts[0] in ("bases", "log")
        copy.fails(DAMAGED if is_needed else 0, str(name), "restore", target, "--namespace", "shop", "--as", f"copy{number}")
        assert target.documents(f"copy{number}.orders") == ([] if is_needed else source.documents("shop.orders"))
    shutil.rmtree(backup.location / "manifests")
    for action in ("verify", "restore", "create"):
        backup.fails(DAMAGED, "manifests", action, source)


def test_a_damaged_end_of_the_log_is_never_taken_for_the_newest_moment(source, target, backup):
    load(source, 5)
    follower = backup.follow(source)
    expected = source.documents("shop.orders")
    # The manifest that follows the bases.
    until(lambda: backup.ok("verify")["collectionsCompared"], "a count")
    source.client.shop.orders.insert_one({})
    backup.await_now()
    follower.kill()
    max((backup.location / "log").glob("0*")).unlink()
    backup.fails(DAMAGED, "which --at can choose", "restore", target)
    last = json.loads(backup.run("list", "--json").stdout)["periods"][-1]["until"]
    backup.ok("restore", target, "--at", last)
    assert target.documents("shop.orders") == expected
    assert backup.ok("create", source)["documents"] == 6
    assert "is missing" in backup.ok("list")["gaps"][0]["reason"]
    backup.ok("restore", target, "--replace")
    assert target.documents("shop.orders") == source.documents("shop.orders")


def test_an_encrypted_backup_needs_its_key(processes, source, target):
    source.client.shop.secrets.insert_one({"_id": os.urandom(16).hex()})
    location, key = processes.directory / "backup", processes.directory / "key"
    key.write_text("the first passphrase\r\n")
    Backup(processes, location, ["--key-file", key]).ok("create", source)
    before = {path: path.read_bytes() for path in location.rglob("*") if path.is_file()}
    assert not any(b"secrets" in data for data in before.values())
    for action in ("create", "list", "verify", "restore"):
        Backup(processes, location).fails(1, "is encrypted: give its key", action, source)
        Backup(processes, location, environment={"PSDB_BACKUP_PASSPHRASE": "another one"}).fails(1, "another key", action, source)
    assert before == {path: path.read_bytes() for path in location.rglob("*") if path.is_file()}
    Backup(processes, location, environment={"PSDB_BACKUP_PASSPHRASE": "the first passphrase"}).ok("restore", target)
    assert target.state("shop") == source.state("shop")


def test_a_backup_has_one_writer_and_one_cluster(source, target, backup):
    load(source, 5)
    follower = backup.follow(source)
    backup.fails(1, "another 'psdb backup create' is writing", "create", source)
    backup.fails(1, "the backup of another cluster", "create", target)
    source.client.shop.orders.insert_one({})
    backup.await_now()
    (known,) = source.client.admin.command("psdbHealth")["backups"]
    assert (known["location"], known["state"]) == (str(backup.location), "following")
    assert stop(follower) == 0 and backup.ok("verify")["intact"]
    status = subprocess.run([PROGRAM, "status", "--uri", source.uri], capture_output=True, text=True, check=True).stdout
    assert f"The backup in {backup.location} (following) can restore up to" in status
    backup.ok("forget", source)
    assert source.client.admin.command("psdbHealth")["backups"] == []


def test_a_backup_and_a_restore_continue_where_they_were_stopped(processes, source, target, backup):
    load(source, 60_000)
    first = backup.start("create", source, "--max-rate", "8")
    until(lambda: len(list(backup.location.glob("bases/0*"))) >= 3, "two ranges")
    assert stop(first) == 1
    backup.fails(1, "not all copied yet", "restore", target)
    source.client.shop.orders.update_many({"_id": {"$mod": [100, 0]}}, {"$set": {"late": True}})
    assert 0 < backup.ok("create", source)["documents"] < 60_000
    restore = backup.start("restore", target)
    until(lambda: target.client.shop.command("dbStats")["objects"] > 5_000, "the load")
    restore.kill()
    assert "orders" not in target.client.shop.list_collection_names()
    backup.fails(0, "continuing the restore", "restore", target)
    assert target.state("shop") == source.state("shop")


def test_a_copy_whose_last_range_is_lost_begins_again(source, backup):
    load(source, 60_000)
    first = backup.start("create", source, "--max-rate", "8")
    until(lambda: len(list(backup.location.glob("bases/0*"))) >= 3, "two ranges")
    assert stop(first) == 1
    for path in backup.location.glob("bases/0*"):
        if path.stat().st_size > 1_000_000:
            path.unlink()
    assert backup.ok("create", source)["documents"] == 60_000 and backup.ok("verify")["intact"]


def test_a_full_disk_harms_no_earlier_backup(processes, source, target):
    disk = processes.directory / "disk"
    disk.mkdir()
    backup = Backup(processes, disk)
    load(source, 100)
    earlier = source.documents("shop.orders")
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=1m", "tmpfs", disk], check=True)
    try:
        backup.ok("create", source)
        source.client.shop.large.insert_one({"noise": os.urandom(2_000_000)})
        backup.fails(1, "No space left on device", "create", source)
        backup.ok("verify")
        backup.ok("restore", target, "--namespace", "shop.orders")
        assert target.documents("shop.orders") == earlier
        subprocess.run(["mount", "-o", "remount,size=8m", disk], check=True)
        assert backup.ok("create", source)["documents"] == 0
    finally:
        subprocess.run(["umount", disk], check=True)


def test_a_hold_keeps_the_log_and_lost_history_begins_a_generation(source, target, backup):
    def oldest_usable():
        return source.client.admin.command("serverStatus")["psdbChangeStreams"]["oldestUsableTime"]

    load(source, 5)
    backup.ok("create", source)
    source.client.admin.command("setParameter", changeLogRetentionSeconds=1)
    source.client.shop.orders.insert_one({})
    # Rounds of trimming are a second apart.
    time.sleep(4)
    assert backup.ok("create", source)["documents"] == 0
    backup.ok("forget", source)
    source.client.shop.orders.insert_one({})
    until(lambda: source.client.admin.command("serverStatus")["psdbChangeStreams"]["logBytes"] == 0 and oldest_usable(), "trimming")
    assert backup.ok("create", source)["documents"] == 7
    listed = backup.ok("list")
    assert len(listed["periods"]) == 2 and "no longer had" in listed["gaps"][0]["reason"]
    backup.fails(1, "no longer had", "restore", target, "--at", listed["gaps"][0]["from"])
    assert backup.ok("prune", "--keep", "1h")["files"] == 0
    assert backup.ok("prune", "--keep", "0s", "--dry-run")["files"] > 0 and backup.ok("list") == listed
    assert backup.ok("prune", "--keep", "0s")["oldest"] == listed["periods"][1]["from"]
    assert backup.ok("verify")["intact"] and backup.ok("list")["gaps"] == []
    backup.ok("restore", target)
    assert target.state("shop") == source.state("shop")


def test_a_recovered_cluster_begins_a_generation(processes, target, backup):
    source = Cluster(processes, "source")
    load(source, 5)
    backup.ok("create", source)
    assert stop(source.nodes[0]) == 0
    subprocess.run([PROGRAM, "recover", "--data", source.data(0), "--yes"], check=True, capture_output=True)
    source.start(0)
    source.client.shop.orders.insert_one({})
    assert backup.ok("create", source)["documents"] == 6
    assert "recovered" in backup.ok("list")["gaps"][0]["reason"]
    backup.ok("restore", target)
    assert target.state("shop") == source.state("shop")
