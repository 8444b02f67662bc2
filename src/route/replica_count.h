/* SPDX-License-Identifier: Apache-2.0 */
/* Counts the replicas that have a client's write by querying each replica directly.
 *
 * WAITAOF needs this because, with the keyspace option `DURABILITY memory`, a leader does not learn
 * when its followers sync. WAIT needs this in MODE paxos, which has no leader.
 *
 * A replica replies immediately and keeps no state, so the client's server polls. A reply reports
 * whether the write is in the replica's write-ahead log (WAL), the WAL position at which the
 * shard's last record ends, and how far the WAL is synced. The client's server remembers the end
 * position from the first reply that reports the write. The write is on disk once the WAL is synced
 * up to that position. */
#pragma once

#include "peer/peer.h"

struct replica_poll;

struct replica_count {
    uint32_t n; /* Number of replicas that have the write. */
    /* The shard's leader is among the replicas that have the write. In MODE multi and
     * MODE paxos, every replica counts as a leader. */
    bool includes_leader;
    bool is_write_lost;          /* The leader reports that a failover discarded the write. */
    bool all_replied;            /* Every reachable replica has replied at least once. */
    struct instant next_poll_at; /* Time by which replica_poll_count() should be called again. */
};

/* Starts to poll the replicas of `group` for the write at log position `position`, and returns the
 * poll. With `requires_sync`, a replica counts only once it has the write on disk. */
struct replica_poll *replica_poll_start(struct server *s, struct group_id group,
                                        struct shard_position position, bool requires_sync);
/* Polls the replicas again if the polling interval has passed. Returns the counts from
 * the replies received so far. */
struct replica_count replica_poll_count(struct server *s, struct replica_poll *poll);
/* Frees a poll, which may be NULL. Later replies are ignored. */
void replica_poll_free(struct server *s, struct replica_poll *poll);
/* Handles MESSAGE_COPIES. */
peer_message_fn replica_poll_on_message;
