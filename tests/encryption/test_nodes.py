"""Looks for plaintext in the files of real nodes, and changes their keys while they serve."""

import contextlib
import datetime
import json
import os
import random
import secrets
import string
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor, wait

import pytest

from tests.harness import ENVIRONMENT, Cluster, Node, Processes, until

PROGRAM = os.environ["PSDB_PROGRAM"]
# Random letters survive compression and analyzers. The first ones may be shared with a neighbour, so they are not searched for.
FIELD, VALUE, NAME = ("".join(random.choices(string.ascii_lowercase, k=20)) for _ in range(3))
MARKS = [FIELD[4:].encode(), VALUE[4:].encode(), NAME[4:].encode(), b"PRIVATE KEY"]
DOCUMENTS = 600
SMALL = ["--request-memory", 32 << 20, "--cache-bytes", 16 << 20]


@pytest.fixture
def processes(tmp_path):
    with Processes(tmp_path) as processes:
        yield processes


@pytest.fixture
def key(tmp_path):
    assert psdb("config", "secret", tmp_path / "key").returncode == 0
    return tmp_path / "key"


def psdb(*words):
    return subprocess.run([PROGRAM, *map(str, words)], capture_output=True, text=True, env=ENVIRONMENT, timeout=120, check=False)


def states(node):
    return [each["encryption"] for each in json.loads(psdb("encryption", "status", "--json", "--uri", node.address).stdout)["nodes"]]


def contents(node):
    found = {}
    for folder, _, names in os.walk(node.data):
        for name in names if not folder.endswith("ballast") else []:
            with contextlib.suppress(FileNotFoundError), open(os.path.join(folder, name), "rb") as file:
                found[os.path.relpath(file.name, node.data)] = file.read()
    return found


def marked(node):
    """The top folders and files of the data directory that have a mark."""
    return {path.split("/")[0] for path, stored in contents(node).items() if any(mark in stored for mark in MARKS)}


def fill(client):
    things = client.shop[NAME]
    client.admin.command("setParameter", columnsMinDocuments=1)
    client.admin.command("createUser", NAME, pwd=secrets.token_hex(), roles=[])
    things.insert_many({"_id": f"{VALUE}{n}", FIELD: f"{VALUE} {n}", "v": [n, 1, 2], "pad": secrets.token_hex(500)} for n in range(DOCUMENTS))
    things.create_index(FIELD, unique=True)
    client.admin.command("shardCollection", things.full_name, key={"_id": "hashed"}, numInitialChunks=12)
    things.create_search_index({"definition": {"mappings": {"dynamic": True}}})
    vector = {"type": "vector", "path": "v", "numDimensions": 3, "similarity": "euclidean"}
    things.create_search_index({"name": "v", "type": "vectorSearch", "definition": {"fields": [vector]}})
    client.shop.create_collection("series", timeseries={"timeField": "t", "metaField": FIELD}).insert_one({"t": datetime.datetime.now(datetime.UTC), FIELD: VALUE})
    client.shop.create_collection("view", viewOn=NAME, pipeline=[{"$match": {FIELD: VALUE}}])
    with client.start_session() as session:
        session.with_transaction(lambda session: things.update_many({}, {"$set": {"again": VALUE}}, session=session))
    for _ in range(4):
        assert len(list(things.aggregate([{"$group": {"_id": "$again"}}]))) == 1
    check(client)


def check(client):
    things = client.shop[NAME]
    until(lambda: {index["status"] for index in things.list_search_indexes()} == {"READY"}, "ready indexes")
    assert things.count_documents({"again": VALUE}) == DOCUMENTS
    assert len(list(things.aggregate([{"$search": {"text": {"path": FIELD, "query": VALUE}}}]))) == DOCUMENTS


@pytest.mark.parametrize("is_encrypted", [False, True])
def test_marks_are_in_the_files_only_without_encryption(processes, key, is_encrypted):
    node = Node(processes, PROGRAM, "n", [*SMALL, *["--encryption-key-file", key] * is_encrypted]).start()
    with node.connect() as client:
        fill(client)
        many = [{"$set": {"n": {"$range": [0, 60]}}}, {"$unwind": "$n"}, {"$sort": {"n": 1, "pad": 1}}]
        with client.shop[NAME].aggregate(many, batchSize=1) as spilled:
            assert any((node.data / "temporary").iterdir())
            found = marked(node)
            assert sum(1 for _ in spilled.batch_size(2000)) == 60 * DOCUMENTS
    node.kill()
    found |= marked(node)
    with node.start().connect() as client:
        check(client)
    node.stop()
    assert found | marked(node) == (set() if is_encrypted else {"store", "raft", "segments", "temporary", "saved", "node.pem"})


