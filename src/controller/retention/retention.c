/* SPDX-License-Identifier: Apache-2.0 */
/* Computes how much of the write-ahead log to retain. See retention.h. */
#include "controller/retention/retention.h"

#include "base/minmax.h"
#include "base/mutation.h"
#include "base/text.h"
#include "controller/retention/former_replica.h"
#include "controller/retention/registrations.h"
#include "shard/commit_clock.h"
#include "wal/wal_time.h"

enum {
    UPDATE_INTERVAL_MS = 200,
    /* A job's position may be somewhat before its cut, for example at a prepared transaction. */
    MARGIN_MS = 5000,
    DISK_RESERVE_BYTES = 512 << 20,
    COMMIT_TIME_CHECK_INTERVAL_MS = 5000,
    COMMIT_TIME_AHEAD_MS_MAX = 10000, /* In addition to max-clock-skew. */
};

/* ---- messages ---- */

void retention_send(struct server *s, struct server_id to, struct group_id group,
                    enum retention_message_kind kind, struct bytes rest)
{
    if (to.v == s->identity.server.v || peer_send_conn_id(s, to).v == 0) return;
    struct buf *body = peer_message_begin(s, to, group, MESSAGE_RETENTION);
    if (body == NULL) return;
    buf_put_u8(body, (uint8_t)kind);
    buf_put(body, rest.at, rest.len);
    peer_message_end(s, to);
}

static bool on_retention_message(struct server *s, const struct peer_message *message)
{
    if (message->body.len == 0) return false;
    const struct bytes rest = {message->body.at + 1, message->body.len - 1};

    if (message->body.at[0] == RETENTION_REPORT) return registrations_on_report(s, rest);
    return former_replica_on_message(s, message);
}

void retention_init(struct server *s)
{
    s->controller->retention = mem_alloc_zeroed(s->mem, sizeof *s->controller->retention);
    s->controller->retention->removable = hmap_new(s->mem);
    s->controller->retention->needed = hmap_new(s->mem);
    peers_register_handler(s, MESSAGE_RETENTION, on_retention_message);
}

void retention_free(struct server *s)
{
    hmap_free(&s->controller->retention->removable);
    hmap_free(&s->controller->retention->needed);
    mem_free(s->mem, s->controller->retention, sizeof *s->controller->retention);
}

/* ---- the retained log ---- */

/* Returns the setting wal-keep-max, but at most half of the disk space that would be free without
 * the retained log. The log thus shrinks long before a full disk makes writes fail. */
static uint64_t compute_limit_bytes(const struct server *s)
{
    const uint64_t configured = s->config.limits.wal_keep_max_bytes;
    char text[32];
    int64_t free_bytes;

    if (s->is_low_on_space || s->wal_errno != 0 || s->store_errno != 0) return 0;
    if (!server_read_host_text(s, "disk_free_bytes", text, sizeof text) ||
        !parse_i64(bytes_of_str(text), &free_bytes))
        return configured;
    const uint64_t available = (uint64_t)free_bytes + wal_retention_bytes(s->wal);
    return min_u64(configured, (available - min_u64(available, DISK_RESERVE_BYTES)) / 2);
}

static int64_t compute_since_ms(const struct server *s, const struct registration *oldest)
{
    if (IS_MUTANT(s->config.mutant, retention_follows_reports)) return oldest->reported_ms;
    /* An entry has its leader's time, and a segment has this server's time. */
    const int64_t margin_ms = MARGIN_MS + 2 * (int64_t)s->config.limits.max_clock_skew_ms;

    return oldest->retain_from_ms > margin_ms ? oldest->retain_from_ms - margin_ms : 1;
}

static void update_limit_state(struct server *s, const struct registration *oldest)
{
    struct retention *r = s->controller->retention;
    const bool is_over_limit = oldest != NULL && wal_retention_bytes(s->wal) >= r->limit_bytes;

    if (is_over_limit && !r->is_over_limit)
        notice_log_event(s, NOTICE_RETENTION, 0, LOG_WARNING,
                         "retention limit of %llu MB reached: %s '%s' may need a new snapshot; "
                         "restart that job, or %s",
                         (unsigned long long)r->limit_bytes >> 20, registration_kind_name(oldest),
                         oldest->name.at,
                         r->limit_bytes < s->config.limits.wal_keep_max_bytes
                             ? "free some disk space"
                             : "raise wal-keep-max");
    r->is_over_limit = is_over_limit;
}

/* Logs if commit times wait for a cluster time that was set back, which stops all jobs' cuts. */
static void check_commit_times(struct server *s)
{
    struct retention *r = s->controller->retention;
    int64_t ahead_ms = 0;

    if (s->now.ns < r->check_commit_times_at.ns) return;
    r->check_commit_times_at.ns = s->now.ns + COMMIT_TIME_CHECK_INTERVAL_MS * NS_PER_MS;
    for (uint32_t i = 0; r->latest.n > 0 && i < s->n_groups; i++) {
        const struct shard *shard = group_state_replica(s->all_groups[i]);
        if (shard != NULL)
            ahead_ms = max_i64(ahead_ms, shard_latest_write_ms(shard, s->wall) - s->wall.ms);
    }
    if (ahead_ms > COMMIT_TIME_AHEAD_MS_MAX + (int64_t)s->config.limits.max_clock_skew_ms)
        notice_log_state(
            s, NOTICE_COMMIT_TIMES_AHEAD, 0, LOG_WARNING,
            "commit times are %lld s ahead of the cluster time, so backups and standbys "
            "lack new writes for that long; see docs/operations/runbook.md",
            (long long)ahead_ms / 1000);
    else
        notice_log_state_end(s, NOTICE_COMMIT_TIMES_AHEAD, 0,
                             "commit times no longer delay a backup or a standby");
}

/* Requests a checkpoint of the meta shard, so that a restarted server knows the registrations
 * before it drops any segment. */
static void checkpoint_registrations(struct server *s)
{
    struct group_state *meta = server_group_state_find(s, (struct group_id){META_GROUP});

    s->controller->retention->needs_checkpoint = false;
    if (meta == NULL || meta->shard == NULL) return;
    shard_request_checkpoint(meta->shard);
    group_state_mark_dirty(s, meta);
}

void retention_on_iteration(struct server *s)
{
    struct retention *r = s->controller->retention;

    if (s->now.ns < r->update_at.ns) return;
    r->update_at.ns = s->now.ns + UPDATE_INTERVAL_MS * NS_PER_MS;
    if (r->needs_checkpoint && !IS_MUTANT(s->config.mutant, retention_lost_at_restart))
        checkpoint_registrations(s);

    const struct registration *oldest = registration_find_oldest(&r->latest);
    for (uint32_t i = 0; IS_MUTANT(s->config.mutant, retention_follows_newest) && i < r->latest.n;
         i++)
        if (r->latest.at[i].retain_from_ms > oldest->retain_from_ms) oldest = &r->latest.at[i];
    r->since_ms = oldest != NULL ? compute_since_ms(s, oldest) : 0;
    wal_retain_since(s->wal, r->since_ms);
    r->limit_bytes = compute_limit_bytes(s);
    wal_set_retention_limit(s->wal, r->limit_bytes);
    update_limit_state(s, oldest);
    check_commit_times(s);
    former_replicas_check(s);
    cluster_jobs_report(s);
}
