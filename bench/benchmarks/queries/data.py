"""The documents and indexes of a web shop. They depend only on the number of orders: each collection has its own fixed seed, and
no date is near the present. So stored data and saved answers stay valid."""

import array
import dataclasses
import datetime
import hashlib
import itertools
import random
import struct
from collections.abc import Callable, Iterator, Sequence
from typing import TypeVar

import bson
from bson import Binary, ObjectId

from .answers import Document

T = TypeVar("T")

DEFAULT_ORDERS = 300_000
MIN_ORDERS = 1_500
DIMENSIONS = 384
FIRST_DAY = datetime.datetime(2022, 1, 1, tzinfo=datetime.UTC)
PERIOD = datetime.timedelta(days=730)
FAR_FUTURE = datetime.datetime(2200, 1, 1, tzinfo=datetime.UTC)
# With their shares in percent.
STATUSES = {"delivered": 70, "shipped": 12, "paid": 8, "pending": 5, "cancelled": 3, "returned": 2}
COUNTRIES = ["US", "DE", "GB", "FR", "IN", "BR", "JP", "CA", "IT", "ES", "NL", "AU", "SE", "PL", "MX", "CH", "AT", "NO", "PT", "NZ"]
NAMES = ["maria", "james", "wei", "anna", "mohammed", "olga", "lucas", "yuki", "fatima", "peter", "chloe", "ravi", "ines", "tom"]
DOMAINS = ["mail.example", "post.example", "inbox.example", "work.example", "school.example"]
CATEGORIES = ["clothes", "kitchen", "books", "garden", "toys", "sports", "office", "audio", "tools", "beauty", "pets", "travel"]
TAGS = ["newsletter", "sale", "express", "gift", "repeat", "business", "fragile", "bulky"]
NOTES = ["Leave it at the door", "Please ring twice", "Call before the delivery", "A gift, no invoice please", "URGENT: needed by Friday"]
QUALITIES = ["classic", "light", "compact", "soft", "large", "organic", "wireless", "waterproof", "leather", "bamboo", "steel", "foldable"]
THINGS = ["shirt", "lamp", "bottle", "chair", "jacket", "speaker", "backpack", "knife", "blanket", "notebook", "tent", "kettle"]
SYLLABLES = ["ba", "ko", "ri", "mu", "ta", "lo", "ni", "vo", "da", "pu", "zi", "ga"]
WORDS = ["".join(parts) for parts in itertools.product(SYLLABLES, repeat=3)]
# Longitude and latitude.
TOWNS = [(13.40, 52.52), (-74.01, 40.71), (-0.13, 51.51), (2.35, 48.86), (77.21, 28.61), (-46.63, -23.55), (139.69, 35.69)]
MERCHANTS = 20
# A list of tickets can be filtered by each of these fields, which has this many values.
TICKET_FILTERS = {
    "state": 5,
    "priority": 4,
    "agentId": 40,
    "teamId": 8,
    "channel": 4,
    "topic": 30,
    "language": 10,
    "rating": 5,
    "brandId": 6,
}


def index(key: Document, unique: bool = False) -> Document:
    name = "_".join(f"{field}_{kind}" for field, kind in key.items())
    return {"key": key, "name": name, **({"unique": True} if unique else {})}


INDEXES = {
    "orders": [
        index({"number": 1}, unique=True),
        index({"createdAt": -1}),
        index({"status": 1, "createdAt": -1}),
        index({"customerId": 1, "createdAt": -1}),
        index({"total": 1}),
        index({"items.productId": 1}),
        index({"shipping.country": 1, "shipping.city": 1}),
        index({"email": 1}),
        index({"dueAt": 1}),
    ],
    "customers": [index({"email": 1}, unique=True)],
    "products": [index({"name": "text", "description": "text"}), index({"category": 1, "price": 1})],
    "places": [index({"location": "2dsphere"})],
    # Twenty indexes that begin with the tenant, so the planner has twenty candidates for each query.
    "tickets": [
        index({"merchantId": 1, "number": 1}, unique=True),
        index({"merchantId": 1, "createdAt": -1}),
        *(index({"merchantId": 1, field: 1, time: -1}) for field in TICKET_FILTERS for time in ("createdAt", "updatedAt")),
    ],
}
SHOP_COLLECTIONS = list(INDEXES)
VIEW = {
    "create": "openOrders",
    "viewOn": "orders",
    "pipeline": [
        {"$match": {"status": {"$in": ["pending", "paid"]}}},
        {"$project": {"number": 1, "createdAt": 1, "total": 1, "country": "$shipping.country", "lines": {"$size": "$items"}}},
    ],
}


