"""The steps of test_old_drivers.py with pymongo."""

import sys

from pymongo import MongoClient

with MongoClient(sys.argv[1]) as client:
    orders = client.shop.orders
    orders.create_index("n")
    orders.insert_many([{"n": n} for n in range(10)])
    orders.update_one({"n": 1}, {"$inc": {"n": 10}})
    orders.delete_one({"n": 2})
    for found in orders.find().sort("n").batch_size(2):
        print(found["n"])
