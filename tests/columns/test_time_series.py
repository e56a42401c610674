"""A time series has the answers of a plain collection that gets the same writes."""

from bson import CodecOptions
from bson.raw_bson import RawBSONDocument
from pymongo.errors import OperationFailure

from tests.columns.answers import ROUNDS, answer, compare, psdb
from tests.columns.documents import MISSING, document, moment, present
from tests.columns.queries import COLLATIONS, NUMERIC, Queries, Query
from tests.harness import until

QUERY_PLAN_KILLED = 175
# Their fields are in the order in which a series keeps them.
SOURCES = [{"rack": rack, "word": word} for rack, word in [(1, "a"), (1.0, "a"), (1, "A"), (2, "b"), ([0, 2], "ab"), (None, "b")]]
SOURCES += [{"word": "B"}, [{"rack": 1}, {"rack": 2}], "a", None, MISSING]
SOURCE_PATHS = ["source", "source.rack", "source.word"]
INDEXES = [{"source.word": 1, "time": -1}, {"time": 1}, {"level": 1}, {"source.rack": 1, "price": -1}, {"word": 1, "time": 1}]


class SeriesQueries(Queries):
    """Adds the queries that the sources, the times and the summaries of buckets answer."""

    def __init__(self, random):
        super().__init__(random, 0, has_order=False)
        self.paths = self.paths + SOURCE_PATHS * 2

    def constant(self, path):
        return self.one(*SOURCES[:-1]) if path == "source" else super().constant(path)

    def selection(self):
        paths = self.random.sample([self.one(*SOURCE_PATHS), "time"], self.random.randrange(3))
        return {path: self.one(self.condition(path), self.comparison(path), {"$gte" if path == "time" else "$eq": self.constant(path)}) for path in paths}

    def summary(self):
        source, direction, field = self.one(*SOURCE_PATHS), self.one(1, -1), f"${self.one(*NUMERIC, 'time', self.path)}"
        key, order = self.one(f"${source}", f"${source}", None, {"s": f"${source}", "t": self.date()}), self.one({}, {source: self.one(1, -1)})
        # Measurements may share their time, so only the time of the last one is certain.
        stages = self.one(
            [{"$group": {"_id": key, "v": {self.one("$min", "$max"): field}, **self.one({}, {"n": {"$sum": 1}})}}],
            [{"$sort": {**order, "time": direction}}, {"$group": {"_id": key, "v": {self.one("$first", "$last"): "$time"}}}],
            [{"$sort": {**order, "time": direction, "_id": 1}}, {"$group": {"_id": key, "v": {self.one("$first", "$last"): field}}}],
            [{"$group": {"_id": key, "v": {self.one("$top", "$bottom"): {"sortBy": {"time": direction}, "output": "$time"}}}}],
            [{"$count": "n"}],
        )
        return Query("aggregate", {"pipeline": [{"$match": self.selection()}, *stages], **self.one({}, {}, {}, {"collation": self.one(*COLLATIONS)})})

    def newest(self):
        fields = {"filter": self.selection() | self.one({}, self.filter), "sort": {"time": self.one(1, -1)}, "limit": self.one(1, 40), "skip": self.one(0, 9)}
        return Query("find", {**fields, "projection": {"_id": 0, "time": 1}}, is_sorted=True)

    def few(self):
        start = self.random.randrange(self.count)
        return self.one(
            {"_id": start},
            {"_id": {"$gte": start, "$lt": start + 20}},
            {"level": self.random.randrange(12), **self.selection()},
            {**self.selection(), "time": {"$gt": moment(start), "$lte": moment(start + 40)}},
        )

    def next(self):
        return self.one(super().next, super().next, self.summary, self.summary, self.newest, lambda: Query("find", {"filter": self.few()}))


