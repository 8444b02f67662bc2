/* SPDX-License-Identifier: Apache-2.0 */
/* The INTEGRITY message, with which servers check and repair the replicas of one shard.
 * controller/reconcile/integrity.h explains the protocol. The message exists from feature level 4.
 *
 * The body is u8 kind, u64 id, and then one varint for each field of the kind's struct, in
 * the order of declaration. An ANCHOR ends with a Raft configuration. A reply repeats the id of its
 * request. */
#pragma once

#include "base/buf.h"

/* The condition of a replica's data. */
enum integrity_state {
    INTEGRITY_HEALTHY = 0,
    INTEGRITY_DISPUTED, /* The replicas differ, and no majority agrees. */
    INTEGRITY_CORRUPT,  /* Some records are corrupt. The other keys can be served. */
    INTEGRITY_HALTED,   /* Corruption keeps the replica from serving any key. */
    INTEGRITY_DIVERGED, /* The replica differs from the majority. */
    /* The server has left the shard for a repair, or is filling its new replica with data. */
    INTEGRITY_REBUILDING,
    INTEGRITY_ABSENT, /* The server has no replica with data. */
    INTEGRITY_STATE_END,
};

/* The result of comparing digests. */
enum integrity_outcome {
    OUTCOME_PENDING = 0,
    OUTCOME_MAJORITY,   /* A majority of the replicas has the same digest. */
    OUTCOME_DISPUTED,   /* Digests differ, and none has a majority. */
    OUTCOME_INCOMPLETE, /* Too few replicas reported a digest. */
    OUTCOME_END,
};

/* A replica's progress in one comparison. */
enum integrity_progress {
    DIGEST_PENDING = 0,
    DIGEST_KNOWN,
    DIGEST_MISSED,           /* The replica cannot hash its data at the requested log index. */
    DIGEST_OUTCOME_RECEIVED, /* The replica has received the comparison's outcome. */
    DIGEST_PROGRESS_END,
};

enum integrity_kind {
    INTEGRITY_QUERY = 1,
    INTEGRITY_STATUS,
    INTEGRITY_COMPARE,
    INTEGRITY_DIGEST,
    INTEGRITY_ANCHOR_QUERY, /* From feature level 6, like its reply. */
    INTEGRITY_ANCHOR,
    INTEGRITY_REBUILD_QUERY, /* From feature level 6, like its reply. */
    INTEGRITY_REBUILD,
    INTEGRITY_KIND_END,
};

struct integrity_query {
    uint64_t state; /* The sender's own enum integrity_state. */
    /* The receiver starts a scrub if it has started fewer than `scrubs` so far, and likewise for
     * digest comparisons. */
    uint64_t scrubs, comparisons;
    /* If not 0, the sender needs a snapshot that includes this log index. */
    uint64_t snapshot_index;
};

/* The reply to INTEGRITY_QUERY. The counters count from the start of the sender's process. */
struct integrity_status {
    uint64_t state;       /* An enum integrity_state. */
    uint64_t incarnation; /* Identifies the sender's process. */
    uint64_t is_leader;   /* 1 if the sender can run a comparison. */
    /* 1 if the replica needs repair, but no repair is possible now. With the state ABSENT, 1 if a
     * MODE paxos replica cannot sweep a hash slot. */
    uint64_t is_blocked;
    uint64_t scrubs_started, scrubs_ended, comparisons_started, comparisons_ended;
    uint64_t outcome; /* The enum integrity_outcome of the last comparison that ended. */
    uint64_t corruptions, divergences, repairs;
    uint64_t corrupt_records;
};

struct integrity_compare {
    uint64_t index;   /* The log index at which to hash the data. */
    uint64_t outcome; /* An enum integrity_outcome. */
    uint64_t hash;    /* With OUTCOME_MAJORITY: the digest of the majority. */
};

/* The reply to COMPARE. */
struct integrity_digest {
    uint64_t progress; /* An enum integrity_progress. */
    uint64_t hash;
};

/* The request of a replica that has lost its checkpoint (replication/raft/detached_log.h). */
struct integrity_anchor_query {
    uint64_t index; /* The lowest log index that the anchor may have. */
};

/* The reply to ANCHOR_QUERY. The fields are those of struct raft_anchor. */
struct integrity_anchor {
    uint64_t index, term, last_term, is_committed;
};

/* A full follower's request, or the leader's consent (controller/reconcile/full_follower.c). */
struct integrity_rebuild {
    uint64_t index; /* The follower's last durable log index. */
    uint64_t bytes; /* The disk space of the sender's replica. */
};

struct integrity_message {
    enum integrity_kind kind;
    uint64_t id;
    union {
        struct integrity_query query;
        struct integrity_status status;
        struct integrity_compare compare;
        struct integrity_digest digest;
        struct integrity_anchor_query anchor_query;
        struct integrity_anchor anchor;
        struct integrity_rebuild rebuild;
        uint64_t fields[sizeof(struct integrity_status) / sizeof(uint64_t)];
    };
    struct bytes config; /* In an ANCHOR. After decoding, this points into the input. */
};

/* Appends the encoding of `m` to `out`. */
void integrity_encode(struct buf *out, const struct integrity_message *m);
/* Decodes a message that fills all of `in`. Returns false if the message is malformed. */
MUST_USE bool integrity_decode(struct bytes in, struct integrity_message *out);
