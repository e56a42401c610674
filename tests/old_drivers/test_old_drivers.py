"""Old drivers sign in, write and read, in each mode of PSDB. MongoDB 8.0 refuses pymongo 3.6 and the Node.js driver 3.1.

Each program takes a connection string. It creates an index, inserts the numbers from 0 to 9, adds 10 to the 1, deletes the 2, and prints
the numbers in their order, from batches of two.
"""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.harness import TIMEOUT_S, Processes
from tests.monitoring.shapes import MODES, start
from tests.replica_set.workers import COPY

HERE = Path(__file__).parent
DRIVERS = ["java 3.12.14", "java 4.2.3", "pymongo 3.7.0", "node", "go"]


def build(driver, work):
    """Returns the command of the program."""
    def run(*words, cwd=HERE):
        subprocess.run(words, cwd=cwd, check=True)

    match driver.split():
        case ["java", version]:
            run("mvn", "--batch-mode", "--quiet", COPY, f"-Ddriver={version}", f"-DoutputDirectory={work}")
            run("javac", "-cp", f"{work}/*", "-d", work, "Steps.java")
            return ["java", "-XX:TieredStopAtLevel=1", "-cp", f"{work}:{work}/*", "Steps"]
        case ["pymongo", version]:
            # Its extension in C does not work with today's Python, and is left out if the compiler fails.
            run("env", "CC=false", sys.executable, "-m", "pip", "install", "--quiet", "--no-cache-dir", "--target", work, f"pymongo=={version}")
            return ["env", f"PYTHONPATH={work}", sys.executable, HERE / "steps.py"]
        case ["node"]:
            run("npm", "ci", "--silent", "--no-audit", "--no-fund", "--ignore-scripts")
            return ["node", HERE / "steps.cjs"]
        case _:
            words = ["go", "build", "-gcflags=all=-N -l", "-modfile", HERE / "go.mod", "-o", work / "steps", "./steps"]
            run("env", "CGO_ENABLED=0", *words, cwd=HERE.parent / "drivers" / "tools")
            return [work / "steps"]


@pytest.fixture(scope="module")
def commands(tmp_path_factory):
    return {driver: build(driver, tmp_path_factory.mktemp("driver")) for driver in DRIVERS}


@pytest.fixture(scope="module", params=MODES)
def servers(request, tmp_path_factory):
    """They demand a password."""
    with Processes(tmp_path_factory.mktemp("nodes")) as processes:
        started = start(processes, os.environ["PSDB_PROGRAM"], request.param)
        with started[0].connect() as client:
            client.admin.command("createUser", "ada", pwd="secret", roles=["root"])
        for server in started:
            server.stop()
            server.options.append("--auth")
            server.start()
        yield started


@pytest.mark.parametrize("options", [[], ["authMechanism=SCRAM-SHA-1", "compressors=zlib"]], ids=["default", "sha1 and zlib"])
@pytest.mark.parametrize("driver", DRIVERS)
def test_a_driver_signs_in_and_works(commands, servers, driver, options):
    with servers[0].connect(username="ada", password="secret") as client:
        client.shop.orders.delete_many({})
    query = "&".join(["authSource=admin", *options, *(["replicaSet=rs0"] if "rs0" in servers[0].options else [])])
    uri = f"mongodb://ada:secret@{','.join(server.address for server in servers)}/shop?{query}"
    done = subprocess.run([*commands[driver], uri], capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
    assert (done.returncode, done.stdout.split()) == (0, ["0", "3", "4", "5", "6", "7", "8", "9", "11"]), done.stderr
