# SPDX-License-Identifier: Apache-2.0
"""The cells that are expected to fail. A cell that starts to pass fails the run: delete its row.

A row excuses only a Mismatch in the aspects that it names, so any other fault of the cell still
fails. `operations` and `modes` are names with spaces between them, or "*" for all.
"""
import collections

KnownFault = collections.namedtuple("KnownFault", "observer operations modes aspects reason")

KNOWN_FAULTS = [KnownFault(*row) for row in (
    ("mirror", "*", "multi paxos", ["process"], "a mirror covers only MODE raft and primary"),
    ("mirror", "create", "raft primary", ["keyspaces", "keys"],
     "a mirror does not follow a new keyspace"),
    ("mirror", "adopt", "raft primary", ["keyspaces", "keys"],
     "ADOPT erases the moved keys from the mirror"),
    ("mirror", "drop", "raft primary", ["process"],
     "a mirror keeps a dropped keyspace, and stops when `default` gets a key with its prefix"),
    ("mirror", "alter change_mode", "raft primary", ["keyspaces"],
     "a mirror misses changes of keyspace options"),
    ("mirror", "swapdb", "raft primary", ["keyspaces"], "a mirror misses SWAPDB"),
    ("mirror", "lock", "raft", ["locks"], "a mirror has no locks"),
    ("mirror", "change_users", "raft primary", ["users"], "a mirror has no users"),
    ("mirror", "change_functions", "raft primary", ["functions"], "a mirror has no functions"),
)]


def known_faults(operation, mode, observer):
    return [fault for fault in KNOWN_FAULTS if fault.observer == observer
            and (fault.operations == "*" or operation in fault.operations.split())
            and (fault.modes == "*" or mode in fault.modes.split())]
