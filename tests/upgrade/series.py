"""A time series that a client writes and reads during an upgrade, and until its shards have converted it to buckets."""

import concurrent.futures
import datetime
import itertools
import threading
import time
from typing import Any

import bson
from pymongo import MongoClient

Measurement = dict[str, Any]

STORED = 6_000
CONVERSION_TIMEOUT_S = 60


def measurement(number: int) -> Measurement:
    """The fields of its source are not sorted, and must stay so."""
    at = datetime.datetime(2026, 1, 1, tzinfo=datetime.UTC) + datetime.timedelta(seconds=number)
    return {"_id": number, "at": at, "source": {"rack": number % 7, "host": "a"}, "load": number % 13 / 4}


class SeriesClient:
    """Works in a thread from its creation until `violations` returns."""

    def __init__(self, client: "MongoClient[Measurement]") -> None:
        options: dict[str, Any] = {"psdbSortedSources": False}
        self.series = client.upgrade.create_collection("series", timeseries={"timeField": "at", "metaField": "source"}, **options)
        client.admin.command("shardCollection", self.series.full_name, key={"source.rack": "hashed"}, numInitialChunks=3)
        self.series.create_index("load")
        self.series.insert_many(measurement(number) for number in range(STORED))
        self.numbers = set(range(STORED))
        self.indexes = self.series.index_information()
        self.ending = threading.Event()
        self.work = concurrent.futures.ThreadPoolExecutor(1).submit(self.write_and_read)

    def write_and_read(self) -> None:
        for first in itertools.count(STORED, 10):
            if self.ending.wait(0.2) or not threading.main_thread().is_alive():
                return
            self.series.insert_many([measurement(number) for number in range(first, first + 10)])
            assert self.series.delete_one({"_id": first - STORED}).deleted_count == 1
            self.numbers = self.numbers.union(range(first, first + 10)) - {first - STORED}
            assert self.series.count_documents({"source.rack": 3}) == sum(number % 7 == 3 for number in self.numbers)

    def is_converted(self) -> bool:
        statistics = self.series.database.command("collStats", self.series.name)["timeseries"]
        return bool(statistics["psdbUnconvertedShards"] == 0)

    def violations(self) -> list[str]:
        deadline = time.monotonic() + CONVERSION_TIMEOUT_S
        while not self.is_converted() and time.monotonic() < deadline:
            time.sleep(0.2)
        self.ending.set()
        failure = self.work.exception()
        by_load = sorted(self.numbers, key=lambda number: (number % 13, number))
        found = self.series.find().sort([("load", 1), ("_id", 1)]).hint("load_1")
        checks = {
            f"has had a failed operation: {failure!r}": failure is None,
            "was not converted": self.is_converted(),
            "has other measurements": list(map(bson.encode, found)) == [bson.encode(measurement(number)) for number in by_load],
            "lists other indexes": self.series.index_information() == self.indexes,
            "is not valid": self.series.database.command("validate", self.series.name)["valid"],
        }
        return [f"the time series {what}" for what, holds in checks.items() if not holds]
