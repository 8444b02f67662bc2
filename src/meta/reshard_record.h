/* SPDX-License-Identifier: Apache-2.0 */
/* The metadata record of a resharding, which is stored under the key "r".
 *
 * A resharding copies keys from existing shards (the sources) into new shards (the
 * destinations), and then routes the keys to the destinations. KEYSPACE ALTER ... SHARDS
 * and KEYSPACE CREATE ... ADOPT start one, and so does a change of MODE from or to multi or paxos.
 * At most one resharding runs in a cluster.
 *
 * A resharding is "logical" if its sources or its destinations are MODE multi or paxos. Such shards
 * have no leader. Throughout an attempt, one fixed "sending replica" of each such source and one
 * fixed "receiving replica" of each such destination do the work of a leader.
 *
 *                 all sources have caught up          all sources have sent END
 *      COPYING ──────────────────────────► SEALING ────────────────────────► CLEANING
 *       ▲   ▲───── the round is abandoned ────┘         (the cutover)
 *       └── a restart: new destinations, and the next attempt
 *
 * Until the cutover, the destinations belong to a hidden staging keyspace and serve no
 * clients. Cancelling a resharding drops that keyspace. After the cutover, the staging
 * keyspace of ALTER ... SHARDS holds the sources until the end of the cleanup. They then
 * become former shards (former_shard.h). */
#pragma once

#include "base/ids.h"
#include "base/private_text.h"
#include "meta/policy.h"

/* Shards with consecutive group ids, in the order of their hash slots. */
struct group_range {
    struct group_id first;
    uint32_t n;
};

/* Shards in the order of their hash slots. The group ids of sources need not be
 * consecutive, because `sennit recover` gives lost shards new ids. The array belongs to
 * the metadata, and is valid until the next meta_apply(). */
struct group_list {
    const struct group_id *at;
    uint32_t n;
};

static inline bool group_range_has(struct group_range range, struct group_id group)
{
    return group.v - range.first.v < range.n;
}

enum reshard_kind {
    RESHARD_SHARDS = 1, /* All keys of a keyspace move, because SHARDS or MODE changes. */
    RESHARD_ADOPT,      /* A new keyspace takes the keys with its prefix from `default`. */
    RESHARD_KIND_END,
};

enum reshard_phase {
    RESHARD_IDLE = 0, /* No resharding is running. */
    /* The sources send a checkpoint and then their log, and keep serving clients. */
    RESHARD_COPYING,
    /* The sources hold requests for the moving keys, and send the rest of their log. */
    RESHARD_SEALING,
    /* The destinations serve the keys, and the old copies are being deleted. */
    RESHARD_CLEANING,
    RESHARD_PHASE_END,
};

/* The cause of a restart or a cancellation. The numbers are stored and sent. */
enum reshard_failure {
    RESHARD_FAILURE_NONE = 0,
    RESHARD_FAILURE_LEADER_CHANGE,
    RESHARD_FAILURE_FLUSH,
    RESHARD_FAILURE_LOG_TRUNCATED,
    RESHARD_FAILURE_CORRUPT,
    RESHARD_FAILURE_FORCE,
    RESHARD_FAILURE_SERVER_LOST,
    RESHARD_FAILURE_NO_SPACE,
    RESHARD_FAILURE_NO_PROGRESS,
    RESHARD_FAILURE_RECOVER,
    RESHARD_FAILURE_CANCELLED,
    /* The next six causes occur only in a logical resharding. */
    RESHARD_FAILURE_SENDER_LOST,   /* A sending replica has failed, restarted or left its shard. */
    RESHARD_FAILURE_RECEIVER_LOST, /* A receiving replica has failed or restarted. */
    RESHARD_FAILURE_MEMBERS_CHANGED,
    /* A new attempt would fail in the same way, so these causes cancel the resharding. */
    RESHARD_FAILURE_UNSUITABLE_DATA, /* The destinations' mode cannot store a key. */
    RESHARD_FAILURE_SIBLINGS,        /* A key has siblings, and the command has no SIBLINGS. */
    RESHARD_FAILURE_LOCK_HELD,       /* A lock is held, and the destinations' mode has no locks. */
    /* In any resharding: the destinations exceed their size limit, which cancels it. */
    RESHARD_FAILURE_OVER_LIMIT,
    /* An attached key and its lock would get different shards. Since feature level 6. */
    RESHARD_FAILURE_ATTACHED_KEY,
    RESHARD_FAILURE_END,
};

