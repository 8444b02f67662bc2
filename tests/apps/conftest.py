# SPDX-License-Identifier: Apache-2.0
import pytest
import redis.connection

from outage import AS_CONNECTION_ERRORS


@pytest.fixture
def connection_errors(monkeypatch):
    """For one test alone: others in this process tell the codes apart."""
    for code, kind in AS_CONNECTION_ERRORS.items():
        monkeypatch.setitem(redis.connection.BaseParser.EXCEPTION_CLASSES, code, kind)
