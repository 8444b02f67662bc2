/* SPDX-License-Identifier: Apache-2.0 */
/* Keeps requests from timing out while their data is crossing a slow link.
 *
 * A group has a backlog while its messages wait in a send queue (send_queue.h) of a
 * connection that makes progress. A request may wait for such a message on any server: for
 * its own transfer, for its commit, or for its reply. So a server reports its backlogs to
 * all other servers, and each of them postpones the timeouts of those groups' requests.
 * The clients are then slowed down instead of getting UNCERTAIN.
 *
 * Replication to a server that no reply waits for, such as a learner, is not a backlog.
 *
 * A MODE multi replica also reports a backlog while its requests wait for a large entry.
 *
 *    BACKLOG body: u32 group, repeated */
#include "base/mutation.h"
#include "peer/peer_state.h"
#include "replication/raft/raft.h"
#include "shard/shard.h"

enum {
    CHECK_MS = 250,
    /* A group still counts as having a backlog for this long after its messages were last seen
     * waiting, so that the last bytes can arrive and be acknowledged. A backlog also stops counting
     * after this long without progress. */
    BACKLOG_VALID_MS = 2000,
    BACKLOG_VALID_ROUND_TRIPS = 6,
    GROUPS_MAX = 4096,
};

static uint64_t backlog_valid_ns(const struct server *s)
{
    return server_timeout_ns(s, BACKLOG_VALID_MS, BACKLOG_VALID_ROUND_TRIPS);
}

static void postpone_timeouts(struct server *s, struct bytes groups)
{
    const struct instant until = {s->now.ns + backlog_valid_ns(s)};

    if (IS_MUTANT(s->config.mutant, backlog_ignored)) return;
    s->backlog_until = until;
    for (size_t at = 0; at < groups.len; at += sizeof(uint32_t)) {
        const struct group_id group = {load_u32le(groups.at + at)};
        struct group_state *gs = server_group_state_find(s, group);
        if (gs != NULL && gs->timeouts_postponed_until.ns < until.ns)
            gs->timeouts_postponed_until = until;
    }
}

bool backlog_on_message(struct server *s, struct bytes body)
{
    if (body.len % sizeof(uint32_t) != 0 || body.len / sizeof(uint32_t) > GROUPS_MAX) return false;
    postpone_timeouts(s, body);
    return true;
}

static bool writes_wait_for_follower(const struct raft *raft, struct server_id id)
{
    struct raft_peer_status follower;

    return raft_find_peer_status(raft, id, &follower) &&
           (follower.voter || (raft_replies_before_commit(raft) && !raft_is_ack_async(raft)));
}

/* Returns whether a request may wait for the messages in queue `q` to server `to`. */
static bool queue_delays_requests(const struct server *s, const struct send_queue *q,
                                  struct server_id to)
{
    const struct shard *shard = group_state_replica(server_group_state_find(s, q->group));

    if (q->kind != MESSAGE_RAFT) return q->kind == MESSAGE_FORWARD;
    if (shard == NULL) return false;
    return BY_MODE(shard_column(shard), writes_wait_for_follower(shard_raft(shard), to), false,
                   true);
}

static void collect_backlogged_groups(const struct server *s, const struct peer_conn *c,
                                      struct buf *groups)
{
    uint64_t at = 0;
    const struct send_queue *q;

    if (s->now.ns >= c->queues.last_progress_at.ns + backlog_valid_ns(s)) return;
    while (groups->len / sizeof(uint32_t) < GROUPS_MAX &&
           (q = hmap_next_value(&c->queues.by_key, &at)) != NULL) {
        if (queue_delays_requests(s, q, c->id)) buf_put_u32(groups, q->group.v);
    }
}

static void broadcast_backlogs(struct server *s, struct bytes groups)
{
    for (uint32_t i = 0; i < s->meta.n_servers; i++) {
        const struct server_id to = s->meta.servers[i]->id;
        if (peer_feature_level(s, to) < META_FEATURE_SLOW_LINK) continue;
        struct buf *body = peer_message_begin(s, to, (struct group_id){0}, MESSAGE_BACKLOG);
        if (body == NULL) continue;
        buf_put(body, groups.at, groups.len);
        peer_message_end(s, to);
    }
}

void backlog_on_iteration(struct server *s)
{
    struct buf groups = buf_new(s->mem);

    if (s->now.ns < s->peer->backlog_at.ns) return;
    s->peer->backlog_at.ns = s->now.ns + CHECK_MS * NS_PER_MS;
    /* Only the active connections need checking, because a connection with waiting messages is
     * always active. */
    for (const struct peer_conn *c = s->peer->active_first; c != NULL; c = c->active_next)
        collect_backlogged_groups(s, c, &groups);
    replica_budget_list_blocked(&s->replica_budget, GROUPS_MAX, &groups);
    if (groups.len > 0) {
        postpone_timeouts(s, buf_bytes(&groups));
        if (s->config.feature_level >= META_FEATURE_SLOW_LINK)
            broadcast_backlogs(s, buf_bytes(&groups));
    }
    buf_free(&groups);
}
