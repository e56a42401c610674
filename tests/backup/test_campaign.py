"""A seeded campaign: each trial removes, truncates or changes a file of a backup, among runs, prunes and restores.

PSDB_TRIALS is the number of trials, and PSDB_SEED repeats a campaign. Damage adds up over the trials of one backup.
"""

import json
import os
import random
import shutil
from concurrent.futures import ThreadPoolExecutor

from processes import Backup, Cluster, seconds

TRIALS_OF_A_BACKUP = 5
BACKUPS_AT_A_TIME = 10
COLLECTIONS = ("orders", "items")
DAMAGED = 4


class History:
    """A cluster, its backup, and the documents that it had at the end of each run."""

    def __init__(self, processes, seed):
        self.chance, self.moments, self.damaged = random.Random(seed), {}, set()
        self.cluster = Cluster(processes, f"node{seed}-")
        self.target = Cluster(processes, f"target{seed}-")
        self.backup = Backup(processes, processes.directory / f"backup{seed}")

    def create(self, *options):
        for name in COLLECTIONS:
            collection, number = self.cluster.client.shop[name], self.chance.randrange(6)
            collection.delete_one({"_id": self.chance.randrange(12)})
            collection.update_one({"_id": number}, {"$push": {"values": self.chance.random()}}, upsert=True)
        done = self.backup.ok("create", self.cluster, *options)
        self.moments[done["newest"]] = documents(self.cluster)
        return done

    def damage(self):
        """Returns the name of the file, and whether its size shows the damage."""
        folder = self.chance.choice(["bases/0*"] * 4 + ["log/0*"] * 4 + ["manifests/0*", "head"])
        files = sorted(set(self.backup.location.glob(folder)) - self.damaged, key=lambda path: path.stat().st_mtime_ns)
        path, kind = self.chance.choice(files), self.chance.choice(["remove", "truncate", "change"])
        data = bytearray(path.read_bytes())
        at = int(self.chance.random() * len(data))
        data[at] ^= 1 << self.chance.randrange(8)
        path.unlink() if kind == "remove" else path.write_bytes(data[:at] if kind == "truncate" else data)
        self.damaged |= {path} - {self.backup.location / "head"}
        return str(path.relative_to(self.backup.location)), kind != "change"

    def restores(self, moment=None):
        done = self.backup.run("restore", self.target, "--replace", *(["--at", moment] if moment else []))
        assert done.returncode in (0, 1, DAMAGED), done.stderr
        assert done.returncode or documents(self.target) == self.moments[moment or max(self.moments, key=seconds)]
        assert set(self.target.client.shop.list_collection_names()) <= set(COLLECTIONS)
        return done.returncode == 0

    def listed(self):
        periods = [(seconds(period["from"]), seconds(period["until"])) for period in json.loads(self.backup.run("list", "--json").stdout)["periods"]]
        return [moment for moment in self.moments if any(first <= seconds(moment) <= last for first, last in periods)]

    def has_pruned(self):
        before = {*self.backup.location.glob("bases/0*"), *self.backup.location.glob("log/0*")}
        done = self.backup.run("prune", "--keep", "0s")
        has_removed = not all(path.exists() for path in before)
        assert done.returncode == 0 or (done.returncode == DAMAGED and not has_removed), done.stderr
        assert not has_removed or self.restores(), "prune has kept a generation that cannot be restored"
        return has_removed

    def trial(self):
        self.create(*self.chance.choice([[], ["--full"]]))
        if not set(self.backup.location.glob("log/0*")) - self.damaged:
            self.create()
        name, is_visible = self.damage()
        self.restores(self.chance.choice([None, *self.moments]))
        # The file is then gone or written again, except for the head.
        is_gone = self.chance.random() < 0.3 and self.has_pruned() and name != "head"
        if not is_visible and not is_gone:
            self.backup.fails(DAMAGED, name, "verify")
        if listed := self.listed():
            assert self.restores(self.chance.choice(listed)), f"list has a moment that needs {name}"
        reported = self.create()["damage"]
        assert [name in text for text in reported] == ([] if is_gone else [True]), (name, reported)
        assert self.restores(), f"the run after the damage of {name} has left nothing to restore"


def documents(cluster):
    return [cluster.documents(f"shop.{name}") for name in COLLECTIONS]


def test_damage_is_reported_and_never_restored(processes):
    trials, seed = int(os.environ.get("PSDB_TRIALS", TRIALS_OF_A_BACKUP)), int(os.environ.get("PSDB_SEED", random.getrandbits(32)))

    def run(own_seed):
        history = History(processes, own_seed)
        try:
            for _ in range(TRIALS_OF_A_BACKUP):
                history.trial()
        except AssertionError as error:
            raise AssertionError(f"PSDB_SEED={own_seed}") from error
        for cluster in (history.cluster, history.target):
            cluster.client.close()
            cluster.kill(0)
            shutil.rmtree(cluster.data(0))

    print(f"PSDB_SEED={seed}")
    with ThreadPoolExecutor(BACKUPS_AT_A_TIME) as threads:
        list(threads.map(run, range(seed, seed + max(1, trials // TRIALS_OF_A_BACKUP))))