def skewed(source: random.Random, count: int) -> int:
    """A number below `count`. The lowest tenth gets almost a third of the draws."""
    return int(count * source.random() ** 2)


def pick(source: random.Random, values: Sequence[T]) -> T:
    return values[skewed(source, len(values))]


def order_number(position: int) -> str:
    return f"ORD-{position:08}"


def email(customer: int) -> str:
    return f"{NAMES[customer % len(NAMES)]}.{WORDS[customer * 7 % len(WORDS)]}{customer}@{DOMAINS[customer % len(DOMAINS)]}"


def sku(product: int) -> str:
    return f"SKU-{product:06}"


def price(product: int) -> float:
    return round(1.99 + 300 * (product * 7919 % 1000 / 1000) ** 3, 2)


def address(customer: int) -> Document:
    source = random.Random(customer)
    country = pick(source, COUNTRIES)
    street = f"{source.randrange(1, 200)} {pick(source, WORDS).title()} Street"
    return {"country": country, "city": f"{WORDS[skewed(source, 40)].title()} {country}", "street": street}


def vector(source: random.Random) -> list[float]:
    """Its elements are exact as floats of 32 bits."""
    return [byte / 128 for byte in array.array("b", source.randbytes(DIMENSIONS))]


def binary_vector(values: list[float]) -> Binary:
    # The header says: floats of 32 bits, no padding.
    return Binary(b"\x27\x00" + struct.pack(f"<{len(values)}f", *values), subtype=9)


