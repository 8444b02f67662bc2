/* SPDX-License-Identifier: Apache-2.0 */
/* What each replication mode can do. Code outside a mode's folder asks for a capability, and
 * not for the name of the mode; tools/floors.py checks that. A new mode adds a column, and every row must then fill it. */
#pragma once

#include "meta/policy.h"

/* MODE raft and MODE primary share a column, because a running replica can change between
 * them. They differ only in the rules of their Raft group. */
enum mode_column { COLUMN_LOG = 1, COLUMN_MULTI = 2, COLUMN_PAXOS = 4 };

#define IN_MODES(log, multi, paxos)                                                                \
    ((log) * COLUMN_LOG | (multi) * COLUMN_MULTI | (paxos) * COLUMN_PAXOS)

/* Selects the table, function or value of the mode `column`, and evaluates only that one. A new
 * mode adds a parameter, so the compiler lists every use that lacks an entry. */
#define BY_MODE(column, log, multi, paxos)                                                         \
    ((column) == COLUMN_LOG ? (log) : (column) == COLUMN_MULTI ? (multi) : (paxos))

/* Each capability's value is a bit mask of the modes (enum mode_column) that have it. */
enum capability {
    /* All replicas share one Raft log of effects. Otherwise each replica is the only voter of a
     * local group, and its entries have the mode's own format. */
    CAPABILITY_LEADER = IN_MODES(1, 0, 0),
    /* Each replica accepts writes without a quorum, and merges concurrent writes. A stored value
     * then has several versions, and a merged write cannot be undone. */
    CAPABILITY_MERGES_WRITES = IN_MODES(0, 1, 0),
    /* The replicas agree on each hash slot separately. A request uses one hash slot, and a write
     * first makes its server the owner of that slot. */
    CAPABILITY_SLOT_OWNERS = IN_MODES(0, 0, 1),
    /* An expired key counts as absent only after its removal is logged. Otherwise each replica
     * decides by its own clock. */
    CAPABILITY_LOGS_EXPIRY = IN_MODES(1, 0, 1),
    /* Hashes keep their fields in insertion order. Concurrent writers have no common order. */
    CAPABILITY_HASH_ORDER = IN_MODES(1, 0, 1),
    /* The replica runs the timers of stored locks (txn/lock.c). */
    CAPABILITY_LOCK_TIMERS = IN_MODES(1, 0, 1),
    /* The keyspace can be the target of a mirror or an import (mirror.h). */
    CAPABILITY_MIRROR = IN_MODES(1, 0, 0),
    /* The keyspace has a change feed at feature level 4, and that feed also has a raw form. */
    CAPABILITY_EARLY_FEED = IN_MODES(1, 1, 0),
    CAPABILITY_RAW_FEED = IN_MODES(1, 0, 0),
    /* A replica gets all acknowledged writes only by asking a majority (shard_has_caught_up()). */
    CAPABILITY_MAJORITY_CATCH_UP = IN_MODES(0, 0, 1),
    /* A lagging replica can serve clients, because it asks a majority for the current values. */
    CAPABILITY_QUORUM_READS = IN_MODES(0, 0, 1),
    /* Each replica executes writes itself, instead of forwarding them. */
    CAPABILITY_WRITES_AT_ANY_REPLICA = IN_MODES(0, 1, 1),
    /* A term and a log index identify the same entry on every replica. Otherwise a position
     * belongs to the replica that reported it, and the terms of two replicas have no order. */
    CAPABILITY_SHARED_POSITIONS = IN_MODES(1, 0, 0),
    /* The shard can take part in cross-shard transactions. */
    CAPABILITY_TRANSACTIONS = IN_MODES(1, 0, 0),
    /* The keyspace can have a memory limit, and evict keys. */
    CAPABILITY_EVICTION = IN_MODES(1, 1, 0),
    /* The replicas can compare digests of their data at one log index. */
    CAPABILITY_DIGEST_COMPARISON = IN_MODES(1, 0, 0),
    /* A corrupt replica is repaired by leaving the shard and joining it again (withdrawal.h). */
    CAPABILITY_WITHDRAWAL = IN_MODES(0, 1, 1),
    /* Replicas outside the home region vote even without SURVIVE region. */
    CAPABILITY_VOTERS_IN_ALL_REGIONS = IN_MODES(0, 1, 1),
    /* The server may drop messages to a peer that is not reading, because the mode retries. */
    CAPABILITY_DROPPABLE_MESSAGES = IN_MODES(0, 0, 1),
    /* There is no leader, but each write needs a majority of the replicas. */
    CAPABILITY_QUORUM_WRITES = IN_MODES(0, 0, 1),
    /* Only the voters have data. While they change, the metadata also lists the old voters, and a
     * quorum needs a majority of both lists. */
    CAPABILITY_JOINT_MEMBER_LISTS = IN_MODES(0, 0, 1),
    /* A collection may be a stream, and may have any number of elements. */
    CAPABILITY_LARGE_COLLECTIONS = IN_MODES(1, 1, 0),
};

static inline enum mode_column policy_mode_column(enum policy_mode mode)
{
    switch (mode) {
    case MODE_MULTI: return COLUMN_MULTI;
    case MODE_PAXOS: return COLUMN_PAXOS;
    case MODE_PRIMARY:
    case MODE_RAFT:
    case MODE_END: break;
    }
    return COLUMN_LOG;
}

static inline enum mode_column policy_column(const struct policy *p)
{
    return policy_mode_column(p->mode);
}

static inline bool policy_mode_has(enum policy_mode mode, enum capability capability)
{
    return (policy_mode_column(mode) & (unsigned)capability) != 0;
}

/* Returns whether the mode of a keyspace has the capability. */
static inline bool policy_has_capability(const struct policy *p, enum capability capability)
{
    return policy_mode_has(p->mode, capability);
}

/* ---- the differences between MODE raft and MODE primary ---- */

/* Returns whether the option ACK decides when a client gets its reply, and not the commit. */
static inline bool policy_replies_before_commit(const struct policy *p)
{
    return p->mode == MODE_PRIMARY;
}

/* Returns whether the leader is its group's only voter, so that no replica is ever elected. */
static inline bool policy_has_single_voter(const struct policy *p)
{
    return p->mode == MODE_PRIMARY && p->failover == FAILOVER_MANUAL;
}

static inline bool policy_supports_locks(const struct policy *p)
{
    return p->mode == MODE_RAFT;
}
