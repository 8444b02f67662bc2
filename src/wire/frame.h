/* SPDX-License-Identifier: Apache-2.0 */
/* The format of the data on a connection between two servers, version 1.
 * docs/internals/wire-format.md describes the whole protocol.
 *
 * A connection carries frames. A frame is a checksummed unit with the following header.
 * All integers are little-endian.
 *
 *    at  size  field
 *     0     4  length       size of the whole frame, FRAME_HEADER_BYTES to FRAME_BYTES_MAX
 *     4     2  magic        0x5353
 *     6     1  version      1
 *     7     1  kind         enum frame_kind
 *     8     8  crc          XXH3 of all later bytes, seeded with bytes 0 to 7
 *    16     8  cluster      cluster id; 0 in HELLO and JOIN from a new server
 *    24     4  from         sender's server id; 0 in HELLO and JOIN from a new server
 *    28     4  to           receiver's server id; 0 if not known yet (HELLO, JOIN)
 *    32     8  incarnation  random id of this run of the sender's process
 *    40        body
 *
 * The body of a BATCH frame is a sequence of messages. Each message is u32 length, u32
 * Raft group, u8 kind (enum message_kind), and `length` bytes of body.
 *
 * A message of more than PIECE_BYTES_MAX is sent as a stream of PIECE frames instead. A PIECE
 * body is u64 stream number, u64 offset, u64 total size, and bytes. The pieces of a
 * stream arrive in order. BATCH frames may arrive between them, so a large value does not
 * delay heartbeats. The reassembled stream has the format of a BATCH body. From feature
 * level 4 on, smaller messages may be sent in pieces too, and one stream with an even
 * number and one with an odd number may be in progress together.
 *
 *      const size_t at = frame_begin(&out, &head);
 *      hello_encode(&out, &hello);
 *      frame_end(&out, at);
 *
 * Decoded structs point into the input. The cluster's feature level (meta/meta.h)
 * determines which kinds of messages may be sent. */
#pragma once

#include "base/block.h"
#include "base/ids.h"

enum {
    FRAME_HEADER_BYTES = 40,
    FRAME_BYTES_MAX = 1 << 20,
    PIECE_BYTES_MAX = 256 * 1024,
    FRAME_VERSION = 1
};

enum frame_kind {
    /* First frame in each direction: the sender's name, and a random nonce for
     * authentication. */
    FRAME_HELLO = 1,
    FRAME_PROOF, /* HMAC of the other side's nonce, keyed with the cluster secret. */
    FRAME_JOIN,  /* A server that has no id yet requests membership. */
    /* Reply to FRAME_JOIN: the cluster id and the new member's server id, or the reason
     * for a refusal. */
    FRAME_JOINED,
    /* The reason for closing the connection: u8 enum refusal_reason, then text. */
    FRAME_REFUSED,
    FRAME_BATCH,
    FRAME_PIECE,
    /* A server is alive, but in a long event loop iteration (src/peer/busy.h). Since
     * feature level 4. */
    FRAME_BUSY,
    /* Asks whether a server that has no cluster yet agrees to create one, or replies to that
     * question (src/peer/probe.h). Since feature level 4. */
    FRAME_PROBE,
    /* Measures the round-trip time (src/peer/ping.c). Since feature level 4. */
    FRAME_PING,
    /* A numbered marker that measures queueing delay on a connection, or its acknowledgement
     * (src/peer/window.h). Since feature level 4. */
    FRAME_MARK,
    FRAME_RECEIPT,
    /* A BATCH or PIECE frame, compressed with zstd (src/peer/compression.h). Since feature
     * level 4. */
    FRAME_COMPRESSED,
    /* Shows that the sender's process is running, or requests such frames (src/peer/keepalive.h).
     * Since feature level 5. */
    FRAME_KEEPALIVE,
    FRAME_KIND_END,
};

struct frame {
    enum frame_kind kind;
    struct cluster_id cluster;
    struct server_id from, to;
    struct incarnation incarnation;
    struct bytes body;
};

enum frame_result {
    FRAME_OK = 0,
    FRAME_INCOMPLETE, /* `*needed` is the input size to wait for. */
    FRAME_BAD_LENGTH,
    FRAME_BAD_MAGIC,
    FRAME_BAD_VERSION,
    FRAME_BAD_KIND,
    FRAME_BAD_CHECKSUM,
};
/* Decodes the frame at the start of `in`. On FRAME_OK, sets `*out` and stores the frame's size in
 * `*used`. On FRAME_INCOMPLETE, stores the input size to wait for in `*needed`. After any other
 * result, the caller must close the connection. */
