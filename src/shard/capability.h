/* SPDX-License-Identifier: Apache-2.0 */
/* What each replication mode can do. Code outside a mode's folder asks for a capability, and
 * not for the name of the mode. A new mode adds a column, and every row must then fill it. */
#pragma once

#include "meta/policy.h"

/* MODE raft and MODE primary share a column, because a running replica can change between
 * them. They differ only in the rules of their Raft group. */
enum mode_column { COLUMN_LOG = 1, COLUMN_MULTI = 2, COLUMN_PAXOS = 4 };

#define IN_MODES(log, multi, paxos) ((log)*COLUMN_LOG | (multi)*COLUMN_MULTI | (paxos)*COLUMN_PAXOS)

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
    /* Commands such as BLPOP can wait for a key. */
    CAPABILITY_BLOCKING = IN_MODES(1, 0, 1),
    /* The keyspace has a change feed, and that feed also has a raw form. */
    CAPABILITY_FEED = IN_MODES(1, 1, 0),
    CAPABILITY_RAW_FEED = IN_MODES(1, 0, 0),
    /* A replica gets all acknowledged writes only by asking a majority (shard_has_caught_up()). */
    CAPABILITY_MAJORITY_CATCH_UP = IN_MODES(0, 0, 1),
};

/* Returns whether the mode of a keyspace has the capability. */
static inline bool policy_has_capability(const struct policy *p, enum capability capability)
{
    switch (p->mode) {
    case MODE_MULTI: return (capability & COLUMN_MULTI) != 0;
    case MODE_PAXOS: return (capability & COLUMN_PAXOS) != 0;
    case MODE_PRIMARY:
    case MODE_RAFT:
    case MODE_END: break;
    }
    return (capability & COLUMN_LOG) != 0;
}
