"""TPC-C and YCSB, with the clients that `bench/run writes` uses: MongoDB's py-tpcc, and `psdb bench`."""

import collections
import dataclasses

from bench.common import tpcc
from bench.common.connection import DATABASE
from bench.common.ycsb import Ycsb

from .application import WARM_UP_S, Application, Outcome, Turn

WAREHOUSES = 4
# Less data shortens the load. The warehouses and districts, where most conflicts arise, stay as many.
TPCC_SCALE_FACTOR = 50
TPCC_CLIENTS_MAX = 8
YCSB_DOCUMENTS = 10_000
YCSB_LOADERS = 4


class Warehouses(Application):
    def load(self) -> None:
        testbed = self.testbed
        self.setup = tpcc.Setup(self.options.tpcc, testbed.directory, testbed.uri, WAREHOUSES, TPCC_SCALE_FACTOR)
        self.pool = testbed.resources.enter_context(tpcc.processes(self.setup, TPCC_CLIENTS_MAX))
        for name in tpcc.COLLECTIONS:
            testbed.create(tpcc.DATABASE, name)
        tpcc.load_all(self.pool, self.setup)
        self.loaded, self.completed = tpcc.totals(testbed.client), collections.Counter[str]()

    def check(self) -> None:
        tpcc.check(self.testbed.name, self.testbed.client, self.loaded, self.completed)

    def execute(self, turn: Turn) -> tpcc.Completed:
        completed = tpcc.execute_all(self.pool, self.setup, turn.seconds, turn.seeds())
        self.completed += completed.by_kind
        return completed

    def work(self, turn: Turn) -> Outcome:
        self.execute(dataclasses.replace(turn, seconds=WARM_UP_S, seed=-turn.seed))
        before_us = self.testbed.deployment.cpu_us()
        completed = self.execute(turn)
        return Outcome(completed.per_second, (self.testbed.deployment.cpu_us() - before_us) / 1000 / completed.by_kind.total())


class Records(Application):
    def load(self) -> None:
        self.records = self.testbed.create(DATABASE, "usertable")
        self.ycsb = Ycsb(self.options.psdb, self.testbed.name, self.records.full_name)
        self.ycsb.run(self.testbed.uri, "load", YCSB_DOCUMENTS, YCSB_LOADERS)

    def check(self) -> None:
        """The client has checked that each operation found its document."""

    def work(self, turn: Turn, workload: str) -> Outcome:
        durations = ["--seconds", str(turn.seconds), "--warm-up", str(WARM_UP_S)]
        report = self.ycsb.run(self.testbed.uri, workload, YCSB_DOCUMENTS, turn.clients, *durations)
        return Outcome(sum(row["count"] for row in report["operations"]) / turn.seconds)
