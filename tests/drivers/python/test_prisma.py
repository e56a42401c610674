"""Replays the commands of Prisma's query engine for a nested create, in the form that its query log shows:

    prisma.user.create({data: {email, posts: {create: [{title}, ...]}}, include: {posts: true}})

Needs PSDB_URI."""

import pytest
from pymongo.errors import BulkWriteError
from pymongo.read_concern import ReadConcern
from pymongo.write_concern import WriteConcern

from conftest import shard


def matching(field, value, operator):
    """Prisma writes every filter as an expression: with `$and` for a unique field, and with `$or` for a relation."""
    equal = {operator: [{"$eq": [f"${field}", {"$literal": value}]}]}
    return {"$match": {"$expr": {"$and": [equal, {"$ne": [f"${field}", "$$REMOVE"]}]}}}


def create_user(db, email, titles):
    with db.client.start_session() as session, session.start_transaction(ReadConcern("majority"), WriteConcern("majority")):
        key = db.User.insert_one({"email": email}, session=session).inserted_id
        db.Post.insert_many([{"title": title, "authorId": key} for title in titles], session=session)
        options = {"session": session, "allowDiskUse": True}
        (user,) = db.User.aggregate([matching("_id", key, "$and"), {"$project": {"_id": 1, "email": 1}}], **options)
        posts = db.Post.aggregate([matching("authorId", key, "$or"), {"$project": {"_id": 1, "title": 1}}], **options)
        return user["email"], sorted(post["title"] for post in posts)


def test_a_nested_create_writes_all_of_its_records_or_none(db):
    shard(db.User)
    db.Post.create_index("title", unique=True, name="Post_title_key")
    assert create_user(db, "ada@example.org", ["Engines", "Notes"]) == ("ada@example.org", ["Engines", "Notes"])
    # Prisma takes the name of the constraint from the message.
    with pytest.raises(BulkWriteError, match="index: Post_title_key dup key"):
        create_user(db, "bob@example.org", ["Looms", "Notes"])
    assert (db.User.count_documents({}), db.Post.count_documents({})) == (1, 2)


def test_a_nested_create_needs_no_collections(db):
    assert create_user(db, "ada@example.org", ["Notes"]) == ("ada@example.org", ["Notes"])


def test_its_filters_use_indexes(db):
    shard(db.User).create_index("email")
    db.User.insert_many([{"email": f"{number}@example.org"} for number in range(100)])
    found = db.User.find(matching("email", "7@example.org", "$or")["$match"]).explain()["executionStats"]
    assert (found["nReturned"], found["totalDocsExamined"]) == (1, 1)