def test_a_cluster_turns_it_on_and_changes_its_keys_while_it_serves(processes, key):
    cluster, is_over = Cluster(processes, PROGRAM, count=3), threading.Event()
    cluster.await_replicas()

    @contextlib.contextmanager
    def writing(node):
        def write():
            with node.connect() as client:
                ids = []
                while not is_over.wait(0.02):
                    ids.append(client.shop.log.insert_one({FIELD: VALUE}).inserted_id)
                assert client.shop.log.count_documents({"_id": {"$in": ids}}) == len(ids) > 0

        with ThreadPoolExecutor(1) as threads:
            is_over.clear()
            writer = threads.submit(write)
            try:
                yield
            finally:
                is_over.set()
            writer.result()

    def run(action):
        return psdb("encryption", action, "--uri", cluster[0].address)

    with cluster[0].connect() as client:
        fill(client)
    assert "no node is encrypted" in run("rewrite").stderr
    for number, node in enumerate(cluster):
        with writing(cluster[number - 1]):
            node.stop()
            node.options += ["--encryption-key-command", f"cat {key}"]
            # In the middle of the first rewrite.
            node.start().kill()
            node.start()
            cluster.await_replicas()
    until(lambda: all(state and not state["isRewriting"] for state in states(cluster[0])), "the rewrite")
    assert [marked(node) for node in cluster] == [set()] * 3

    with writing(cluster[0]):
        assert "the same as before" in run("rotate").stderr
        key.write_text(old := secrets.token_hex())
        assert run("rotate").returncode == 0
        (old_id,) = {state["masterKey"] for state in states(cluster[0])}
        key.write_text("permission denied")
        refused = run("rotate")
        assert refused.returncode == 1 and refused.stdout.count("the old one is still needed") == 3
        key.write_text(f"{(new := secrets.token_hex())}\n{old}")
        cluster[2].stop()
        assert f"not complete on {cluster[2].name}." in run("rotate").stderr
        cluster[2].start()
        tables = {path for node in cluster for path in node.data.rglob("*.tables")}
        rewritten = run("rewrite")
        assert rewritten.returncode == 0 and old_id not in rewritten.stdout, rewritten
        assert tables and not any(path.exists() for path in tables)
    key.write_text(new)
    cluster[0].kill()
    with cluster[0].start().connect() as client:
        assert f"cat {key}" not in str(client.admin.command("getCmdLineOpts"))
        check(client)
    cluster.await_replicas()
    assert psdb("scrub", "--uri", cluster[0].address).returncode == 0


def test_a_stopped_node_needs_its_key_and_can_be_read_and_recovered_with_it(processes, key, tmp_path):
    node = Node(processes, PROGRAM, "n", ["--encryption-key-file", key]).start()
    with node.connect() as client:
        client.shop.things.insert_one({FIELD: VALUE})
    (state,) = states(node)
    node.kill()
    before = contents(node)
    psdb("config", "secret", tmp_path / "wrong")
    for command in (["start", "--listen", node.address], ["start", "--listen", node.address, "--read-only"], ["recover", "--yes"]):
        for options in ([], ["--encryption-key-file", tmp_path / "wrong"]):
            refused = psdb(*command, "--data", node.data, *options)
            assert refused.returncode != 0 and f"encrypted with the master key {state['masterKey']}" in refused.stderr
    assert contents(node) == before
    assert psdb("recover", "--yes", "--data", node.data, *node.options).returncode == 0
    for options in ([], ["--read-only"]):
        node.options += options
        with node.start().connect() as client:
            assert client.shop.things.count_documents({FIELD: VALUE}) == 1
        node.stop()
    assert marked(node) == set()


def test_a_key_in_the_data_directory_is_a_warning(processes, key):
    node = Node(processes, PROGRAM, "n", ["--encryption-key-file", key])
    for is_inside in (False, True):
        with node.start().connect() as client:
            (described,) = client.admin.command("psdbHealth")["nodes"]
        node.stop()
        assert any("is in the data directory" in warning for warning in described.get("warnings", [])) == is_inside
        node.options = ["--encryption-key-file", node.options[1].rename(node.data / "key")]


def test_a_rewrite_waits_for_the_log_of_a_witness(processes, key):
    options = ["--encryption-key-file", key]
    cluster = Cluster(processes, PROGRAM, count=2, options=options)
    witness = cluster.add([*options, "--witness"])
    assert psdb("node", "replication", 2, "--uri", cluster[0].address).returncode == 0
    cluster[1].stop()
    with cluster[0].connect() as client:
        client.shop[NAME].insert_many({FIELD: VALUE, "pad": secrets.token_bytes(50_000)} for _ in range(120))
    assert marked(witness) == set()
    with ThreadPoolExecutor(1) as threads, cluster[0].connect() as client:
        command = threads.submit(psdb, "encryption", "rewrite", "--uri", cluster[0].address)
        while not wait([command], timeout=0.5).done:
            client.shop[NAME].insert_one({})
    refused = command.result()
    assert refused.returncode == 1 and "keeps its log until the absent copy" in refused.stdout
    assert states(witness)[2]["isRewriting"]
    cluster[1].start()
    until(lambda: all(state and not state["isRewriting"] and not state["rewriteError"] for state in states(witness)), "the end of the rewrite")
