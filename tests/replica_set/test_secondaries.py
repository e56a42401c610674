"""A member that `hello` calls a secondary answers the reads that drivers send to it, whichever replicas it has."""

import os

import pymongo
import pytest
from pymongo.read_preferences import Nearest, Secondary

from tests.harness import Node, Processes, until


class ConfiguredNode(Node):
    """Takes its name, its addresses and its labels from a configuration file."""

    def prepare(self):
        return ["start", "--port-file", self.port_file]


@pytest.mark.parametrize("copies", [1, 3])
def test_each_member_answers_for_its_tags(tmp_path, copies):
    config = tmp_path / "psdb.toml"
    with Processes(tmp_path) as processes:
        cluster = [ConfiguredNode(processes, os.environ["PSDB_PROGRAM"], rack, ["--config", config, "--node", rack]) for rack in "xyz"]
        config.write_text(f'[cluster]\nname = "racks"\nreplica_set = "rs0"\nreplication_factor = {copies}\n' + "".join(
            f'[[nodes]]\nname = "{node.name}"\nlisten = "{node.address}"\npeer = "{node.peer_address}"\ndata = "{node.data}"\n'
            f'labels = {{ rack = "{node.name}" }}\n' for node in cluster))
        for node in cluster:
            node.spawn()
        until(lambda: all(node.is_serving() for node in cluster), "the start of the nodes")
        with pymongo.MongoClient([node.address for node in cluster], replicaSet="rs0") as client:
            client.admin.command("shardCollection", "shop.orders", key={"_id": "hashed"}, numInitialChunks=6)
            client.shop.orders.insert_many([{"_id": number} for number in range(40)], ordered=False)
            until(lambda: len(client.secondaries) == 2, "two secondaries")
            members = client.topology_description.server_descriptions()
            preferences = [Secondary([members[address].tags]) for address in client.secondaries]
            preferences += [Secondary(max_staleness=90), *(Nearest([{"rack": rack}]) for rack in "xyz")]
            with client.start_session() as session:
                client.shop.orders.delete_one({"_id": 0}, session=session)
                for preference in preferences:
                    orders = client.shop.get_collection("orders", read_preference=preference)
                    assert len(list(orders.find(session=session, batch_size=10))) == 39, preference
