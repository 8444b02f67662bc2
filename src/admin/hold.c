/* SPDX-License-Identifier: Apache-2.0 */
/* Implements BACKUP HOLD and BACKUP FIX. They make the backups of several shards
 * consistent, so that each cross-shard transaction is in all of the backups or in none.
 * See backup.h for the protocol.
 *
 * Cross-shard transactions wait from HOLD until the shards are frozen, which is one or
 * two event loop iterations after FIX. Other commands are not delayed. */
#include "shard/txn/backup_hold.h"

#include <stdio.h>

#include "admin/backup.h"

/* Maximum time that BACKUP FIX waits for the shards to write their checkpoints. */
enum { WAIT_MS = 60000 };

struct fix {
    struct task task;
    /* Number of shards for which BACKUP FIX has sent the read that confirms that this
     * server is still the leader. */
    uint32_t n_asked;
};

static struct shard *shard_of(const struct server *s, const struct backup_part *p)
{
    return group_state_replica(server_group_state_find(s, p->group));
}

static enum backup_hold_state held(const struct server *s, const struct backup *b, uint32_t i)
{
    const struct shard *shard = shard_of(s, &b->parts[i]);

    return shard == NULL ? HOLD_NONE : shard_backup_hold_state(shard, b->client_ctx->id);
}

void backup_let_go(struct server *s, struct backup *b)
{
    for (uint32_t i = 0; i < b->n_parts; i++) {
        struct backup_part *p = &b->parts[i];
        if (held(s, b, i) != HOLD_NONE) shard_backup_release(shard_of(s, p), b->client_ctx->id);
        if (p->copy != NULL) store_export_close(p->copy);
        p->copy = NULL;
    }
    b->held_until.ns = 0;
}

void backup_hold_on_iteration(struct server *s, struct backup *b)
{
    uint32_t n_free = 0;

    if (b->held_until.ns == 0) return;
    for (uint32_t i = 0; i < b->n_parts; i++)
        n_free += held(s, b, i) >= HOLD_FROZEN;
    if (n_free == b->n_parts)
        b->held_until.ns = 0;
    else if (s->now.ns >= b->held_until.ns)
        backup_let_go(s, b);
}

/* ---- HOLD ---- */

static bool hold_step(struct server *s, struct task *t)
{
    const struct backup *b = t->reply->client_ctx->backup;
    struct reply r = {&t->reply->bytes, t->resp};

    if (b->held_until.ns == 0) {
        reply_error(&r, "TXNABORT cannot hold the shards: cross-shard transactions did "
                        "not finish within 5 seconds; try again later");
        return true;
    }
    for (uint32_t i = 0; i < b->n_parts; i++) {
        const enum backup_hold_state state = held(s, b, i);
        if (state == HOLD_NONE) return task_fail(t, ERROR_NOLEADER);
        if (state != HOLD_DRAINED) return false;
    }
    reply_array(&r, b->n_parts);
    for (uint32_t i = 0; i < b->n_parts; i++)
        reply_int(&r, b->parts[i].group.v);
    return true;
}

/* Pauses the cross-shard transactions of the shards named in `args`. Skips shards that
 * this server does not lead, shards of the leaderless modes, and shards that another
 * backup has already paused. */
static void hold_all(struct server *s, struct backup *b, const struct bytes *args, uint32_t n_args)
{
    for (uint32_t i = 0; i < n_args; i++) {
        struct group_state *gs = server_group_state_find(s, backup_shard(args[i]));
        if (!group_state_is_leader(gs) || gs->group.v == META_GROUP ||
            shard_is_leaderless(gs->shard) ||
            !backup_part_of(s, gs->group, &b->parts[b->n_parts]) ||
            !shard_backup_hold(gs->shard, b->client_ctx->id))
            continue;
        b->n_parts++;
        group_state_mark_dirty(s, gs);
    }
}

void backup_hold(struct server *s, struct client_ctx *c, const struct bytes *args, uint32_t n_args)
{
    static const struct task_kind kind = {.size = sizeof(struct task), .step = hold_step};

    backup_end(s, c);
    struct backup *b = backup_new(s, c);
    if (b == NULL) return;
    b->parts_cap = n_args;
    b->parts = mem_alloc_zeroed(s->mem, n_args * sizeof *b->parts);
    b->held_until.ns = s->now.ns + server_timeout_ns(s, HOLD_MS, HOLD_ROUND_TRIPS);
    hold_all(s, b, args, n_args);
    task_start(s, task_new(s, c, &kind));
}

