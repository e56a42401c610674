"""The setting, and the processes that run scripts. It needs Linux, and `psdb` and `mongod` on the PATH."""

import contextlib
import os
import signal
from concurrent.futures import ThreadPoolExecutor, as_completed
from pathlib import Path

import pymongo
import pytest
from pymongo.errors import AutoReconnect, OperationFailure

from tests.harness import Mongod, Node, Processes, until

ENDLESS = {"$where": "for (;;);"}
MAP_REDUCE = {"mapReduce": "c", "map": "emit(1, 1)", "reduce": "1", "out": {"inline": 1}}


def status(pid):
    """Empty if the process has ended."""
    with contextlib.suppress(OSError):
        fields = dict(line.split(":\t", 1) for line in Path(f"/proc/{pid}/status").read_text().splitlines() if ":\t" in line)
        return {} if fields["State"].startswith("Z") else fields
    return {}


def workers(node):
    return {int(name) for name in os.listdir("/proc") if name.isdigit() and status(name).get("PPid") == str(node.process.pid)}


def confined_worker(node):
    until(lambda: any(status(pid).get("Threads") == "2" and status(pid).get("Seccomp") == "2" for pid in workers(node)), "a worker")
    (pid,) = workers(node)
    return pid


@pytest.fixture
def processes(tmp_path):
    with Processes(tmp_path) as processes:
        yield processes


@pytest.fixture
def node(processes):
    node = Node(processes, "psdb", "n", ["--javascript", "--request-memory", "128MiB"])
    node.environment["A_SECRET"] = "1"
    return node.start()


@pytest.fixture
def c(node):
    client = node.connect(retryReads=False)
    client.shop.c.insert_one({"_id": 1})
    yield client.shop.c
    # Otherwise the driver waits for a killed node, to end its sessions.
    with pymongo.timeout(0.1):
        client.close()


def test_the_setting(processes, tmp_path):
    config = tmp_path / "mongod.conf"
    config.write_text("security:\n  javascriptEnabled: false\n")
    stages = [{"$set": {"a": {"$function": {"body": "1", "args": [], "lang": "js"}}}}]
    commands = [{"find": "c", "filter": {"$where": "1"}}, {"aggregate": "c", "pipeline": stages, "cursor": {}}, MAP_REDUCE]
    commands.append({"create": "v", "viewOn": "c", "pipeline": stages})
    servers = [Mongod(processes, "mongod", name, options) for name, options in [("b", ["--noscripting"]), ("c", ["-f", config])]]
    for server in (Node(processes, "psdb", "a"), *servers):
        with server.start().connect() as client:
            for command, code in zip(commands, [2, 115, 59, 115], strict=True):
                with pytest.raises(OperationFailure, match="--javascript") as failure:
                    client.shop.command(command)
                assert failure.value.code == code
    with Mongod(processes, "mongod", "d").start().connect() as client:
        client.shop.c.insert_one({})
        assert all(client.shop.command(command)["ok"] for command in commands)


def test_no_state_passes_between_operations(c):
    assert c.find_one({"$where": "globalThis.kept = 1"})
    with pytest.raises(OperationFailure, match="changes the built-in"):
        c.find_one({"$where": "Object.prototype.left = 1"})
    assert c.find_one({"$where": "typeof kept == 'undefined' && !({}).left"})

    # There are more operations than workers, and each has many batches.
    def sees_only_itself(number):
        body = f"function (a) {{ own{number} = 1; return a && Object.keys(globalThis).filter(name => /^own/.test(name)).length == 1 }}"
        calls = {"input": {"$range": [0, 20]}, "initialValue": True, "in": {"$function": {"body": body, "args": ["$$value"], "lang": "js"}}}
        return c.find_one({"$expr": {"$reduce": calls}})

    with ThreadPoolExecutor(5) as threads:
        assert all(threads.map(sees_only_itself, range(5)))


