/* SPDX-License-Identifier: Apache-2.0 */
/* The REPORT message, with which one server requests from another the state of that server's
 * replicas. KEYSPACE DIGEST and SHARD LIST use reports to show all replicas in the cluster. A reply
 * has one "row" per replica. A digest is a hash of a replica's data. A site is a replica of a MODE
 * multi shard, and an acceptor is a replica of a MODE paxos shard. Both exist only from feature
 * level 3.
 *
 * All integers are little-endian. Version 1 of the body begins with
 *
 *    u8 version (1)   u8 kind (enum report_kind)   u64 id
 *
 * and continues according to the kind. The structs below explain the fields.
 *
 *    GET_REPLICAS, GET_DIGESTS
 *               u32 keyspace id, or REPORT_ALL for all keyspaces and the meta shard
 *    DIGESTS_STARTED
 *               no further fields
 *    REPLICAS   varint n_rows, then for each row:
 *                 u32 group  u8 role (enum report_role)  u32 leader (0 if unknown)
 *                 u64 term  u64 applied  u64 commit  u64 keys
 *                 blob problem (at most REPORT_PROBLEM_MAX bytes)
 *               If the replica has a mirror's cursor (from feature level 4), 64 is added to
 *               the role, and the row continues with
 *                 u8 state (enum mirror_state)  i64 lag_ms  i64 contact_ms
 *               If the keyspace has MAXMEMORY or EVICT (from feature level 4), 128 is added
 *               to the role, and the row ends with
 *                 varint data_bytes  varint limit_bytes  varint evicted
 *               If the replica has evaluated commands recently (from feature level 6), 32 is
 *               added to the role, and `problem` is followed by
 *                 u32 commands_per_s
 *               A site's row ends with a blob `mode_stats`:
 *                 u64 n_tombstones  u64 oldest_tombstone_ms  u32 waits_for
 *                 u64 conflicts  u64 recent_conflicts
 *                 for each other site:
 *                   u32 to  u64 missing_writes  u64 lag_ms  u64 sent_bytes
 *               An acceptor's row ends with a blob `mode_stats`:
 *                 u64 slots_owned  u64 slots_acquired
 *                 u64 ballot_conflicts  u64 ballot_conflicts_recent
 *                 u64 writes  u64 round_trips  u64 reads  u64 read_retries  u64 n_waiting
 *                 for each other acceptor that is reachable: u32 server
 *    DIGESTS    varint n_rows, then for each row:
 *                 u32 group  u64 applied  u64 digest  u64 keys
 *
 * The remaining kinds exist from feature level 4. Their `records` are a blob of status records
 * (status_record.h).
 *
 *    GET_STATUS        like GET_REPLICAS
 *    STATUS            blob records, then the fields of REPLICAS
 *    EVENTS, HISTORY   blob records
 *    GET_HISTORY       no further fields
 *    GET_SPACE, SPACE  blob records
 *    GET_ACTIVITY      u32 keyspace id, blob records (from feature level 5)
 *    CHECK_DATA, DATA_CHECKED
 *                      blob records (from feature level 5)
 *
 * Rows are in strictly ascending order of group. The requesting server picks the id at random, and
 * the reply echoes the id. The requester can thus recognize replies to earlier requests, including
 * requests from before a restart.
 *
 * Decoded structs point into the input. */
#pragma once

#include "base/buf.h"
#include "base/ids.h"

enum { REPORT_VERSION = 1, REPORT_ROWS_MAX = 16384, REPORT_PROBLEM_MAX = 255 };
/* The feature level from which reports may contain status records. */
enum { REPORT_STATUS_FEATURE = 4 };
enum { REPORT_LOAD_FEATURE = 6 }; /* Rows may contain `commands_per_s`. */
#define REPORT_ALL UINT32_MAX

enum report_kind {
    REPORT_GET_REPLICAS = 1,
    REPORT_GET_DIGESTS,
    /* Acknowledges REPORT_GET_DIGESTS. The digests (hashes of each replica's data) follow
     * when they are computed. */
    REPORT_DIGESTS_STARTED,
    REPORT_REPLICAS,
    REPORT_DIGESTS,
    REPORT_GET_STATUS,
    REPORT_STATUS, /* The sender's statistics and its replicas. */
    /* admin/status/event_exchange.c explains the next three kinds. Their id is 0. */
    REPORT_EVENTS,
    REPORT_GET_HISTORY,
    REPORT_HISTORY,
    /* controller/reshard/space.h explains the next two kinds. */
    REPORT_GET_SPACE,
    REPORT_SPACE,
    REPORT_GET_ACTIVITY, /* See controller/reconcile/warnings.h. The reply is REPORT_STATUS. */
    /* controller/reshard/data_check.h explains the next two kinds. */
    REPORT_CHECK_DATA,
    REPORT_DATA_CHECKED,
    REPORT_KIND_END,
};

enum report_role {
    REPORT_LEADER = 1,
    REPORT_FOLLOWER,
    REPORT_LEARNER,
    REPORT_CANDIDATE,
    REPORT_SITE,     /* A replica of a MODE multi shard, which has no leader. */
    REPORT_ACCEPTOR, /* A replica of a MODE paxos shard, which has no leader. */
    REPORT_ROLE_END,
};

struct report {
    enum report_kind kind;
    uint64_t id;
    /* In a request (REPORT_GET_*): the id of the keyspace whose replicas to report, or
     * REPORT_ALL. */
    uint32_t keyspace;
    struct bytes records; /* Only in the kinds that have status records. */
    uint32_t n_rows;
    /* The encoded rows, one per replica of the reporting server; read with
     * report_next_row(). */
    struct cursor rows;
};

