"""The HNSW graphs of faiss and pgvector. Both have pgvector's default parameters, are built on all cores, and rank by the dot product."""

import contextlib
import os
import struct
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

import faiss
import psycopg

from bench.benchmarks.writes import postgres
from bench.common import usage
from tests.harness import HOST

from .embeddings import Embeddings, Query
from .measure import LIMIT, Array, Clock, cost_of

NEIGHBOURS = 16
EF_CONSTRUCTION = 64
CORES = len(os.sched_getaffinity(0))


class Faiss:
    effort_name, effort_max = "efSearch", 10_000

    def __init__(self, data: Embeddings) -> None:
        self.index = faiss.IndexHNSWFlat(data.dimensions, NEIGHBOURS, faiss.METRIC_INNER_PRODUCT)
        self.index.hnsw.efConstruction = EF_CONSTRUCTION
        self.clock: Clock = time.thread_time
        faiss.omp_set_num_threads(CORES)
        self.build = cost_of(time.process_time, lambda: self.index.add(data.vectors))
        faiss.omp_set_num_threads(1)

    def set_effort(self, effort: int) -> None:
        self.index.hnsw.efSearch = effort

    def search(self, query: Query) -> list[int]:
        return [row for row in self.index.search(query.vector[None], LIMIT)[1][0].tolist() if row >= 0]


def encoded(vector: Array) -> bytes:
    return struct.pack(">HH", len(vector), 0) + bytes(vector.astype(">f4"))


class Pgvector:
    """Its statements are prepared, and their vectors binary."""

    effort_name, effort_max = "ef_search", 1_000

    def __init__(self, server: postgres.Postgres, connection: psycopg.Connection, data: Embeddings) -> None:
        self.connection = connection
        # Queries count only the process that serves them.
        self.clock: Clock = lambda: usage.cpu_seconds(connection.info.backend_pid)
        self.load(data)
        self.configure(
            {
                # The whole graph fits, or its build would be many times slower.
                "maintenance_work_mem": f"{(data.vectors.nbytes + 1_000 * len(data.vectors)) // usage.MIB + 64}MB",
                "max_parallel_maintenance_workers": CORES - 1,
                "max_parallel_workers_per_gather": 0,
                "enable_seqscan": "off",
                "jit": "off",
                # With a filter, the scan goes on until it has enough rows.
                "hnsw.iterative_scan": "relaxed_order",
                "hnsw.max_scan_tuples": len(data.vectors),
                "hnsw.scan_mem_multiplier": 100,
            }
        )
        create = f"create index graph on items using hnsw (embedding vector_ip_ops) with (m = {NEIGHBOURS}, ef_construction = {EF_CONSTRUCTION})"
        self.build = cost_of(server.cpu_seconds, lambda: connection.execute(create))
        connection.execute("checkpoint; select pg_prewarm('items'), pg_prewarm('graph')")
        version = server.sql("select extversion from pg_extension where extname = 'vector'")
        size = int(server.sql("select pg_relation_size('graph')"))
        self.size = f"pgvector {version} in {server.name}: {size / usage.MIB:,.0f} MiB"

    def load(self, data: Embeddings) -> None:
        execute = self.connection.execute
        execute("create extension vector; create extension pg_prewarm")
        execute(f"create table items (id int, bucket int, embedding vector({data.dimensions}) storage main)")
        with self.connection.cursor().copy("copy items from stdin (format binary)") as copy:
            copy.set_types(["int4", "int4", "bytea"])
            for number, bucket in enumerate(data.buckets.tolist()):
                copy.write_row((number, bucket, encoded(data.vectors[number])))
        execute("vacuum analyze items")
        execute("checkpoint")
        best = f"order by embedding <#> $1 limit {LIMIT}"
        execute(f"prepare nearest (vector) as select id from items {best}")
        execute(f"prepare filtered (vector, int, int) as select id from items where bucket >= $2 and bucket < $3 {best}")

    def configure(self, settings: dict[str, object]) -> None:
        for name, value in settings.items():
            self.connection.execute("select set_config(%s, %s, false)", (name, str(value)))

    def set_effort(self, effort: int) -> None:
        self.configure({"hnsw.ef_search": effort})

    def search(self, query: Query) -> list[int]:
        """Uses libpq directly, because psycopg has no adapter for the type `vector`."""
        bounds = [struct.pack(">i", bound) for bound in (query.buckets.start, query.buckets.stop)]
        name, values = (b"filtered", [encoded(query.vector), *bounds]) if query.has_filter else (b"nearest", [encoded(query.vector)])
        result = self.connection.pgconn.exec_prepared(name, values, [psycopg.pq.Format.BINARY] * len(values))
        if result.error_message:
            raise RuntimeError(result.error_message.decode())
        return [int(result.get_value(row, 0)) for row in range(result.ntuples)]

    def replace_graph_by_btree(self) -> None:
        """For a narrow filter, an exact search of the rows that pass is PostgreSQL's better plan."""
        self.connection.execute("drop index graph; create index on items (bucket)")


@contextlib.contextmanager
def pgvector(programs: Path, cache_mib: int, data: Embeddings) -> Iterator[Pgvector]:
    with (
        tempfile.TemporaryDirectory() as directory,
        postgres.running(programs, Path(directory), cache_mib * usage.MIB) as server,
        psycopg.connect(host=HOST, port=server.port, user=postgres.USER, autocommit=True, prepare_threshold=None) as connection,
    ):
        yield Pgvector(server, connection, data)
