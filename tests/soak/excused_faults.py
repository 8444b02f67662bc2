# SPDX-License-Identifier: Apache-2.0
"""The known faults of the product that a soak run avoids. `--expose NAME` stops avoiding one.

When a fault is fixed, delete its row, and the condition in the code that names the row.
"""
KNOWN_FAULTS = {
}
