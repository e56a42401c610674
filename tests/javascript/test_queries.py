"""Scripts in all kinds of statements, on three nodes, with one shard and with 12. `psdb` must be on the PATH."""

import datetime
import re
import uuid
from concurrent.futures import ThreadPoolExecutor

import bson
import pytest
from pymongo.errors import OperationFailure

from tests.harness import Cluster, Processes

COUNT = 120
SUM = {
    "init": "function (start) { return {sum: 0, start} }",
    "initArgs": ["$kind"],
    "accumulate": "function (state, n) { state.sum += n; return state }",
    "accumulateArgs": ["$_id"],
    "merge": "function (a, b) { return {...a, sum: a.sum + b.sum} }",
    "finalize": "function (state) { return [state.start, state.sum] }",
}
COUNTING = {"map": "function () { emit(this.kind, step) }", "reduce": "function (k, v) { return Array.sum(v) }", "scope": {"step": 2}}


def function(body, *arguments):
    return {"$function": {"body": f"function (a, b) {{ {body} }}", "args": list(arguments), "lang": "js"}}


def values(documents, field="v"):
    return {document["_id"]: document[field] for document in documents}


@pytest.fixture(scope="module")
def db(tmp_path_factory):
    with Processes(tmp_path_factory.mktemp("queries")) as processes:
        cluster = Cluster(processes, "psdb", count=3, options=["--javascript"])
        cluster.await_replicas()
        with cluster[1].connect() as client:
            yield client.shop


@pytest.fixture(scope="module", params=[1, 12])
def orders(db, request):
    collection = db[f"orders{request.param}"]
    db.client.admin.command("shardCollection", collection.full_name, key={"_id": "hashed"}, numInitialChunks=request.param)
    collection.insert_many({"_id": n, "kind": n % 3, "items": [n, -n]} for n in range(COUNT))
    collection.create_index(["kind", "_id"])
    return collection


def evaluate(db, expression):
    return db.aggregate([{"$documents": [{}]}, {"$project": {"v": expression}}]).next()["v"]


@pytest.mark.parametrize(
    ("body", "given", "expected"),
    [
        ("return a", 1, 1.0),
        ("return a", {"x": 1, "2": [1]}, {"x": 1, "2": [1]}),
        ("a.x++; a.n = 1; return a", {"x": 1, "2": [1]}, {"x": 2, "2": [1.0], "n": 1.0}),
        ("return [a, a + 1, NumberInt(3.7)]", bson.Int64(2**60 + 1), [bson.Int64(2**60 + 1), 2.0**60, 3]),
        ("return {b: a.len, _id: a}", b"abcd", {"_id": b"abcd", "b": 4.0}),
        ("return [a, a.test('A')]", bson.Regex("a", "i"), [bson.Regex("a", "i"), True]),
        ("return [ObjectId().str.length, UUID().len]", None, [24.0, 16.0]),
        ("return a[0] + new Date(0)", "😀", "\ufffdThu Jan 01 1970 00:00:00 GMT+0000 (UTC)"),
        ("return a.sort((x, y) => x > y).join('')", list("qwertzuiopasdfghjkl"), "adefghijklopqrstuwz"),
        ("return a.sort((x, y) => x % 2 > y % 2 ? 1 : -1).join('')", list("3125498721106"), "2482063159711"),
        ("return a.sort((x, y) => x - y)", [10, 0.0, -0.0, 2.5, -1], [-1.0, 0.0, -0.0, 2.5, 10.0]),
        ("return a.sort(function (x, y) { return y - x; })", [2, 0.0, 10, -0.0], [10.0, 2.0, 0.0, -0.0]),
        ("return a.sort((x, y) => y - x)", [2, None, "10"], ["10", 2.0, None]),
        ("return a.sort((x, y) => y - y).join()", [2, 1, 3], "2,1,3"),
        ("return a.sort((x, y) => String(x - y)).join()", [2, 10, 1], "1,2,10"),
        ("return new Proxy(a, {}).sort((x, y) => x < y).join()", [2, 10, 1], "10,2,1"),
        ("try { a.sort((x, y) => y == 1 ? b.c : x > y) } catch (e) { return a.join() }", [3, 2, 1], "3,2,1"),
        ("return [arguments.length, Object.keys(this)]", [1, 2], [1.0, []]),
        ("/(l+)o/.test(a); return RegExp.$1 + a.replace(/([eo])/g, () => RegExp.$1 + RegExp.lastMatch)", "hello", "llheelloo"),
        ("", 1, None),
    ],
)
def test_values_have_the_types_of_mongodb(db, body, given, expected):
    assert bson.encode({"v": evaluate(db, function(body, {"$literal": given}))}) == bson.encode({"v": expected})


