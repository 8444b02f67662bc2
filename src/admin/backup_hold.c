/* SPDX-License-Identifier: Apache-2.0 */
/* Implements BACKUP HOLD and BACKUP FIX. They make the backups of several shards
 * consistent, so that each cross-shard transaction is in all of the backups or in none.
 * See backup.h for the protocol.
 *
 * Cross-shard transactions wait from HOLD until the shards are frozen, which is one or
 * two event loop iterations after FIX. Other commands are not delayed. */
#include "shard/replica/backup_hold.h"

#include "admin/backup.h"
#include "route/request/task.h"

/* Maximum time that BACKUP FIX waits for the shards to write their checkpoints. */
enum { CHECKPOINT_WAIT_MS = 60000 };

struct backup_fix_task {
    struct task task;
    /* Number of shards for which BACKUP FIX has sent the read that confirms that this
     * server is still the leader. */
    uint32_t n_leader_checks;
};

static enum backup_hold_state get_shard_hold_state(const struct server *s, const struct backup *b,
                                                   uint32_t i)
{
    const struct shard *shard = server_find_replica(s, b->held_shards[i].group);

    return shard == NULL ? HOLD_NONE : shard_backup_hold_state(shard, b->client_ctx->id);
}

void backup_release_hold(struct server *s, struct backup *b)
{
    for (uint32_t i = 0; i < b->n_held_shards; i++) {
        struct backup_shard_export *p = &b->held_shards[i];
        if (get_shard_hold_state(s, b, i) != HOLD_NONE)
            shard_backup_release(server_find_replica(s, p->group), b->client_ctx->id);
        if (p->reader != NULL) store_export_close(p->reader);
        p->reader = NULL;
    }
    b->hold_deadline.ns = 0;
}

void backup_hold_on_iteration(struct server *s, struct backup *b)
{
    uint32_t n_free = 0;

    if (b->hold_deadline.ns == 0) return;
    for (uint32_t i = 0; i < b->n_held_shards; i++)
        n_free += get_shard_hold_state(s, b, i) >= HOLD_FROZEN;
    if (n_free == b->n_held_shards)
        b->hold_deadline.ns = 0;
    else if (s->now.ns >= b->hold_deadline.ns)
        backup_release_hold(s, b);
}

/* ---- HOLD ---- */

static bool backup_hold_step(struct server *s, struct task *t)
{
    const struct backup *b = t->reply->client_ctx->backup;
    struct reply r = {&t->reply->bytes, t->resp};

    if (b->hold_deadline.ns == 0) {
        reply_error(&r, "TXNABORT cannot hold the shards: cross-shard transactions did "
                        "not finish within 5 seconds; try again later");
        return true;
    }
    for (uint32_t i = 0; i < b->n_held_shards; i++) {
        const enum backup_hold_state state = get_shard_hold_state(s, b, i);
        if (state == HOLD_NONE) return task_fail(t, ERROR_NOLEADER);
        if (state != HOLD_DRAINED) return false;
    }
    reply_array(&r, b->n_held_shards);
    for (uint32_t i = 0; i < b->n_held_shards; i++)
        reply_int(&r, b->held_shards[i].group.v);
    return true;
}

/* Pauses the cross-shard transactions of the shards named in `args`. Skips shards that
 * this server does not lead, shards of the leaderless modes, and shards that another
 * backup has already paused. */
static void hold_named_shards(struct server *s, struct backup *b, const struct bytes *args,
                              uint32_t n_args)
{
    for (uint32_t i = 0; i < n_args; i++) {
        struct group_state *gs = server_group_state_find(s, backup_parse_shard_id(args[i]));
        if (!group_state_is_leader(gs) || gs->group.v == META_GROUP ||
            !shard_has_capability(gs->shard, CAPABILITY_TRANSACTIONS) ||
            !backup_describe_shard(s, gs->group, &b->held_shards[b->n_held_shards]) ||
            !shard_backup_hold(gs->shard, b->client_ctx->id))
            continue;
        b->n_held_shards++;
        group_state_mark_dirty(s, gs);
    }
}

void backup_hold_command(struct server *s, struct client_ctx *c, const struct bytes *args,
                         uint32_t n_args)
{
    backup_end(s, c);
    struct backup *b = backup_new(s, c);
    if (b == NULL) return;
    b->held_shards_cap = n_args;
    b->held_shards = mem_alloc_zeroed(s->mem, n_args * sizeof *b->held_shards);
    b->hold_deadline.ns = s->now.ns + server_timeout_ns(s, HOLD_MS, HOLD_ROUND_TRIPS);
    hold_named_shards(s, b, args, n_args);
    task_start(s, task_new_wait(s, c, backup_hold_step, NULL));
}

