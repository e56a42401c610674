"""One of the two servers, and what counts as the same answer.

The collections are created for each group and then refilled, because creating one takes longer than many commands. Always holds:
parts of an answer that MongoDB leaves undefined, such as the order of groups, are brought to one form before the comparison.
"""

import datetime
import decimal
import math
import time

from bson import CodecOptions, DatetimeConversion, Decimal128, ObjectId, Timestamp
from pymongo import MongoClient
from pymongo.errors import OperationFailure, PyMongoError

from pipelines import OTHER, is_ordered

COLLECTION = "c"
WRITES = ("update", "delete", "findAndModify")
# The relative difference of two floating-point results that counts as equal: libraries round functions differently.
PRECISION = 1e-12
GENERATED = "generated"
# The comment of a command whose documents and arrays all have a defined order.
EXACT = "in this order"
# The comment of a command for which the servers' examined documents are compared too.
MEASURED = "measured"
# The field of a command with the pipeline that the reference runs instead, because it lacks a stage.
MODEL = "model"
DECIMAL_CONTEXT = decimal.Context(prec=34)
CODEC = CodecOptions(tz_aware=True, datetime_conversion=DatetimeConversion.DATETIME_AUTO, unicode_decode_error_handler="replace")


class Server:
    """A connection, with a database of its own. Each process has one."""

    def __init__(self, uri, database, shards=None, is_reference=False):
        self.client = MongoClient(uri, serverSelectionTimeoutMS=5000, socketTimeoutMS=120000, maxPoolSize=1)
        self.database, self.shards = self.client.get_database(database, CODEC), shards
        self.is_reference = is_reference
        self.renew()

    def renew(self, placement_keys=None):
        """Replaces the collections with new ones, which have no old versions of documents that slow scans down.

        `placement_keys` has a path for the name of each collection."""
        database, shards, self.indexes = self.database.name, self.shards, []
        self.client.drop_database(database)
        for name in (COLLECTION, OTHER):
            if placement_keys:
                self.client.admin.command("psdbReshard", f"{database}.{name}", shards=shards)
                self.client.admin.command("psdbReshard", f"{database}.{name}", placementKey=placement_keys[name])
            elif shards:
                key = {"shardCollection": f"{database}.{name}", "key": {"_id": "hashed"}, "numInitialChunks": shards}
                self.client.admin.command(key)
            else:
                self.database.create_collection(name)

    def prepare(self, case):
        """Replaces the documents and indexes. Returns the codes of indexes that could not be built."""
        if self.indexes and self.indexes == case.indexes and self.fill(case):
            return []
        if self.indexes:
            self.database.command("dropIndexes", COLLECTION, index="*")
        self.fill(case)
        failed = []
        for index in case.indexes:
            try:
                if "definition" in index:
                    self.create_search_index(index)
                else:
                    self.database.command("createIndexes", COLLECTION, indexes=[index])
            except PyMongoError as error:
                failed.append(error_of(error))
        # Indexes that could not be built have to be tried again.
        self.indexes = [*case.indexes, *failed]
        return failed

    def create_search_index(self, index):
        """Waits until it is ready. The reference has none."""
        collection = self.database[COLLECTION]
        if self.is_reference or list(collection.list_search_indexes(index["name"])):
            return
        self.database.command("createSearchIndexes", COLLECTION, indexes=[index])
        while next(collection.list_search_indexes(index["name"]))["status"] not in ("READY", "FAILED"):
            time.sleep(0.05)

    def fill(self, case):
        """Replaces the documents. Returns whether the indexes allow all of them."""
        is_filled = True
        for name, documents in ((COLLECTION, case.documents), (OTHER, case.other)):
            self.database.command("delete", name, deletes=[{"q": {}, "limit": 0}])
            if documents:
                is_filled &= "writeErrors" not in self.database.command("insert", name, documents=documents)
        return is_filled

    def answer(self, command):
        """The answer in a form that can be compared."""
        if MODEL in command:
            command = dict(command)
            model = command.pop(MODEL)
            command |= {"pipeline": model} if self.is_reference else {}
        try:
            reply = self.database.command(command, codec_options=CODEC)
        except PyMongoError as error:
            return {"error": error_of(error)} | self.after(command)
        if "cursor" in reply:
            return {"documents": in_order(command, reply["cursor"]["firstBatch"])} | self.after(command)
        if "values" in reply:
            return {"documents": sorted(reply["values"], key=repr)}
        kept = {name: reply[name] for name in ("n", "nModified", "value", "upserted") if name in reply}
        errors = [(error["index"], error["code"]) for error in reply.get("writeErrors", [])]
        return without_generated(kept | ({"errors": errors} if errors else {})) | self.after(command)

    def measured_answer(self, command):
        """The answer, and the number of documents that the server has examined for it. Other clients do not change that number."""
        if self.is_reference:
            # The plan of an earlier query with other values may be a bad one.
            self.database.command("planCacheClear", COLLECTION)
        comment = str(ObjectId())
        self.database.command("profile", 2)
        answer = self.answer(command | {"comment": comment})
        self.database.command("profile", 0)
        entry = self.database["system.profile"].find_one({"command.comment": comment}, sort=[("$natural", -1)])
        return answer, 0 if "error" in answer else entry["docsExamined"]

    def after(self, command):
        """The documents that a write leaves."""
        if not writes(command):
            return {}
        found = [without_generated(list(self.database[name].find().sort("_id", 1))) for name in (COLLECTION, OTHER)]
        if "pipeline" in command and not is_ordered(command["pipeline"]):
            found = [list(map(sort_arrays, documents)) for documents in found]
        return {"after": [sorted(documents, key=repr) if GENERATED in repr(documents) else documents for documents in found]}


