/* SPDX-License-Identifier: Apache-2.0 */
/* Decodes a request's commands and evaluates them at a shard that this server leads.
 * request.c decides which requests are evaluated here, and request.h defines the
 * terms. */
#pragma once

#include "peer/clock_sync.h"
#include "route/route.h"

/* The decoded commands and watched keys of a request, in the form that struct
 * shard_request needs. */
struct decoded_request {
    const struct command **commands;
    const struct bytes **args;
    uint32_t *n_args;
    struct bytes *all_args;
    struct shard_watch *watches;
    uint32_t n_all_args, n_commands, n_watches;
    bool is_import, no_touch;
    uint64_t adoption_round;
    struct bytes caller; /* The user's encoded ACL permissions (forward.caller). */
};

/* Decodes the commands of `f` into `d`. Returns false if a command is unknown or has the
 * wrong number of arguments. That implies a peer of another version, because every server
 * checks commands before forwarding them. The caller must call decoded_request_free() in either
 * case. */
bool request_decode(struct server *s, struct forward f, struct decoded_request *d);
void decoded_request_free(struct server *s, struct decoded_request *d);
/* Returns whether `d` is a command that visits every shard, such as KEYS, and would miss keys that
 * have moved from `group` to a keyspace that the sender did not know. */
bool request_predates_adoption(const struct meta *m, struct group_id group,
                               const struct decoded_request *d);
/* Returns whether `group` serves all keys in `d`, according to this server's cluster
 * metadata. */
bool request_keys_belong_to_group(struct server *s, struct group_id group,
                                  const struct decoded_request *d);
/* Sets `group` to the group that serves all keys in `d`, according to the current cluster metadata.
 * Leaves `group` unchanged if the metadata has no shard for the keys, or if `d` has no keys and
 * `group` is still in service. Returns false if the keys are in different shards. */
bool request_find_group_of_keys(const struct server *s, uint8_t database,
                                const struct decoded_request *d, struct group_id *group);
/* Returns whether the request's group now belongs to another database. Then either the
 * request or this server's cluster metadata predates a SWAPDB. */
bool request_database_was_swapped(const struct server *s, const struct request *r);
/* Returns the policy of the group's keyspace, or NULL for an unknown group or the meta
 * shard. */
const struct policy *policy_of_group(const struct server *s, struct group_id group);
/* Returns whether the keyspace uses last-writer-wins and this server's clock is too far
 * off to order writes. */
static inline bool request_has_clock_skew(const struct server *s, const struct policy *p)
{
    return UNLIKELY(p != NULL && p->conflict == CONFLICT_LWW) &&
           clock_sync_is_skewed(s, s->identity.server);
}
/* These two functions return whether writes must be refused for lack of disk space
 * (shard_request.log_full), and whether only writes that add data must be
 * (shard_request.log_low). */
static inline bool request_is_disk_full(const struct server *s, const struct group_state *gs)
{
    return s->wal_errno != 0 || s->is_low_on_space || gs->route->disks.quorum_needs_full_disk;
}
static inline bool request_has_space_for_deletes(const struct server *s)
{
    return s->wal_allows_deletes || (s->wal_errno == 0 && s->is_low_on_space);
}
/* Returns the error for LOCK and FENCE in a keyspace with policy `p`, or ERROR_NONE if
 * locks are available there. */
static inline enum error_code request_lock_support_error(const struct server *s,
                                                         const struct policy *p)
{
    if (p == NULL || p->mode != MODE_RAFT) return ERROR_NEEDS_RAFT;
    return s->meta.cluster.feature_level < META_FEATURE_LOCK ? ERROR_LOCK_VERSION : ERROR_NONE;
}
/* Returns the input (struct shard_request) that the shard needs to execute request `r` at
 * the current time. `d` holds the request's decoded commands. */
struct shard_request request_to_shard_request(struct server *s, const struct decoded_request *d,
                                              const struct request *r);

/* The evaluate_ functions evaluate one kind of request. Each writes the reply into `a`, sets the
 * reply `condition` and returns SHARD_ACCEPTED, or returns a refusal without writing a reply.
 *
 * evaluate_commands() executes a single command or the commands of an EXEC. */
enum shard_refusal evaluate_commands(struct server *s, struct group_state *gs, struct request *r,
                                     struct forward f, struct shard_position position,
                                     struct pending_reply *a,
                                     struct shard_reply_condition *condition);
/* Evaluates WATCH. The reply has one u64 per key: the log index of the key's last
 * change. */
enum shard_refusal evaluate_watch(struct server *s, struct group_state *gs, const struct request *r,
                                  struct forward f, struct shard_position position,
                                  struct pending_reply *a, struct shard_reply_condition *condition);
/* Evaluates a command at the leader of the meta shard and proposes the resulting metadata
 * change. */
enum shard_refusal evaluate_meta_request(struct server *s, struct group_state *gs,
                                         struct request *r, struct forward f,
                                         struct pending_reply *a,
                                         struct shard_reply_condition *condition);
