"""A REST API of Eve: validation, queries, versions, references and files."""

import io
import json
import os
from urllib.parse import urlsplit

import pytest
from eve import Eve

PEOPLE = {
    "schema": {"name": {"type": "string", "unique": True}, "age": {"type": "integer"}},
    "mongo_indexes": {"by_age": [("age", 1)]},
    "versioning": True,
    "soft_delete": True,
}
POSTS = {"schema": {"author": {"type": "objectid", "data_relation": {"resource": "people", "embeddable": True}}, "picture": {"type": "media"}}}


@pytest.fixture(scope="module")
def api():
    uri = os.environ["PSDB_URI"]
    settings = {
        "MONGO_URI": uri,
        "MONGO_DBNAME": urlsplit(uri).path[1:],
        "RESOURCE_METHODS": ["GET", "POST"],
        "ITEM_METHODS": ["GET", "PATCH", "DELETE"],
        "DOMAIN": {"people": PEOPLE, "posts": POSTS},
    }
    return Eve(settings=settings).test_client()


def test_pages_of_a_query(api):
    assert api.post("/people", json=[{"name": f"p{n}", "age": n} for n in range(10)]).status_code == 201
    assert api.post("/people", json={"name": "p1"}).status_code == 422
    page = api.get("/people", query_string={"where": json.dumps({"age": {"$gt": 2}}), "sort": "-age", "max_results": 3, "page": 2}).json
    assert ([person["age"] for person in page["_items"]], page["_meta"]["total"]) == ([6, 5, 4], 7)


def test_versions_and_concurrent_edits(api):
    first = api.post("/people", json={"name": "Ada"}).json
    path = f"/people/{first['_id']}"
    second = api.patch(path, json={"name": "Ada King"}, headers={"If-Match": first["_etag"]}).json
    assert api.delete(path, headers={"If-Match": first["_etag"]}).status_code == 412
    assert [version["name"] for version in api.get(path + "?version=all").json["_items"]] == ["Ada", "Ada King"]
    assert api.delete(path, headers={"If-Match": second["_etag"]}).status_code == 204
    assert api.get(path).json["_deleted"]


def test_references_and_files(api):
    author = api.post("/people", json={"name": "Grace"}).json["_id"]
    assert api.post("/posts", data={"author": author, "picture": (io.BytesIO(b"abc"), "a.png")}).status_code == 201
    (post,) = api.get('/posts?embedded={"author":1}').json["_items"]
    assert (post["author"]["name"], post["picture"].strip()) == ("Grace", "YWJj")
