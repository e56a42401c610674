"""Fixtures of all tests of migrations."""

import pytest
from processes import Processes

pytest.register_assert_rewrite("migrating")


@pytest.fixture
def processes(tmp_path):
    started = Processes(tmp_path)
    yield started
    started.close()
