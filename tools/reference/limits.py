# SPDX-License-Identifier: Apache-2.0
"""Prints docs/reference/limits.md. Every limit is read from the source that enforces it."""
from page import constant, count, print_page, size, table

ACL = "acl/user.h"
BULK = "data/collection/bulk.h"
DEFAULTS = "context/config.c"
ELEMENTS = "data/collection/elements.h"
FUNCTIONS = "script/functions.h"
HANDSHAKES = "host/net/tls_handshakes.c"
POLICY = "meta/policy.h"


def limits(*body: tuple[str, str]) -> str:
    return table(["Item", "Maximum"], body)


INTRODUCTION = """
This page lists the limits on sizes and counts, and the
[features that sennit does not support](#unsupported-features). KB, MB and GB are powers of 1024.
Where a [setting](settings.md) is named, the number is the default of that setting.
"""

DATA = "## Keys and values\n\n" + limits(
    ("Length of a key", size("data/effect.h", "KEY_MAX")),
    ("Length of a string value (`proto-max-bulk-len`)", size(DEFAULTS, "value_bytes_max")),
    ("Length of a hash field name, or of a member of a set or sorted set",
     size(ELEMENTS, "ELEMENT_NAME_MAX")),
    ("Length of a hash value, list element or stream entry",
     size(ELEMENTS, "ELEMENT_VALUE_MAX")),
    ("Length of a hash value or list element in MODE multi",
     size("data/multi/crdt_collection.h", "CRDT_COLLECTION_ELEMENT_MAX")),
    ("Elements of a collection in MODE paxos", count("data/item.h", "PAXOS_ELEMENTS_MAX")),
    ("Size of a collection in MODE paxos, with the key counted once per element",
     size("data/item.h", "PAXOS_COLLECTION_BYTES_MAX")),
    ("Length of the name of a stream consumer or consumer group",
     size("data/stream/stream_tree.h", "STREAM_NAME_MAX")),
    ("Concurrent values (siblings) that clients can create for one key in MODE multi",
     count("shard/multi/site_versions.c", "SIBLINGS_MAX")),
    ("Length of a pub/sub message", size("data/command.h", "CHANNEL_MESSAGE_MAX")),
    ("Length of the reply to one command or EXEC", size("data/command.h", "REPLY_BYTES_MAX")),
)

COMMAND = """
## Work of one command

As in Redis, a server executes one command at a time, so a command on millions of elements delays
other clients for seconds. In MODE raft and primary, the number of elements that a command reads,
stores or removes is not limited. A command that exceeds a limit below fails and changes nothing.

A write needs about four times the size of its log entry in memory. The entry has the names and
values of the elements, and about 8 to 12 bytes more for each. A stored sorted set has each member
twice. A write that names its elements as arguments also repeats the key and 30 bytes for each.
A large write that does not fit within `--memory` fails with FULL. Removals are not refused.

RESTORE accepts the output of DUMP unless the payload exceeds `proto-max-bulk-len` or the elements
exceed one log entry. Use `sennit backup` for such a key. A script has
[its own limits](#scripts-and-functions), but the time for removing a large range is added to its
run time limit.

""" + limits(
    ("Arguments of a command", count("wire/frame.h", "FORWARD_ARGS_MAX")),
    ("Arguments of a command below feature level 4",
     count("wire/frame.h", "FORWARD_ARGS_LEVEL_3_MAX")),
    ("Size of the log entry of a command or EXEC that writes to collections",
     size(BULK, "BULK_ENTRY_MAX")),
    ("Elements that one command removes, replaces or copies in MODE multi below feature level 4",
     count("data/item.h", "MULTI_MASTER_REMOVED_MAX")),
    ("Total length of the key names that KEYS returns", size("route/fanout.c", "KEYS_BYTES_MAX")),
)

