# SPDX-License-Identifier: Apache-2.0
"""Prints docs/reference/redis-settings.md."""
from page import bullets, code, print_page, rows

INTRODUCTION = """
This page lists the directives of `redis.conf` in Redis 6.2 to 8.8 and Valkey 9.1.
`sennit config convert` [converts a file](../guides/migrate.md) and explains each directive that it
cannot convert. The size `1k` means 1000 bytes in Redis, but 1024 bytes in sennit.
"""


def directives(kind: str) -> dict[str, list[str]]:
    """Returns the directives of one kind, grouped by their advice."""
    groups: dict[str, list[str]] = {}
    for of, names, advice in rows("directive"):
        if of == kind:
            groups.setdefault(advice, []).extend(map(code, names.split()))
    return groups


def with_advice(groups: dict[str, list[str]]) -> str:
    return bullets(f"{', '.join(names)}: {advice}." for advice, names in groups.items())


def names_only(groups: dict[str, list[str]]) -> str:
    return ", ".join(sorted(name for names in groups.values() for name in names)) + "."


settings = directives("setting")
same = {advice: names for advice, names in settings.items() if advice == f"set {names[0]}"
        and len(names) == 1}
print_page("Redis settings", "src/host/config/redis_directive.def", INTRODUCTION,
           "## Directives that become settings",
           "These directives become [settings](settings.md) with the same "
           "name: " + names_only(same),
           with_advice({advice: settings[advice] for advice in settings if advice not in same}),
           "## Directives that become commands", with_advice(directives("command")),
           "## Unsupported directives",
           with_advice(directives("unsupported")),
           "## Unnecessary directives",
           "sennit does not need these directives, so you can drop "
           "them: " + names_only(directives("unnecessary")))