/* ---- FIX ---- */

static void take_copies(struct server *s, struct backup *b, struct reply *r)
{
    for (uint32_t i = 0; i < b->n_parts; i++) {
        struct backup_part *p = &b->parts[i];
        p->copy = shard_backup_take_export(shard_of(s, p), b->client_ctx->id);
        if (p->copy != NULL) continue;
        backup_reply_no_export(shard_of(s, p), r);
        backup_let_go(s, b);
        return;
    }
    b->used = s->now;
    reply_ok(r);
}

static bool fix_step(struct server *s, struct task *t)
{
    struct fix *f = (struct fix *)(void *)t;
    struct backup *b = t->reply->client_ctx->backup;
    uint32_t n_written = 0;

    if (t->last_result.outcome != ERROR_NONE) return task_fail(t, t->last_result.outcome);
    if (f->n_asked < b->n_parts) {
        task_submit_request(s, t, backup_round(s, b->parts[f->n_asked++].group));
        return false;
    }
    if (t->deadline.ns == 0) t->deadline.ns = s->now.ns + WAIT_MS * NS_PER_MS;
    for (uint32_t i = 0; i < b->n_parts; i++) {
        const enum backup_hold_state state = held(s, b, i);
        if (state == HOLD_NONE) return task_fail(t, ERROR_NOLEADER);
        n_written += state == HOLD_WRITTEN;
    }
    if (n_written < b->n_parts) return false;
    take_copies(s, b, &(struct reply){&t->reply->bytes, t->resp});
    return true;
}

static void fix_too_late(struct server *s, struct task *t)
{
    struct reply r = {&t->reply->bytes, t->resp};

    (void)s;
    reply_error(&r, "NOQUORUM backup timed out: the checkpoints were not written within "
                    "60 seconds; check this server's log and try again");
}

static void fix_end(struct server *s, struct task *t)
{
    const struct client_ctx *c = t->reply->client_ctx;

    if (c != NULL && c->backup != NULL && c->backup->used.ns == 0) backup_let_go(s, c->backup);
}

void backup_fix(struct server *s, struct client_ctx *c)
{
    static const struct task_kind kind = {.size = sizeof(struct fix),
                                          .step = fix_step,
                                          .on_timeout = fix_too_late,
                                          .cleanup = fix_end};
    struct backup *b = c->backup;
    bool good = b != NULL && b->held_until.ns != 0 && b->n_parts > 0;

    if (b != NULL && b->n_parts > 0 && b->used.ns != 0 && !b->ended) {
        /* BACKUP FIX has already completed. A client repeats the command as a keepalive,
         * so that this server keeps the backup open while the client reads another
         * server's shards. */
        b->used = s->now;
        client_reply_simple(s, c, "OK");
        return;
    }
    for (uint32_t i = 0; good && i < b->n_parts; i++) {
        good = held(s, b, i) == HOLD_DRAINED;
        if (!good) break;
        shard_backup_set_index(shard_of(s, &b->parts[i]), c->id);
        group_state_mark_dirty(s, server_group_state_find(s, b->parts[i].group));
    }
    if (!good) {
        if (b != NULL) backup_let_go(s, b);
        client_reply_error(s, c,
                           "ERR nothing is held, or the hold has expired; send BACKUP HOLD shard "
                           "[shard ...], naming each shard once, then BACKUP FIX within 5 seconds");
        return;
    }
    struct fix *f = task_new(s, c, &kind);
    f->n_asked = 1;
    task_submit_request(s, &f->task, backup_round(s, b->parts[0].group));
    task_start(s, &f->task);
}

struct backup_part backup_fixed(struct backup *b, struct group_id group)
{
    for (uint32_t i = 0; b != NULL && i < b->n_parts; i++) {
        const struct backup_part part = b->parts[i];
        if (part.group.v != group.v || part.copy == NULL) continue;
        b->parts[i].copy = NULL;
        return part;
    }
    return (struct backup_part){0};
}
