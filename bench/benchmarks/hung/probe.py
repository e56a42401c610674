"""The probe of probes.py for pymongo."""

import os
import sys
import threading
import time
from typing import Any

from pymongo import MongoClient
from pymongo.errors import PyMongoError

uri, pause_ms, *names = sys.argv[1:]
client = MongoClient[dict[str, Any]](uri)


def work(name: str) -> None:
    counters, own, add = client.hung.counters, {"_id": name}, {"$inc": {"n": 1}}
    while True:
        began, failure = time.monotonic(), ""
        try:
            if name.startswith("read"):
                counters.find_one(own)
            elif name.startswith("write"):
                counters.update_one(own, add)
            else:
                with client.start_session() as session:
                    session.with_transaction(lambda session: counters.update_one(own, add, session=session))
        except PyMongoError as error:
            failure = repr(error)
        os.write(1, f"{name} {(time.monotonic() - began) * 1000:.0f} {failure}\n".encode())
        time.sleep(int(pause_ms) / 1000)


for each in names:
    threading.Thread(target=work, args=[each]).start()
