# SPDX-License-Identifier: Apache-2.0
"""The known faults of the product that a soak run avoids. `--expose NAME` stops avoiding one.

When a fault is fixed, delete its row, and the condition in the code that names the row.
"""
KNOWN_FAULTS = {
    "mirror-transactions":
        "A mirror applies each shard by itself, so it can have a part of a cross-shard "
        "transaction. The run compares the mirror only after the mirror has caught up.",
    "leaderless-mirror":
        "MODE multi and MODE paxos have no mirror, so the run compares only the other modes.",
}
