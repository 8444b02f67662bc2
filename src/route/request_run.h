/* SPDX-License-Identifier: Apache-2.0 */
/* request_run - a prepared request, decoded and evaluated at the shard that leads here.
 * For this folder: request.c decides what is evaluated, and where. */
#pragma once

#include "peer/clocks.h"
#include "route/route.h"

struct decoded { /* the commands of a request, for struct shard_request */
    const struct command **commands;
    const struct bytes **args;
    uint32_t *n_args;
    struct bytes *flat;
    struct shard_watch *watches;
    uint32_t n_flat, n, n_watches;
};

/* False: a command that this build does not know, or its arguments make no sense: a peer of
 * another version, since every server checks before it forwards.  To be freed either way. */
bool decode(struct server *s, struct forward f, struct decoded *d);
void decoded_free(struct server *s, struct decoded *d);
/* Whether this shard serves all keys of it, by the newest map that is known here. */
bool request_belongs_here(struct server *s, struct group_id group,
                          const struct decoded *d);
/* The group that all keys of it lie in by the view of now; it stays as it was where the view
 * has none.  False: they lie apart. */
bool keys_group(const struct server *s, uint8_t database, const struct decoded *d,
                struct group_id *group);
/* By the view of now its group is not of its database: one of two views is from before a SWAPDB. */
bool request_is_swapped(const struct server *s, const struct request *r);
/* NULL: the view has no such group, or it is the meta shard. */
const struct policy *policy_of_group(const struct server *s, struct group_id group);
/* Of a keyspace in which the later write wins: this server's clock is not to be relied on. */
static inline bool request_clock_off(const struct server *s, const struct policy *p)
{
    return UNLIKELY(p != NULL && p->conflict == CONFLICT_LWW) &&
           clocks_off(s, s->identity.server);
}
/* The answer to LOCK and FENCE in a keyspace of this policy; ERROR_NONE: it has locks. */
static inline enum error_code request_no_locks(const struct server *s,
                                               const struct policy *p)
{
    if (p == NULL || p->mode != MODE_RAFT) return ERROR_MODE;
    return s->meta.cluster.feature < META_FEATURE_LOCK ? ERROR_LOCK_VERSION : ERROR_NONE;
}
/* Whether memory has room for the large ones among these. */
bool request_has_room(const struct server *s, const struct bytes *args, uint32_t n_args);
struct shard_request shard_request_of(struct server *s, const struct decoded *d,
                                      const struct request *r);

/* Each writes the reply into `a` and the gate, or refuses and leaves both alone. */
enum shard_refusal run_commands(struct server *s, struct group_state *gs,
                                struct request *r, struct forward f,
                                struct shard_position position, struct pending_reply *a,
                                struct shard_reply_condition *condition);
enum shard_refusal run_watch(struct server *s, struct group_state *gs,
                             const struct request *r, struct forward f,
                             struct shard_position position, struct pending_reply *a,
                             struct shard_reply_condition *condition);
enum shard_refusal run_meta(struct server *s, struct group_state *gs, struct request *r,
                            struct forward f, struct pending_reply *a,
                            struct shard_reply_condition *condition);
