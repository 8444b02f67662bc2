# SPDX-License-Identifier: Apache-2.0
"""Decides whether scripts/test.sh may run a failed test again.

Real processes can miss a time limit on a busy machine, so most failures get one retry. Wrong or
lost data gets none, because a second run that passes would hide a rare bug.
"""
import re

# The errors that a slow server or an election causes, without any bug.
TRANSIENT_ERROR = re.compile(
    r"\b(UNCERTAIN|NOLEADER|NOQUORUM|STALE|TXNABORT|LOADING|TRYAGAIN|TIMEOUT|BUSY)\b")
# How pytest prints a value that a server has returned: as bytes, or as the result of a request.
REPLY = re.compile(r"""\bb['"]|wire\.Conn|Server\.ask|Cluster\.ask|Redis<""")


class WrongData(AssertionError):
    """A checker has found wrong or lost data."""


def require(condition, message):
    """Fails the test without a retry unless the condition holds."""
    if not condition:
        raise WrongData(message)


def shows_wrong_data(error):
    """Returns whether an exception is WrongData, or a failed `assert A == B` on a reply."""
    if isinstance(error, WrongData):
        return True
    comparison = re.search(r"^assert [^\n]* == .*", str(error), re.MULTILINE | re.DOTALL)
    if not isinstance(error, AssertionError) or comparison is None:
        return False
    return bool(REPLY.search(comparison[0])) and not TRANSIENT_ERROR.search(comparison[0])