class Measurements:
    def __init__(self, node, random, sources=SOURCES):
        self.random, self.sources, self.queries, self.oddness = random, sources, SeriesQueries(random), random.choice([0, 0.02, 0.2])
        self.connect(node)
        self.database.client.drop_database(self.database)
        self.database.create_collection("series", timeseries={"timeField": "time", "metaField": "source"})

    def connect(self, node):
        self.database = node.connect().plant
        self.series, self.plain = self.database.series, self.database.plain

    def both(self, write):
        assert write(self.series) == write(self.plain)

    def insert(self, count, is_late=False):
        random, keys = self.random, range(self.queries.count, self.queries.count + count)
        contents = [document(random, random.randrange(keys.stop) if is_late else key, self.oddness) for key in keys]
        documents = [present({"_id": key, "source": random.choice(self.sources), **content}) for key, content in zip(keys, contents, strict=True)]
        self.queries.count, ordered = keys.stop, random.random() < 0.5
        self.both(lambda each: each.insert_many(documents, ordered=ordered).inserted_ids)

    def write(self):
        queries = self.queries
        self.insert(20)
        self.insert(10, is_late=True)
        for change in [{"$set": {"source": queries.constant("source")}}, {"$unset": {queries.one(*SOURCE_PATHS): 1}}]:
            which = queries.few()
            assert self.series.update_many(which, change).modified_count == self.plain.update_many(which, change).modified_count, (which, change)
        which, newest = queries.few(), queries.selection()
        self.both(lambda each: each.delete_many(which).deleted_count)
        self.both(lambda each: each.find_one_and_delete(newest, {"_id": 1}, sort=[("time", -1), ("_id", 1)]))

    def await_buckets(self):
        def is_packed():
            facts = self.database.command("collStats", "series")["timeseries"]
            return facts["bucketCount"] > 0 and facts["psdbLooseMeasurements"] < self.queries.count // 4

        until(is_packed, "the packing of buckets")

    def cursor(self, name="series", batch_size=97):
        return self.database.get_collection(name, CodecOptions(RawBSONDocument)).find(batch_size=batch_size)

    def check_bytes(self, documents):
        assert sorted(each.raw for each in documents) == sorted(each.raw for each in self.cursor("plain", 0))

    def check(self, count):
        self.check_bytes(self.cursor())
        self.both(lambda each: each.estimated_document_count())
        hints, answered = [index["name"] for index in self.series.list_indexes()], 0
        for _ in range(count):
            query = self.queries.next()
            expected = answer(self.plain, query, hint={"$natural": 1})
            if self.random.random() < 0.25:
                query.fields["hint"] = self.random.choice([{"$natural": -1}, *hints])
            answered += compare(query, answer(self.series, query), expected, is_exact=query.verb == "find")
        assert answered > count // 2

    def check_cursor_across(self, event):
        cursor = self.cursor(batch_size=13)
        first = [next(cursor) for _ in range(50)]
        event()
        self.check_bytes([*first, *cursor])


def test_a_series_equals_a_collection_under_writes_and_kills(single, random):
    for _ in range(ROUNDS):
        data = Measurements(single[0], random)
        first, second = random.sample(INDEXES, 2)
        data.series.create_index(first)
        data.insert(400)
        data.check_cursor_across(data.await_buckets)
        data.check(60)
        with data.database.client.start_session(snapshot=True) as session:
            before = sorted(data.plain.distinct("_id", session=session))
            data.write()
            data.series.create_index(second)
            assert sorted(data.series.distinct("_id", session=session)) == before
        data.check(30)
        data.write()
        single[0].kill()
        data.connect(single[0].start())
        data.series.drop_index(list(first.items()))
        data.check(30)
        assert data.database.command("validate", "series")["valid"]


def test_a_source_with_several_buckets_takes_late_measurements(single, random):
    for _ in range(ROUNDS):
        data = Measurements(single[0], random, SOURCES[:1] * 9 + SOURCES[3:4])
        data.insert(3000)
        data.await_buckets()
        data.check(12)
        data.write()
        data.check(12)


def test_a_series_survives_a_reshard_a_failover_and_a_restore(triple, random, tmp_path):
    data = Measurements(triple[1], random, random.sample(SOURCES, 4))
    data.series.create_index(random.choice(INDEXES))
    data.insert(700)
    data.await_buckets()
    psdb(triple, "backup", "create", tmp_path / "backup")
    data.write()
    data.check_cursor_across(lambda: psdb(triple, "reshard", "plant.series", "--shards", 12))
    for turn in range(ROUNDS):
        triple.await_replicas()
        data.await_buckets()
        data.check(20)
        data.connect(triple[(turn + 1) % 3])
        data.write()
        try:
            data.check_cursor_across(triple[turn % 3].kill)
        except OperationFailure as error:
            # The next primary may have applied the last write after the cursor began.
            assert error.code == QUERY_PLAN_KILLED
        data.write()
        data.connect(triple[turn % 3].start())
        data.check(10)
    psdb(triple, "backup", "create", tmp_path / "backup")
    psdb(triple, "backup", "restore", tmp_path / "backup", "--namespace", "plant.series", "--as", "restored")
    data.check_bytes(data.cursor("restored"))
