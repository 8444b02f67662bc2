# SPDX-License-Identifier: Apache-2.0
"""Checks that each rule of resharding is needed: without the rule, the rule's plan fails."""
import sys

from exhaustive import PLANS, search
from rules import RULES


def main() -> int:
    unneeded = 0
    for name, rule in RULES.items():
        failure = search(PLANS[rule.plan], frozenset([name])).failure
        if failure:
            print(f"{name}: after {len(failure) - 1} events, {failure[-1]}")
        else:
            print(f"{name}: FAILED: the plan '{rule.plan}' passes without this rule")
            unneeded += 1
    return int(unneeded > 0)


if __name__ == "__main__":
    sys.exit(main())
