# SPDX-License-Identifier: Apache-2.0
"""Defines the failures after which a test, or a condition of wait_until(), may run again.

A failed assertion is not among them, because a second run that passes would hide a rare bug.
"""
import errno

# scripts/test.sh runs a test again only after one of these errors, which the machine causes.
ENVIRONMENTAL_ERRORS = {
    errno.EADDRINUSE: "another program uses the port",
    errno.ENETRESET: "Chromium aborted a request because a network interface changed",
}


class WrongData(AssertionError):
    """A checker has found wrong or lost data."""


class NotYet(AssertionError):
    """A state has not been reached yet. Outside wait_until(), this error fails the test."""


def require(condition, message):
    """Raises WrongData unless the condition holds."""
    if not condition:
        raise WrongData(message)


def retry_unless(condition, message):
    """Makes wait_until() try again unless the condition holds. Use `assert` for a condition that
    must hold in every attempt."""
    if not condition:
        raise NotYet(message)


def hides_assertion(error, handled=None):
    """Returns whether an error occurred in the cleanup after a failed assertion. The exception
    `handled` and all earlier ones do not count."""
    while (error := error.__context__) not in (None, handled):
        if isinstance(error, AssertionError) and not isinstance(error, NotYet):
            return True
    return False


def environmental_cause(error):
    """Returns why a test may run again after this exception, or None."""
    if not isinstance(error, OSError) or hides_assertion(error):
        return None
    return ENVIRONMENTAL_ERRORS.get(error.errno)
