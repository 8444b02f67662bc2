# SPDX-License-Identifier: Apache-2.0
"""What the operator does: the operations of the feature matrix, a restart, and cleaning up."""
import subprocess

import operations
from state import fields
from testbed import MODE_OPTIONS, MODES, PATIENCE_S, eventually
from wire import Closed

# A fault may end an operation with one of these errors.
INTERRUPTIONS = (AssertionError, OSError, Closed, subprocess.TimeoutExpired)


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
# These operations move data or leadership under the clients, so they are chosen more often.
FREQUENT = ("restart", "reshard", "cycle_modes", "failover", "drain", "replace", "alter")
# These operations have many steps, so they get one fault after another until they end.
MANY_FAULTS = ("cycle_modes",)


def choose_victim(testbed, operation, rng):
    """Returns the server that gets a fault during the operation, which must not hit it too.

    The replacement of an unreachable server would also lose its latest writes in MODE multi."""
    victim = rng.choice(testbed.members)
    return testbed.members[0] if operation.name in HIT_A_SERVER else victim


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
                testbed.cli_output("keyspace", "alter", name, "MODE", mode, *MODE_OPTIONS[mode])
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
