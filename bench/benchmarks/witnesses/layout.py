"""What all parts share. Invariant: a part begins only when the cluster says that it survives the loss of a node."""

from typing import Any

from tests.harness import Node, until

SHARDS = 12
# So many for each shard that a statement on all documents meets all shards.
DOCUMENTS_IN_A_SHARD = 50
# By the names of their rows.
Figures = dict[str, float]


def ask(node: Node, command: dict[str, Any]) -> dict[str, Any]:
    with node.connect() as client:
        return client.admin.command(command)


def await_survival(node: Node) -> None:
    def survives() -> bool:
        return bool(ask(node, {"psdbReplication": 1})["pending"] == 0 and ask(node, {"psdbHealth": 1})["survives"]["nodes"])

    until(survives, "a cluster that survives the loss of a node", interval_s=0.5)


def shard(node: Node, namespace: str, shards: int = SHARDS) -> None:
    ask(node, {"shardCollection": namespace, "key": {"_id": "hashed"}, "numInitialChunks": shards})


def fill(node: Node, shards: int = SHARDS, documents: int = SHARDS * DOCUMENTS_IN_A_SHARD) -> None:
    """Creates shop.c."""
    shard(node, "shop.c", shards)
    with node.connect() as client:
        client.shop.c.insert_many({"_id": n} for n in range(documents))