MUST_USE enum frame_result frame_decode(struct bytes in, size_t *used, size_t *needed,
                                        struct frame *out);
/* Returns a description of `r` for log lines and REFUSED frames. */
const char *frame_result_text(enum frame_result r);

/* Appends a frame header to `out` and returns the header's offset. The caller then
 * appends a body of at most FRAME_BYTES_MAX - FRAME_HEADER_BYTES bytes and calls frame_end(). */
size_t frame_begin(struct buf *out, const struct frame *header);
/* Fills in the length and checksum of the frame that begins at offset `start`. */
void frame_end(struct buf *out, size_t start);

enum message_kind {
    MESSAGE_RAFT = 1, /* A Raft message; see raft_msg_encode(). */
    MESSAGE_FORWARD,  /* A request forwarded to a leader (struct forward). */
    MESSAGE_FORWARD_REPLY,
    /* Asks or reports whether a replica is still a member of its group
     * (src/controller/reconcile/retire.c). */
    MESSAGE_STATUS,
    /* Asks for or reports the state of a server's replicas (struct report). */
    MESSAGE_REPORT,
    /* One heartbeat for all idle Raft groups that the sender leads
     * (src/peer/idle_heartbeat.c). */
    MESSAGE_IDLE,
    MESSAGE_MOVED, /* A server's new address (src/peer/address_change.c). */
    /* The sender's clock readings (src/peer/clock_sync.c). Since feature level 2. */
    MESSAGE_CLOCK,
    /* Replication in MODE multi (src/replication/multi/causal.h) and MODE paxos. Since
     * feature level 3. */
    MESSAGE_CAUSAL,
    /* Adds a Lua script to the receiver's script cache, or flushes that cache
     * (src/route/request/script_cache.c). Since feature level 3. */
    MESSAGE_SCRIPT,
    /* Pub/sub subscriptions and messages (src/pubsub). Since feature level 3. */
    MESSAGE_CHANNEL,
    /* Wakes a blocked command such as BLPOP, or removes the command from the queues of
     * the keys that it waits for (src/route/blocking/waiters.h). Since feature level
     * 3. */
    MESSAGE_WAITER,
    /* Carries a connection through a third server (src/peer/relay.h). Since feature level
     * 4. */
    MESSAGE_RELAY,
    /* The servers that the sender cannot reach directly (src/peer/links.h). Since feature
     * level 4. */
    MESSAGE_LINKS,
    /* The servers that the leader of the cluster metadata shard cannot reach
     * (src/controller/absence.c). Since feature level 4. */
    MESSAGE_ABSENCE,
    /* Asks or reports whether a replica has received a given write
     * (src/route/replica_count.h). Since feature level 4. */
    MESSAGE_COPIES,
    /* The sender is short of memory (src/route/request/throttle.h). Since feature level 4. */
    MESSAGE_THROTTLE,
    /* Lists the Raft groups whose data is queued because a link is slow (src/peer/backlog.c). Since
     * feature level 4. */
    MESSAGE_BACKLOG,
    /* Checks and repairs of a replica's data (src/wire/integrity.h). Since feature level
     * 4. */
    MESSAGE_INTEGRITY,
    /* The keys that a follower has read (src/server/access_reports.h). Since feature level
     * 4. */
    MESSAGE_ACCESSES,
    /* A batch of data that a resharding moves, or the reply to such a batch
     * (src/shard/reshard/batch.h). Since feature level 4. */
    MESSAGE_RESHARD,
    /* A query of the change feed, or its outcome (src/wire/feed_message.h). Since feature
     * level 4. */
    MESSAGE_FEED,
    /* Announces that the sender is about to stop or be removed, or replies to such an announcement
     * (src/route/lifecycle/departure.h). Since feature level 5. */
    MESSAGE_DEPARTURE,
    /* A MODE paxos replica is ready for a new member list (src/controller/paxos_change.c).
     * Since feature level 5. */
    MESSAGE_PAUSED,
    /* Log retention for backups and standbys (src/controller/retention). Since feature level 5. */
    MESSAGE_RETENTION,
    /* Why the sender's TLS connections fail (src/peer/tls_failure.h). Since feature level 5. */
    MESSAGE_TLS_FAILURES,
    /* A connection of another server's admin socket (src/client/admin_tunnel.h). Since feature
     * level 5. */
    MESSAGE_ADMIN_TUNNEL,
    /* Shards that share a limit compare their candidates for eviction (src/wire/evict_message.h).
     * Since feature level 5. */
    MESSAGE_EVICT,
    MESSAGE_KIND_END,
};

