# SPDX-License-Identifier: Apache-2.0
"""Prints docs/reference/limits.md. Every limit is read from the source that enforces it."""
from page import bullets, constant, count, print_page, size

ACL = "acl/user.h"
BULK = "data/collection/bulk.h"
DEFAULTS = "context/config.c"
ELEMENTS = "data/collection/elements.h"
FUNCTIONS = "script/functions.h"
HANDSHAKES = "host/net/tls_handshakes.c"
POLICY = "meta/policy.h"


def limits(*body: tuple[str, str]) -> str:
    return bullets(f"{item}: {maximum}" for item, maximum in body)


INTRODUCTION = """
This page lists maximum sizes and counts. KB, MB and GB are powers of 1024. Where a
[setting](settings.md) is named, the number is the default of that setting.
"""

DATA = "## Keys and values\n\n" + limits(
    ("Length of a key", size("data/effect.h", "KEY_MAX")),
    ("Length of a string value (`proto-max-bulk-len`)", size(DEFAULTS, "value_bytes_max")),
    ("Length of a member, list element, stream entry, or hash field with its value",
     size(ELEMENTS, "ELEMENT_VALUE_MAX")),
    ("Length of a member, list element, hash field or hash value in MODE multi",
     size("data/collection/crdt_limit.h", "CRDT_COLLECTION_ELEMENT_MAX")),
    ("Elements of a collection in MODE paxos", count("data/item.h", "PAXOS_ELEMENTS_MAX")),
    ("Size of a collection in MODE paxos, with the key counted once per element",
     size("data/item.h", "PAXOS_COLLECTION_BYTES_MAX")),
    ("Length of the name of a stream consumer or consumer group",
     size("data/stream/stream_tree.h", "STREAM_NAME_MAX")),
    ("Nested arrays and objects in a JSON document", count("data/json/source.h", "JSON_DEPTH_MAX")),
    ("Length of a member name in a JSON document",
     size("data/json/stored/layout.h", "JSON_NAME_MAX")),
    ("JSON values that the paths of one command visit",
     count("data/json/path/path.h", "JSON_PATH_WORK_MAX")),
    ("Concurrent values (siblings) that clients can create for one key in MODE multi",
     count("shard/multi/site_versions.c", "SIBLINGS_MAX")),
    ("Total size of the siblings that clients can create for one key",
     size("data/effect.h", "VALUE_MAX")),
    ("Length of a pub/sub message", size("data/command.h", "CHANNEL_MESSAGE_MAX")),
    ("Length of the reply to one command or EXEC", size("data/command.h", "REPLY_BYTES_MAX")),
)

COMMAND = """
## Work of one command

A shard executes one command at a time, so a command on millions of elements delays that shard's
other clients for seconds. The server's other shards keep serving, with
[a few exceptions](../internals/modes.md#large-requests).
A command that exceeds a limit fails and changes nothing. So does the
script or the writing transaction that contains the command.

""" + limits(
    ("Arguments of a command", count("wire/frame.h", "FORWARD_ARGS_MAX")),
    ("Size of the log entry of a command or EXEC that writes to collections",
     size(BULK, "BULK_ENTRY_MAX")),
    ("Total length of the key names that KEYS returns",
     size("route/fanout/fanout.c", "KEYS_BYTES_MAX")),
    ("Total size of the sources of BITOP", size("data/effect.h", "VALUE_MAX")),
    ("Fields that one BITFIELD writes", count("data/string/bitfield.c", "WRITES_MAX")),
    ("Keys of PFCOUNT or PFMERGE", count("data/string/hyperloglog.c", "KEYS_MAX")),
    ("Length of each value of LCS", size("data/string/lcs.c", "LENGTH_MAX")),
) + """

The log entry of a write holds every written element. Each member of a sorted set counts twice
toward the entry's size. A write needs about four times the size of its entry in memory, and fails
with FULL if that exceeds the `memory` setting. A write that only removes elements is exempt from
this memory check. If a key is too large for RESTORE, move it with `sennit backup`.
"""

