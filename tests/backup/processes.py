"""Nodes, commands of `psdb backup` and an S3 server, as processes on loopback."""

import datetime
import json
import os
import subprocess
import time

import bson
import pymongo
from bson.raw_bson import RawBSONDocument

from tests import harness
from tests.harness import (
    ENVIRONMENT,
    TIMEOUT_S,
    Processes,
    free_ports,
    listens,
    stop,
    until,
)

__all__ = ["ENVIRONMENT", "PROGRAM", "RAW", "TIMEOUT_S", "Backup", "Cluster", "Processes", "free_ports", "seconds", "start_s3", "stop", "until"]

PROGRAM = os.environ["PSDB_PROGRAM"]
RAW = bson.CodecOptions(document_class=RawBSONDocument)


def seconds(text):
    """A time that a command has printed."""
    return datetime.datetime.fromisoformat(text).timestamp()


class Cluster(harness.Cluster):
    """A cluster of the program under test, whose contents can be compared."""

    def __init__(self, processes, name, count=1, options=(), environments=None):
        super().__init__(processes, PROGRAM, name, count, options, environments)
        self.ports, self.peers = [node.port for node in self], [node.peer_address for node in self]
        self.client = pymongo.MongoClient(self.uri)

    @property
    def nodes(self):
        return [node.process for node in self]

    def data(self, number):
        return self[number].data

    def start(self, number):
        self[number].start()

    def kill(self, number):
        self[number].kill()

    def documents(self, name):
        """The bytes of a collection's documents: sorted, unless it is capped."""
        database, _, collection = name.partition(".")
        source = self.client[database].get_collection(collection, codec_options=RAW)
        found = [bytes(document.raw) for document in source.find()]
        return found if self.client[database][collection].options().get("capped") else sorted(found)

    def state(self, *databases):
        """Everything that clients can see of some databases."""
        state = {}
        for database in databases:
            for entry in self.client[database].list_collections():
                name, collection = f"{database}.{entry['name']}", self.client[database][entry["name"]]
                if entry["name"].startswith(("system.views", "system.buckets.")):
                    continue
                state[name] = {"type": entry["type"], "options": entry["options"], "documents": self.documents(name)}
                if entry["type"] != "view":
                    sharded = self.client.config.collections.find_one({"_id": name}) or {}
                    searches = [(index["name"], index["latestDefinition"]) for index in collection.list_search_indexes()]
                    state[name] |= {"indexes": collection.index_information(), "key": sharded.get("key"), "searches": searches}
        return state


class Backup:
    """The commands for one location."""

    def __init__(self, processes, location, options=(), environment=None):
        self.processes, self.location, self.options, self.environment = processes, location, options, environment or {}

    def words(self, action, arguments):
        words = [["--uri", word.uri] if isinstance(word, Cluster) else [word] for word in [*self.options, *arguments]]
        return [PROGRAM, "backup", action, self.location, *(word for pair in words for word in pair)]

    def run(self, action, *arguments):
        words = [str(word) for word in self.words(action, arguments)]
        return subprocess.run(words, capture_output=True, text=True, env=ENVIRONMENT | self.environment, timeout=TIMEOUT_S, check=False)

    def ok(self, action, *arguments):
        done = self.run(action, *arguments, "--json")
        assert done.returncode == 0, done.stderr
        return json.loads(done.stdout)

    def fails(self, code, part, action, *arguments):
        done = self.run(action, *arguments)
        assert done.returncode == code and part in done.stderr + done.stdout, (done.returncode, done.stdout, done.stderr)

    def start(self, action, *arguments):
        return self.processes.start(action, self.words(action, arguments), self.environment)

    def follow(self, cluster, *arguments):
        """Returns when the present can be restored."""
        process = self.start("create", cluster, "--follow", *arguments)
        self.await_now()
        return process

    def await_now(self):
        now = time.time()

        def has_now():
            listed = self.run("list", "--json")
            periods = json.loads(listed.stdout)["periods"] if listed.stdout else []
            return periods and seconds(periods[-1]["until"]) > now

        until(has_now, "a backup of the present")


def start_s3(processes):
    """Starts SeaweedFS. Returns the options and the environment of a command that uses it."""
    directory, key = processes.directory / "s3", {"accessKey": "backup", "secretKey": "a-secret-of-the-test"}
    directory.mkdir()
    identities = {"identities": [{"name": "backup", "credentials": [key], "actions": ["Admin", "Read", "Write", "List"]}]}
    (directory / "s3.json").write_text(json.dumps(identities))
    names = [f"-{server}.port{kind}" for server in ("s3", "master", "volume", "filer") for kind in ("", ".grpc")]
    ports = dict(zip(names, free_ports(len(names)), strict=True))
    words = ["weed", "server", f"-dir={directory}", "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-master.telemetry=false", "-s3"]
    words += [f"-s3.config={directory}/s3.json", "-s3.port.iceberg=0", "-master.volumeSizeLimitMB=64", "-volume.max=100"]
    processes.start("s3", words + [f"{name}={port}" for name, port in ports.items()])
    until(lambda: listens(ports["-s3.port"]), "the start of SeaweedFS")
    shell = ["weed", "shell", f"-master=127.0.0.1:{ports['-master.port']}.{ports['-master.port.grpc']}"]
    subprocess.run(shell, input="s3.bucket.create -name backups\n", text=True, check=True, capture_output=True, timeout=TIMEOUT_S)
    environment = {"AWS_ACCESS_KEY_ID": key["accessKey"], "AWS_SECRET_ACCESS_KEY": key["secretKey"]}
    return ["--s3-endpoint", f"http://127.0.0.1:{ports['-s3.port']}"], environment