struct message {
    struct group_id group;
    enum message_kind kind;
    struct bytes body;
};

/* Appends a message header to `out` and returns the header's offset. The caller then
 * appends the body and calls message_end(). */
size_t message_begin(struct buf *out, struct group_id group, enum message_kind kind);
/* Fills in the length of the message that begins at offset `start`. */
void message_end(struct buf *out, size_t start);
/* Like message_end(), but the length also includes `extra_bytes` of the body that are not in `out`.
 * The caller sends those bytes separately. */
void message_end_with_extra(struct buf *out, size_t start, size_t extra_bytes);
/* Returns the group and kind of the message that begins at offset `start`. */
struct message message_peek_header(const struct buf *out, size_t start);
enum message_result { MESSAGE_OK, MESSAGE_END, MESSAGE_MALFORMED };
/* Decodes the next message of a BATCH body and advances the cursor. Returns MESSAGE_END
 * if no input is left. */
MUST_USE enum message_result message_decode(struct cursor *in, struct message *out);

/* ---- bodies ---- */

enum { WIRE_NAME_MAX = 64, WIRE_ADDRESS_MAX = 255 };

enum refusal_reason {
    REFUSED_OTHER = 0,
    REFUSED_REMOVED,      /* The connecting server was removed from the cluster. */
    REFUSED_DUPLICATE_ID, /* Another process with the same server id is already connected. */
    /* The refused server's software is too old for the cluster's feature level. */
    REFUSED_OLD_VERSION,
    /* The sender was restored as a new cluster with `sennit recover`, and the connecting
     * server is not a member of that cluster. */
    REFUSED_RECOVERED,
    /* The sender opened this connection and found that the receiver belongs to another
     * cluster. The frame's text is the address for joining the sender's cluster. */
    REFUSED_OTHER_CLUSTER,
};

struct hello {
    /* Names of the sender and the receiver, at most 64 bytes each. `to_name` is empty if
     * the sender does not know the name. */
    struct bytes name, to_name;
    uint8_t nonce[16];
    /* The sender has a cluster secret, so it sends and requires a FRAME_PROOF. */
    bool has_secret;
    /* The highest feature level (version of the cluster protocol, see meta/meta.h) that
     * the sender announces. */
    uint32_t feature_level;
};
/* Appends the body of a FRAME_HELLO to `out`. */
void hello_encode(struct buf *out, const struct hello *h);
/* Decodes the body of a FRAME_HELLO. Returns false if the body is malformed. */
MUST_USE bool hello_decode(struct bytes in, struct hello *out);

struct join_request {
    /* The joining server's name, the addresses that it advertises to clients and to other
     * servers, and its zone. */
    struct bytes name, client, peer, zone;
    bool replace_lost;   /* The server was started with --replace-lost. Since feature level 4. */
    struct bytes region; /* The server's --region, or empty. Since feature level 4. */
};
/* Appends the body of a FRAME_JOIN to `out`. */
void join_request_encode(struct buf *out, const struct join_request *j);
/* Decodes the body of a FRAME_JOIN. Returns false if the body is malformed. */
MUST_USE bool join_request_decode(struct bytes in, struct join_request *out);

struct join_reply {
    bool ok;
    struct bytes text; /* The reason for the refusal, if `ok` is false. */
    struct cluster_id cluster;
    struct server_id server;
};
/* Appends the body of a FRAME_JOINED to `out`. */
void join_reply_encode(struct buf *out, const struct join_reply *j);
/* Decodes the body of a FRAME_JOINED. Returns false if the body is malformed. */
MUST_USE bool join_reply_decode(struct bytes in, struct join_reply *out);

struct probe_body {
    uint64_t list_hash; /* Hash of the sender's --join list, or 0 if it has no list. */
    /* In a request: an operator has asked for the cluster to be created. In a reply: the
     * sender objects to a new cluster. */
    bool flag;
    /* In a reply: why the sender objects to a new cluster or, if it does not object, the problems
     * that it has found. */
    struct bytes text;
};
/* Appends the body of a FRAME_PROBE to `out`. */
void probe_encode(struct buf *out, const struct probe_body *p);
/* Decodes the body of a FRAME_PROBE. Returns false if the body is malformed. */
MUST_USE bool probe_decode(struct bytes in, struct probe_body *out);

/* The size of the header of a FRAME_PIECE body. Such a frame carries one chunk of a
 * message that is too long for a FRAME_BATCH. */