def test_limits_fail_one_operation(c):
    with pytest.raises(OperationFailure, match="time limit"):
        c.find_one(ENDLESS, max_time_ms=200)
    for item in ("'x'.repeat(1e5) + all.length", "new ArrayBuffer(1e6)", "Array(500).fill(0)"):
        with pytest.raises(OperationFailure, match="memory"):
            c.find_one({"$where": f"for (const all = [];;) all.push({item})"})
        assert c.find_one({"$where": "true"})


def test_a_large_document_leaves_room_for_the_next(c):
    c.insert_one({"_id": 2, "pad": "x" * (13 << 20)})
    for _ in range(3):
        assert c.distinct("_id", {"$where": "this._id == 2"}) == [2]


@pytest.mark.parametrize(("end", "message"), [("killOp", "interrupted"), ("signal", "was killed")])
def test_others_go_on_beside_an_endless_write(node, c, end, message):
    admin = c.database.client.admin
    with ThreadPoolExecutor() as threads:
        endless = threads.submit(c.update_one, {"_id": 1, **ENDLESS}, {"$set": {"a": 1}})
        pid = confined_worker(node)
        c.insert_one({"_id": 2})
        assert c.delete_one({"$where": "this._id == 2"}).deleted_count == 1
        if end == "signal":
            os.kill(pid, signal.SIGKILL)
        else:
            (operation,) = admin.command({"currentOp": 1, "ns": c.full_name, "op": "update"})["inprog"]
            admin.command("killOp", op=operation["opid"])
        with pytest.raises(OperationFailure, match=message):
            endless.result()
    until(lambda: not status(pid), "the end of the worker")
    assert c.find_one({"$where": "true"}) == {"_id": 1}


def test_waiting_scripts_leave_threads_for_other_queries(node, c):
    with ThreadPoolExecutor(70) as threads:
        # Two run, and 32 wait.
        ended = as_completed([threads.submit(c.find_one, {"$where": "sleep(1e9)"}) for _ in range(70)])
        try:
            assert all("Too many scripts" in str(next(ended).exception()) for _ in range(36))
            assert c.aggregate([{"$set": {"n": {"$sum": {"$range": [0, 20_000]}}}}]).next()["n"]
        finally:
            node.kill()


def test_a_worker_has_only_its_pipes_and_ends_with_its_node(node, c):
    assert not workers(node)
    with ThreadPoolExecutor() as threads:
        endless = threads.submit(c.find_one, ENDLESS)
        pid = confined_worker(node)
        folder = Path(f"/proc/{pid}")
        assert sorted(os.listdir(folder / "fd")) == ["0", "1", "2"]
        assert b"SECRET" not in (folder / "environ").read_bytes()
        limits = {line[:26].strip(): line[26:].split()[1] for line in (folder / "limits").read_text().splitlines()}
        assert limits["Max open files"] == "0" and int(limits["Max data size"]) < 64 << 20
        node.kill()
        assert isinstance(endless.exception(), AutoReconnect)
    until(lambda: not status(pid), "the end of the worker")


def new_workers(node, client):
    """Those that a script starts. It is repeated if its idle worker has ended before it was seen."""
    before = workers(node)
    return until(lambda: client.shop.command(MAP_REDUCE)["results"] and workers(node) - before, "the start of a worker")


def test_users_have_their_own_workers_and_privileges(processes):
    node = Node(processes, "psdb", "n", ["--javascript", "--auth", "--request-memory", "128MiB"]).start()
    with node.connect() as client:
        client.admin.command("createUser", "root", pwd="password", roles=["root"])
    with node.connect(username="root", password="password") as root:
        root.shop.c.insert_one({})
        for name in ("ada", "bob", "cyd"):
            root.admin.command("createUser", name, pwd="password", roles=[{"role": "read", "db": "shop"}])
            with node.connect(username=name, password="password") as client:
                assert len(new_workers(node, client)) == 1 and len(workers(node)) <= 2
                for database, out in [("other", {"inline": 1}), ("shop", "d"), ("shop", {"merge": "d"}), ("shop", {"reduce": "d"})]:
                    with pytest.raises(OperationFailure, match="not authorized"):
                        client[database].command({**MAP_REDUCE, "out": out})