CLUSTER = "## Cluster\n\n" + limits(
    ("Servers in a cluster", count("meta/meta.h", "META_SERVERS_MAX")),
    ("Keyspaces in a cluster", count("meta/command.c", "KEYSPACES_MAX")),
    ("Shards in a cluster", count("meta/command.c", "CLUSTER_SHARDS_MAX")),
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

Except in MODE multi, a shard has 1, 3 or 5 voters. If REPLICAS is even, the last replica is a
learner, which stores the data and serves reads but does not count toward a majority. In a cluster
of two servers, the second server remains a learner until a third server has caught up. Two servers
therefore tolerate no more failures than one. In MODE paxos, such an extra replica holds no data.
"""

TRANSACTIONS = "## Transactions, sessions and locks\n\n" + limits(
    ("Data that a cross-shard transaction writes to one shard",
     size("shard/txn/txn.h", "TXN_BYTES_MAX")),
    ("Data that one command moves between shards", size("shard/txn/txn.h", "TXN_BYTES_MAX")),
    ("Elements that one command moves between shards", count("txn/plan.h", "PLAN_ELEMENTS_MAX")),
    ("Commands of one transaction in one shard; MGET, MSET and DEL count once per key",
     "less than " + count("wire/frame.h", "FORWARD_COMMANDS_MAX")),
    ("Keys of a blocking pop across shards", count("route/blocking/blocked.c", "SUBREQUESTS_MAX")),
    ("Shards in one session token", count("client/session_token.c", "TOKEN_SHARDS_MAX")),
    ("CLIENT REQUEST ids that one shard stores", count(DEFAULTS, "dedup_max")),
    ("Length of a CLIENT REQUEST id", size("shard/shard.h", "SHARD_REQUEST_ID_MAX")),
    ("Length of a reply that is stored for a CLIENT REQUEST id",
     size("shard/txn/dedup.c", "DEDUP_REPLY_BYTES_MAX")),
    ("Locks in one shard", count("shard/txn/lock.c", "LOCKS_MAX")),
    ("Length of the name or owner of a lock", size("shard/txn/lock.c", "NAME_MAX_BYTES")),
    ("TTL of a lock", count("shard/txn/lock.c", "DAY_MS") + " ms"),
)

SCRIPTS = "## Scripts and functions\n\n" + limits(
    ("Run time of a script (`busy-reply-threshold`)",
     f"{constant(DEFAULTS, 'script_limit_ns') // 1000000} ms"),
    ("Memory of a running script", size("data/script/script.h", "SCRIPT_BYTES_MAX")),
    ("Length of a script", size("script/cache.h", "SCRIPT_TEXT_MAX")),
    ("Size of the script cache of one server", size("script/cache.h", "SCRIPT_CACHE_BYTES_MAX")),
    ("Function libraries in a cluster", count(FUNCTIONS, "LIBRARIES_MAX")),
    ("Total size of all function libraries", size(FUNCTIONS, "LIBRARIES_BYTES_MAX")),
    ("Size of one function library", size(FUNCTIONS, "LIBRARY_BYTES_MAX")),
    ("Functions in one library", count(FUNCTIONS, "LIBRARY_FUNCTIONS_MAX")),
    ("Length of the script for CONFLICT merge", size("script/merge.h", "MERGE_TEXT_MAX")),
)

PAUSES = "The server pauses the client's further commands."
DISCONNECTS = "The server disconnects the client."
CLIENTS = """
## Client connections

If a client sends commands faster than the server can execute them, the server reads from that
connection more slowly.

""" + table(["Item", "Maximum", "Beyond the maximum"], [
    ("Connections to one server (`maxclients`)", count(DEFAULTS, "clients_max"),
     "New connections can run only administrative commands."),
    ("Requests of one client that wait for other servers",
     count("route/backpressure/pipeline_window.h", "PIPELINE_WINDOW_MIN")
     + ", or more over a long round trip",
     PAUSES),
    ("Unsent replies before a pause (`client-output-pause-bytes`)",
     size(DEFAULTS, "client_output_pause_bytes"), PAUSES),
    ("Unsent replies before a disconnect (`client-output-bytes-max`)",
     size(DEFAULTS, "client_output_bytes_max"), DISCONNECTS),
    ("Unread messages of one subscriber (`client-output-buffer-limit`)",
     size(DEFAULTS, "hard_bytes"), DISCONNECTS),
    ("Buffers of all clients together (`maxmemory-clients`)",
     f"{constant(DEFAULTS, 'CLIENT_MEMORY_PERCENT')}% of `--memory`",
     "Commands with large replies wait. The server disconnects clients that do not read."),
    ("Length of one command (`client-query-buffer-limit`)",
     size(DEFAULTS, "client_input_bytes_max"), DISCONNECTS),
    ("Watched keys and queued commands of one MULTI (`client-query-buffer-limit`)",
     size(DEFAULTS, "client_input_bytes_max"), "The command fails."),
]) + f"""

**Long pipelines.** A client may send a whole pipeline before it reads the first reply. The server
buffers such input up to half of `client-query-buffer-limit`, and up to a third of the memory that
is free under `--memory`. Beyond that, the client must read replies before it can send more.

**Large transactions.** A command or MULTI that is larger than `--memory` fails with FULL. Watched
keys beyond {size("client/multi.c", "UNCHECKED_BYTES_MAX")} must fit in the memory that is free.

**Extra connections.** The server accepts {count("route/pending_reply.h", "CLIENTS_OVER_LIMIT_MAX")}
connections beyond `maxclients`, so that an operator can always connect. A data command or PING on
an extra connection fails with `ERR max number of clients reached`. When all extra connections are
in use, a new connection replaces the extra connection that has been idle longest.

**Timeouts.** A request that finds no leader within `request-timeout` fails with NOLEADER. If the
server already knows that no leader can be elected, the request fails after
{count("route/outage.h", "OUTAGE_WAIT_MS")} ms. A write that was sent to the leader but not
confirmed in time fails with UNCERTAIN.
"""

REPLACES = "A new connection replaces the oldest unfinished one."

TLS = """
## TLS connections

A connection counts toward `maxclients` once its handshake is complete. While many handshakes are
waiting and other clients are active, handshakes get at most half of the server's time.

""" + table(["Item", "Maximum", "Beyond the maximum"], [
    ("Time to send the first byte, and then time to finish the handshake",
     f"{constant(HANDSHAKES, 'HANDSHAKE_TIMEOUT_MS') // 1000} s",
     "The server closes the connection. In mode `allow`, a connection that has sent nothing "
     "stays open as plain text."),
    ("Unfinished handshakes of clients; fewer if the process may open few files",
     count(HANDSHAKES, "CLIENT_HANDSHAKES_MAX"), REPLACES),
    ("Unfinished handshakes on the peer port; fewer if the process may open few files",
     count(HANDSHAKES, "PEER_HANDSHAKES_MAX"), REPLACES),
    ("Unfinished handshakes on the HTTP port", count(HANDSHAKES, "HTTP_HANDSHAKES_MAX"), REPLACES),
    ("Client handshakes in progress: one per "
     f"{size(HANDSHAKES, 'MEMORY_PER_STARTED_BYTES')} of `--memory`",
     f"{count(HANDSHAKES, 'STARTED_MIN')} to {count(HANDSHAKES, 'STARTED_MAX')}",
     "Further handshakes wait. The server closes handshakes that have been in progress for "
     f"{count(HANDSHAKES, 'STALLED_MS')} ms."),
    ("Size of the other side's certificate chain", size("host/tls/session.c", "CHAIN_BYTES_MAX"),
     "The handshake fails."),
]) + """

**Memory.** `--memory` does not include the memory of TLS. An idle connection takes about 21 KB. A
connection holds at most 17 KB more for incomplete input, and as much for output that the client has
not read. A handshake in progress takes about 50 KB, or about 170 KB if its first message has the
maximum size.

**Errors.** The server logs a failure as `TLS failed on the client connection from ADDRESS: CAUSE`,
at most once a minute for each host and cause. The INFO fields `tls_failures_*` count all failures.

""" + table(["Situation", "What the other side receives", "Counted as"], [
    ("A plain-text Redis client, in mode `require`", "`ERR this server requires TLS`",
     "`plain_text`"),
    ("A plain-text HTTP client, in mode `require`", "Status 400 with the reason", "`plain_text`"),
    ("A server without TLS, in mode `require`", "A refusal, which that server logs",
     "`plain_text`"),
    ("A certificate that is expired, untrusted, or for another name or usage", "A TLS alert",
     "`certificate`"),
    ("No certificate, although one is required", "A TLS alert", "`no_certificate`"),
    ("The other side rejects this server's certificate", "", "`rejected`"),
    ("A version before TLS 1.2, no common cipher, or corrupt data", "A TLS alert", "`protocol`"),
    ("A handshake that times out or is abandoned", "The connection closes.", "`unfinished`"),
    ("A handshake that is closed because of a limit above", "The connection closes.",
     "`overload`"),
    ("A TLS client, in mode `off`", "The connection closes, and the server logs the reason.", ""),
]) + """

In mode `allow`, a server connects in plain text only to a server that replies in plain text. An
invalid certificate never causes a fallback. Mode `allow` does not protect against an attacker who
can change the traffic, because that attacker can forge such a reply.
"""

ACL_RULES = "## ACL rules\n\n" + limits(
    ("Length of a user's name", size(ACL, "ACL_NAME_MAX")),
    ("Length of one [rule](acl.md), such as a password or a pattern",
     size(ACL, "ACL_RULE_BYTES_MAX")),
    ("Rules in one ACL SETUSER; patterns and command rules of one user",
     count(ACL, "ACL_RULES_MAX")),
    ("Size of all rules of one user", size(ACL, "ACL_USER_BYTES_MAX")),
    ("Passwords of one user", count(ACL, "ACL_PASSWORDS_MAX")),
    ("Selectors of one user", count(ACL, "ACL_SELECTORS_MAX")),
    ("Length of a channel name that a pattern other than `prefix*` can match",
     size("data/effect.h", "KEY_MAX")),
)

UNSUPPORTED = "## Unsupported features\n\n" + table(["Feature", "What happens"], [
    ("Streams in MODE paxos", "The commands fail with the error code MODE."),
    ("Streams and hash field TTLs in MODE multi", "The commands fail with the error code MODE."),
    ("MAXMEMORY and EVICT in MODE multi and MODE paxos",
     "The options fail with BADPOLICY. Limit the data with TTLs."),
    ("ADOPT and changing SHARDS in MODE multi and MODE paxos",
     "The command fails with BADPOLICY. Move the keys with a backup and a restore."),
    ("TLS renegotiation", "The server closes the connection. TLS 1.3 key updates work."),
    ("Resuming TLS sessions", "Every connection makes a full handshake."),
    ("Certificate revocation lists", "A file that contains one is refused. "
     "[Replace the authority](../operations/tls.md#replace-the-authority) instead."),
]) + """

The command reference lists the [unsupported Redis commands](commands.md#unsupported-commands).
"""

print_page("Limits", "constants in src/", INTRODUCTION, DATA, COMMAND, CLUSTER,
           TRANSACTIONS, SCRIPTS, CLIENTS, TLS, ACL_RULES, UNSUPPORTED)