enum { PIECE_HEADER_BYTES = 8 + 8 + 8 };
struct piece {
    uint64_t stream, offset, total;
    /* This chunk of the long message: 1 to PIECE_BYTES_MAX bytes. `offset` plus the chunk's
     * length is at most `total`. */
    struct bytes bytes;
};
/* Writes the part of a FRAME_PIECE body that precedes p->bytes. */
void piece_encode_header(uint8_t out[PIECE_HEADER_BYTES], const struct piece *p);
/* Decodes the body of a FRAME_PIECE. Returns false if the body is malformed. */
MUST_USE bool piece_decode(struct bytes in, struct piece *out);

/* The kinds of request that a server forwards to the leader of a Raft group. */
enum forward_kind {
    FORWARD_COMMANDS = 1, /* Execute the commands independently of each other. */
    /* Execute the commands atomically, as one log entry, unless a watched key has
     * changed. */
    FORWARD_EXEC,
    FORWARD_WATCH, /* Return the log index of each watched key's last change. */
    /* For the WAIT command: count the replicas that have received the log up to a given index. The
     * index is sent in the `last_change` field of the first watched key. */
    FORWARD_WAIT,
    /* A request for the leader of the meta shard, which stores the cluster metadata: a
     * client's KEYSPACE, SERVER or FUNCTION command, or an internal command from
     * meta_command.h. */
    FORWARD_META,
    FORWARD_TRANSFER_LEADER, /* Transfer the leadership of the group. */
    /* The next four kinds implement cross-shard transactions (route/request/request_txn.h). Since
     * feature level 3. */
    FORWARD_PREPARE,
    FORWARD_RESOLVE,
    FORWARD_TXN_STATUS,
    FORWARD_TXN_READ,
    /* A blocking command such as BLPOP (route/blocking/waiters.h). Since feature level
     * 3. */
    FORWARD_BLOCK,
    /* After a resharding, confirm that the new shard has the data that a client saw in the old
     * shards (route/request/source_positions.h). Since feature level 4. */
    FORWARD_POSITIONS,
    FORWARD_KIND_END,
};

struct forward_watch {
    struct bytes key;
    struct log_index last_change;
};

enum {
    FORWARD_COMMANDS_MAX = 1 << 20,
    FORWARD_ARGS_MAX = 1 << 24,
    /* Below feature level 4, servers accept only this many arguments of a command. */
    FORWARD_ARGS_LEVEL_3_MAX = 1 << 20,
};
enum { FORWARD_DEDUP_MAX = 128, FORWARD_COUNT_BITS = 40 };
/* Set in a request id (forward.id) whose high bits are not a CLIENT ID. Those bits identify the
 * client on the sending server, and normally are its CLIENT ID. */
#define FORWARD_NO_CLIENT_ID (UINT64_C(1) << 63)

/* A client's position in a shard's log: the log up to this entry holds everything that
 * the client has written or read. See struct shard_position. */
struct forward_position {
    struct log_index index; /* 0 if the client has no position yet. */
    struct term term;
    /* The entry at `index` is known to be committed. */
    bool is_committed;
};

/* Flow control for the reply to a forwarded request (route/request/reply_flow.h). Zeroed below
 * feature level 4, and for a request that belongs to no client. */
struct forward_flow {
    /* The reply limit: 0 for none, 1 to 14 for 1 KiB to 8 MiB, or FORWARD_UNLIMITED. */
    uint8_t limit;
    bool follows; /* An earlier request of the client was still in flight. */
};
enum { FORWARD_UNLIMITED = 15 };
/* Returns the size in bytes for an encoded reply limit (forward_flow.limit). */
uint64_t forward_limit_bytes(uint8_t limit);
/* Returns the lowest encoded reply limit (forward_flow.limit) that allows a reply of `bytes`. */
uint8_t forward_limit_from_bytes(uint64_t bytes);

