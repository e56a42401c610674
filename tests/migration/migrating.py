"""The commands of a migration, and the comparison of its two sides."""

import datetime
import json
import subprocess
import time

from processes import ENVIRONMENT, PROGRAM, RAW, TIMEOUT_S, until

DIFFERS = 4
REFUSAL = "is the target of a migration"
WITHOUT_SOURCE = {"status", "finish", "abandon"}


class Migration:
    def __init__(self, processes, source, target):
        self.processes, self.to, self.sides = processes, ["--to", target], ["--from", source, "--to", target]

    def run(self, code, part, *words):
        words = [PROGRAM, "migrate", *words, *(self.to if WITHOUT_SOURCE & set(words) else self.sides)]
        done = subprocess.run(words, capture_output=True, text=True, env=ENVIRONMENT, timeout=TIMEOUT_S, check=False)
        assert code in (done.returncode, None) and part in done.stderr + done.stdout, (done.returncode, done.stdout, done.stderr)
        return done

    def start(self, *words):
        self.process = self.processes.start("migrate", [PROGRAM, "migrate", *self.sides, *words])

    def await_status(self, condition):
        def holds():
            assert self.process.poll() is None, self.processes.log("migrate")
            printed = self.run(None, "", "status", "--json").stdout
            return printed and condition(json.loads(printed))

        until(holds, "the status")

    def await_current(self):
        now = datetime.datetime.now(datetime.UTC)
        self.await_status(
            lambda status: (
                status["ready"]
                and datetime.datetime.fromisoformat(status["appliedUntil"]) > now
                and all(each["phase"] == "following" for each in status["collections"])
            )
        )

    def cut_over(self):
        began = time.monotonic()
        self.run(0, "Start the application", "cutover")
        print(f"the cutover took {time.monotonic() - began:.1f} s")
        assert self.process.wait(TIMEOUT_S) == 0


def forced(database, *command, **fields):
    """Runs a command that the target would refuse, as the migration does."""
    return database.command(*command, **fields, mayBypassWriteBlocking=True)


def change(database, collection, query, update):
    assert forced(database, "update", collection, updates=[{"q": query, "u": update}])["nModified"] == 1


def remove(database, collection, query, limit=1):
    assert forced(database, "delete", collection, deletes=[{"q": query, "limit": limit}])["n"]


def comparable(fields):
    """Without what the servers describe differently."""
    fields = {name: value for name, value in fields.items() if name not in ("v", "ns", "bucketMaxSpanSeconds")}
    return {name: comparable(value) if isinstance(value, dict) else value for name, value in fields.items() if name != "version"}


def state(client, *databases):
    found = {}
    for database in databases:
        for entry in client[database].list_collections(filter={"name": {"$not": {"$regex": "^system[.]"}}}):
            collection = client[database][entry["name"]]
            documents = [bytes(each.raw) for each in collection.with_options(RAW).find()]
            if entry["type"] == "timeseries":
                documents = [repr(sorted(each.items())) for each in collection.find()]
            indexes = {} if entry["type"] == "view" else collection.index_information()
            found[collection.full_name] = {
                "options": comparable(entry["options"]),
                "indexes": comparable(indexes),
                "documents": documents if entry["options"].get("capped") else sorted(documents),
            }
    return found


def assert_equal(source, target, *databases):
    expected, found = state(source, *databases), state(target, *databases)
    assert sorted(found) == sorted(expected)
    for name, parts in expected.items():
        for part, value in parts.items():
            assert found[name][part] == value, f"{part} of {name}"
