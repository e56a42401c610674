"""A plugin of pytest that knows which of pymongo's tests PSDB cannot pass.

A run fails if another test fails, if one of these passes, or if a file skips more tests than it is known to. pymongo skips a test when
the server seems to lack a feature, so a fault in `hello` would otherwise look like a success.
"""

import collections
import os
import re

import pytest

HAS_ONE_ROUTER = os.environ["PSDB_TEST_NODES"] == "1"
# A pattern for the ids of tests, and their mark.
KNOWN = {
    "TestUnifiedCreate(Collection|Index)::": pytest.mark.xfail(
        reason="other clients see the collections and indexes that a transaction creates before its commit", raises=AssertionError
    ),
    "commitTransaction_retry_fails_on_new_mongos|unpin_after_transient_error_within_a_transaction_and_commit": pytest.mark.xfail(
        HAS_ONE_ROUTER, reason="it needs a second router"
    ),
    "showExpandedEvents_is_true,_modify": pytest.mark.xfail(reason="it would wait for the event of a collMod that changes nothing", run=False),
}
SKIPPED_MAX = {
    "test/test_transactions_unified.py": 4,
    "test/test_transactions.py": 3 if HAS_ONE_ROUTER else 1,
    "test/test_sessions_unified.py": 10,
    "test/test_session.py": 2,
    "test/test_change_stream.py": 50,
}

skipped = collections.Counter()


def pytest_collection_modifyitems(items):
    for item in items:
        for pattern, mark in KNOWN.items():
            if re.search(pattern, item.nodeid):
                item.add_marker(mark)


def pytest_collectreport(report):
    if report.skipped:
        pytest.exit(f"{report.nodeid} is skipped as a whole: {report.longrepr}", pytest.ExitCode.TESTS_FAILED)


def pytest_runtest_logreport(report):
    if report.skipped and not hasattr(report, "wasxfail"):
        skipped[report.fspath] += 1


def unexpected_skips():
    return [f"{file} has skipped {count} tests instead of {known}" for file, count in skipped.items() if count > (known := SKIPPED_MAX.get(file, 0))]


def pytest_sessionfinish(session):
    if unexpected_skips():
        session.exitstatus = pytest.ExitCode.TESTS_FAILED


def pytest_terminal_summary(terminalreporter):
    for line in unexpected_skips():
        terminalreporter.write_line(f"FAILED: {line}", red=True)