struct forward {
    /* The request id, which the sending server chooses and the reply echoes. The bits
     * above the low FORWARD_COUNT_BITS identify a client of the sending server. The
     * leader executes the requests of one such client in order. */
    uint64_t id;
    enum forward_kind kind;
    /* The leader refuses the request unless this is its current term. 0 means any
     * term. */
    struct term term;
    uint8_t resp_version; /* The RESP version for the reply. */
    struct forward_flow flow;
    /* The Redis database number (0 to 15) to which the sender believes the target shard
     * belongs. */
    uint8_t database;
    /* The reply must reflect the log at least up to this position. */
    struct forward_position position;
    /* The request id that the client set with CLIENT REQUEST, or empty. The leader uses
     * it to apply a retried request only once. Only FORWARD_COMMANDS, FORWARD_EXEC,
     * FORWARD_PREPARE and FORWARD_BLOCK may have such an id. */
    struct bytes dedup_id;
    /* The name and rules of the client's user if that user is restricted and a command
     * needs them (route/request/authorize.h). Otherwise empty. Since feature level 4. */
    struct bytes caller;
    bool no_touch;  /* The client has sent CLIENT NO-TOUCH ON. Since feature level 4. */
    bool is_import; /* The client has sent CLIENT IMPORT ON. Since feature level 4. */
    /* For commands that visit every shard, such as FLUSHALL: the round of the newest ADOPT
     * cutover that the sender knows, or 0 (route/request/cutover.h). Since feature level 4. */
    uint64_t adoption_round;
    uint32_t n_watches, n_commands;
    struct cursor watches;  /* The encoded watched keys; read with forward_get_watch(). */
    struct cursor commands; /* The encoded commands; read with forward_get_n_args(). */
};
/* Appends the header of a forwarded request. The caller must then call
 * forward_put_watch() `n_watches` times and forward_put_command() `n_commands` times. */
void forward_encode(struct buf *out, const struct forward *f);
/* Appends one watched key of a forwarded request. */
void forward_put_watch(struct buf *out, const struct forward_watch *w);
/* Appends one command of a forwarded request. */
void forward_put_command(struct buf *out, const struct bytes *args, uint32_t n_args);
/* Appends the watched keys and commands of the decoded request `f` unchanged. */
void forward_put_watches_and_commands(struct buf *out, const struct forward *f);
/* Size of the first bytes of an encoded forwarded request. They hold all fields that
 * forward_set_target() changes for a retry. */
enum { FORWARD_TARGET_BYTES = 8 + 1 + 8 + 1 + 17 };
/* Overwrites the fields of the encoded request `body` that differ between retries. */
void forward_set_target(uint8_t *body, uint64_t id, struct term term, uint8_t database,
                        const struct forward_position *position);
/* Overwrites the flow control fields of the encoded request `body`. */
void forward_set_flow(uint8_t *body, struct forward_flow flow);
/* Decodes a forwarded request. Returns false if the request is malformed. Validates the
 * whole body, so the forward_next_*() functions cannot fail. */
MUST_USE bool forward_decode(struct bytes in, struct forward *out);
/* Decodes only the header. `out->watches` then holds the rest of the body, which is not validated,
 * and `out->commands` is empty. The two functions below read that rest. */
MUST_USE bool forward_decode_header(struct bytes in, struct forward *out);
MUST_USE bool forward_get_watch(struct cursor *in, struct forward_watch *out);
/* Reads the number of a command's arguments, which follow as blobs. */
MUST_USE bool forward_get_n_args(struct cursor *in, uint32_t *n_args);

enum forward_status {
    FORWARD_DONE = 1, /* The request was executed, and `bytes` holds the replies. */
    /* The receiver is not the leader in the requested term. Nothing was applied. */
    FORWARD_REFUSED,
    /* A key of the request now belongs to another shard, or will soon, so this shard
     * refuses the request. Nothing was applied. */
    FORWARD_CLOSED,
    /* The reply exceeds the request's reply limit, or an earlier reply of the client did.
     * Nothing was applied. `bytes` holds the reply's size as a u64, which is 0 if the
     * request was not evaluated. Since feature level 4. */
    FORWARD_DEFERRED,
    FORWARD_STATUS_END,
};
struct forward_reply {
    uint64_t id;
    enum forward_status status;
    /* With FORWARD_REFUSED, `term` and `leader` are the newest that the replying server
     * knows. */
    struct term term;
    struct server_id leader;
    /* With FORWARD_DONE, the log position that the reply reflects. */
    struct forward_position position;
    struct bytes bytes;
    /* A large section of the reply, such as one big value, that stays in a shared
     * reference-counted buffer instead of being copied into `bytes`. */
    struct external_section external;
};
enum { FORWARD_REPLY_HEADER_BYTES = 8 + 1 + 8 + 4 + 17 };
/* Appends the reply to a forwarded request to `out`. The caller sends r->external separately. */
void forward_reply_encode(struct buf *out, const struct forward_reply *r);
/* Decodes the reply to a forwarded request. Returns false if the reply is malformed. */
MUST_USE bool forward_reply_decode(struct bytes in, struct forward_reply *out);
