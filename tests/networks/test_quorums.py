"""A dead node lowers no quorum."""

import os

import pytest
from pymongo.errors import PyMongoError

from tests.harness import Cluster, Processes, until


def test_shards_that_grow_or_begin_beside_a_dead_node_need_two_disks(tmp_path):
    with Processes(tmp_path) as processes:
        cluster = Cluster(processes, os.environ["PSDB_PROGRAM"], count=3)
        first, second, third = (cluster[at] for at in range(3))
        admin = first.connect().admin.command
        admin({"psdbReplication": 1, "factor": 1})
        until(lambda: admin({"psdbReplication": 1})["pending"] == 0, "the voters of the catalog")
        admin({"psdbBalancer": 1, "nodeDeadAfterSeconds": 5})
        third.kill()
        until(lambda: admin({"psdbNode": 1, "progress": third.name})["dead"], "the mark")
        shop = first.connect().shop
        shop.grown.insert_one({})
        admin({"psdbReplication": 1, "factor": 3})
        shop.new.insert_one({})
        until(lambda: admin({"psdbHealth": 1})["counts"]["groupsLackingVoters"] == 0, "three voters")

        second.kill()
        for name in ("grown", "new"):
            with pytest.raises(PyMongoError):
                first.connect(timeoutMS=2000).shop[name].insert_one({})
        second.start()
        third.start()
        # The third node has its votes already, but no copies.
        until(lambda: admin({"psdbHealth": 1})["survives"]["nodes"] == 1, "the copies of the third node")
        first.kill()
        assert all(third.connect().shop[name].find_one() for name in ("grown", "new"))
