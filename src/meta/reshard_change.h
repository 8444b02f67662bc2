/* SPDX-License-Identifier: Apache-2.0 */
/* The changes of the cluster metadata that make up a resharding. Each function appends the
 * updates of one log entry to `out`. reshard_record.h shows the phases, and
 * controller/reconcile/reshard_leader.c decides when each change happens. */
#pragma once

#include "meta/meta.h"

enum {
    /* A resharding that needs more attempts than this is cancelled. */
    RESHARD_ATTEMPTS_MAX = 32,
    /* The history keeps at most this many cutovers whose shards have all been deleted. */
    RESHARD_HISTORY_MAX = 256,
    /* The meta leader's reply to a command that starts a resharding is keyspace id +
     * (meta_reshard.id << RESHARD_REPLY_SHIFT). */
    RESHARD_REPLY_SHIFT = 32,
};

/* ---- commands ---- */
/* Returns the new keyspace of the running ADOPT if it has this name and has not reached
 * its cutover. Otherwise returns NULL. */
const struct meta_keyspace *meta_reshard_adopting_keyspace(const struct meta *m, struct bytes name);
/* Writes a TRYAGAIN error and returns true if a running resharding forbids changes to the
 * keyspace. */
bool meta_reject_if_resharding(const struct meta *m, uint32_t keyspace, struct reply *reply);
/* Starts a resharding whose cutover stores the keyspace record `planned`. For
 * RESHARD_ADOPT, this function chooses the keyspace's id. Replies as RESHARD_REPLY_SHIFT
 * describes, or writes only an error reply. The caller must check the cluster's limits on
 * keyspaces and shards. */
void meta_reshard_begin(const struct meta *m, const struct meta_observer *observer,
                        enum reshard_kind kind, const struct meta_keyspace *planned,
                        enum reshard_siblings siblings, struct meta_change *out,
                        struct reply *reply);

/* ---- before the cutover ---- */
/* Returns an unreachable server without which the source cannot be sealed, or 0. MODE multi needs
 * every replica, and MODE paxos needs a majority. */
struct server_id meta_reshard_find_awaited_replica(const struct meta *m,
                                                   const struct meta_observer *observer,
                                                   const struct meta_shard *source);
/* Starts the next sealing round, in which the source shards hold requests for the moving keys and
 * send the rest of their logs. */
void meta_reshard_begin_seal_round(const struct meta *m, struct meta_change *out);
/* Returns whether the members of a source without a leader have changed during the running round.
 * The round's END then does not cover the writes of all replicas. */
bool meta_reshard_have_sources_changed(const struct meta *m);
/* Ends the running sealing round without a cutover, so that the source shards serve the moving keys
 * again. */
void meta_reshard_abandon_round(const struct meta *m, struct meta_change *out);
/* Replaces the destinations with new, empty ones. Cancels the resharding instead if it has
 * used all its attempts, or if its home region has no active server. */
void meta_reshard_restart(const struct meta *m, const struct meta_observer *observer,
                          enum reshard_failure cause, struct meta_change *out);
/* Drops the destinations and ends the resharding. */
void meta_reshard_cancel(const struct meta *m, enum reshard_failure cause, struct meta_change *out);
/* Works like meta_reshard_cancel(), and stores the name of the key that is the cause. The name is
 * omitted if a server is outside the keys' REGIONS, because every server stores the metadata. */
void meta_reshard_cancel_for_key(const struct meta *m, enum reshard_failure cause,
                                 const struct failed_key *key, struct meta_change *out);
/* Performs the cutover: the destination shards become the keyspace's shards. Every source shard
 * must have reported sending END in the running round, and every destination must have started
 * (meta_shard_is_unstarted()). */
void meta_reshard_cut_over(const struct meta *m, const struct meta_observer *observer,
                           struct meta_change *out);

/* ---- after the cutover ---- */
/* Ends the resharding. The sources of ALTER ... SHARDS become former shards (former_shard.h). */
void meta_reshard_finish(const struct meta *m, struct meta_change *out);

/* Gives the keyspace of the cutover `c` its sources back, for `sennit recover`. Drops the current
 * shards, and deletes `c` and the keyspace's later cutovers from the history. The keyspace must not
 * take part in a running resharding. */
void meta_reshard_revert(const struct meta *m, const struct meta_cutover *c,
                         struct meta_change *out);
/* Appends the updates of `sennit recover`. These cancel a resharding that has not reached
 * its cutover, drop the former shards, and end every round that the lost servers may have
 * started. */
void meta_reshard_recover(const struct meta *m, struct meta_change *out);
