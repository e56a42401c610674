"""A client process that appends to lists, reads them and transfers money in transactions, and records each transaction.

The campaign runs it as `transactions.py URI OUTPUT PROCESS SECONDS KEYS_PREFIX`. The output has one line of JSON for each
transaction: process, start and end (nanoseconds of the machine's monotonic clock), its operations (`["append", key, value]`, and
`["r", key, list]` with what it has read), and the outcome: `ok`, `fail` if it has certainly written nothing, or `info` if that is
unknown. The checker decides whether a database with snapshot isolation can produce this. Some transactions also make a
transfer, or read all accounts. If their sum is wrong, the process ends with an error.
"""

import json
import random
import sys
import time

from pymongo import MongoClient
from pymongo.errors import PyMongoError

from workload import is_told_to_end

# The lists of a generation are used for this long, so that they stay short, and all processes meet in them.
GENERATION_S = 1
LISTS = 6
OPERATIONS_MAX = 4
# Accounts begin with nothing, so their sum is always zero.
ACCOUNTS = [f"account-{number}" for number in range(20)]
TRANSFER_SHARE, AUDIT_SHARE = 0.2, 0.1
# How long the outcome of a commit is asked for after the first attempt. That one can take the driver's whole time for selecting a
# server, if the transaction's router is gone for good. Only the next one goes to another router.
COMMIT_S = 60


def main():
    uri, output, process, seconds, prefix = sys.argv[1:6]
    process, seconds = int(process), float(seconds)
    client = MongoClient(uri, serverSelectionTimeoutMS=60000)
    source, value = random.Random(process), process * 10_000_000
    until = time.monotonic() + seconds
    with open(output, "w", buffering=1 << 16) as history, client.start_session() as session:
        while time.monotonic() < until and not is_told_to_end():
            generation = int(time.monotonic() / GENERATION_S)
            planned = []
            for _ in range(source.randrange(1, OPERATIONS_MAX + 1)):
                key = f"t-{prefix}-{generation}-{source.randrange(LISTS)}"
                value += 1
                planned.append(["append", key, value] if source.random() < 0.5 else ["r", key, None])
            entry = {"process": process, "start": time.monotonic_ns()}
            entry |= run(client.faults.lists, session, planned, source)
            history.write(json.dumps(entry | {"end": time.monotonic_ns()}) + "\n")


def run(lists, session, planned, source):
    """Runs one attempt at a transaction. Returns its operations and its outcome, and the error if there was one."""
    done = []
    try:
        session.start_transaction()
        for kind, key, value in planned:
            if kind == "append":
                lists.update_one({"_id": key}, {"$push": {"v": value}}, upsert=True, session=session)
            else:
                found = lists.find_one({"_id": key}, session=session)
                value = found["v"] if found else []
            done.append([kind, key, value])
        use_accounts(lists, session, source)
    except PyMongoError as error:
        abort(session)
        return {"operations": planned, "outcome": "fail"} | described(error)
    until = None
    while True:
        try:
            session.commit_transaction()
            return {"operations": done, "outcome": "ok"}
        except PyMongoError as error:
            if error.has_error_label("TransientTransactionError"):
                return {"operations": planned, "outcome": "fail"} | described(error)
            until = until or time.monotonic() + COMMIT_S
            if time.monotonic() > until:
                return {"operations": planned, "outcome": "info"} | described(error)


def use_accounts(accounts, session, source):
    """Sometimes makes a transfer, and sometimes checks the sum of all accounts in the transaction's snapshot."""
    if source.random() < TRANSFER_SHARE:
        amount = source.randrange(1, 1000)
        for account, change in zip(source.sample(ACCOUNTS, 2), (amount, -amount)):
            accounts.update_one({"_id": account}, {"$inc": {"money": change}}, upsert=True, session=session)
    if source.random() < AUDIT_SHARE:
        found = list(accounts.find({"_id": {"$in": ACCOUNTS}}, session=session))
        if sum(account["money"] for account in found) != 0:
            sys.exit(f"VIOLATION: the accounts of a snapshot do not add up to zero: {found}")


def abort(session):
    try:
        session.abort_transaction()
    except PyMongoError:
        # The server aborts it later.
        pass


def described(error):
    """The error, and whether the client may run the transaction again."""
    return {"error": f"{type(error).__name__}: {error}"[:300], "transient": error.has_error_label("TransientTransactionError")}


if __name__ == "__main__":
    main()
