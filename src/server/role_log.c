/* SPDX-License-Identifier: Apache-2.0 */
/* Detects, formats and rate limits the log lines about Raft role changes. */
#include "server/role_log.h"

#include "admin/status/status.h"
#include "replication/raft/raft.h"
#include "server/lifecycle.h"
#include "shard/keyspace_error.h"

enum {
    /* Number of role changes that may be logged in one burst before the rate limit
     * applies. */
    BURST_LINES = 48,
    /* Additional log lines, beyond BURST_LINES, that only role changes of the meta shard
     * may use. */
    META_EXTRA_LINES = 16,
    /* Once a burst is used up, one more role change may be logged per this interval. */
    LINE_INTERVAL_MS = 5000,
};

static enum logged_role current_logged_role(const struct server *s, const struct raft_info *info)
{
    if (info->role == RAFT_LEADER) return LOGGED_LEADER;
    if (info->role == RAFT_CANDIDATE) return LOGGED_CANDIDATE;
    if (raft_members_has_voter(&info->config, s->identity.server)) return LOGGED_FOLLOWER;
    return raft_members_contains(&info->config, s->identity.server) ? LOGGED_LEARNER
                                                                    : LOGGED_NOTHING;
}

/* Returns whether `current` differs enough from `logged` to be logged. A replica that only loses
 * contact with its leader, and then finds the same leader in the same term, has not changed its
 * role. */
static bool has_role_changed(const struct role_log *logged, const struct role_log *current)
{
    /* A replica that is not in its group's Raft membership has no role to log. */
    if (current->role == LOGGED_NOTHING) return false;
    if (current->role >= LOGGED_CANDIDATE)
        return current->role != logged->role || current->term.v != logged->term.v;
    if (current->leader.v == 0)
        return logged->role != LOGGED_NOTHING && current->role != logged->role;
    return current->role != logged->role || current->term.v != logged->term.v ||
           current->leader.v != logged->leader.v;
}

/* Returns whether the rate limit allows logging a role change of `group` now. If so,
 * counts the log line against the limit. */
static bool rate_limit_allows_line(struct server *s, struct group_id group)
{
    struct instant *refilled = &s->lifecycle->role_log_refilled_at;
    const uint64_t line_ns = LINE_INTERVAL_MS * NS_PER_MS;
    const uint64_t burst = BURST_LINES + (group.v == META_GROUP ? META_EXTRA_LINES : 0u);

    if (refilled->ns < s->now.ns) *refilled = s->now;
    if (refilled->ns + line_ns > s->now.ns + burst * line_ns) return false;
    refilled->ns += line_ns;
    return true;
}

static void format_role_change(const struct server *s, struct group_id group,
                               const struct role_log *current, struct buf *out)
{
    static const char *const names[] = {[LOGGED_LEARNER] = "learner",
                                        [LOGGED_FOLLOWER] = "follower",
                                        [LOGGED_CANDIDATE] = "candidate",
                                        [LOGGED_LEADER] = "leader"};
    const struct meta_keyspace *keyspace = keyspace_of_group(&s->meta, group);
    char leader[META_LABEL_MAX];

    buf_putf(out, "now %s of shard %u", names[current->role], group.v);
    if (group.v == META_GROUP) buf_putf(out, " (cluster metadata)");
    if (keyspace != NULL) buf_putf(out, " (keyspace '%s')", keyspace->name.at);
    buf_putf(out, " in term %llu", (unsigned long long)term_number(current->term));
    if (term_epoch(current->term) != 0) buf_putf(out, " of epoch %u", term_epoch(current->term));
    if (current->role != LOGGED_LEADER && current->leader.v != 0)
        buf_putf(out, "; the leader is server %s",
                 meta_server_label(&s->meta, current->leader, leader));
    buf_put_u8(out, 0);
}

void role_log_update(struct server *s, const struct group_state *gs, struct role_log *logged)
{
    if (gs->shard == NULL) *logged = (struct role_log){0};
    if (group_state_replica(gs) == NULL || shard_is_leaderless(gs->shard)) return;
    const struct raft_info info = shard_raft_status(gs->shard);
    const struct role_log current = {current_logged_role(s, &info), info.term, info.leader};
    if (current.leader.v == 0 && logged->leader.v != 0) status_schedule_health_check(s);
    if (!has_role_changed(logged, &current)) return;
    if (current.leader.v != 0 &&
        (current.leader.v != logged->leader.v || current.term.v != logged->term.v))
        status_on_leader_elected(s, gs->group, current.leader);
    *logged = current;

    struct buf text = buf_new(s->mem);
    format_role_change(s, gs->group, &current, &text);
    const bool allowed = rate_limit_allows_line(s, gs->group);
    server_log(s, allowed ? LOG_INFO : LOG_DEBUG, "role change: %s", (const char *)text.at);
    if (!allowed)
        notice_log_event(s, NOTICE_ROLE_CHANGES, 0, LOG_INFO,
                         "too many role changes to list (log level debug shows all); latest: %s",
                         (const char *)text.at);
    buf_free(&text);
}
