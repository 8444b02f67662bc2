# SPDX-License-Identifier: Apache-2.0
"""What the operator does: the operations of the feature matrix, a restart, and cleaning up."""
import concurrent.futures
import re
import subprocess
import time

import operations
from state import fields
from testbed import MODES, PATIENCE_S, eventually, mode_options
from wire import Closed

# A fault may end an operation with one of these errors.
INTERRUPTIONS = (AssertionError, OSError, Closed, subprocess.TimeoutExpired)
# FAILOVER gets these errors if a concurrent operation makes the cluster move the chosen replica.
REPLICA_HAS_MOVED = re.compile("is not a voter of shard|lacks a replica of one of its shards|"
                               "leadership transfer of shard .* did not catch up in time")
CONCURRENT_REPEAT_S = 15


def restart(testbed, _keyspace):
    """Restarts a server as in a rolling upgrade. The observers' subscriber keeps its server."""
    server = testbed.rng.choice(testbed.members[1:])
    testbed.log(f"restarting {server.name}")
    members = testbed.members
    testbed.members = [s for s in members if s is not server]
    code = server.terminate(PATIENCE_S)
    assert code == 0, f"{server.name} has exited with {code} after SIGTERM"
    testbed.cluster.restart(server, PATIENCE_S)
    testbed.members = members


OPERATIONS = [*operations.OPERATIONS, operations.Operation("restart", restart, True, MODES, {})]
# These operations stop, corrupt or replace a member other than the first.
HIT_A_SERVER = ("restart", "repair", "damage_store", "replace")
# These operations close the connections of a concurrent operation.
STOP_A_SERVER = ("restart", "damage_store", "replace", "force_failover")
# These operations replace the scratch keyspaces.
USE_SCRATCH = ("create", "drop", "adopt", "change_mode", "cycle_modes", "swapdb", "flush", "evict",
               "refuse_move", "limit_user")
# These operations move data or leadership under the clients, so they are chosen more often.
FREQUENT = ("restart", "reshard", "cycle_modes", "failover", "drain", "replace", "alter")
# These operations have many steps, so they get one fault after another until they end.
MANY_FAULTS = ("cycle_modes",)


def choose_victim(testbed, operation, rng):
    """Returns the server that gets a fault during the operation, which must not hit it too.

    The replacement of an unreachable server would also lose its latest writes in MODE multi."""
    victim = rng.choice(testbed.members)
    return testbed.members[0] if operation.name in HIT_A_SERVER else victim


def run_concurrently(testbed, tasks):
    """Runs each (operation, keyspace) in a thread. Returns each task's error, or None.

    A short operation is repeated, so that it meets more than the preparation of a long one."""
    unfinished = {operation.name for operation, _ in tasks}
    deadline = time.monotonic() + CONCURRENT_REPEAT_S

    def work(operation, keyspace):
        is_long = operation.name in (*USE_SCRATCH, *STOP_A_SERVER, "repair")
        while True:
            try:
                operation.run(testbed, keyspace)
            finally:
                unfinished.discard(operation.name)
            time.sleep(testbed.rng.uniform(0, 2) if unfinished else 0)
            if is_long or not unfinished or time.monotonic() > deadline:
                break
    testbed.repeats_refused = True
    with concurrent.futures.ThreadPoolExecutor(len(tasks)) as executor:
        futures = [executor.submit(work, *task) for task in tasks]
    testbed.repeats_refused = False
    return [future.exception() for future in futures]


def clean_up(testbed):
    """Finishes or undoes whatever an interrupted operation has left half done."""
    def restore_members():
        names = {server.name for server in testbed.members}
        for row in map(fields, testbed.ask("SERVER", "LIST")):
            if row["name"] not in names:
                testbed.cli_output("cluster", "remove", row["name"], "--yes")
            elif row["state"] != "active":
                testbed.cli_output("cluster", "activate", row["name"])

    def restore_options():
        for name, mode in testbed.keyspaces.values():
            if testbed.keyspace_info(name)["mode"] != mode:
                testbed.cli_output("keyspace", "alter", name, *mode_options(name, mode))
            if testbed.keyspace_info(name)["replicas"] != 3:
                testbed.cli_output("keyspace", "alter", name, "REPLICAS", 3)
    eventually(restore_members)
    eventually(restore_options)
    for server in testbed.cluster.servers:
        if server not in testbed.members and server.is_running:
            server.end()
    eventually(restore_members)  # A new server may have joined just before its end.
    testbed.wait_healthy()
    testbed.catch_up_observers()
