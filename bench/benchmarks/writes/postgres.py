"""One PostgreSQL server with tables of an id and a JSONB document. Its clients are `psql`, and `pgbench` with prepared statements.

Every commit waits for an fsync. Its ids are ascending integers, which are cheaper than the random strings of `psdb bench`.
Invariant: the server is a child of this process, listens only on loopback, and has its own directory.
"""

import contextlib
import dataclasses
import itertools
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from pathlib import Path

from bench.common import usage
from bench.common.usage import cpu_seconds
from tests.harness import HOST, TIMEOUT_S, free_ports

from .documents import Shape
from .server import CACHE_BYTES, KEPT_ONE_IN, Clients, Served, Server, Workload

USER = "postgres"
CLIENTS_TABLE = "usertable"
CLIENTS_SHAPE = Shape(1_174)
# pgbench has no exponent below this. YCSB's is 0.99.
ZIPFIAN = "permute(random_zipfian(0, :documents - 1, 1.001), :documents)"
UNIFORM = "random(0, :documents - 1)"
READ = f"select doc from {CLIENTS_TABLE} where id = :id;"
UPDATE = f"""\\set field random(0, 9)
\\set value random(0, 1000000000000)
update {CLIENTS_TABLE} set doc = jsonb_set(doc, array['field' || :field], to_jsonb(rpad(:value, 100, 'x'))) where id = :id;"""
INSERT = f"""insert into {CLIENTS_TABLE} values (nextval('fresh'), '{CLIENTS_SHAPE.as_rows(range(1)).decode().split(maxsplit=1)[1].strip()}');"""
TRANSFER = """\\set other random(0, :documents / 2 - 1)
\\set amount random(1, 100)
begin isolation level repeatable read;
update checking set doc = jsonb_set(doc, '{balance}', to_jsonb((doc->'balance')::bigint - :amount)) where id = :id;
update savings set doc = jsonb_set(doc, '{balance}', to_jsonb((doc->'balance')::bigint + :amount)) where id = :other;
commit;"""


@dataclasses.dataclass(frozen=True)
class Script:
    weight: int
    distribution: str
    statements: str


SCRIPTS: dict[Workload, list[Script]] = {
    "read": [Script(1, UNIFORM, READ)],
    "update": [Script(1, UNIFORM, UPDATE)],
    "insert": [Script(1, UNIFORM, INSERT)],
    "A": [Script(50, ZIPFIAN, READ), Script(50, ZIPFIAN, UPDATE)],
    "B": [Script(95, ZIPFIAN, READ), Script(5, ZIPFIAN, UPDATE)],
    "transfer": [Script(1, "random(0, :documents / 2 - 1)", TRANSFER)],
}


def installed() -> Path | None:
    """The folder with the programs of Debian's newest PostgreSQL."""
    found = Path("/usr/lib/postgresql").glob("[0-9][0-9]/bin/pgbench")
    return max((program.parent for program in found), default=None)