def error_of(error):
    """The code of an error, or the name of a failure of the connection."""
    return error.code if isinstance(error, OperationFailure) else type(error).__name__


def writes(command):
    last = command["pipeline"][-1:] if isinstance(command.get("pipeline"), list) else []
    return next(iter(command)) in WRITES or any(isinstance(stage, dict) and ("$merge" in stage or "$out" in stage) for stage in last)


def in_order(command, documents):
    if "find" in command:
        return documents if command.get("sort") or "$near" in repr(command) else sorted(documents, key=repr)
    return documents if command.get("comment") == EXACT or is_ordered(command["pipeline"]) else sort_arrays(documents)


def sort_arrays(value):
    """The value with all of its arrays in one order."""
    if isinstance(value, dict):
        return {name: sort_arrays(part) for name, part in value.items()}
    return sorted(map(sort_arrays, value), key=repr) if isinstance(value, list) else value


def without_field_order(value):
    """The value with all fields in the order of their names."""
    if isinstance(value, dict):
        return {name: without_field_order(part) for name, part in sorted(value.items())}
    return list(map(without_field_order, value)) if isinstance(value, list) else value


def without_seconds(value):
    """The value without the seconds of all dates that have milliseconds."""
    if isinstance(value, dict):
        return {name: without_seconds(part) for name, part in value.items()}
    if isinstance(value, datetime.datetime) and value.microsecond:
        return value.microsecond
    return list(map(without_seconds, value)) if isinstance(value, list) else value


def without_zeros(value):
    """The value with all decimals without zeros at their end."""
    if isinstance(value, dict):
        return {name: without_zeros(part) for name, part in value.items()}
    if isinstance(value, Decimal128) and value.to_decimal().is_finite():
        return Decimal128(value.to_decimal().normalize(DECIMAL_CONTEXT))
    return list(map(without_zeros, value)) if isinstance(value, list) else value


def without_generated(value):
    """The value without ids and times that the server chose."""
    if isinstance(value, dict):
        return {name: without_generated(part) for name, part in value.items()}
    if isinstance(value, list):
        return list(map(without_generated, value))
    time = value.generation_time if isinstance(value, ObjectId) else value.as_datetime() if isinstance(value, Timestamp) else value
    if isinstance(time, datetime.datetime) and abs((datetime.datetime.now(datetime.timezone.utc) - time).total_seconds()) < 60:
        return GENERATED
    return value


def equal(one, other):
    """Whether two answers are the same. Types matter, and the order of fields."""
    if isinstance(one, float) and isinstance(other, float):
        if one == other:
            return math.copysign(1, one) == math.copysign(1, other)
        return one != one and other != other or abs(one - other) <= PRECISION * max(abs(one), abs(other)) < math.inf
    if isinstance(one, Decimal128) and isinstance(other, Decimal128):
        return one.bid == other.bid or is_near(one.to_decimal(), other.to_decimal())
    if type(one) is not type(other):
        return False
    if isinstance(one, dict):
        return list(one) == list(other) and all(equal(one[name], other[name]) for name in one)
    if isinstance(one, (list, tuple)):
        return len(one) == len(other) and all(map(equal, one, other))
    return one == other


def is_near(one, other):
    """Whether only the last of the 34 digits differ."""
    return one.is_finite() and other.is_finite() and one != other and abs(one - other) <= max(abs(one), abs(other)).scaleb(-32)


def kind(answers):
    """What differs: the two error codes, or which field of the answers."""
    codes = tuple(code_of(answer) for answer in answers)
    if codes[0] != codes[1]:
        return codes
    names = answers[0].keys() | answers[1].keys() if isinstance(answers[0], dict) else ()
    return codes + tuple(sorted(name for name in names if not equal(answers[0].get(name), answers[1].get(name))))


def code_of(answer):
    """The first error of an answer, or `None`."""
    if isinstance(answer, list):
        return tuple(answer)
    return answer.get("error") or next((code for _, code in answer.get("errors", ())), None)
