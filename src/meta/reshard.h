/* SPDX-License-Identifier: Apache-2.0 */
/* Lookups in the cluster metadata for the running resharding and for finished ones.
 * reshard_record.h defines the terms, and reshard_change.h has the changes.
 *
 * The staging keyspace is not in m->keyspaces, and meta_keyspace_by_name() does not find
 * it. The same holds for the new keyspace of an ADOPT before the cutover. Only
 * meta_keyspace() and meta_keyspace_shard_at() find these keyspaces, by id. The shards of the
 * staging keyspace are in m->shards like all other shards. */
#pragma once

#include "meta/meta.h"

enum reshard_role {
    RESHARD_ROLE_NONE = 0,
    RESHARD_ROLE_SOURCE,
    RESHARD_ROLE_DESTINATION,
};

/* The outcome of a sealing round, according to the cluster metadata. During such a round, the
 * source shards of a resharding are sealed: they hold the requests for the moving keys. */
enum reshard_round_state {
    /* The round is in progress, or this server's metadata is older than the round. The
     * source must stay sealed. */
    RESHARD_ROUND_OPEN = 1,
    RESHARD_ROUND_ABANDONED, /* The round ended without a cutover. The source may reopen. */
    RESHARD_ROUND_CUT_OVER,  /* The keys belong to the destinations. */
};

/* Returns whether a resharding is running and has not reached its cutover. */
static inline bool meta_reshard_is_copying(const struct meta *m)
{
    return m->reshard.phase == RESHARD_COPYING || m->reshard.phase == RESHARD_SEALING;
}

/* Returns whether the running or last resharding is a change of MODE that copies the keys. */
static inline bool meta_reshard_changes_mode(const struct meta *m)
{
    return m->reshard.is_logical && m->reshard.kind == RESHARD_SHARDS &&
           m->reshard.source_mode != m->planned.policy.mode;
}

/* Returns whether keys need a logical resharding to move between keyspaces with these options. */
static inline bool reshard_is_logical(const struct policy *from, const struct policy *to)
{
    return !policy_has_capability(from, CAPABILITY_LEADER) ||
           !policy_has_capability(to, CAPABILITY_LEADER);
}
/* Returns whether KEYSPACE ALTER needs a resharding to change these options. */
static inline bool reshard_is_needed(const struct policy *from, const struct policy *to)
{
    return from->shards != to->shards || policy_column(from) != policy_column(to);
}
/* Returns whether keys keep their siblings and contexts when they move between keyspaces with these
 * options. Both must be MODE multi, and the new CONFLICT must be able to read the stored data. */
bool reshard_keeps_siblings(const struct policy *from, const struct policy *to);

/* Returns the server with the sending replica of a source, from the start of the attempt until the
 * end of the cleanup. Returns 0 if the shard has a leader or is not a source. */
struct server_id meta_reshard_sending_replica(const struct meta *m, struct group_id source);
/* Returns the server with the receiving replica of a destination, before the cutover. Returns 0 if
 * the shard has a leader or does not have RESHARD_ROLE_DESTINATION. */
struct server_id meta_reshard_receiving_replica(const struct meta *m, struct group_id destination);

/* Returns which of the `n` shards of a keyspace holds the hash slot, counting from 0. */
uint32_t meta_shard_index_for_slot(uint32_t slot, uint32_t n);
/* Returns the shard's role in the current attempt of the running resharding. From the cutover on,
 * every shard has RESHARD_ROLE_NONE. */
enum reshard_role meta_reshard_role(const struct meta *m, struct group_id group);
/* Returns whether the shard belongs to a hidden keyspace, so that no key is routed to
 * it. Such a shard is a destination before the cutover, or a source after it. */
bool meta_reshard_is_staged(const struct meta *m, const struct meta_shard *shard);
/* Returns the key prefix that the running ADOPT moves, also during the cleanup. The
 * result is empty in all other cases, and is valid until the next meta_apply(). */
struct bytes meta_reshard_adopted_prefix(const struct meta *m);
/* Returns the shard to which the running resharding moves a key of a source shard. Returns NULL if
 * the key does not move, or if meta_reshard_is_copying() is false. */
const struct meta_shard *meta_reshard_key_destination(const struct meta *m, struct bytes key);
/* Returns the destinations whose hash slots overlap those of `source`, in slot order. The
 * range is empty unless the shard has RESHARD_ROLE_SOURCE. */
struct group_range meta_reshard_source_destinations(const struct meta *m, struct group_id source);
/* Returns the outcome of the sealing round in which the shard `source` stopped serving the keys
 * that a resharding moves. `prefix` is the prefix of those keys for an ADOPT, and is otherwise
 * empty. */
enum reshard_round_state meta_reshard_round_state(const struct meta *m, struct group_id source,
                                                  uint64_t round, struct bytes prefix);

/* Returns the oldest ADOPT after the round `after` that took keys from the shard `source`
 * and whose keyspace still exists. Returns NULL if there is none. */
const struct meta_cutover *meta_reshard_next_adoption(const struct meta *m, struct group_id source,
                                                      uint64_t after);

/* The resharding that filled, or is filling, one destination. */
struct reshard_origin {
    enum reshard_kind kind;
    /* The source shards whose hash slots overlap those of the destination. Each sends END after its
     * last data. */
    struct group_list sources;
    uint64_t round;               /* The round of the cutover, or 0 before the cutover. */
    enum policy_mode source_mode; /* 0 unless the resharding is logical. */
};
/* Fills `out` and returns true if the shard is or was a destination. The metadata keeps
 * this information for as long as the shard exists. */
bool meta_reshard_find_origin(const struct meta *m, struct group_id group,
                              struct reshard_origin *out);
/* Returns the cutover of the ALTER ... SHARDS that replaced the shard `group`, or NULL. */
const struct meta_cutover *meta_reshard_cutover_of_source(const struct meta *m,
                                                          struct group_id group);
/* Returns the id of the keyspace that received the keys of shard `old_group` in a finished KEYSPACE
 * ALTER ... SHARDS. That keyspace may have been resharded again or dropped since. Returns 0 if no
 * resharding has replaced the shard, or if that resharding is no longer in the history. */
uint32_t meta_reshard_successor_keyspace(const struct meta *m, struct group_id old_group);
/* Returns the shards that received the keys of `old_group` when a resharding replaced that shard. A
 * later resharding may have replaced those shards too. The range is empty if
 * meta_reshard_successor_keyspace() returns 0. */
struct group_range meta_reshard_successor_shards(const struct meta *m, struct group_id old_group);
/* Returns whether shard `group` has inherited hash slots from shard `old_group` through one or more
 * reshardings. Only reshardings that are still in the history count. */
bool meta_reshard_is_ancestor(const struct meta *m, struct group_id old_group,
                              struct group_id group);

/* Returns the name of a phase: "idle", "copying", "sealing" or "cleaning". */
const char *reshard_phase_name(enum reshard_phase phase);
/* Returns the cause of a restart or cancellation as a clause, such as "a source shard was
 * flushed". The text is empty for RESHARD_FAILURE_NONE. */
const char *reshard_failure_text(enum reshard_failure failure);
