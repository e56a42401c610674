"""The definitions of search indexes. MongoDB alone has none, so a proxy before it answers `$listSearchIndexes`."""

import contextlib
import socket
import socketserver
import struct
import threading

import bson
import mongodb
import pymongo
import pytest
from migrating import Migration
from processes import Cluster

# Length, id, the id that is answered, opcode, flags, and the kind of the first section.
HEADER, OP_MSG = struct.Struct("<iiiiIB"), 2013
WORDS = {"mappings": {"dynamic": True}}
VECTORS = {"fields": [{"type": "vector", "path": "v", "numDimensions": 2, "similarity": "cosine"}]}


def read_message(stream):
    length = stream.read(4)
    return length and length + stream.read(int.from_bytes(length, "little") - 4)


class Proxy(socketserver.StreamRequestHandler):
    def handle(self):
        with contextlib.suppress(ConnectionError), socket.create_connection(self.server.behind) as mongod:
            replies = mongod.makefile("rb")
            while request := read_message(self.rfile):
                if b"$listSearchIndexes" in request:
                    self.wfile.write(self.answer(request))
                else:
                    mongod.sendall(request)
                    self.wfile.write(read_message(replies))

    def answer(self, request):
        reply = {"ok": 0, "code": 125, "errmsg": "the search service is down"}
        if bson.decode(request[HEADER.size :])["aggregate"] == "books":
            rows = [{"name": name, "latestDefinition": definition} for name, definition in self.server.indexes.items()]
            reply = {"ok": 1, "cursor": {"id": bson.Int64(0), "ns": "shop.books", "firstBatch": rows}}
        body = bson.encode(reply)
        return HEADER.pack(HEADER.size + len(body), 0, HEADER.unpack_from(request)[1], OP_MSG, 0, 0) + body


@pytest.fixture
def source(processes):
    client = pymongo.MongoClient(mongodb.replica_set(processes, "old")[0])
    client.shop.books.insert_one({"_id": 1, "title": "Treasure Islands"})
    client.shop.notes.insert_one({})
    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Proxy) as proxy:
        proxy.behind, proxy.daemon_threads = client.address, True
        threading.Thread(target=proxy.serve_forever).start()
        yield proxy
        proxy.shutdown()


def test_search_indexes_are_copied_or_named(processes, source):
    source.indexes = {"default": WORDS, "near": VECTORS, "computed": {"fields": [{"type": "autoEmbed", "path": "title"}]}}
    target = Cluster(processes, "new")
    migration = Migration(processes, f"mongodb://127.0.0.1:{source.server_address[1]}/?directConnection=true", target.uri)
    books, refusal = target.client.shop.books, "the search index computed of shop.books is not copied"

    def definitions():
        return {index["name"]: index["latestDefinition"] for index in books.list_search_indexes()}

    checked = migration.run(0, refusal, "--check")
    assert "the search indexes of shop.notes are not copied" in checked.stdout + checked.stderr
    assert target.client.shop.list_collection_names() == []
    migration.start()
    migration.await_current()
    assert definitions() == {"default": WORDS, "near": VECTORS}

    books.update_search_index("near", VECTORS | {"approximate": True})
    source.indexes |= {"default": WORDS | {"analyzer": "lucene.english"}, "late": WORDS}
    migration.run(0, refusal, "cutover")
    assert definitions() == {"default": source.indexes["default"], "near": VECTORS | {"approximate": True}, "late": WORDS}
    assert [book["_id"] for book in books.aggregate([{"$search": {"text": {"query": "island", "path": "title"}}}])] == [1]
