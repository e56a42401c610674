"""Transfers and checkouts. The driver's `with_transaction` repeats a transaction after a conflict, and only commits count."""

import collections
import random
from collections.abc import Callable

from pymongo import MongoClient
from pymongo.client_session import ClientSession
from pymongo.collection import Collection

from bench.common.connection import Document

from .application import Application, total

ACCOUNTS = 2_000
BALANCE = 10**9
CUSTOMERS = 2_000
PRODUCTS = 5_000
SHOPS = 1_000
STOCK = 10**6
ITEMS = 4
AMOUNT_MAX = 100


def transact(client: MongoClient[Document], statements: Callable[[ClientSession], None]) -> None:
    with client.start_session() as session:
        session.with_transaction(statements)


def changes(collection: Collection[Document], field: str, initial: int) -> dict[int, int]:
    """By `_id`, for the documents whose field differs from its initial value."""
    return {each["_id"]: each[field] - initial for each in collection.find({field: {"$ne": initial}}, {field: 1})}


def sums(amounts: list[tuple[int, int]]) -> dict[int, int]:
    """Adds the amounts of each `_id`, and leaves out sums of zero."""
    by_id = collections.Counter[int]()
    for key, amount in amounts:
        by_id[key] += amount
    return {key: amount for key, amount in by_id.items() if amount}


class Bank(Application):
    def load(self) -> None:
        self.accounts = self.create("accounts", ({"_id": n, "balance": BALANCE} for n in range(ACCOUNTS)))
        self.bookings: list[tuple[int, int]] = []

    def check(self) -> None:
        self.expect("the balances", changes(self.accounts, "balance", BALANCE), sums(self.bookings))

    def transfer(self, generator: random.Random) -> None:
        payer, payee = generator.sample(range(ACCOUNTS), 2)
        self.move(payer, payee, generator.randint(1, AMOUNT_MAX))

    def transfer_from_one(self, generator: random.Random) -> None:
        self.move(0, generator.randrange(1, ACCOUNTS), generator.randint(1, AMOUNT_MAX))

    def move(self, payer: int, payee: int, amount: int) -> None:
        bookings = [(payer, -amount), (payee, amount)]

        def statements(session: ClientSession) -> None:
            for account, _ in bookings:
                self.expect("an account", bool(self.accounts.find_one({"_id": account}, session=session)), True)
            for account, change in bookings:
                self.accounts.update_one({"_id": account}, {"$inc": {"balance": change}}, session=session)

        transact(self.testbed.client, statements)
        self.bookings.extend(bookings)


class Market(Application):
    def load(self) -> None:
        self.customers = self.create("customers", ({"_id": n, "name": f"Customer {n}", "spent": 0} for n in range(CUSTOMERS)))
        self.products = self.create("products", ({"_id": n, "stock": STOCK} for n in range(PRODUCTS)))
        self.shops = self.create("shops", ({"_id": n, "total": 0} for n in range(SHOPS)))
        self.orders = self.create("orders")
        self.placed: list[Document] = []

    def check(self) -> None:
        placed = self.placed
        self.expect("the shops' totals", changes(self.shops, "total", 0), sums([(order["shop"], order["amount"]) for order in placed]))
        self.expect("the spending", changes(self.customers, "spent", 0), sums([(order["customer"], order["amount"]) for order in placed]))
        self.expect("the stocks", changes(self.products, "stock", STOCK), sums([(item, -1) for order in placed for item in order["items"]]))
        self.expect("the number of orders", self.orders.count_documents({}), len(placed))
        self.expect("the sum of the orders", total(self.orders, "amount"), sum(order["amount"] for order in placed))

    def checkout(self, generator: random.Random) -> None:
        self.buy(generator, generator.randrange(SHOPS))

    def checkout_in_one_shop(self, generator: random.Random) -> None:
        self.buy(generator, 0)

    def buy(self, generator: random.Random, shop: int) -> None:
        customer, items, amount = generator.randrange(CUSTOMERS), generator.sample(range(PRODUCTS), ITEMS), generator.randint(1, AMOUNT_MAX)
        order = {"customer": customer, "shop": shop, "items": items, "amount": amount}

        def statements(session: ClientSession) -> None:
            self.expect("a customer", bool(self.customers.find_one({"_id": customer}, session=session)), True)
            for item in items:
                self.products.update_one({"_id": item}, {"$inc": {"stock": -1}}, session=session)
            # A copy gets a new `_id` in each attempt, so a repeated commit would show as a second order.
            self.orders.insert_one(dict(order), session=session)
            self.customers.update_one({"_id": customer}, {"$inc": {"spent": amount}}, session=session)
            self.shops.update_one({"_id": shop}, {"$inc": {"total": amount}}, session=session)

        transact(self.testbed.client, statements)
        self.placed.append(order)
