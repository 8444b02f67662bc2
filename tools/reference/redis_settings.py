# SPDX-License-Identifier: Apache-2.0
"""Prints docs/reference/redis-settings.md."""
from page import code, print_page, rows, table

INTRODUCTION = """
This page lists the directives of `redis.conf` in Redis 6.2 to 8.8 and Valkey 9.1.
`sennit config convert` applies the list to a file, as described in
[Migrating from Redis](../guides/migrate.md).
"""

SECTIONS = [
    ("setting", "Directives that become settings", "Equivalent",
     "[Settings](settings.md) describes the values. In Redis, `1k` is 1000 bytes, but in sennit it "
     "is 1024."),
    ("command", "Directives that become commands", "Equivalent",
     "[Keyspace options](keyspace-options.md) and [users](acl.md) belong to the cluster, so you "
     "set them once, with a command."),
    ("unsupported", "Unsupported directives", "Alternative",
     "The converter prints a warning, unless the directive has the value with which Redis behaves "
     "like sennit."),
    ("unnecessary", "Unnecessary directives", "Reason", "You can drop these directives."),
]


def section(kind: str, title: str, column: str, text: str) -> str:
    body = [[", ".join(map(code, names.split())), note]
            for of, names, note in rows("directive") if of == kind]
    return f"## {title}\n\n{text}\n\n" + table(["Directive", column], body)


print_page("Redis settings", "src/host/config/redis_directive.def", INTRODUCTION,
           *(section(*s) for s in SECTIONS))
