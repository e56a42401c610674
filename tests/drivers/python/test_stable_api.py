"""What `apiStrict` refuses, and two small things that tools rely on. The answers are those of MongoDB 8.0."""

import pytest


@pytest.mark.parametrize("command, code", [
    ({"distinct": "c", "key": "a"}, 323), ({"isMaster": 1}, 323), ({"find": "c", "returnKey": False}, 323),
    ({"create": "c", "capped": True, "size": 1}, 323), ({"collMod": "c", "index": {"name": "a_1", "unique": True}}, 323),
    ({"createIndexes": "c", "indexes": [{"key": {"a": "text"}, "name": "a"}]}, 323),
    ({"aggregate": "c", "pipeline": [{"$lookup": {"from": "c", "as": "x", "pipeline": [{"$indexStats": {}}]}}], "cursor": {}}, 323),
    ({"hello": 1}, None), ({"count": "c"}, None), ({"find": "c", "allowDiskUse": True}, None),
    ({"createIndexes": "c", "indexes": [{"key": {"a": 1}, "name": "a", "sparse": True}]}, None),
])
def test_strict_clients_get_only_version_1(db, command, code):
    assert db.command(command | {"apiVersion": "1", "apiStrict": True}, check=False).get("code") == code
    assert db.command(command | {"apiVersion": "1"}, check=False).get("code") != 323


def test_an_operation_is_listed_with_its_database_and_its_session(client):
    with client.start_session() as session:
        own = [{"$currentOp": {}}, {"$match": {"command.lsid.id": session.session_id["id"]}}]
        assert [operation["command"]["$db"] for operation in client.admin.aggregate(own, session=session)] == ["admin"]


def test_an_expression_builds_an_array_of_a_million_numbers(db):
    doubled = {"$map": {"input": {"$range": [0, 2**20]}, "in": {"$multiply": ["$$this", 2]}}}
    assert list(db.aggregate([{"$documents": [{}]}, {"$project": {"n": {"$sum": doubled}}}])) == [{"n": 2**20 * (2**20 - 1)}]
