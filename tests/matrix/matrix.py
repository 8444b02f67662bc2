# SPDX-License-Identifier: Apache-2.0
"""Generates a pytest case for each cell: an operation, a keyspace and an observer.

The cells of one operation and keyspace form a *row*. A row runs once, on a new cluster, with all
observers attached.
"""
import contextlib
import os
import random
import time

import pytest

from clients import Clients
from cluster import Cluster
from observers import LEVEL_5_OBSERVERS, OBSERVERS
from operations import OPERATIONS
from testbed import KEYSPACES, PATIENCE_S, Testbed, add_server

# A busy machine must not make a request fail.
SERVER_ARGS = ("--request-timeout", "30s")
SEED = os.environ.get("SENNIT_MATRIX_SEED", "1")
# The rows that are not `long`: one for each keyspace.
DEFAULT_ROWS = {("transaction", "raft"), ("failover", "primary"), ("reshard", "multi"),
                ("drain", "paxos"), ("change_mode", "whole")}


def starts_at_level_5(operation, name):
    """DOCUMENTS whole needs level 6."""
    return operation.name == "finalize_upgrade" and name != "whole"


def observers_of(operation, name):
    return LEVEL_5_OBSERVERS if starts_at_level_5(operation, name) else OBSERVERS


@contextlib.contextmanager
def new_testbed(name, seed, args=()):
    with Cluster(0, args=(*SERVER_ARGS, *args), flips=True) as cluster:
        first = add_server(cluster)
        for _ in range(3):
            add_server(cluster, first)
        yield Testbed(cluster, random.Random(seed), names=(name,))


def attach(observer_class, testbed):
    return Clients(testbed) if observer_class is Clients else observer_class(testbed, True)


class Row:
    """Performs an operation while the observers watch. Afterwards, check() judges each cell."""

    def __init__(self, operation, testbed, stack):
        self.operation, self.testbed, self.stack = operation, testbed, stack
        self.keyspace, = testbed.keyspaces.values()
        self.observers = {}
        self.error = None

    def run(self):
        for observer_class in observers_of(self.operation, self.keyspace.name):
            observer = self.observers[observer_class.name] = attach(observer_class, self.testbed)
            self.stack.callback(observer.close)
        clients = self.observers[Clients.name]
        clients.wait_progress(3, PATIENCE_S)
        self.log("the operation starts")
        self.operation.run(self.testbed, self.keyspace)
        self.log("the operation has ended")
        self.testbed.wait_healthy()
        clients.wait_progress(3, PATIENCE_S)
        clients.pause()
        self.testbed.wait_settled()

    def log(self, text):
        self.testbed.log(f"{time.strftime('%T', time.gmtime())} {text}")

    def check(self, name):
        self.observers[name].check()
        if name == Clients.name and self.operation.is_planned:
            errors = self.observers[name].take_errors()
            assert not errors, "clients saw errors:\n" + "\n".join(map(str, errors))


def row_fixture(name):
    """Returns the fixture `row` of a test file. Its parameter is an operation."""
    @pytest.fixture(scope="module")
    def row(request):
        operation = request.param
        with contextlib.ExitStack() as stack:
            args = ("--max-feature-level", "5") * starts_at_level_5(operation, name)
            seed = f"{SEED} {name} {operation.name}"
            testbed = stack.enter_context(new_testbed(name, seed, args))
            result = Row(operation, testbed, stack)
            try:
                result.run()
            except Exception as error:
                result.error = error  # Each cell reports the error, with the servers' logs.
            yield result
    return row


def check_cell(row, observer):
    if row.error is not None:
        raise row.error
    row.check(observer)


def cells(name):
    """Returns the decorator that gives a test the parameters `row` and `observer`."""
    return pytest.mark.parametrize("row,observer", [
        pytest.param(operation, observer.name, id=f"{operation.name}-{observer.name}",
                     marks=[] if (operation.name, name) in DEFAULT_ROWS else [pytest.mark.long])
        for operation in OPERATIONS if KEYSPACES[name] in operation.modes
        for observer in observers_of(operation, name)
    ], indirect=["row"], scope="module")
