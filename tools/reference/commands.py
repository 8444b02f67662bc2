# SPDX-License-Identifier: Apache-2.0
"""Prints docs/reference/commands.md."""
import re

from page import bullets, code, count, print_page, rows, sentence, size

GROUPS = {
    "string": "Strings",
    "hash": "Hashes",
    "list": "Lists",
    "set": "Sets",
    "sorted-set": "Sorted sets",
    "stream": "Streams",
    "json": "JSON",
    "bitmap": "Bitmaps",
    "hyperloglog": "HyperLogLog",
    "geo": "Geospatial indexes",
    "generic": "Keys",
    "transactions": "Transactions",
    "lock": "Locks",
    "scripting": "Scripts and functions",
    "pubsub": "Pub/sub",
    "connection": "Connection",
    "server": "Server",
    "cluster": "Cluster",
}

# Commands that only servers and sennit's own tools send.
INTERNAL = re.compile(r"tx|mirror\|(?!status)|backup\|(?!list|unregister)|client\|(import|tunnel)")

INTRODUCTION = """
Commands that Redis also has use the same arguments, replies and error texts, except where a
description or a note after the group says otherwise.
[Differences from Redis](../guides/redis-differences.md) has an overview. `COMMAND DOCS name`
returns a command's complexity. Access to one element of a collection takes O(log N) time. Every
command with subcommands also has HELP, as in `CONFIG HELP`.

The last sections cover
[keys in several shards](#keys-in-several-shards), the restrictions of [MODE multi](#mode-multi) and
[MODE paxos](#mode-paxos), and [unsupported commands](#unsupported-commands). Maximum sizes are in
[Limits](limits.md).
"""

GROUP_NOTES = {
    "transactions": "See [Transactions](../guides/transactions.md).",
    "lock": "Locks require a keyspace in MODE raft. See [Locks](../guides/locks.md).",
    "scripting": """
A script runs in one shard, so give all its keys the same {hash tag}. A script that exceeds its
[time or memory limit](limits.md#scripts-and-functions) is stopped, and its writes are undone.
[Scripts](../guides/scripts.md) lists the commands and Lua functions that a script may call.
""",
    "server": """
SLOWLOG, LATENCY and `INFO commandstats` measure a command on the server that received it, and
include the time spent waiting for disks and other servers. If several commands of a pipeline waited
together, SLOWLOG shows only the first.
""",
}

RESTRICTIONS = f"""
## Keys in several shards

Keys are in the same shard if they have the same keyspace and {{hash tag}}, or if their keyspace has
only one shard. Keys of different databases are always in different shards.

A command on keys in several shards runs as a [transaction](../guides/transactions.md). Commands
such as RENAME, COPY, MOVE, SUNIONSTORE and BITOP can move at most
{count("txn/plan.h", "PLAN_ELEMENTS_MAX")} elements and {size("shard/txn/txn.h", "TXN_BYTES_MAX")}
between shards. Keys in MODE multi or paxos cannot take part in such a transaction.

BLMOVE, BRPOPLPUSH, XREAD and XREADGROUP can block only on keys in one shard, and otherwise fail
with CROSSSLOT. The other blocking commands, such as BLPOP, accept keys in several shards and try
those shards one after another.

## MODE multi

In [MODE multi](../modes/multi.md), each replica accepts writes without contacting the others. Use
MODE raft or primary if one of these restrictions matters:

- XREAD can skip a stream entry that arrives late. A consumer group delivers it at least once.
- MOVE is not available. SWAPDB is not available either, because a partitioned replica would keep
  writing under the old database number.
- Two replicas can pop the same element, for example with LPOP, BLPOP, LMOVE, SPOP or ZPOPMIN.
- SET NX, SETNX, MSETNX, HSETNX, HSETEX FNX and RENAMENX can succeed on two replicas concurrently.
  A write with CLIENT REQUEST can execute twice during a partition. With the option STRICT yes, a
  keyspace refuses these conditional writes, blocking pops, XADD with an explicit ID, and writes
  with CLIENT REQUEST.

## MODE paxos

In [MODE paxos](../modes/paxos.md), all keys of one command, transaction or script need the same
{{hash tag}}. Streams are not available, and a collection has at most
{count("data/item.h", "PAXOS_ELEMENTS_MAX")} elements and
{size("data/item.h", "PAXOS_COLLECTION_BYTES_MAX")}.
"""

INTERNAL_INTRODUCTION = """
## Internal commands

Servers and sennit's backup, import and mirror tools send these commands. Applications do not need
them. `COMMAND DOCS` describes each one.
"""

UNSUPPORTED = """
## Unsupported commands

These Redis commands return an error that gives the reason and an alternative.
"""


def title(name: str) -> str:
    return name.upper().replace("|", " ")


def syntax(row: list[str]) -> str:
    return code(f"{title(row[0])} {row[4]}".strip())


def section(group: str) -> str:
    """Returns the commands of a group, followed by the notes from differences.def."""
    parts = [f"## {GROUPS[group]}", GROUP_NOTES.get(group, "").strip(),
             bullets(f"{syntax(row)}: {row[5]}." for row in commands
                     if row[1] == group and not INTERNAL.match(row[0]))]
    for names, text in rows("difference"):
        if group_of[names.split()[0]] == group:
            parts.append(f"**{', '.join(map(title, names.split()))}:** {text}.")
    return "\n\n".join(filter(None, parts))


commands = [row for row in rows("command")
            if row[3] != "by subcommand" and not row[0].endswith("|help")]
group_of = {row[0]: row[1] for row in rows("command")}
named = {name for names, _ in rows("difference") for name in names.split()}
assert named <= set(group_of), f"unknown commands: {named - set(group_of)}"
assert set(group_of.values()) == set(GROUPS), "GROUPS must list every command group"
print_page("Commands", "src/data/commands/command.def and tools/reference/differences.def",
           INTRODUCTION, *map(section, GROUPS), INTERNAL_INTRODUCTION,
           bullets(syntax(row) for row in commands if INTERNAL.match(row[0])),
           RESTRICTIONS, UNSUPPORTED,
           bullets(f"{names}: {sentence(instead)}" for names, _, instead in rows("absent")))
