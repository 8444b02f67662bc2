/* SPDX-License-Identifier: Apache-2.0 */
/* Checks the replicas of a shard, and repairs those whose data is wrong.
 *
 * A replica needs repair if a record fails its checksum (shard/replica/corruption.h), or if its
 * digest differs from that of the majority (digest_comparison.c). Such a replica sends QUERY to the
 * shard's other replicas several times per second. The request announces the sender's
 * state, and the STATUS reply returns the receiver's. A replica that has not recently
 * announced a problem is assumed to be healthy. repair.c decides what to do:
 *
 *    MODE raft and primary   The replica transfers leadership, and then installs a snapshot
 *                            from the leader. Its log and its vote are not affected. A replica
 *                            that has lost its checkpoint first needs an anchor (anchor.c).
 *    MODE multi and paxos    The server withdraws from the shard and joins it again with an
 *                            empty replica (meta/withdrawal.h).
 *
 * KEYSPACE CHECK (admin/health/keyspace_check.c) polls the replicas with the same QUERY. All
 * requests can be repeated, so a lost message or a restart only causes a delay.
 *
 *  V1  A replica's data is replaced only by data whose checksums were verified after the
 *      problem was found.
 *  V2  A replica that differs from the majority serves no request, even after a restart.
 *  V3  A corrupt replica serves its other keys unless a healthy replica can take over. */
#pragma once

#include "controller/controller.h"
#include "shard/replica/repair.h"

/* Another replica's last announcement of a problem. */
struct integrity_peer_state {
    struct server_id server;
    enum integrity_state state;
    struct instant received_at;
};

/* Tracks a scrub (checksum scan) that this server has requested on another replica, to confirm that
 * the replica is healthy. */
struct integrity_scrub_probe {
    uint64_t incarnation;  /* Id of the other server's process, or 0 before its first reply. */
    uint64_t scrub_number; /* The scrub whose result is awaited. */
    bool has_ended;
};

/* Tracks how often, during one membership change, the local replica has refused to send its data
 * because of a corrupt record. */
struct refused_transfers {
    uint64_t version; /* The version of the shard's record. */
    uint64_t count;   /* The last value of shard_count_refused_transfers(). */
    struct instant first_at, last_at;
};

struct integrity_tracker {
    struct integrity_status status;
    enum integrity_state logged_state; /* The local state that was last logged. */
    struct instant next_query_at;
    struct integrity_peer_state peer_states[META_REPLICAS_MAX];

    /* ---- digest_comparison.c ---- */
    bool wants_comparison;
    struct digest_comparison *comparison; /* The comparison that this server runs, or NULL. */
    uint64_t comparison_id;               /* The comparison that the local digest belongs to. */
    /* Earliest time for the next digest comparison that serves to correct the key count. */
    struct instant recount_at;

    struct survivor_verification *verification; /* The state of survivors.c, or NULL. */

    /* ---- blocked_change.c ---- */
    struct refused_transfers refused;
    /* Earliest time to next ask the meta leader to postpone or resume a membership change. */
    struct instant postponement_at;

    /* ---- full_follower.c ---- */
    /* The replica's last durable log index, and since when the replica has lagged there. */
    struct log_index stalled_at;
    struct instant stalled_since;
    /* The earliest time at which a full replica's query may start another local checkpoint. */
    struct instant checkpoint_at;

    /* ---- repair.c, in MODE raft and MODE primary ---- */
    /* Since when no healthy replica has been able to take over, or 0. */
    struct instant stuck_since;

    /* ---- repair.c, in MODE multi and MODE paxos ---- */
    struct server_id repair_source; /* The healthy replica that `probe` verifies, or 0. */
    struct integrity_scrub_probe probe;
    struct instant had_quorum_at; /* When enough healthy replicas were last reachable. */
    struct instant stalled_until; /* Until then, another replica's sweep counts as stalled. */
    bool is_rebuilding;
};