/* ---- FIX ---- */

static void open_held_exports(struct server *s, struct backup *b, struct reply *r)
{
    for (uint32_t i = 0; i < b->n_held_shards; i++) {
        struct backup_shard_export *p = &b->held_shards[i];
        p->reader = shard_backup_take_export(server_find_replica(s, p->group), b->client_ctx->id);
        if (p->reader != NULL) continue;
        backup_reply_export_failed(s, p->group, r);
        backup_release_hold(s, b);
        return;
    }
    b->last_used_at = s->now;
    reply_ok(r);
}

static bool backup_fix_step(struct server *s, struct task *t)
{
    struct backup_fix_task *f = (struct backup_fix_task *)(void *)t;
    struct backup *b = t->reply->client_ctx->backup;
    uint32_t n_written = 0;

    if (t->last_result.outcome != ERROR_NONE) return task_fail(t, t->last_result.outcome);
    if (f->n_leader_checks < b->n_held_shards) {
        task_submit_request(
            s, t, request_new_leader_check(s, b->held_shards[f->n_leader_checks++].group));
        return false;
    }
    if (t->deadline.ns == 0) t->deadline.ns = s->now.ns + CHECKPOINT_WAIT_MS * NS_PER_MS;
    for (uint32_t i = 0; i < b->n_held_shards; i++) {
        const enum backup_hold_state state = get_shard_hold_state(s, b, i);
        if (state == HOLD_NONE) return task_fail(t, ERROR_NOLEADER);
        n_written += state == HOLD_WRITTEN;
    }
    if (n_written < b->n_held_shards) return false;
    open_held_exports(s, b, &(struct reply){&t->reply->bytes, t->resp});
    return true;
}

static void finish_backup_fix(struct server *s, struct task *t)
{
    const struct client_ctx *c = t->reply->client_ctx;

    if (c != NULL && c->backup != NULL && c->backup->last_used_at.ns == 0)
        backup_release_hold(s, c->backup);
}

void backup_fix_command(struct server *s, struct client_ctx *c)
{
    static const struct task_kind kind = {
        .size = sizeof(struct backup_fix_task),
        .step = backup_fix_step,
        .timeout_error = "NOQUORUM backup timed out: the checkpoints were not written within "
                         "60 seconds; check this server's log and try again",
        .cleanup = finish_backup_fix};
    struct backup *b = c->backup;
    bool is_held = b != NULL && b->hold_deadline.ns != 0 && b->n_held_shards > 0;

    if (b != NULL && b->n_held_shards > 0 && b->last_used_at.ns != 0 && !b->is_aborted) {
        /* BACKUP FIX has already completed. A client repeats the command as a keepalive,
         * so that this server keeps the backup open while the client reads another
         * server's shards. */
        b->last_used_at = s->now;
        client_reply_simple(s, c, "OK");
        return;
    }
    for (uint32_t i = 0; is_held && i < b->n_held_shards; i++) {
        is_held = get_shard_hold_state(s, b, i) == HOLD_DRAINED;
        if (!is_held) break;
        shard_backup_set_index(server_find_replica(s, b->held_shards[i].group), c->id);
        group_state_mark_dirty(s, server_group_state_find(s, b->held_shards[i].group));
    }
    if (!is_held) {
        if (b != NULL) backup_release_hold(s, b);
        client_reply_error(s, c,
                           "ERR nothing is held, or the hold has expired; send BACKUP HOLD shard "
                           "[shard ...], naming each shard once, then BACKUP FIX within 5 seconds");
        return;
    }
    struct backup_fix_task *f = task_new(s, c, &kind);
    f->n_leader_checks = 1;
    task_submit_request(s, &f->task, request_new_leader_check(s, b->held_shards[0].group));
    task_start(s, &f->task);
}

struct backup_shard_export backup_take_fixed_export(struct backup *b, struct group_id group)
{
    for (uint32_t i = 0; b != NULL && i < b->n_held_shards; i++) {
        const struct backup_shard_export part = b->held_shards[i];
        if (part.group.v != group.v || part.reader == NULL) continue;
        b->held_shards[i].reader = NULL;
        return part;
    }
    return (struct backup_shard_export){0};
}
