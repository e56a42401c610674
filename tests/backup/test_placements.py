"""A restore keeps the placements of its backup, or says so before it writes."""

import pymongo
from processes import Backup, Cluster, Processes, stop


def in_region(processes: Processes, name: str, region: str, *options: str) -> Cluster:
    return Cluster(processes, name, options=["--region", region, "--zone", "dc1", *options])


def place(cluster: Cluster, database: str | int, **policy: str) -> None:
    cluster.client.admin.command("psdbPlacement", database, **policy)


def placements(cluster: Cluster) -> dict[str, object]:
    """That of the cluster has an empty name."""
    reply = cluster.client.admin.command("psdbPlacement")
    return {"": reply["placement"]} | {each["database"]: each["placement"] for each in reply["databases"]}


def test_the_roles_keep_own_inherited_and_unused_placements(processes: Processes, backup: Backup) -> None:
    source, target = (in_region(processes, name, "eu", "--auth") for name in ("source", "target"))
    for cluster, role in ((source, "backup"), (target, "restore")):
        cluster.client.admin.command("createUser", "root", pwd="password", roles=["root"])
        cluster.client = pymongo.MongoClient(f"mongodb://root:password@{cluster.address}/")
        cluster.client.admin.command("createUser", role, pwd="password", roles=[role])
    place(source, 1, only="eu")
    place(source, "shop", only="dc1")
    place(source, "unused", home="eu")
    for database in ("shop", "blog"):
        source.client[database].users.insert_one({})
    backup.ok("create", "--uri", f"mongodb://backup:password@{source.address}/")
    backup.ok("restore", "--uri", f"mongodb://restore:password@{target.address}/")
    assert placements(target) == placements(source)


def test_a_placement_that_does_not_fit_needs_a_decision(processes: Processes, backup: Backup) -> None:
    source, target, abroad = (in_region(processes, *each) for each in (("source", "eu"), ("target", "eu"), ("abroad", "us")))
    place(source, 1, only="eu")
    source.client.shop.users.insert_one({})
    backup.ok("create", source)

    for choice in ([], ["--placement", "backup"]):
        backup.fails(1, "--only eu in the backup, but this cluster refuses it", "restore", abroad, *choice)
    assert abroad.client.shop.list_collection_names() == []
    backup.fails(0, "shop does not get the placement --only eu", "restore", abroad, "--placement", "cluster")
    assert abroad.state("shop") == source.state("shop")

    one = ["restore", target, "--namespace", "shop.users", "--as"]
    backup.ok(*one, "new.users")
    target.client.used.other.insert_one({})
    backup.fails(1, "has collections and no placement", *one, "used.users")
    place(target, "placed", home="eu")
    backup.fails(1, "has the placement --home eu", *one, "placed.users")
    backup.ok(*one, "placed.kept", "--placement", "cluster")
    assert placements(target) == {"": {}, "new": {"only": "eu"}, "placed": {"home": "eu"}}
    backup.ok(*one, "placed.users", "--placement", "backup")
    backup.ok("restore", target)
    assert placements(target) == {"": {}} | {name: {"only": "eu"} for name in ("new", "placed", "shop")}

    place(source, "shop", only="dc1")
    backup.ok("create", source)
    place(abroad, "shop", only="dc1")
    backup.fails(1, "--only eu/dc1 in the backup, but this cluster refuses it", "restore", abroad, "--replace")


def test_a_later_confinement_also_covers_earlier_moments(processes: Processes, backup: Backup) -> None:
    source = in_region(processes, "source", "eu")
    source.client.shop.users.insert_one({})
    early = backup.ok("create", source)["newest"]
    following = backup.follow(source)
    place(source, "shop", only="eu")
    assert stop(following) == 0
    one = ["restore", source, "--namespace", "shop", "--as"]
    backup.ok(*one, "newest")
    backup.ok(*one, "early", "--at", early)
    backup.fails(1, "--at can choose from", *one, "never", "--at", "10m")
    source.client.admin.command("psdbPlacement", "shop", reset=True)
    backup.ok("create", source)
    backup.ok(*one, "free")
    assert placements(source) == {"": {}, "newest": {"only": "eu"}, "early": {"only": "eu"}}


def test_a_restore_ends_no_confinement(processes: Processes, backup: Backup) -> None:
    source, target = (in_region(processes, name, "eu") for name in ("source", "target"))
    place(source, 1, home="eu")
    place(source, "shop", only="eu")
    for database in ("shop", "blog"):
        source.client[database].users.insert_one({})
    backup.ok("create", source)
    place(target, 1, only="eu")
    backup.ok("restore", target, "--placement", "backup")
    assert placements(target) == {"": {"only": "eu"}, "shop": {"only": "eu"}, "blog": {"home": "eu"}}

    place(source, "blog", only="eu")
    backup.ok("restore", source, "--namespace", "blog", "--as", "copy")
    assert placements(source)["copy"] == {"only": "eu"}
    place(source, "shop", only="dc1")
    backup.fails(1, "shop in this cluster has the placement --only eu/dc1", "restore", source, "--namespace", "shop", "--as", "other")


def test_existing_data_stays_confined_whatever_the_choice(processes: Processes, backup: Backup) -> None:
    source = in_region(processes, "source", "eu")
    for database, policy in (("free", {"home": "eu"}), ("wide", {"only": "eu"})):
        place(source, database, **policy)
        source.client[database].users.insert_one({})
    backup.ok("create", source)
    for database in ("free", "wide"):
        place(source, database, only="dc1")
        source.client[database].users.rename("secrets")
        restore = ["restore", source, "--namespace", f"{database}.users"]
        for choice in ([], ["--placement", "backup"]):
            backup.fails(1, "Change the placement with `psdb placement`", *restore, *choice)
        backup.ok(*restore, "--placement", "cluster")
        assert placements(source)[database] == {"only": "dc1"}


def test_a_change_of_area_between_two_runs_needs_a_decision(processes: Processes, backup: Backup) -> None:
    source = in_region(processes, "source", "eu")
    place(source, "shop", only="eu")
    source.client.shop.users.insert_one({})
    backup.ok("create", source)
    # A run may record the placement again just after its newest moment, which leaves no doubt about that moment.
    for _ in range(2):
        source.client.shop.users.insert_one({})
    early = source.client.admin.command("hello")["localTime"].isoformat(timespec="milliseconds") + "Z"
    place(source, "shop", only="dc1")
    backup.ok("create", source)
    source.client.admin.command("psdbPlacement", "shop", reset=True)
    backup.ok("create", source)
    restore = ["restore", source, "--namespace", "shop", "--as", "copy", "--at", early]
    backup.fails(1, "it had the placement --only eu before", *restore)
    backup.ok(*restore, "--placement", "backup")
    assert placements(source) == {"": {}, "copy": {"only": "dc1"}}


def test_a_restore_takes_no_witness_from_existing_data(processes: Processes, backup: Backup) -> None:
    source = in_region(processes, "source", "eu")
    place(source, "shop", only="eu")
    source.client.shop.users.insert_one({})
    backup.ok("create", source)
    target = Cluster(processes, "target", 2, ["--region", "eu"])
    target.add(["--witness", "--region", "us"])
    target.client.shop.orders.insert_one({})
    backup.fails(1, "would lose their witnesses", "restore", target, "--placement", "backup")
    assert placements(target) == {"": {}} and target.client.shop.list_collection_names() == ["orders"]
    backup.ok("restore", target, "--placement", "cluster")