class Postgres(Server):
    def __init__(self, programs: Path, directory: Path, port: int, pid: int) -> None:
        self.programs, self.port, self.pid = programs, port, pid
        self.address = ["--host", HOST, "--port", str(port), "--username", USER]
        super().__init__("PostgreSQL " + self.sql("show server_version").split()[0], directory, 1)

    def psql(self, parts: Iterable[bytes]) -> str:
        words = [str(self.programs / "psql"), *self.address, "--no-psqlrc", "--quiet", "--tuples-only", "--no-align", "--set", "ON_ERROR_STOP=1"]
        with tempfile.TemporaryFile() as output:
            with contextlib.suppress(BrokenPipeError), subprocess.Popen(words, stdin=subprocess.PIPE, stdout=output, stderr=output) as process:
                assert process.stdin
                process.stdin.writelines(parts)
            output.seek(0)
            if process.wait() != 0:
                raise RuntimeError(f"psql has failed: {output.read().decode()[-2_000:]}")
            return output.read().decode().strip()

    def sql(self, statements: str) -> str:
        return self.psql([statements.encode()])

    def processes(self) -> list[int]:
        return [self.pid, *map(int, Path(f"/proc/{self.pid}/task/{self.pid}/children").read_text().split())]

    def ended_children_ticks(self) -> int:
        fields = Path(f"/proc/{self.pid}/stat").read_text().rpartition(")")[2].split()
        return int(fields[13]) + int(fields[14])

    def total(self, read: Callable[[list[int]], float]) -> float:
        """Reads the processes again if one has ended meanwhile, because it would count twice or not at all."""
        while True:
            pids = self.processes()
            try:
                value = read(pids)
            except OSError:
                if pids == self.processes():
                    raise
            else:
                if pids == self.processes():
                    return value

    def cpu_seconds(self) -> float:
        return self.total(lambda pids: sum(map(cpu_seconds, pids)) + self.ended_children_ticks() / os.sysconf("SC_CLK_TCK"))

    def written_bytes(self) -> int:
        return int(self.total(lambda pids: sum(map(usage.written_bytes, pids))))

    def peak_memory_mib(self) -> None:
        """Its processes share the cache, and come and go, so their peaks have no sum."""

    def log_bytes(self) -> int:
        return usage.space_bytes(self.directory / "data/pg_wal")

    def checkpoint(self) -> None:
        self.sql("checkpoint")

    def create(self, table: str, indexed: Sequence[str]) -> None:
        indexes = "".join(f"create index on {table} ((doc->>'{field}'));" for field in indexed)
        self.sql(f"create table {table} (id bigint primary key, doc jsonb not null); {indexes}")

    def count(self, table: str, values: dict[str, str]) -> int:
        return int(self.sql(f"select count(*) from {table} where doc @> '{json.dumps(values)}'"))

    def insert(self, table: str, shape: Shape, batches: Iterator[range]) -> None:
        self.psql(copies(table, shape, batches))

    def delete_most(self, table: str, ids: range) -> None:
        self.sql(f"delete from {table} where id >= {ids.start} and id < {ids.stop} and id % {KEPT_ONE_IN} <> 0")

    def compact(self, table: str) -> None:
        self.sql(f"vacuum full {table}")

    def insert_in_transaction(self, table: str, shape: Shape, ids: range) -> None:
        self.psql(itertools.chain([b"begin;\n"], copies(table, shape, shape.batches(ids)), [b"commit;\n"]))

    def set_in_transaction(self, table: str, values: dict[str, str]) -> None:
        self.sql(f"update {table} set doc = doc || '{json.dumps(values)}'")

    def load_for_clients(self, documents: int) -> None:
        self.create(CLIENTS_TABLE, [])
        self.load(CLIENTS_TABLE, CLIENTS_SHAPE, range(documents))
        self.sql(f"create sequence fresh start {documents}")

    def serve(self, clients: Clients) -> Served:
        if clients.workload == "transfer":
            for table in ("checking", "savings"):
                accounts = f"""select generate_series(0::bigint, {clients.documents // 2 - 1}) as id, '{{"balance": 1000}}'::jsonb as doc"""
                self.sql(f"create table if not exists {table} as {accounts}; create unique index if not exists {table}_id on {table} (id)")
        words = [str(self.programs / "pgbench"), *self.address, "--no-vacuum", "--protocol", "prepared", "--log"]
        words += ["--client", str(clients.count), "--time", str(clients.seconds), "--define", f"documents={clients.documents}"]
        # As the other servers' clients do, it repeats a transaction after a conflict.
        words += ["--max-tries", "0"]
        with tempfile.TemporaryDirectory() as folder:
            for number, script in enumerate(SCRIPTS[clients.workload]):
                Path(folder, f"{number}.sql").write_text(f"\\set id {script.distribution}\n{script.statements}\n")
                words += ["--file", f"{number}.sql@{script.weight}"]
            ended = subprocess.run([*words, USER], cwd=folder, capture_output=True, text=True, check=False)
            if ended.returncode != 0:
                raise RuntimeError(f"The workload {clients.workload} has failed on {self.name}: {ended.stderr.strip()}")
            return read_latencies(Path(folder))


def copies(table: str, shape: Shape, batches: Iterable[range]) -> Iterator[bytes]:
    return (b"copy %b from stdin;\n%b\\.\n" % (table.encode(), shape.as_rows(ids)) for ids in batches)


def read_latencies(folder: Path) -> Served:
    """A line of pgbench's log has the client, the operation's number, its microseconds, and its script."""
    by_script: dict[str, list[int]] = {}
    for log in folder.glob("pgbench_log.*"):
        for micros, script in re.findall(r"^\d+ \d+ (\d+) (\d+) ", log.read_text(), re.MULTILINE):
            by_script.setdefault(script, []).append(int(micros))
    kinds = list(map(sorted, by_script.values()))
    p50_us, p99_us = (max(kind[len(kind) * percent // 100] for kind in kinds) for percent in (50, 99))
    return Served(sum(map(len, kinds)), p50_us, p99_us)


@contextlib.contextmanager
def running(programs: Path, directory: Path, cache_bytes: int = CACHE_BYTES) -> Iterator[Postgres]:
    (port,) = free_ports(1)
    # PostgreSQL refuses to run as root.
    user = USER if os.geteuid() == 0 else None
    if user:
        shutil.chown(directory, user)
    data, log = directory / "data", directory / "log"
    settings = {"port": port, "listen_addresses": HOST, "unix_socket_directories": "", "shared_buffers": f"{cache_bytes}B"}
    words = [str(programs / "postgres"), "-D", str(data), *(f"--{name}={value}" for name, value in settings.items())]
    with log.open("wb") as output:
        initialize = [str(programs / "initdb"), "--pgdata", str(data), "--auth", "trust", "--username", USER, "--no-locale", "--no-sync"]
        if subprocess.run(initialize, user=user, cwd="/", stdout=output, stderr=output, check=False).returncode != 0:
            sys.exit(f"initdb has failed:\n{log.read_text()[-2_000:]}")
        process = subprocess.Popen(words, user=user, cwd="/", stdin=subprocess.DEVNULL, stdout=output, stderr=output)
    try:
        deadline = time.monotonic() + TIMEOUT_S
        while "ready to accept connections" not in log.read_text():
            if process.poll() is not None or time.monotonic() > deadline:
                sys.exit(f"PostgreSQL has not started. Its log ends with:\n{log.read_text()[-2_000:]}")
            time.sleep(0.1)
        server = Postgres(programs, directory, port, process.pid)
        if server.sql("show debug_assertions") == "on":
            sys.exit(f"The PostgreSQL in {programs} is a debug build (debug_assertions), whose extra checks would distort every timing.")
        yield server
    finally:
        # An immediate shutdown, which ends its children too.
        process.send_signal(signal.SIGQUIT)
        process.wait()
