# SPDX-License-Identifier: Apache-2.0
"""The exhaustive search that seal_multi.py and seal_paxos.py share."""
from collections import deque
from collections.abc import Callable, Iterator
from typing import Any

Events = Callable[[Any, str], Iterator[tuple[str, Any]]]
Violation = Callable[[Any], str | None]


def search(first: Any, events: Events, violation: Violation, off: str) -> tuple[int, list[str]]:
    """Returns the number of worlds after a cutover, and the shortest failing scenario, if any."""
    origins: dict[Any, Any] = {first: None}
    queue = deque([first])
    cutovers = 0
    while queue:
        world = queue.popleft()
        cutovers += world.is_cut_over()
        if problem := violation(world):
            failure = [problem]
            while origins[world] is not None:
                description, world = origins[world]
                failure.insert(0, description)
            return cutovers, failure
        for description, after in events(world, off):
            if after not in origins:
                origins[after] = (description, world)
                queue.append(after)
    return cutovers, []


def check(plans: dict[str, Any], rules: dict[str, tuple[str, str]], events: Events,
          violation: Violation) -> int:
    """Checks that each plan passes, and that each rule's plan fails without the rule."""
    has_failed = False
    for name, first in plans.items():
        cutovers, failure = search(first, events, violation, "")
        print(f"{name}: {cutovers} worlds after the cutover", *failure, sep="\n  ")
        has_failed |= bool(failure) or cutovers == 0
    for rule, (plan, _) in rules.items():
        failure = search(plans[plan], events, violation, rule)[1]
        print(f"without '{rule}':", failure[-1] if failure else "FAILED: the plan passes")
        has_failed |= not failure
    return int(has_failed)
