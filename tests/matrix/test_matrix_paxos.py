# SPDX-License-Identifier: Apache-2.0
"""Every operation against every observer, in MODE paxos."""
from matrix import cells, check_cell, row_fixture

row = row_fixture("paxos")


@cells("paxos")
def test_cell(row, observer):
    check_cell(row, observer)
