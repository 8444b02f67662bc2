# SPDX-License-Identifier: Apache-2.0
"""The cells that are expected to fail. A cell that starts to pass fails the run: delete its row.

A row excuses only a Mismatch in the aspects that it names, so any other fault of the cell still
fails. `operations` and `modes` are names with spaces between them, or "*" for all.
"""
import collections

KnownFault = collections.namedtuple("KnownFault", "observer operations modes aspects reason")

KNOWN_FAULTS = [KnownFault(*row) for row in (
)]


def known_faults(operation, mode, observer):
    return [fault for fault in KNOWN_FAULTS if fault.observer == observer
            and (fault.operations == "*" or operation in fault.operations.split())
            and (fault.modes == "*" or mode in fault.modes.split())]
