"""A query has the same answer from columns as from documents, which the hint `$natural` reads."""

import os
import threading
from concurrent.futures import ThreadPoolExecutor
from random import Random

from pymongo import DeleteOne, ReplaceOne, UpdateOne

from tests.columns.answers import ROUNDS, answer, command, compare, psdb
from tests.columns.documents import FIELDS, document
from tests.columns.queries import Queries, Query
from tests.harness import until

# Needs a column for each field, and notices each stale row.
SUMS = {"n": {"$sum": 1}, "ids": {"$sum": "$_id"}, **{name: {"$sum": f"${name}"} for name in FIELDS}}
EVERYTHING = Query("aggregate", {"pipeline": [{"$group": {"_id": "$level", **SUMS}}]})


class Sales:
    def __init__(self, node, random, count):
        self.random, self.count, self.queries = random, count, Queries(random, count, has_order=True)
        self.connect(node)
        self.client.admin.command("setParameter", columnsMinDocuments=1)
        self.collection.drop()
        regular = random.choice([0, count * 9 // 10, count])
        self.collection.insert_many({"_id": key, **document(random, key, 0 if key < regular else 0.1)} for key in range(count))

    def connect(self, node):
        self.client = node.connect()
        self.collection = self.client.shop.sales

    def write(self, count=20, random=None, **options):
        random, requests = random or self.random, []
        for key in random.sample(range(-50, self.count + 50), count):
            which, content = {"_id": key}, document(random, random.randrange(self.count), 0.2)
            changes = [{"$inc": {"level": 1}}, {"$unset": {"price": 1}}, {"$set": {"unread": 1}}]
            requests.append(random.choice([DeleteOne(which), ReplaceOne(which, content, upsert=True), UpdateOne(which, random.choice(changes))]))
        self.collection.bulk_write(requests, ordered=False, **options)

    def has_columns(self, query):
        return "psdbColumns" in str(self.client.shop.command("explain", command(self.collection, query), verbosity="queryPlanner"))

    def state(self):
        return self.client.shop.command("collStats", "sales").get("psdbColumns", {}).get("state")

    def served(self):
        return self.client.admin.command("serverStatus")["metrics"]["psdbColumns"]["scans"]

    def compare(self, query, **options):
        found, expected = answer(self.collection, query, **options), answer(self.collection, query, hint={"$natural": 1}, **options)
        return compare(query, found, expected, is_exact=self.queries.has_order)

    def earn_columns(self):
        until(lambda: self.compare(EVERYTHING) and self.state() == "ready" and self.has_columns(EVERYTHING), "the build of columns")

    def check(self, count, **options):
        """Compares queries until `count` of them have had columns."""
        assert self.compare(EVERYTHING, **options)
        for _ in range(10 * count + 20):
            query = self.queries.next()
            count -= self.compare(query, **options) and self.has_columns(query)
            if count == 0:
                return
        raise AssertionError("Too few queries use columns.")

    def check_sessions(self):
        with self.client.start_session(snapshot=True) as session:
            before = answer(self.collection, EVERYTHING, session=session)
            self.write()
            self.check(1)
            assert compare(EVERYTHING, answer(self.collection, EVERYTHING, session=session), before, is_exact=True)
            self.check(3, session=session)
        for commits in (False, True):
            with self.client.start_session() as session:
                session.start_transaction()
                self.write(session=session)
                self.check(1)
                self.check(2, session=session)
                (session.commit_transaction if commits else session.abort_transaction)()
            self.check(1)

    def check_under_writes(self):
        done, random = threading.Event(), Random(self.random.random())

        def write():
            while not done.wait(0.02):
                self.write(3, random)

        with ThreadPoolExecutor(1) as threads:
            writer = threads.submit(write)
            try:
                for _ in range(4):
                    with self.client.start_session(snapshot=True) as session:
                        self.check(1, session=session)
            finally:
                done.set()
            writer.result()


def test_generated_queries_have_the_answers_of_the_documents(single, random):
    for _ in range(ROUNDS):
        # The larger one has several blocks.
        for count, queries in [(300, 60), (4600, 6)]:
            sales = Sales(single[0], random, count)
            sales.earn_columns()
            before = sales.served()
            sales.check(queries)
            sales.write()
            sales.check(queries)
            assert sales.served() > before + queries


def test_columns_for_few_paths_have_all_that_their_queries_need(single, random):
    for _ in range(2 * ROUNDS):
        sales = Sales(single[0], random, 200)
        queries = []
        while not sales.state():
            assert len(queries) < 30, "No query earns columns."
            queries += [sales.queries.next() for _ in range(3)]
            for query in queries * 3:
                sales.compare(query)
        until(lambda sales=sales: sales.state() == "ready", "the build of columns")
        sales.write()
        assert [query for query in queries if sales.compare(query) and sales.has_columns(query)]


def test_snapshots_and_transactions_see_their_own_moment(single, random):
    sales = Sales(single[0], random, 500)
    for _ in range(ROUNDS):
        sales.earn_columns()
        sales.check_sessions()
        sales.check_under_writes()
        sales.collection.update_many({}, {"$inc": {"level": 1}})
        assert sales.compare(EVERYTHING)


def test_columns_survive_kills_and_damaged_files(single, random):
    def flip(path):
        content = bytearray(path.read_bytes())
        content[random.randrange(len(content))] ^= 1
        path.write_bytes(content)

    def cut(path):
        os.truncate(path, path.stat().st_size // 2)

    node, folder = single[0], single[0].data / "segments"
    sales = Sales(node, random, 400)
    sales.earn_columns()
    for _ in range(ROUNDS):
        for stop, pattern, harm in [(node.kill, "", None), (node.stop, "*.segment", flip), (node.stop, random.choice(["*.segment", "*.index"]), random.choice([cut, os.remove]))]:
            until(lambda: any(folder.glob("*.segment")) and any(folder.glob("*.index")), "saved columns")
            sales.write()
            stop()
            for path in folder.glob(pattern) if harm else []:
                harm(path)
            sales.connect(node.start())
            sales.earn_columns()
            sales.check(3)
    sales.client.admin.command("setParameter", columnsEnabled=False)
    assert not sales.has_columns(EVERYTHING)
    until(lambda: not any(folder.iterdir()), "the removal of all files")


def test_columns_of_twelve_shards_survive_a_reshard_and_a_failover(triple, random):
    sales = Sales(triple[1], random, 600)
    sales.earn_columns()
    sales.queries.has_order = False
    with ThreadPoolExecutor(1) as threads:
        reshard = threads.submit(psdb, triple, "reshard", "shop.sales", "--shards", 12)
        until(lambda: sales.write(3) or sales.compare(EVERYTHING) and reshard.done(), "the end of the reshard")
        reshard.result()
    for turn in range(ROUNDS):
        triple.await_replicas()
        sales.earn_columns()
        sales.check(15)
        sales.check_sessions()
        sales.check_under_writes()
        sales.connect(triple[(turn + 1) % 3])
        triple[turn % 3].kill()
        sales.write()
        sales.earn_columns()
        sales.check(5)
        sales.connect(triple[turn % 3].start())
        assert sales.compare(EVERYTHING)
