# SPDX-License-Identifier: Apache-2.0
"""The main function of the separate checks, each of which has its own rules."""
import argparse
from collections.abc import Callable, Iterable


def check_rules(description: str | None, default_length: int, rules: Iterable[str],
                first_failure: Callable[[int, str], str]) -> bool:
    """Returns whether all scenarios pass with all rules, and one fails without each rule.

    first_failure(length, off) returns the first failing scenario of `length` events while the rule
    `off` is disabled, or an empty string.
    """
    parser = argparse.ArgumentParser(description=description)
    parser.add_argument("--length", type=int, default=default_length)
    length = parser.parse_args().length
    wrong = first_failure(length, "")
    print(f"FAILED with all rules: {wrong}" if wrong else f"ok     all {length}-event scenarios")
    has_passed = not wrong
    for rule in rules:
        events = first_failure(length, rule)
        print(f"ok     without '{rule}': {events}" if events else f"FAILED '{rule}' is not needed")
        has_passed = has_passed and bool(events)
    return has_passed
