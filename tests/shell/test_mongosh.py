"""The real mongosh and ours run the same input on the same emptied cluster. They must print the same, and leave the same bytes."""

import json
import os
import re
import subprocess
from pathlib import Path

import pytest
from bson.codec_options import CodecOptions
from bson.raw_bson import RawBSONDocument

from tests.harness import ENVIRONMENT, Cluster, Processes

HERE = Path(__file__).parent
PROGRAM = os.environ["PSDB_PROGRAM"]
SHELLS = [[os.environ["MONGOSH"]], [PROGRAM, "mongosh"]]
OFFLINE = {"enableTelemetry": False, "updateURL": "", "snippetIndexSourceURLs": "", "snippetAutoload": False}
PROMPT = re.compile(r"^(?:\S* ?\[direct: \w+\] )?(?:test|other)> ", re.MULTILINE)


@pytest.fixture(scope="module", params=[1, 3], ids=["single", "three"])
def cluster(request, tmp_path_factory):
    with Processes(tmp_path_factory.mktemp("cluster")) as processes:
        yield Cluster(processes, PROGRAM, count=request.param)


@pytest.fixture
def both(cluster, tmp_path):
    """Runs each shell, and returns its exit code, its output and the data."""
    settings = tmp_path / ".mongodb/mongosh/config"
    settings.parent.mkdir(parents=True)
    settings.write_text(json.dumps(OFFLINE))
    variables = {"HOME": str(tmp_path), "TZ": "Europe/Berlin", "ADDRESS": cluster[0].address}
    environment = {**ENVIRONMENT, **variables, "MONGOSH_FORCE_DISABLE_TELEMETRY_FOR_TESTING": "1"}

    def run(shell, arguments, text):
        with cluster[0].connect() as client:
            if len(cluster) > 1:
                client.admin.command("shardCollection", "test.b", key={"_id": "hashed"}, numInitialChunks=12)
            words = [*shell, "--quiet", f"{cluster[0].address}/test", *arguments]
            end = subprocess.run(words, input=text, env=environment, cwd=HERE, text=True, stdout=subprocess.PIPE, timeout=300, check=False)
            return end.returncode, re.sub(r"DeprecationWarning: .*\n", "", end.stdout), take_data(client)

    return lambda *arguments, text="": [run(shell, arguments, text) for shell in SHELLS]


def take_data(client):
    """Returns and removes all documents, options, indexes and users."""
    data = {}
    for name in set(client.list_database_names()) - {"admin", "config", "local"}:
        database = client.get_database(name, CodecOptions(RawBSONDocument))
        data[name] = sorted((user["user"], str(user["roles"])) for user in client[name].command("usersInfo")["users"])
        for info in client[name].list_collections():
            collection = database[info["name"]]
            indexes = [dict(index) for index in collection.list_indexes()] if info["type"] == "collection" else []
            data[collection.full_name] = (repr(info["options"]), indexes)
            data |= {(collection.full_name, repr(document["_id"])): document.raw for document in collection.find()}
        client[name].command("dropAllUsersFromDatabase")
        client.drop_database(name)
    return data


def test_statements(both):
    text = (HERE / "statements.txt").read_text()
    (code, output, data), (our_code, our_output, our_data) = both(text=text)
    # Both must fail, but each has its own words for a mistake.
    answers = [[re.sub(r"(?s)^Uncaught.*", "Uncaught", part) for part in PROMPT.split(whole)[1:-1]] for whole in (output, our_output)]
    differences = [row for row in zip(text.splitlines(), *answers, strict=True) if row[1] != row[2]]
    differences += [(key, data.get(key), our_data.get(key)) for key in data | our_data if data.get(key) != our_data.get(key)]
    assert not differences, "\n".join(f"{what}\nmongosh: {theirs}\nours:    {ours}" for what, theirs, ours in differences)
    assert code == our_code == 0
    assert len(answers[0]) - answers[0].count("Uncaught") >= 100


@pytest.mark.parametrize("script", sorted(path.name for path in HERE.glob("scripts/*.js")))
def test_script(both, script):
    theirs, ours = both(f"scripts/{script}")
    assert theirs[0] == (script == "failure.js")
    assert any(isinstance(key, tuple) for key in theirs[2]), "the script leaves documents"
    assert ours == theirs


@pytest.mark.parametrize(
    "arguments",
    [
        ["--eval", "var n = 6", "--eval", "'n is ' + n"],
        ["--eval", "db.none.find()"],
        ["--eval", "print(1)"],
        ["--eval", "try { quit(db.hello().isWritablePrimary ? 7 : 1) } finally { print('not reached') }"],
        ["--eval", "setTimeout(() => quit(9), 20000); db.adminCommand('ping').ok"],
        ["--json", "--eval", "({a: 1, b: new Date(0)})"],
        ["--json=relaxed", "--eval", "[1, Long(2)]"],
        ["--eval", "print(1); let let"],
        ["missing.js"],
    ],
    ids=" ".join,
)
def test_command_line(both, arguments):
    theirs, ours = both(*arguments)
    assert ours == theirs
