"""The worker of workers.py for pymongo."""

import concurrent.futures
import os
import sys
import threading

import pymongo

uri, language, *once = sys.argv[1:]
db, ended = pymongo.MongoClient(uri).failover, threading.Event()


def work(name):
    def add(collection, session=None):
        db[collection].update_one({"_id": name}, {"$inc": {"n": 1}}, session=session)
    def transfer(session):
        add("left", session)
        add("right", session)
    while not ended.is_set():
        with db.client.start_session() as session:
            if once:
                db.single.update_many({"_id": name}, {"$inc": {"n": 1}})
                with session.start_transaction():
                    transfer(session)
            else:
                add("single")
                session.with_transaction(transfer)
        os.write(1, f"{name}\n".encode())


threading.Thread(target=lambda: (os.read(0, 1), ended.set()), daemon=True).start()
with concurrent.futures.ThreadPoolExecutor(4) as threads:
    try:
        for client in concurrent.futures.as_completed([threads.submit(work, f"{language} {number}") for number in range(4)]):
            client.result()
    finally:
        ended.set()
