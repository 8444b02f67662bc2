/* SPDX-License-Identifier: Apache-2.0 */
/* Evaluates a request's commands at a shard that this server leads.
 * request.c decides which requests are evaluated here, and request.h defines the
 * terms. */
#pragma once

#include "peer/clock_sync.h"
#include "route/request/request_body.h"

/* Returns whether the request's group now belongs to another database. Then either the
 * request or this server's cluster metadata predates a SWAPDB. */
bool request_database_was_swapped(const struct server *s, const struct request *r);
/* Returns the policy of the group's keyspace, or NULL for an unknown group or the meta
 * shard. */
const struct policy *policy_of_group(const struct server *s, struct group_id group);
/* Returns whether the group belongs to a keyspace of MODE paxos. */
static inline bool group_has_slot_owners(const struct server *s, struct group_id group)
{
    const struct policy *policy = policy_of_group(s, group);

    return policy != NULL && policy_has_capability(policy, CAPABILITY_SLOT_OWNERS);
}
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
    if (p == NULL || !policy_supports_locks(p)) return ERROR_NEEDS_RAFT;
    return s->meta.cluster.feature_level < META_FEATURE_LOCK ? ERROR_LOCK_VERSION : ERROR_NONE;
}
/* Returns the input (struct shard_request) that the shard needs to execute request `r` at
 * the current time. */
struct shard_request request_to_shard_request(struct server *s, struct request *r);

/* The evaluate_ functions evaluate one kind of request. Each writes the reply into `a`, sets the
 * reply `condition` and returns SHARD_ACCEPTED, or returns a refusal without writing a reply.
 *
 * evaluate_commands() executes a single command or the commands of an EXEC. */
enum shard_refusal evaluate_commands(struct server *s, struct group_state *gs, struct request *r,

                                     struct pending_reply *a,
                                     struct shard_reply_condition *condition);
/* Evaluates WATCH. The reply has one u64 per key: the log index of the key's last
 * change. */
enum shard_refusal evaluate_watch(struct server *s, struct group_state *gs, struct request *r,
                                  struct pending_reply *a, struct shard_reply_condition *condition);
/* Evaluates a command at the leader of the meta shard and proposes the resulting metadata
 * change. */
enum shard_refusal evaluate_meta_request(struct server *s, struct group_state *gs,
                                         struct request *r, struct pending_reply *a,
                                         struct shard_reply_condition *condition);
