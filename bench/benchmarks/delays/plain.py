"""Reads and writes without transactions, and a job queue."""

import math
import random

from pymongo import IndexModel

from bench.common.connection import Document

from .application import WARM_UP_S, Application, Outcome, Turn, repeat, total

USERS = 2_000
AUTHORS = 200
POSTS = 6_000
TOPICS = 7
NEWEST = 10
PAGE = 20
BATCH = 20
TEXT = "x" * 200
PRIORITIES = 5
# More than one process of Python can take.
JOBS_PER_SECOND_MAX = 10_000


def email(number: int) -> str:
    return f"user{number}@example.com"


def user(number: int) -> Document:
    return {"_id": number, "email": email(number), "name": f"User {number}", "about": TEXT, "visits": 0}


class Site(Application):
    """Is only read. Post n has the time n, and authors and topics take turns."""

    def load(self) -> None:
        self.users = self.create("users", map(user, range(USERS)), IndexModel("email", unique=True))
        posts = ({"_id": n, "user": n % AUTHORS, "topic": n % TOPICS, "at": n, "text": TEXT} for n in range(POSTS))
        self.posts = self.create("posts", posts, IndexModel([("user", 1), ("at", -1)]), IndexModel([("topic", 1), ("at", -1)]))

    def check(self) -> None:
        """Each read has checked its reply."""

    def read_by_id(self, generator: random.Random) -> None:
        number = generator.randrange(USERS)
        self.expect("a user", self.users.find_one({"_id": number}), user(number))

    def read_by_email(self, generator: random.Random) -> None:
        number = generator.randrange(USERS)
        self.expect("a user", self.users.find_one({"email": email(number)}), user(number))

    def newest_posts(self, generator: random.Random) -> None:
        author = generator.randrange(AUTHORS)
        posts = self.posts.find({"user": author}).sort("at", -1).limit(NEWEST)
        self.expect("the newest posts", [post["_id"] for post in posts], list(range(author, POSTS, AUTHORS)[::-1][:NEWEST]))

    def page_with_authors(self, generator: random.Random) -> None:
        topic, before = generator.randrange(TOPICS), generator.randrange(POSTS // 2, POSTS)
        stages: list[Document] = [
            {"$match": {"topic": topic, "at": {"$lt": before}}},
            {"$sort": {"at": -1}},
            {"$limit": PAGE},
            {"$lookup": {"from": self.users.name, "localField": "user", "foreignField": "_id", "as": "author"}},
        ]
        page = [(post["_id"], post["author"]) for post in self.posts.aggregate(stages)]
        self.expect("a page", page, [(n, [user(n % AUTHORS)]) for n in range(topic, before, TOPICS)[::-1][:PAGE]])


class Events(Application):
    """Has one client."""

    def load(self) -> None:
        self.events, self.inserted = self.create("events"), 0

    def check(self) -> None:
        self.expect("the number of events", self.events.count_documents({}), self.inserted)

    def insert(self, generator: random.Random) -> None:
        self.events.insert_one({"user": generator.randrange(USERS), "text": TEXT})
        self.inserted += 1

    def insert_batch(self, generator: random.Random) -> None:
        self.events.insert_many({"user": generator.randrange(USERS), "text": TEXT} for _ in range(BATCH))
        self.inserted += BATCH


class Visitors(Application):
    """Has one client."""

    def load(self) -> None:
        self.visitors = self.create("visitors", map(user, range(USERS)), IndexModel("email", unique=True))
        # By the visitor's number.
        self.visits = [0] * USERS

    def check(self) -> None:
        self.expect("the number of visitors", self.visitors.count_documents({}), len(self.visits))
        self.expect("the sum of visits", total(self.visitors, "visits"), sum(self.visits))

    def update_by_id(self, generator: random.Random) -> None:
        number = generator.randrange(USERS)
        self.visitors.update_one({"_id": number}, {"$inc": {"visits": 1}})
        self.visits[number] += 1

    def upsert_by_email(self, generator: random.Random) -> None:
        """Half of the visitors are new."""
        is_new = generator.random() < 0.5
        self.visits += [0] * is_new
        number = len(self.visits) - 1 if is_new else generator.randrange(USERS)
        result = self.visitors.update_one({"email": email(number)}, {"$inc": {"visits": 1}}, upsert=True)
        self.expect("whether a visitor is new", result.upserted_id is not None, is_new)
        self.visits[number] += 1

    def write_and_read(self, generator: random.Random) -> None:
        number = generator.randrange(USERS)
        with self.testbed.client.start_session() as session:
            self.visitors.update_one({"_id": number}, {"$inc": {"visits": 1}}, session=session)
            found = self.visitors.find_one({"_id": number}, session=session)
        self.visits[number] += 1
        self.expect("a session's own write", found, user(number) | {"visits": self.visits[number]})


class Queue(Application):
    def load(self) -> None:
        self.jobs = self.create("jobs", (), IndexModel([("state", 1), ("priority", -1), ("at", 1)]))
        self.added = 0
        self.taken: list[int] = []

    def check(self) -> None:
        jobs = self.jobs.find({"state": "taken"}, {"attempts": 1}).sort("_id")
        self.expect("the taken jobs", [(job["_id"], job["attempts"]) for job in jobs], [(n, 1) for n in sorted(self.taken)])
        self.expect("the number of waiting jobs", self.jobs.count_documents({"state": "ready"}), self.added - len(self.taken))

    def work(self, turn: Turn) -> Outcome:
        """First adds more jobs than the clients can take."""
        per_second = min(1000 * turn.clients / self.testbed.injector.delays.durable_write_ms, JOBS_PER_SECOND_MAX)
        numbers = range(self.added, len(self.taken) + math.ceil(per_second * (WARM_UP_S + turn.seconds)) + turn.clients)
        if numbers:
            jobs = ({"_id": n, "state": "ready", "priority": n % PRIORITIES, "at": n, "attempts": 0, "text": TEXT} for n in numbers)
            self.jobs.insert_many(jobs, ordered=False)
            self.added += len(numbers)
        return repeat(self.take, turn)

    def take(self, _generator: random.Random) -> None:
        change = {"$set": {"state": "taken"}, "$inc": {"attempts": 1}}
        job = self.jobs.find_one_and_update({"state": "ready"}, change, sort=[("priority", -1), ("at", 1)])
        if job is None:
            raise RuntimeError(f"{self.testbed.name} has found no job, although jobs are waiting.")
        self.taken.append(job["_id"])
