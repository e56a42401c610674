"""Three nodes under transfers and reshards are backed up to S3, and then deleted with their disks."""

import itertools
import random
import shutil
import threading
import time

import pymongo
from processes import Backup, Cluster, start_s3, until

ACCOUNTS, BALANCE = 200, 100
LOSS_S_MAX = 5


def transfer(client, seed, acknowledged, ended):
    source, bank = random.Random(seed), client.bank

    def move(session, key, payer, payee):
        bank.accounts.update_one({"number": payer}, {"$inc": {"balance": -1}}, session=session)
        bank.accounts.update_one({"number": payee}, {"$inc": {"balance": 1}}, session=session)
        bank.transfers.insert_one({"_id": key, "from": payer, "to": payee}, session=session)

    for number in itertools.takewhile(lambda _: not ended.is_set(), itertools.count()):
        parts = (f"{seed}.{number}", *source.sample(range(ACCOUNTS), 2))
        try:
            with pymongo.timeout(5), client.start_session() as session:
                session.with_transaction(lambda session, parts=parts: move(session, *parts))
            acknowledged[parts[0]] = time.monotonic()
        except pymongo.errors.PyMongoError:
            pass


def test_a_new_cluster_of_another_size_has_the_sums_and_the_acknowledged_writes(processes):
    options, environment = start_s3(processes)
    backup = Backup(processes, "s3://backups/bank/main", options, environment | {"PSDB_BACKUP_PASSPHRASE": "of the bank"})
    old = Cluster(processes, "old", 3)
    admin = old.client.admin
    admin.command("shardCollection", "bank.accounts", key={"_id": "hashed"}, numInitialChunks=3)
    old.client.bank.accounts.insert_many({"number": number, "balance": BALANCE} for number in range(ACCOUNTS))
    old.client.bank.accounts.create_index("number", unique=True)
    old.client.bank.create_collection("transfers")
    acknowledged, ended = {}, threading.Event()
    clients = [threading.Thread(target=transfer, args=(old.client, seed, acknowledged, ended)) for seed in range(2)]
    try:
        for client in clients:
            client.start()
        follower = backup.start("create", old, "--follow")
        admin.command("reshardCollection", "bank.accounts", key={"number": "hashed"}, numInitialChunks=2)
        backup.await_now()
        admin.command("shardCollection", "bank.transfers", key={"_id": "hashed"}, numInitialChunks=2)
        until(lambda: admin.command("psdbHealth")["level"] == "ok", "three copies of everything")
        old.kill(1)
        old.start(1)
        admin.command("reshardCollection", "bank.accounts", key={"_id": "hashed"}, numInitialChunks=4)
        last, count = time.monotonic(), len(acknowledged)
        until(lambda: len(acknowledged) > count + 20 and time.monotonic() > last + 2 * LOSS_S_MAX, "further transfers")
    finally:
        end = time.monotonic()
        ended.set()
    follower.kill()
    for number in range(3):
        old.kill(number)
        shutil.rmtree(old.data(number))
    for client in clients:
        client.join()

    backup.ok("verify")
    new = Cluster(processes, "new", 2)
    backup.ok("restore", new)
    transfers = list(new.client.bank.transfers.find())
    balances = dict.fromkeys(range(ACCOUNTS), BALANCE)
    for each in transfers:
        balances[each["from"]] -= 1
        balances[each["to"]] += 1
    assert {account["number"]: account["balance"] for account in new.client.bank.accounts.find()} == balances
    lost = [end - acknowledged[key] for key in acknowledged.keys() - {each["_id"] for each in transfers}]
    print(f"{len(transfers)} transfers restored; the {len(lost)} lost ones were at most {max(lost, default=0):.1f} s old")
    assert max(lost, default=0) < LOSS_S_MAX

    Backup(processes, backup.location, options).fails(2, "a bucket needs credentials", "list")
    Backup(processes, backup.location, options, environment | {"AWS_SECRET_ACCESS_KEY": "wrong"}).fails(1, "403", "list")
    Backup(processes, "s3://backups/none", options, environment).fails(1, "there is no backup", "list")
    again = Backup(processes, "s3://backups/new", options, environment)
    again.ok("create", new)
    again.ok("create", new, "--full")
    assert again.ok("prune", "--keep", "0s")["files"] > 0 and again.ok("verify")["intact"]