CLUSTER = "## Cluster\n\n" + limits(
    ("Servers in a cluster", count("meta/meta.h", "META_SERVERS_MAX")),
    ("Keyspaces in a cluster", count("meta/commands/command.c", "KEYSPACES_MAX")),
    ("Shards in a cluster", count("meta/commands/command.c", "CLUSTER_SHARDS_MAX")),
    ("Shards of one keyspace (SHARDS)", count(POLICY, "POLICY_SHARDS_MAX")),
    ("Replicas of one shard, in any mode (REPLICAS)", count(POLICY, "POLICY_REPLICAS_MAX")),
    ("Additional non-voting replicas of one shard (LEARNERS)",
     count(POLICY, "POLICY_LEARNERS_MAX")),
    ("Regions of one keyspace (REGIONS)", count(POLICY, "POLICY_REGIONS_MAX")),
    ("Replicas of one shard with REGIONS in MODE raft and primary",
     count(POLICY, "POLICY_MEMBERS_MAX")),
    ("Replicas of one shard with REGIONS in MODE multi", count(POLICY, "POLICY_SITES_MAX")),
    ("Numbered databases", count("data/item.h", "N_DATABASES")),
    ("Length of the name of a keyspace, server, region or zone",
     size("meta/meta.h", "META_NAME_MAX")),
) + """

Except in MODE multi, a shard has 1, 3 or 5 voters. A cluster of two servers therefore has one voter
per shard, and tolerates no more failures than a single server.
"""

TRANSACTIONS = "## Transactions, sessions and locks\n\n" + limits(
    ("Data that a cross-shard transaction writes to one shard",
     size("shard/txn/txn.h", "TXN_BYTES_MAX")),
    ("Data that one command moves between shards", size("shard/txn/txn.h", "TXN_BYTES_MAX")),
    ("Elements that one command moves between shards", count("txn/plan.h", "PLAN_ELEMENTS_MAX")),
    ("Commands that one transaction runs in one shard, counting each key of MGET, MSET or DEL as "
     "a command",
     "less than " + count("wire/frame.h", "FORWARD_COMMANDS_MAX")),
    ("Keys of a blocking pop, such as BLPOP, if they are in several shards",
     count("route/blocking/blocked.c", "SUBREQUESTS_MAX")),
    ("Shards in one session token", count("client/session_token.c", "TOKEN_SHARDS_MAX")),
    ("CLIENT REQUEST ids that one shard stores", count(DEFAULTS, "dedup_max")),
    ("Length of a CLIENT REQUEST id", size("shard/shard.h", "SHARD_REQUEST_ID_MAX")),
    ("Length of a reply that is stored for a CLIENT REQUEST id",
     size("shard/txn/dedup.c", "DEDUP_REPLY_BYTES_MAX")),
    ("Locks in one shard", count("shard/txn/lock.c", "LOCKS_MAX")),
    ("Length of the name or owner of a lock", size("shard/txn/lock.c", "NAME_MAX_BYTES")),
    ("Keys attached to one lock", count("shard/txn/attachment.h", "LOCK_KEYS_MAX")),
    ("Attached keys in one shard", count("shard/txn/attachment.h", "ATTACHMENTS_MAX")),
    ("Length of the name of an attached key", size("shard/txn/attachment.h", "ATTACHED_KEY_MAX")),
    ("TTL of a lock", count("shard/txn/lock.c", "DAY_MS") + " ms"),
)

SCRIPTS = "## Scripts and functions\n\n" + limits(
    ("Run time of a script (`busy-reply-threshold`)",
     f"{constant(DEFAULTS, 'script_limit_ns') // 1000000} ms"),
    ("Memory of a running script", size("script/execution.h", "SCRIPT_BYTES_MAX")),
    ("Length of a script", size("script/cache.h", "SCRIPT_TEXT_MAX")),
    ("Size of the script cache of one server", size("script/cache.h", "SCRIPT_CACHE_BYTES_MAX")),
    ("Function libraries in a cluster", count(FUNCTIONS, "LIBRARIES_MAX")),
    ("Total size of all function libraries", size(FUNCTIONS, "LIBRARIES_BYTES_MAX")),
    ("Size of one function library", size(FUNCTIONS, "LIBRARY_BYTES_MAX")),
    ("Functions in one library", count(FUNCTIONS, "LIBRARY_FUNCTIONS_MAX")),
    ("Length of the script for CONFLICT merge", size("script/merge.h", "MERGE_TEXT_MAX")),
)

