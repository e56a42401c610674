"""Full-text search through a driver: what people type, and documents and queries beyond the limits.

The nodes of the other tests have no users, so the test of privileges starts one more with the program in PSDB_PROGRAM.
"""

import os
import secrets

import pymongo
import pytest
from pymongo.errors import OperationFailure

from tests.harness import Node, Processes, until

DYNAMIC = {"mappings": {"dynamic": True}}
LONG_PATH = "p" * 1025
PASSWORD = secrets.token_hex(16)


def indexed(coll, documents, definition=DYNAMIC):
    coll.insert_many(documents)
    coll.create_search_index({"definition": definition})
    return coll


def found(coll, **stage):
    return [hit["_id"] for hit in coll.aggregate([{"$search": stage}, {"$project": {"_id": 1}}])]


def incomplete(client, coll):
    listed = client.admin.command("psdbHealth").get("incompleteSearchIndexes", [])
    return [index for index in listed if index["collection"] == coll.full_name]


def test_stop_words_case_and_short_words(coll):
    name = [{"type": "string"}, {"type": "autocomplete", "minGrams": 3}]
    definition = {"analyzer": "lucene.english", "mappings": {"dynamic": True, "fields": {"name": name}}}
    names = ["Parkway of Oz", "Park of Rome"]
    indexed(coll, [{"_id": n, "name": name, "tags": []} for n, name in enumerate(names)], definition)
    assert found(coll, queryString={"defaultPath": "name", "query": "park AND of AND rome"}) == [1]
    assert found(coll, regex={"path": "name", "query": "Parkw.*", "allowAnalyzedField": True}) == [0]
    assert found(coll, autocomplete={"path": "name", "query": "OZ"}) == [0]
    assert found(coll, autocomplete={"path": "name", "query": "park"}) == [1, 0]
    assert found(coll, exists={"path": "tags"}) == [0, 1]


def test_a_document_beyond_a_limit_is_named_until_it_is_repaired(client, coll):
    indexed(coll, [{"_id": "plain", "n": [n + 0.5 for n in range(200)]}, {"_id": "odd", "n": 1, LONG_PATH: 1}])
    assert found(coll, range={"path": "n", "lt": 2}) == ["odd", "plain"]
    (index,) = coll.list_search_indexes()
    assert (index["status"], index["queryable"]) == ("READY", True)
    assert '_id "odd" has a path of more than' in index["message"]
    (listed,) = until(lambda: incomplete(client, coll), "the health names the index")
    assert (listed["index"], listed["count"], listed["documents"]) == ("default", 1, index["psdb"]["incomplete"]["documents"])
    assert any('_id "odd"' in finding["message"] for finding in client.admin.command("psdbDoctor")["findings"])

    coll.replace_one({"_id": "odd"}, {"n": 1})
    assert "message" not in next(coll.list_search_indexes())
    until(lambda: not incomplete(client, coll), "the health no longer names the index")


def test_only_readers_of_the_collection_learn_the_id(tmp_path):
    with Processes(tmp_path) as processes:
        address = Node(processes, os.environ["PSDB_PROGRAM"], "node", ["--auth"]).start().address
        with pymongo.MongoClient(address) as first:
            first.admin.command("createUser", "root", pwd=PASSWORD, roles=["root"])
        with pymongo.MongoClient(address, username="root", password=PASSWORD) as root:
            roles = ["clusterMonitor", {"role": "dbAdmin", "db": "shop"}]
            root.admin.command("createUser", "operator", pwd=PASSWORD, roles=roles)
            coll = indexed(root.shop.orders, [{"_id": "private", "private" + LONG_PATH: 1}])
            assert until(lambda: incomplete(root, coll), "the health names the index")[0]["documents"][0]["_id"] == "private"
        with pymongo.MongoClient(address, username="operator", password=PASSWORD) as operator:
            replies = [operator.admin.command("psdbHealth"), operator.admin.command("psdbDoctor")]
            replies += [next(operator.shop.orders.list_search_indexes()), operator.shop.command("listSearchIndexes", "orders")]
    for reply in map(str, replies):
        assert "1 document only in part" in reply
        assert "privatep" not in reply and '"private"' not in reply and "'private'" not in reply


def test_a_huge_query_is_refused_by_its_limit(coll):
    indexed(coll, [{"text": "word"}])
    with pytest.raises(OperationFailure, match="bytes for the texts of a search") as refusal:
        found(coll, text={"path": "text", "query": "word " * 1_000_000})
    assert refusal.value.code == 8