@dataclasses.dataclass(frozen=True)
class Shop:
    order_count: int

    def scaled(self, count: int) -> int:
        """What `count` at the default size becomes at this size."""
        return max(1, count * self.order_count // DEFAULT_ORDERS)

    @property
    def customer_count(self) -> int:
        return self.scaled(30_000)

    @property
    def product_count(self) -> int:
        return self.scaled(20_000)

    def created_at(self, position: int) -> datetime.datetime:
        """No two orders have the same time, so a sort by it defines the order of an answer."""
        return FIRST_DAY + datetime.timedelta(milliseconds=int(PERIOD.total_seconds() * 1000) * position // self.order_count)

    def order_id(self, position: int) -> ObjectId:
        return ObjectId(struct.pack(">IQ", int(self.created_at(position).timestamp()), position))

    def items(self, source: random.Random) -> list[Document]:
        products = [skewed(source, self.product_count) for _ in range(1 + skewed(source, 6))]
        return [{"productId": each, "sku": sku(each), "quantity": 1 + skewed(source, 5), "price": price(each)} for each in products]

    def orders(self) -> Iterator[Document]:
        source = random.Random("orders")
        statuses = [status for status, share in STATUSES.items() for _ in range(share)]
        addresses = list(map(address, range(self.customer_count)))
        for position in range(self.order_count):
            customer, status, items = skewed(source, self.customer_count), source.choice(statuses), self.items(source)
            created_at = self.created_at(position)
            order: Document = {
                "_id": self.order_id(position),
                "number": order_number(position),
                "customerId": customer,
                "email": email(customer),
                "status": status,
                "createdAt": created_at,
                "dueAt": None,
                "items": items,
                "total": round(sum(item["quantity"] * item["price"] for item in items), 2),
                "shipping": {**addresses[customer], "cost": pick(source, (0.0, 4.9, 9.9, 24.5))},
                "payment": {"method": pick(source, ("card", "wallet", "invoice", "voucher")), "risk": round(source.random() ** 4, 6)},
                "channel": pick(source, ("web", "app", "phone", "store")),
                "tags": sorted({pick(source, TAGS) for _ in range(skewed(source, 4))}),
            }
            if status == "pending":
                # One in ten is not yet due, whenever the benchmark runs.
                order["dueAt"] = created_at + (FAR_FUTURE - FIRST_DAY if source.random() < 0.1 else datetime.timedelta(days=14))
            if source.random() < 0.03:
                order["coupon"] = f"SAVE{pick(source, (5, 10, 20, 50))}"
            if source.random() < 0.1:
                order["note"] = pick(source, NOTES)
            yield order

    def customers(self) -> Iterator[Document]:
        source = random.Random("customers")
        for customer in range(self.customer_count):
            yield {
                "_id": customer,
                "name": f"{NAMES[customer % len(NAMES)]} {pick(source, WORDS)}".title(),
                "email": email(customer),
                "tier": pick(source, ("basic", "silver", "gold")),
                "address": address(customer),
                "since": FIRST_DAY - datetime.timedelta(days=source.randrange(2000)),
            }

    def products(self) -> Iterator[Document]:
        source = random.Random("products")
        for product in range(self.product_count):
            words = [pick(source, WORDS) for _ in range(source.randrange(10, 40))] + [pick(source, QUALITIES)]
            yield {
                "_id": product,
                "sku": sku(product),
                "name": f"{pick(source, QUALITIES)} {pick(source, THINGS)} {pick(source, WORDS)}".title(),
                "description": " ".join(words),
                "category": pick(source, CATEGORIES),
                "price": price(product),
                "stock": skewed(source, 500),
            }

    def places(self) -> Iterator[Document]:
        source = random.Random("places")
        for place in range(self.scaled(50_000)):
            point = [round(source.gauss(degrees, 0.3), 6) for degrees in pick(source, TOWNS)]
            kind = pick(source, ("locker", "partner", "store"))
            yield {"_id": place, "name": pick(source, WORDS).title(), "kind": kind, "location": {"type": "Point", "coordinates": point}}

    def tickets(self) -> Iterator[Document]:
        """The help desk of the merchants who sell in the shop."""
        source, count = random.Random("tickets"), self.scaled(50_000)
        for ticket in range(count):
            created_at = self.created_at(ticket * self.order_count // count)
            yield {
                "_id": ticket,
                "merchantId": skewed(source, MERCHANTS) if ticket else 0,
                "number": ticket,
                "subject": " ".join(pick(source, WORDS) for _ in range(6)),
                "createdAt": created_at,
                "updatedAt": created_at + datetime.timedelta(minutes=skewed(source, 20_000)),
                **{field: skewed(source, values) for field, values in TICKET_FILTERS.items()},
            }

    def vectors(self) -> Iterator[Document]:
        source = random.Random("vectors")
        return ({"_id": product, "embedding": vector(source)} for product in range(self.product_count))

    def binary_vectors(self) -> Iterator[Document]:
        return ({**document, "embedding": binary_vector(document["embedding"])} for document in self.vectors())

    def collections(self) -> dict[str, Callable[[], Iterator[Document]]]:
        return {
            "orders": self.orders,
            "customers": self.customers,
            "products": self.products,
            "places": self.places,
            "tickets": self.tickets,
            "vectors": self.vectors,
            "binaryVectors": self.binary_vectors,
        }


def fingerprint() -> str:
    """Changes with the generators, the indexes and the view, so that no run takes outdated data for its own."""
    digest = hashlib.sha256(bson.encode({"indexes": INDEXES, "view": VIEW}))
    for generate in Shop(MIN_ORDERS).collections().values():
        digest.update(b"".join(map(bson.encode, generate())))
    return digest.hexdigest()[:8]