CLIENTS = "## Client connections\n\n" + limits(
    ("Connections to one server (`maxclients`)", count(DEFAULTS, "clients_max")),
    ("Extra connections beyond `maxclients`, which can run only administrative commands",
     count("route/pending_reply.h", "CLIENTS_OVER_LIMIT_MAX")),
    ("Length of one command, or of one MULTI with its watched keys (`client-query-buffer-limit`)",
     size(DEFAULTS, "client_input_bytes_max")),
    ("Unsent replies before the server pauses a client's commands (`client-output-pause-bytes`)",
     size(DEFAULTS, "client_output_pause_bytes")),
    ("Unsent replies before the server disconnects a client (`client-output-bytes-max`)",
     size(DEFAULTS, "client_output_bytes_max")),
    ("Unread messages before the server disconnects a subscriber (`client-output-buffer-limit`)",
     size(DEFAULTS, "hard_bytes")),
    ("Buffers of all clients together (`maxmemory-clients`)",
     f"{constant(DEFAULTS, 'CLIENT_MEMORY_PERCENT')}% of `memory`"),
) + """

When the client buffers reach `maxmemory-clients`, commands with large replies wait. The server also
disconnects clients that do not read their replies, starting with the largest buffers. CLIENT
NO-EVICT exempts a connection.

A client may send a whole pipeline before it reads the first reply. The server buffers such input up
to half of `client-query-buffer-limit`, and up to a third of its free memory. Beyond that, the
client must read replies before it can send more.
"""

TLS = "## TLS connections\n\n" + limits(
    ("Time for a new connection to send its first byte, and the same again to finish the "
     "handshake",
     f"{constant(HANDSHAKES, 'HANDSHAKE_TIMEOUT_MS') // 1000} s"),
    ("Unfinished handshakes of clients", count(HANDSHAKES, "CLIENT_HANDSHAKES_MAX")),
    ("Unfinished handshakes on the peer port", count(HANDSHAKES, "PEER_HANDSHAKES_MAX")),
    ("Unfinished handshakes on the HTTP port", count(HANDSHAKES, "HTTP_HANDSHAKES_MAX")),
    ("Size of the other side's certificate chain", size("host/tls/session.c", "CHAIN_BYTES_MAX")),
) + """

If too many handshakes are unfinished, a new connection replaces the oldest one. The `memory`
setting does not cover TLS, which takes about 21 KB for an idle connection, up to 55 KB for a busy
one, and 50 to 170 KB for a handshake in progress.
"""

ACL_RULES = "## ACL rules\n\n" + limits(
    ("Length of a user's name", size(ACL, "ACL_NAME_MAX")),
    ("Length of one [rule](acl.md), such as a password or a pattern",
     size(ACL, "ACL_RULE_BYTES_MAX")),
    ("Rules in one ACL SETUSER, and also the total of one user's patterns and command rules",
     count(ACL, "ACL_RULES_MAX")),
    ("Size of all rules of one user", size(ACL, "ACL_USER_BYTES_MAX")),
    ("Passwords of one user", count(ACL, "ACL_PASSWORDS_MAX")),
    ("Selectors of one user", count(ACL, "ACL_SELECTORS_MAX")),
    ("Length of a channel name that a glob pattern can match (`prefix*` matches any length)",
     size("data/effect.h", "KEY_MAX")),
)

UNSUPPORTED = """
## Unsupported features

The following features are not planned. Instead of the etcd API, use a Redis client with MODE raft,
[locks](../guides/locks.md) and the [change feed](../guides/change-feed.md). Instead of historical
reads, [restore a continuous backup](../operations/backup.md#undo-a-mistake) to the time that you
need. For encryption at rest, encrypt the disks and the backup storage. Shards do not split
automatically, so [raise SHARDS](../guides/keyspaces.md#change-the-options) while the keyspace is in
use. A script cannot span shards, so give its keys one hash tag, or use a
[transaction](../guides/transactions.md). Instead of tracing in the server, use the
[metrics](../operations/monitor.md), SLOWLOG and the tracing of your client library. Instead of a
Kubernetes operator, use the [Helm chart](../operations/install.md#kubernetes); the servers place
and repair their replicas themselves.

- MODE paxos has no MAXMEMORY or EVICT. Limit its data with TTLs.
- TLS has no renegotiation, no session resumption and no certificate revocation lists. To revoke a
  certificate, [replace the authority](../operations/security.md).

The command reference lists the [unsupported commands](commands.md#unsupported-commands).
"""

print_page("Limits", "constants in src/", INTRODUCTION, DATA, COMMAND, CLUSTER,
           TRANSACTIONS, SCRIPTS, CLIENTS, TLS, ACL_RULES, UNSUPPORTED)
