"""A split that builds its targets from tables, and leaves its change log in the replaced shard."""

from processes import Backup, Cluster, until


def test_a_backup_and_an_undo_read_a_vacated_shard_after_a_kill_until_it_is_forgotten(source: Cluster, backup: Backup) -> None:
    admin, files = source.client.admin, source.client.shop.files

    def has_vacated() -> bool:
        return any(replica.get("vacated") for replica in admin.command("psdbStatus")["nodes"][0]["replicas"])

    def versions() -> list[dict]:
        return admin.command("psdbHistory", files.full_name, id=0)["versions"]

    files.create_index("n")
    backup.ok("create", source)
    files.insert_many({"_id": number, "n": 0, "content": bytes([number]) * 1_000_000} for number in range(35))
    files.update_many({}, {"$inc": {"n": 1}})
    admin.command("psdbReshard", files.full_name, shards=2)
    until(has_vacated, "the vacating")
    source.kill(0)
    source.start(0)
    source.client.shop.files.find_one({"_id": -1})

    backup.ok("create", source)
    backup.ok("restore", source, "--namespace", "shop", "--as", "copy")
    assert source.documents("copy.files") == source.documents("shop.files")
    admin.command("psdbUndo", versions()[0]["statement"])
    assert files.count_documents({"n": 0}, hint="n_1") == 35
    assert has_vacated()
    admin.command("psdbHistory", files.full_name, forget=True)
    assert versions() == []
    until(lambda: not has_vacated(), "the removal of the vacated shard")