@pytest.mark.parametrize(
    ("body", "code"),
    [("(", 139), ("throw 1", 8), ("a = {}; a.a = a; return a", 17279), ("return 1n", 2), ("return {'\\0': 1}", 16985), ("(function f() { f() })()", 139),
     ("return Array(20).fill('x'.repeat(1e6))", 10334), ("throw Object.assign(Error(), {code: 11000})", 139),
     ("(function f() { [1, 2].sort(f) })()", 139)],
)  # fmt: skip
def test_errors_have_the_codes_of_mongodb(db, body, code):
    with pytest.raises(OperationFailure) as failure:
        evaluate(db, function(body))
    assert failure.value.code == code


def test_reads(db, orders):
    where, expected = {"$where": "var n = this.items[0]; n % 10 == 0"}, list(range(0, COUNT, 10))
    view = db.create_collection(uuid.uuid4().hex, viewOn=orders.name, pipeline=[{"$set": {"v": function("return -a", "$_id")}}])
    assert values(view.find(where)) == {n: -n for n in expected}
    assert [found["_id"] for found in orders.find(where, batch_size=2).sort("_id")] == expected
    assert sorted(orders.distinct("_id", {"kind": 0, **where})) == expected[::3]
    assert db.command("count", orders.name, query={"$nor": [where]})["n"] == COUNT - len(expected)
    assert orders.find_one({"_id": 10, **where}, {"v": function("return a + 1", "$_id")}) == {"_id": 10, "v": 11}
    assert orders.find(where).explain()["executionStats"]["nReturned"] == len(expected)
    assert orders.count_documents({"$expr": {"$lt": [function("return a", "$_id"), "$$n"]}}, let={"n": function("return 7")}) == 7


def test_forms_of_a_condition(orders):
    for source in ("obj._id == 5;;", "function f(n) { return n == 5 }; f(this._id)", "function f() { return this._id == 5 }; // it's five"):
        assert orders.distinct("_id", {"$where": source}) == [5]
    assert len(orders.distinct("_id", {"$or": [{"$where": "this.no.field"}, {"no": None}]})) == COUNT
    for source in ("", " "):
        with pytest.raises(OperationFailure, match="empty"):
            orders.find_one({"$where": source})


def test_a_function_equals_the_operator_in_every_place(orders):
    def pipelines(double):
        yield [{"$set": {"v": {"$cond": ["$kind", double("$_id"), None]}}}]
        yield [{"$set": {"v": {"$map": {"input": "$items", "in": double("$$this")}}}}]
        yield [{"$unwind": "$items"}, {"$group": {"_id": double("$items"), "v": {"$sum": double(double("$_id"))}}}]
        yield [{"$group": {"_id": "$_id", "n": {"$sum": "$kind"}}}, {"$set": {"v": double("$n")}}]
        yield [{"$set": {"v": {"$let": {"vars": {"n": double("$kind")}, "in": {"a": [{"$toInt": double("$$n")}], "b": "$$ROOT"}}}}}]
        yield [{"$set": {"v": {"$reduce": {"input": "$items", "initialValue": "$_id", "in": double("$$value")}}}}]
        yield [{"$set": {"v.a": double("$_id")}}, {"$set": {"items.b": double("$v.a")}}, {"$set": {"v": ["$$ROOT", double("$kind")]}}]
        yield [{"$replaceWith": {"$mergeObjects": ["$$ROOT", {"v": double("$_id")}]}}]
        inner = [{"$match": {"$expr": {"$eq": ["$_id", double("$$n")]}}}]
        yield [{"$match": {"_id": {"$lt": 2}}}, {"$lookup": {"from": orders.name, "let": {"n": "$_id"}, "pipeline": inner, "as": "v"}}]

    for scripted, native in zip(pipelines(lambda n: function("return 2 * a", n)), pipelines(lambda n: {"$multiply": [2, n]}), strict=True):
        assert values(orders.aggregate(scripted)) == values(orders.aggregate(native))


@pytest.mark.parametrize("bounds", [{"kind": {"$gt": 0}}, {"_id": {"$in": list(range(50))}}, {"$or": [{"kind": 1}, {"_id": {"$gt": 90}}]}])
def test_a_script_behind_an_index_equals_the_operator(orders, bounds):
    for options in ({"batch_size": 17}, {"skip": 3, "limit": 9}):
        scripted, native = (
            list(orders.find({**bounds, "$expr": rest}, {"v": rest}, sort=[("kind", 1), ("_id", 1)], **options))
            for rest in (function("return a % 4", "$_id"), {"$mod": ["$_id", 4]})
        )
        assert scripted == native


def test_a_script_gets_no_row_that_a_condition_excludes(orders):
    endless_for_zero = {"$map": {"input": "$items", "in": function("while (!a); return a", "$$this")}}
    found = orders.find({}, {"v": {"$cond": ["$_id", endless_for_zero, "$items"]}})
    assert values(found) == values(orders.find(), "items")