enum mirror_state { MIRROR_NONE = 0, MIRROR_SNAPSHOT, MIRROR_FOLLOWING, MIRROR_STATE_END };

/* The progress of a shard that mirrors another cluster (shard/mirror/mirror_apply.h). */
struct mirror_progress {
    enum mirror_state state;
    /* `lag_ms` is how old the last applied change was when this shard applied it. `contact_ms` is
     * the time since the last MIRROR APPLY. Each is -1 if unknown. */
    int64_t lag_ms, contact_ms;
};

/* Returns "none", "snapshot" or "following". */
const char *mirror_state_name(enum mirror_state state);

/* The usage of a replica whose keyspace has MAXMEMORY or EVICT. */
struct report_usage {
    uint64_t data_bytes, limit_bytes; /* The shard's data size and limit; 0 is unlimited. */
    uint64_t evicted; /* Keys that the server has evicted from the whole keyspace. */
};

struct report_row {
    struct group_id group; /* Must be first, for sort_compare_u32(). */
    /* The replica's last applied log index. In REPORT_DIGESTS, the log index at which the
     * replica's data was hashed. */
    struct log_index applied;
    uint64_t keys;
    /* Hash of the replica's data. Only REPORT_DIGESTS uses this field, and only
     * REPORT_REPLICAS uses the fields below. */
    uint64_t digest;
    enum report_role role;
    struct server_id leader;
    struct term term;
    struct log_index commit;
    /* Text that explains why this replica refuses writes (if it is the leader) or cannot
     * participate in replication (otherwise). Empty if there is no problem. */
    struct bytes problem;
    /* Extra statistics of a MODE multi replica (REPORT_SITE) or MODE paxos replica
     * (REPORT_ACCEPTOR). Decode them with report_decode_site() or report_decode_acceptor(). */
    struct bytes mode_stats;
    uint32_t commands_per_s; /* The commands that the replica has evaluated in the last seconds. */
    bool has_usage;
    struct report_usage usage;
    struct mirror_progress mirror; /* Sent unless the state is MIRROR_NONE. */
};

struct report_site {
    /* Number of deleted or expired keys whose tombstones await removal, and how long the
     * oldest has waited. struct shard_site_stats explains these fields, `waits_for` and
     * the conflict counters. */
    uint64_t n_tombstones, oldest_tombstone_ms;
    struct server_id waits_for;
    uint64_t conflicts, recent_conflicts;
    /* Replication progress from this MODE multi replica to each other replica; read with
     * report_next_peer_progress(). */
    struct cursor peers;
};
#define REPORT_UNKNOWN UINT64_MAX
struct report_peer_progress {
    struct server_id to;
    /* Number of writes that the replica on server `to` lacks, or REPORT_UNKNOWN if that
     * replica has not reported its state since a restart. */
    uint64_t missing_writes;
    uint64_t lag_ms, sent_bytes;
};

/* Statistics of a MODE paxos replica. struct paxos_info explains the fields, except that
 * `n_waiting` counts all waiting requests on this replica. */
struct report_acceptor {
    uint64_t slots_owned, slots_acquired, ballot_conflicts, ballot_conflicts_recent, writes,
        round_trips, reads, read_retries, n_waiting;
    /* The other replicas (acceptors) of the shard that this replica can reach; read with
     * report_next_reachable(). */
    struct cursor reachable;
};

/* Appends the header of a report on this server's replicas, or of a request for one. The
 * caller must then call report_put_row() `n_rows` times, once per replica, in ascending
 * order of group. */
void report_encode(struct buf *out, const struct report *r);
/* Appends one row, which describes one replica, to a message of a kind that has rows. */
void report_put_row(struct buf *out, enum report_kind kind, const struct report_row *row);
/* Decodes a REPORT message and validates all its rows (one per replica), so that
 * report_next_row() cannot fail. Returns false and leaves `*out` unchanged if the message
 * is malformed. */
MUST_USE bool report_decode(struct bytes in, struct report *out);
/* Reads the next row (the state of one replica) of a decoded report. Call this function
 * at most `n_rows` times. */
void report_next_row(struct report *r, struct report_row *out);

/* Appends the statistics of a MODE multi replica (site), which start the field
 * report_row.mode_stats. The caller must then call report_put_peer_progress() for each other
 * replica. */
void report_put_site(struct buf *out, const struct report_site *site);
/* Appends the replication progress toward one other MODE multi replica. */
void report_put_peer_progress(struct buf *out, const struct report_peer_progress *progress);
/* Decodes the statistics of a MODE multi replica from report_row.mode_stats. Returns false if
 * the field is malformed. */
MUST_USE bool report_decode_site(struct bytes in, struct report_site *out);
/* Reads the replication progress toward the next other MODE multi replica. Returns false
 * at the end. */
bool report_next_peer_progress(struct report_site *site, struct report_peer_progress *out);

/* Appends the statistics of a MODE paxos replica (acceptor), which start the field
 * report_row.mode_stats. The caller must then append the u32 server id of each other acceptor
 * that is reachable. */
void report_put_acceptor(struct buf *out, const struct report_acceptor *a);
/* Decodes the statistics of a MODE paxos replica from report_row.mode_stats. Returns false if
 * the field is malformed. */
MUST_USE bool report_decode_acceptor(struct bytes in, struct report_acceptor *out);
/* Reads the server id of the next replica that the reporting MODE paxos replica can
 * reach. Returns false at the end. */
bool report_next_reachable(struct report_acceptor *a, struct server_id *out);