/* Returns whether a key or lock has caused the failure, so that a new attempt would fail too. */
static inline bool reshard_failure_is_permanent(enum reshard_failure failure)
{
    return (failure >= RESHARD_FAILURE_UNSUITABLE_DATA && failure <= RESHARD_FAILURE_LOCK_HELD) ||
           failure == RESHARD_FAILURE_ATTACHED_KEY;
}

/* The start of the key or lock name that has caused a permanent failure, for messages. */
struct failed_key {
    uint8_t len;
    uint8_t at[127];
};
struct failed_key failed_key_of(struct bytes key);

static inline struct bytes failed_key_for(const struct failed_key *key, struct viewer viewer)
{
    return private_names_for((struct private_names){{key->at, key->len}}, viewer);
}

/* The option SIBLINGS: which value a key with concurrent values gets when the key leaves MODE
 * multi. The numbers are stored. */
enum reshard_siblings {
    RESHARD_SIBLINGS_REFUSE = 0,
    RESHARD_SIBLINGS_LATEST, /* The value with the latest timestamp. */
    RESHARD_SIBLINGS_MERGE,  /* The result of the source's merge function (CONFLICT merge). */
    RESHARD_SIBLINGS_END,
};

/* In RESHARD_IDLE, the other fields describe the last resharding. */
struct meta_reshard {
    enum reshard_phase phase;
    enum reshard_kind kind;
    uint32_t keyspace; /* The keyspace that the command named. */
    /* The keyspace whose keys are copied: `keyspace` itself, or `default` for ADOPT. */
    uint32_t source;
    /* The keyspace that holds the destinations until the cutover. Each attempt has a new
     * one, with new group ids. */
    uint32_t staging;
    uint32_t attempt; /* Counts from 1, and increases at each restart. */
    /* The number of the newest sealing round. It never decreases, not even from one
     * resharding to the next. The round is in progress only in RESHARD_SEALING. */
    uint64_t round;
    struct group_list sources;
    struct group_range destinations;
    enum reshard_failure failure; /* The cause of the last restart or the cancellation. */
    bool cancelled;
    /* Identifies the resharding. The value is the id of the first attempt's staging keyspace. */
    uint32_t id;
    bool is_logical;
    /* The remaining fields are set only if `is_logical` is. */
    enum policy_mode source_mode;
    enum reshard_siblings siblings;
    /* The sending replica of each of the `sources`, or 0 for a source with a leader. The array is
     * valid as long as that of `sources`. */
    const struct server_id *senders;
    /* The sum of the versions of the sources' records at the start of the newest round. */
    uint64_t source_versions;
    struct failed_key failed_key; /* Is empty unless a key has cancelled the resharding. */
};

/* One finished cutover, which is stored under the key "h/<first destination>". */
struct meta_cutover {
    enum reshard_kind kind;
    uint32_t keyspace; /* The keyspace that received the destinations. */
    struct group_list sources;
    struct group_range destinations;
    uint64_t round;
    /* The highest epoch of the source shards. A replica that comes back after its shard was dropped
     * uses this value to detect that it has missed a forced failover. */
    uint32_t epoch;
    /* The modes of the sources and of the destinations at the cutover. Both are 0 unless the
     * resharding was logical. */
    enum policy_mode source_mode, destination_mode;
};