/* ---- integrity.c ---- */
peer_message_fn integrity_handle_message; /* Handles MESSAGE_INTEGRITY. */
/* Continues the checks and the repair of the group's local replica. Call this before and after the
 * group sends its pending messages, and periodically while the group is active (gs->watched). */
void integrity_advance_checks(struct server *s, struct group_state *gs);
/* Compares the replicas of all shards that this server leads. */
void integrity_compare_all_shards(struct server *s);
/* Returns the group's integrity state, which the first call allocates. */
struct integrity_tracker *integrity_get_tracker(struct server *s, struct group_state *gs);
void integrity_free(struct server *s, struct group_state *gs);
/* Executes `query` for the local replica, and returns the replica's status. */
struct integrity_status integrity_execute_query(struct server *s, struct group_state *gs,
                                                const struct integrity_query *query);
/* Sends `m` if server `to` is connected and supports the message. */
void integrity_send(struct server *s, struct server_id to, struct group_id group,
                    const struct integrity_message *m);
/* Returns the next server that may have another replica of a Raft group, or 0 after the last.
 * `*at` must be 0 at first. A server may be returned twice. */
struct server_id integrity_next_raft_peer(const struct server *s, const struct group_state *gs,
                                          uint64_t *at);
/* Returns the state of the local replica. */
enum integrity_state integrity_local_state(const struct server *s, const struct group_state *gs);
/* Returns the state of the replica on another server, as far as this server knows. */
enum integrity_state integrity_peer_replica_state(const struct server *s,
                                                  const struct group_state *gs,
                                                  struct server_id id);
/* Returns integrity_local_state() or integrity_peer_replica_state(), whichever applies to server
 * `id`. */
enum integrity_state integrity_replica_state(const struct server *s, const struct group_state *gs,
                                             struct server_id id);
/* Returns whether a replica in this state has data that must be replaced. */
static inline bool integrity_needs_repair(enum integrity_state state)
{
    return state >= INTEGRITY_CORRUPT && state <= INTEGRITY_DIVERGED;
}
/* Updates `probe` with a status from the server that it verifies. */
void integrity_probe_update(struct integrity_scrub_probe *probe,
                            const struct integrity_status *status);
/* Returns how long to wait for the next message of a server that is being polled. */
uint64_t integrity_reply_timeout_ns(const struct server *s);
/* Returns the number of local replicas that need repair, are being rebuilt or are
 * disputed. */
uint32_t integrity_count_unhealthy(const struct server *s);

/* ---- digest_comparison.c ---- */
/* Starts, continues or ends the comparison of replica digests that this server runs as the
 * leader. */
void digest_comparison_advance(struct server *s, struct group_state *gs);
/* Handles a COMPARE or DIGEST message. */
void digest_comparison_handle_message(struct server *s, struct group_state *gs,
                                      struct server_id from, const struct integrity_message *m);
void digest_comparison_free(struct server *s, struct integrity_tracker *integrity);

/* ---- anchor.c ---- */
/* Asks server `to` for an anchor, if the local replica's log is detached. */
void anchor_request(struct server *s, struct group_state *gs, struct server_id to);
/* Handles an ANCHOR_QUERY or ANCHOR message. Returns false if the message is malformed. */
MUST_USE bool anchor_handle_message(struct server *s, struct group_state *gs, struct server_id from,
                                    const struct integrity_message *m);

/* ---- repair.c ---- */
/* Takes the next step in the repair of the local replica, which is in `state`. */
void repair_advance(struct server *s, struct group_state *gs, enum integrity_state state);
/* Starts to rebuild the local MODE multi or paxos replica, if the other replicas can do without
 * it. */
void repair_start_rebuild(struct server *s, struct group_state *gs);

/* ---- full_follower.c ---- */
/* If the disk is full, asks the peers of the stalled replicas whether to rebuild those. */
void full_follower_on_sweep(struct server *s);
/* Handles INTEGRITY_REBUILD_QUERY and INTEGRITY_REBUILD. */
void full_follower_handle_message(struct server *s, struct group_state *gs, struct server_id from,
                                  const struct integrity_message *m);
