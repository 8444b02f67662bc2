# SPDX-License-Identifier: Apache-2.0
"""Prints docs/reference/commands.md. The notes in differences.def link to its headings."""
from page import code, count, print_page, rows, sentence, size, table

GROUPS = {
    "string": "Strings",
    "hash": "Hashes",
    "list": "Lists",
    "set": "Sets",
    "sorted-set": "Sorted sets",
    "stream": "Streams",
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

INTRODUCTION = """
Commands that Redis also has use the arguments, replies and error texts of Redis 7.2. Differences
are marked **Unlike Redis**. The column *Since* gives the version of Redis or sennit that
introduced the command. Every command with subcommands also has HELP, as in `CONFIG HELP`.

Keyspaces in [MODE multi](#mode-multi) and [MODE paxos](#mode-paxos) support only some of the
commands. A few Redis commands are [not supported](#unsupported-commands) at all. See also
[errors](errors.md) and [limits](limits.md).
"""

GROUP_NOTES = {
    "transactions": """
The [transactions guide](../guides/transactions.md) explains transactions over several shards, and
how commands such as DBSIZE and INFO behave inside MULTI.
""",
    "lock": """
Locks require a keyspace in MODE raft. The [locks guide](../guides/locks.md) shows how to use
locks and fencing tokens.
""",
    "server": """
SLOWLOG, LATENCY and `INFO commandstats` measure a command from the moment that the server reads it
until the reply. The time therefore includes waiting for disks and other servers. The server that
received the command records the time, even if another server executed the command. If several
commands of a pipeline waited together, SLOWLOG shows only the first.

An operator can still run administrative commands on a server that has
[reached `maxclients`](limits.md#client-connections).
""",
}

REASONS = f"""
## Limits of one command

A server executes one command at a time, and logs the command's writes as one entry. The
[limits](limits.md#work-of-one-command) restrict the size of that entry and the work of a few
commands. A command that exceeds its limit fails and changes nothing.

Stored data has size limits too. A key has at most {size("data/effect.h", "KEY_MAX")}. A field or
member is stored as an internal key with a prefix, which leaves
{size("data/collection/elements.h", "ELEMENT_NAME_MAX")} for its name.

## Keys in several shards

Keys are in the same shard if they have the same keyspace and {{hash tag}}, or if their keyspace has
only one shard. Keys of different databases are always in different shards.

A command on keys in several shards runs as a [transaction](../guides/transactions.md) with
two-phase commit. The transaction passes whole values through one server, so the size of the values
is limited. Keys in MODE multi or paxos cannot take part, because these modes have no leader that
could lock the keys.

## Inside MULTI and scripts

MULTI accepts the same commands as in Redis. KEYS, DBSIZE, FLUSHDB and similar commands may need to
visit several shards. Such a command runs in its place in the queue, but splits the transaction into
separate atomic parts. The [transactions guide](../guides/transactions.md) has the rules.

A [script](../guides/scripts.md) runs in the shard of its keys:

- A script can call all commands on keys except LOCK and FENCE. A script can also call PING, ECHO,
  TIME, PUBLISH and SPUBLISH.
- In a script, KEYS, SCAN, DBSIZE and RANDOMKEY see only the script's shard.
- A script cannot call FLUSHDB, FLUSHALL, or connection and server commands such as SUBSCRIBE,
  PUBSUB, WAIT, INFO and CONFIG. Send these commands separately, and pass their results to the
  script as arguments.

## Blocking commands

The leader of a shard keeps the queue of blocked clients in memory. When an element is pushed, the
pop for the first blocked client follows as a separate write. This design has these consequences:

- Another command can take the element between the push and the pop. The blocked client then keeps
  its place in the queue.
- After a leader change, clients of the same server keep their order. The order between clients of
  different servers can change.
- If a client disconnects while its pop is being committed, the client's server puts the element
  back. If the pop had emptied the key, the key loses its TTL.
- The element is lost if it cannot be put back, or if the client's server crashes before replying.
  The element may also be lost if the reply is UNCERTAIN. To avoid these losses, use BLMOVE or
  XREADGROUP, which keep the element where another worker can find it.
- BLMOVE, BRPOPLPUSH, XREAD and XREADGROUP block on a single leader. When they block on keys in
  several shards, these commands fail with CROSSSLOT.

The [guide to blocking commands](../guides/blocking.md) has the details.

## MODE multi

In [MODE multi](../modes/multi.md), each replica accepts writes without contacting the other
replicas, and the writes are merged later. Use MODE raft or primary if you need a feature that this
design rules out:

- **No streams.** The replicas do not agree on an order of entry ids.
- **No LINSERT.** The replicas can merge only insertions at the ends of a list.
- **No hash field TTLs.** The replicas merge only the TTLs of whole keys.
- **No blocking commands.** There is no leader that could give an element to exactly one client.
- **No SWAPDB.** A partitioned replica would keep writing under the old database number.
- **Pops and NX writes can succeed on two replicas.** Each replica decides from the writes that it
  has received so far. A STRICT keyspace refuses SET NX, SETNX, MSETNX, HSETNX and RENAMENX.
- **A write with CLIENT REQUEST can execute twice during a partition.** A replica knows only the
  request ids that it has received. A STRICT keyspace refuses CLIENT REQUEST.
- **An element has at most {size("data/multi/crdt_collection.h", "CRDT_COLLECTION_ELEMENT_MAX")}.**
  The concurrent versions from all replicas must fit in one record.

Deleting, overwriting or expiring a [large collection](../modes/multi.md#large-collections) takes
constant time. Below feature level 4, one command can remove, replace or copy at most
{count("data/item.h", "MULTI_MASTER_REMOVED_MAX")} elements.

## MODE paxos

A keyspace in [MODE paxos](../modes/paxos.md) holds all data types except streams. A replica that
has missed a write receives the whole collection, so a collection can have at most
{count("data/item.h", "PAXOS_ELEMENTS_MAX")} elements and
{size("data/item.h", "PAXOS_COLLECTION_BYTES_MAX")}. Keep streams and larger collections in
MODE raft, which is also linearizable.

The replicas agree on each hash slot separately. All keys of one command, transaction or script
therefore need the same {{hash tag}}.

## Unsupported commands

These Redis commands return an error that names the alternative.
"""


def command(name: str, since: str, complexity: str, arguments: str, summary: str) -> list[str]:
    syntax = f"{name.upper().replace('|', ' ')} {arguments}".strip()
    notes = [f"{text}." for names, text in rows("difference") if name in names.split()]
    description = " ".join([f"{summary}.", *(["**Unlike Redis:**"] if notes else []), *notes])
    return [code(syntax), description, complexity, since]


def group(name: str) -> str:
    """Returns the section for a group of commands, without containers and HELP subcommands."""
    body = [command(row[0], *row[2:]) for row in rows("command")
            if row[1] == name and row[3] != "by subcommand" and not row[0].endswith("|help")]
    return (f"## {GROUPS[name]}\n{GROUP_NOTES.get(name, '')}\n"
            + table(["Command", "Description", "Complexity", "Since"], body))


known = {row[0] for row in rows("command")}
unknown = {name for names, _ in rows("difference") for name in names.split()} - known
assert not unknown, f"differences.def names unknown commands: {unknown}"
assert {row[1] for row in rows("command")} == set(GROUPS), "GROUPS must list every command group"
print_page("Commands", "src/data/commands/, src/data/absent.def and differences.def",
           INTRODUCTION, *map(group, GROUPS), REASONS,
           table(["Commands", "Reason", "Alternative"],
                 ([names, sentence(why), sentence(instead)]
                  for names, why, instead in rows("absent"))))
