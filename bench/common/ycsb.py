"""Runs `psdb bench`, the client of YCSB's workloads for any server. Invariant: an error or a missing document ends the benchmark."""

import itertools
import json
import subprocess
from typing import Any


class Ycsb:
    def __init__(self, program: str, server_name: str, namespace: str) -> None:
        self.program, self.server_name, self.namespace = program, server_name, namespace
        # An update that repeats the values of an earlier run would change nothing.
        self.seeds = itertools.count(1)

    def run(self, uri: str, workload: str, documents: int, clients: int, *more: str) -> dict[str, Any]:
        """Returns the report. `more` has further options of `psdb bench`."""
        # MongoDB's majority includes the journal by default, and PSDB has no weaker write.
        words = [self.program, "bench", "--uri", f"{uri}?w=majority", "--namespace", self.namespace, "--json"]
        words += ["--workload", workload, "--documents", str(documents), "--clients", str(clients), "--seed", str(next(self.seeds))]
        ended = subprocess.run([*words, *more], capture_output=True, text=True, check=False)
        if ended.returncode != 0:
            raise RuntimeError(f"The workload {workload} has failed on {self.server_name}: {ended.stderr.strip()}")
        report: dict[str, Any] = json.loads(ended.stdout)
        if report["errors"] or report["not_found"]:
            problems = f"{report['not_found']} missing documents and {report['errors']} errors: {report['error_messages']}"
            raise RuntimeError(f"The workload {workload} on {self.server_name} had {problems}")
        return report
