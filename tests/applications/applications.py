"""Runs the applications of this directory on a cluster of real PSDB processes, and prints a table of the results.

    applications.py --program PROGRAM --directory D [--only plain|secure|set] [APPLICATION...]

Each subdirectory is an application: a lock file with everything that it needs, and tests that use it as its users do on their
first day. Those with a `package.json` are tests of Node.js, those with a `pom.xml` of Maven, the others of pytest.
They find the cluster by PSDB_URI, a connection string with a database of their own. In the secure cluster, it has a user,
a password and the certificate of the authority.
"""

import argparse
import json
import os
import re
import signal
import socket
import subprocess
import sys
import time
from xml.etree import ElementTree

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(os.path.dirname(HERE), "faults"))

from cluster import Cluster, await_complete, connect

NODES = 3
TIMEOUT_S = 600
LOCK_FILES = ("package-lock.json", "pom.xml", "requirements.txt")
MODES = {"plain": "without users", "secure": "users and TLS", "set": "replica set"}


class Application:
    def __init__(self, name):
        self.name, self.directory = name, os.path.join(HERE, name)
        self.manifest = os.path.join(self.directory, "package.json")
        self.is_node = os.path.exists(self.manifest)
        self.pom = os.path.join(self.directory, "pom.xml")
        self.is_java = os.path.exists(self.pom)

    def version(self):
        """The names and versions of the packages that it is about, which are the first dependencies."""
        if self.is_java:
            parent = ElementTree.parse(self.pom).find("{*}parent")
            return " ".join(parent.findtext("{*}" + name) for name in ("artifactId", "version"))
        if self.is_node:
            with open(self.manifest) as file:
                return ", ".join(f"{name} {version}" for name, version in json.load(file)["dependencies"].items())
        with open(os.path.join(self.directory, "requirements.in")) as file:
            return ", ".join(re.sub(r"(\[.*\])?==", " ", line.strip()) for line in file if "==" in line)

    def install(self, work):
        """Installs exactly what the lock file names, and returns the command that runs the tests."""
        if self.is_java:
            return ["mvn", "--batch-mode", "--quiet", "test"]
        if self.is_node:
            words = ["npm", "ci", "--silent", "--no-audit", "--no-fund", "--ignore-scripts"]
            subprocess.run(words, cwd=self.directory, check=True)
            return ["node", "--test", "--test-reporter=spec"]
        place = os.path.join(work, "venv-" + self.name)
        subprocess.run([sys.executable, "-m", "venv", place], check=True)
        # Without --no-deps, pip 23 takes the newest release of a package that another one needs with an extra, and then refuses it.
        words = ["install", "--quiet", "--disable-pip-version-check", "--require-hashes", "--no-deps", "-r", "requirements.txt"]
        subprocess.run([os.path.join(place, "bin", "pip"), *words], cwd=self.directory, check=True)
        return [os.path.join(place, "bin", "python"), "-m", "pytest", "-q", "--tb=short", "-p", "no:cacheprovider"]

    def run(self, command, environment):
        """Returns whether all tests passed, and the seconds that they took."""
        began = time.monotonic()
        process = subprocess.Popen(command, cwd=self.directory, env=environment, start_new_session=True)
        try:
            passed = process.wait(timeout=TIMEOUT_S) == 0
        except subprocess.TimeoutExpired:
            print(f"{self.name} did not end within {TIMEOUT_S} s")
            passed = False
            # Also ends the servers and workers that the tests have started.
            os.killpg(process.pid, signal.SIGKILL)
            process.wait()
        return passed, time.monotonic() - began


class LocalCluster(Cluster):
    """A cluster on free ports of this machine."""

    def plan(self, number):
        node = super().plan(number)
        with socket.socket() as clients, socket.socket() as peers:
            clients.bind((node.host, 0))
            peers.bind((node.host, 0))
            node.port, node.peer_port = clients.getsockname()[1], peers.getsockname()[1]
        return node


class ReplicaSet(LocalCluster):
    def start_words(self, node):
        return super().start_words(node) + ["--replica-set", "rs0"]

    def uri(self, numbers=None):
        return super().uri(numbers) + "?replicaSet=rs0"


def with_database(uri, name):
    """The connection string with a database, as an application's configuration has it."""
    # The options contain slashes too, in the path of the authorities.
    servers, options = re.fullmatch("(mongodb://[^/]+)/(.*)", uri).groups()
    return f"{servers}/{name}" + options + ("&authSource=admin" if "@" in servers else "")


def run_all(applications, options, mode):
    """Starts a cluster and runs the applications one after the other. Returns their results by name."""
    directory = os.path.join(options.directory, mode)
    os.makedirs(directory)
    cluster = (ReplicaSet if mode == "set" else LocalCluster)(options.program, directory, NODES, secure=mode == "secure")
    try:
        cluster.start_all()
        await_complete(connect(cluster.uri()), NODES)
        results = {}
        for application, command in applications:
            print(f"\n=== {application.name}, {MODES[mode]}", flush=True)
            uri = with_database(cluster.uri(), application.name.replace("-", "_"))
            environment = os.environ | {"PSDB_URI": uri, "PSDB_WORK": options.directory}
            results[application.name] = application.run(command, environment)
        return results
    finally:
        cluster.stop_all()


def show(applications, results):
    rows = [["application", *(MODES[mode] for mode in results), "versions"]]
    for application, _ in applications:
        cells = [f"{'works' if passed else 'FAILED'}, {seconds:.0f} s" for passed, seconds in
                 (results[mode][application.name] for mode in results)]
        rows.append([application.name, *cells, application.version()])
    widths = [max(map(len, column)) for column in zip(*rows)]
    print()
    for row in rows:
        print("  ".join(cell.ljust(width) for cell, width in zip(row, widths)).rstrip())


def main():
    known = sorted(entry.name for entry in os.scandir(HERE) if any(os.path.exists(os.path.join(entry, name)) for name in LOCK_FILES))
    arguments = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    arguments.add_argument("--program", required=True)
    arguments.add_argument("--directory", required=True, help="an empty directory for the data of the nodes")
    arguments.add_argument("--only", choices=MODES, help="use only one of the clusters")
    arguments.add_argument("applications", nargs="*", metavar="APPLICATION", help=f"all, or some of: {', '.join(known)}")
    options = arguments.parse_args()
    if unknown := set(options.applications) - set(known):
        arguments.error(f"unknown application {', '.join(unknown)}; known are {', '.join(known)}")
    applications = [Application(name) for name in options.applications or known]
    applications = [(application, application.install(options.directory)) for application in applications]
    results = {mode: run_all(applications, options, mode) for mode in ([options.only] if options.only else MODES)}
    show(applications, results)
    sys.exit(not all(passed for result in results.values() for passed, _ in result.values()))


if __name__ == "__main__":
    main()