@pytest.mark.parametrize("hint", ["_id_", "kind_1__id_1"])
def test_one_failing_document_fails_its_batch(orders, hint):
    with pytest.raises(OperationFailure, match="Error: 77"):
        list(orders.find({"$where": "if (this._id == 77) throw Error(this._id)"}, hint=hint))


def test_writes(db, orders):
    assert orders.update_many({"$where": "this._id < 9"}, [{"$set": {"w": function("return a + 1", "$_id")}}]).modified_count == 9
    assert values(orders.find({"w": {"$gt": 0}}), "w") == {n: n + 1 for n in range(9)}
    orders.update_one({"_id": -1, "$where": "false"}, [{"$set": {"w": function("return {x: 1}")}}], upsert=True)
    # The script would fail for the new document.
    assert orders.find_one_and_update({"_id": -1, "$where": "this.w.x"}, {"$unset": {"w": 1}}, {"w": 1}, return_document=True) == {"_id": -1}
    with db.client.start_session() as session:
        update = [{"$set": {"w": function("return 'x'")}}]
        assert session.with_transaction(lambda _: orders.update_one({"$where": "this._id < 0"}, update, session=session)).modified_count == 1
    assert orders.delete_one({"$where": "this.w == 'x'"}).deleted_count == 1


def test_a_condition_holds_when_its_update_is_applied(orders):
    def take(_):
        return orders.update_one({"_id": 5, "$where": "sleep(5); !(this.taken >= 3)"}, {"$inc": {"taken": 1}}).modified_count

    with ThreadPoolExecutor(8) as threads:
        assert sum(threads.map(take, range(8))) == 3


def test_accumulators(orders):
    groups = orders.aggregate([{"$group": {"_id": {"kind": "$kind"}, "v": {"$accumulator": SUM}}}])
    assert sorted(group["v"] for group in groups) == [[kind, sum(range(kind, COUNT, 3))] for kind in range(3)]
    buckets = orders.aggregate([{"$bucketAuto": {"groupBy": "$_id", "buckets": 2, "output": {"v": {"$accumulator": SUM}}}}])
    assert [bucket["v"][1] for bucket in buckets] == [sum(range(60)), sum(range(60, COUNT))]
    # So much input is applied in several batches.
    padded = {**SUM, "accumulateArgs": ["$_id", "$pad"]}
    assert orders.aggregate([{"$set": {"pad": "x" * 40_000}}, {"$group": {"_id": 0, "v": {"$accumulator": padded}}}]).next()["v"][1] == sum(range(COUNT))


def test_map_reduce(db, orders):
    def run(out, **options):
        return db.command("mapReduce", orders.name, out=out, **{**COUNTING, **options})

    inline, name = {"inline": 1}, uuid.uuid4().hex
    last = run(inline, query={"$where": "this.kind"}, sort={"_id": -1}, limit=3, finalize="function (k, v) { return v + step }")
    assert values(last["results"], "value") == {1: 4, 2: 6}
    assert len(run(inline, map="emit(this._id, 1)")["results"]) == COUNT
    padded = {"map": "emit('k', {n: 1, pad})", "scope": {"pad": "x" * 40_000}}
    large = run(inline, **padded, reduce="function (k, v) { return {k, n: Array.sum(v.map(e => e.n))} }")
    assert large["results"] == [{"_id": "k", "value": {"k": "k", "n": COUNT}}]
    assert run(inline, sort={"_id": 1}, limit=3, map="emit(0, this._id)", reduce="function (k, v) { return v.join() }")["results"][0]["value"] == "2,1,0"
    assert run(name)["result"] == name
    run({"reduce": name}, query={"kind": 1})
    assert run({"merge": name, "db": db.name}, query={"_id": 2})["result"] == {"db": db.name, "collection": name}
    assert values(db[name].find(), "value") == {0: 80, 1: 160, 2: 2}


