"""A read by a unique key finds its document once, also if it was planned for one shard and a reshard has spread it."""

import os
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from pymongo.client_session import ClientSession

from tests.harness import LinkedCluster, Processes, until

# A lease takes three reads in 200 ms, if nodes are far apart or busy.
TOO_RARE_FOR_A_LEASE_S = 0.11


def move(session: ClientSession) -> None:
    users = session.client.shop.users
    user = users.find_one_and_delete({"email": "moving"}, session=session)
    users.insert_one({**user, "_id": user["_id"] + 1}, session=session)


def test_a_read_that_a_reshard_spreads_finds_a_moving_key_once(tmp_path: Path) -> None:
    with Processes(tmp_path) as processes, LinkedCluster(processes, os.environ["PSDB_PROGRAM"], ["a", "b", "c"]) as cluster:
        (near, middle, far), done = cluster.nodes, threading.Event()
        cluster.place("shop", home="c")
        shop = near.connect().shop
        shop.users.create_index("email", unique=True)
        shop.users.insert_one({"_id": 0, "email": "moving"})
        cluster.place("shop", home="c")
        session = shop.client.start_session()
        cursors = []
        for _ in range(20):
            cursors.append(shop.command("find", "users", filter={"email": "moving"}, batchSize=0, session=session)["cursor"]["id"])
            # With a read lease, this node would keep a cursor and its view.
            time.sleep(TOO_RARE_FOR_A_LEASE_S)
        # The shard's cursors go with their node, so the reads continue in the new shards.
        far.stop()
        far.start()
        cluster.await_health()
        cluster.place("shop")
        near.admin({"psdbReshard": "shop.users", "shards": 6})
        cluster.set_round_trip([near], [far], 0.06)

        def keep_moving() -> None:
            with middle.connect().start_session() as own:
                while not done.is_set():
                    own.with_transaction(move)

        def read(some: list[int]) -> list[list[dict]]:
            return [shop.command("getMore", cursor, collection="users", session=session)["cursor"]["nextBatch"] for cursor in some]

        with ThreadPoolExecutor() as pool:
            moving = pool.submit(keep_moving)
            try:
                # Otherwise all reads could end before the first move.
                batches = read(cursors[:1])
                until(lambda: [shop.users.find_one({"email": "moving"})] != batches[0], "the first move")
                batches += read(cursors[1:])
            finally:
                done.set()
            moving.result()
        assert [len(batch) for batch in batches] == [1] * len(cursors)
        assert batches[0] != batches[-1], "the key has moved during the reads"