@pytest.mark.parametrize("script", [
    "emit(0, ++number)",
    "if (this._id == 77) number = 1; emit(0, 1)",
    "try { number++ } catch (error) {} emit(0, 1)",
    "if (!seen[this.kind]) emit(this.kind, seen[this.kind] = 1)",
    "nested.list[0].isOdd = !nested.list[0].isOdd; emit(0, 1)",
    "emit(0, nested.list.push(1))",
    "globalThis.own = (globalThis.own ?? 0) + 1; emit(0, own)",
    "(globalThis.own ??= new Set()).add(this._id); emit(0, own.size)",
    "globalThis.first ??= this._id; emit(0, first)",
    "if (this._id == 77) last = 1; emit(0, typeof last)",
    "globalThis.next ??= (n => () => ++n)(0); emit(0, next())",
    "print = (+print || 0) + 1; emit(0, print)",
    "emit(0, Math.n = (Math.n || 0) + 1)",
    "Math[this.kind] = 1; emit(0, 1)",
    "Math.random = (n => () => ++n)(0); emit(0, 1)",
    "emit(0, String.prototype.n = (''.n || 0) + 1)",
    "const base = Object.getPrototypeOf([]); emit(0, base.n = (base.n || 0) + 1)",
    "emit(0, [].push.n = ([].push.n || 0) + 1)",
    "obj = (typeof obj == 'number' ? obj : 0) + 1; emit(0, obj)",
    "const math = globalThis['Ma' + 'th']; emit(0, math.n = (math.n || 0) + 1)",
    "Object.defineProperty(Math, 'n', {value: (Math.n || 0) + 1, configurable: true}); emit(0, Math.n)",
    "Object.defineProperty(globalThis, 'n', {value: (globalThis.n || 0) + 1, configurable: true}); emit(0, n)",
    "emit(0, emit.n = (emit.n || 0) + 1)",
    "const self = arguments.callee; emit(0, self.n = (self.n || 0) + 1)",
    "/(0)$/.test(this._id); emit(0, RegExp.$1)",
])
def test_map_reduce_refuses_to_carry_state_between_calls(db, orders, script):
    scope = {"number": 0, "seen": {}, "nested": {"list": [{"isOdd": False}]}}
    with pytest.raises(OperationFailure, match="share no state"):
        db.command("mapReduce", orders.name, **{**COUNTING, "map": f"function () {{ {script} }}", "scope": scope}, out={"inline": 1})


@pytest.mark.parametrize("count", [1, COUNT])
@pytest.mark.parametrize(("body", "error"), [
    ("function () { try { row += 1 } catch (error) { row = 0 } return row }", "reads 'row'"),
    ("function f() { return f.row = (f.row || 0) + 1 }", "changes its own function"),
    ("function () { var row = 0; return function () { return ++row } }()", "not a single function"),
    ("function () { return ++row }; var row = 0", "not a single function"),
    ("function () { return ++this.row }.bind({row: 0})", "not a single function"),
])
def test_a_function_cannot_number_its_calls(orders, count, body, error):
    with pytest.raises(OperationFailure, match=error):
        list(orders.aggregate([{"$match": {"_id": {"$lt": count}}}, {"$set": {"v": {"$function": {"body": body, "args": [], "lang": "js"}}}}]))


def test_an_accumulator_keeps_nothing_beside_its_state(orders):
    counting = {**SUM, "init": "function () { total = 0; return {sum: 0} }", "accumulate": "function (state, n) { return {sum: total += n} }"}
    with pytest.raises(OperationFailure, match="reads 'total'"):
        list(orders.aggregate([{"$group": {"_id": "$kind", "v": {"$accumulator": {**counting, "lang": "js"}}}}]))


def test_global_variables_may_be_temporary_or_constant(db, orders):
    script = """function () {
        sum = 0; parts = []; table = {one: Math.abs(-1)}; if (this._id > 77) late = 1; delete again; again = 1;
        for (i = 0; i < rates.list.length; i++) { sum += rates.list[i]; parts.push(i) }
        if (pattern.test("ab") && RegExp.lastMatch == "a") emit(0, sum * table.one + parts.length + since.getTime())
    }"""
    scope = {"rates": {"list": [1, 2]}, "pattern": re.compile("a"), "since": datetime.datetime(1970, 1, 1)}
    reply = db.command("mapReduce", orders.name, **{**COUNTING, "map": script, "scope": scope}, out={"inline": 1})
    assert values(reply["results"], "value") == {0: 5 * COUNT}


def test_stages_and_conditions_on_elements_refuse_where(db):
    with pytest.raises(OperationFailure, match=r"\$where is not allowed") as failure:
        db.pulled.update_one({}, {"$pull": {"a": {"$where": "true"}}}, upsert=True)
    assert failure.value.code == 2
    for stage in ({"$match": {"$where": "true"}}, {"$geoNear": {"near": [0, 0], "distanceField": "d", "query": {"$where": "true"}}}):
        with pytest.raises(OperationFailure, match="not allowed in this context"):
            db.c.aggregate([stage])


def test_stored_conditions_and_streams_refuse_scripts(db):
    for condition in ({"$where": "true"}, {"$expr": function("return true")}):
        for command in (
            {"create": "c", "validator": condition},
            {"createIndexes": "c", "indexes": [{"name": "a", "key": {"a": 1}, "partialFilterExpression": condition}]},
            {"aggregate": "c", "pipeline": [{"$changeStream": {}}, {"$match": condition}], "cursor": {}},
        ):
            with pytest.raises(OperationFailure, match="not allowed in this context"):
                db.command(command)
