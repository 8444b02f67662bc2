/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the client that backs up one shard. See shard_backup.h. */
#include "sim/workloads/shard_backup.h"

#include <inttypes.h>
#include <stdio.h>

#include "sim/checkers/backup_contents.h"
#include "sim/faults/flipped_byte.h"
#include "sim/workloads/caller.h"
#include "sim/workloads/client.h"

struct shard_backup_client {
    struct world *world;
    struct prng prng;
    struct caller_permissions caller;
    bool finishing, finished;
    /* The client is pausing, and sends the next BACKUP NEXT when its timer fires. */
    bool idles;
    enum { RESTS = 0, BEGINS, TAKES } state;
    /* When the client sent BACKUP BEGIN, and when the reply to that command arrived. */
    uint64_t begun_ns, told_ns;
    struct backup_contents copy;
};

/* ---- requests ---- */

static void begin(struct shard_backup_client *t)
{
    char text[40];

    snprintf(text, sizeof text, "BACKUP BEGIN %" PRIu32 "\r\n", world_first_group(t->world).v);
    caller_ask(&t->caller, text);
    t->begun_ns = t->caller.asked_ns;
    t->state = BEGINS;
}

/* ---- replies ---- */

static bool starts(struct bytes b, const char *word)
{
    const size_t len = strlen(word);

    return b.len >= len && memcmp(b.at, word, len) == 0;
}

static void lose_reply(void *ctx)
{
    struct shard_backup_client *t = ctx;

    t->world->report.marks[MARK_copies_ended] += t->state == TAKES;
    t->state = RESTS;
    t->idles = false;
}

/* Handles an error reply by reconnecting: to the leader that MOVED names, or otherwise to
 * the next server. */
static void refused(struct shard_backup_client *t, struct bytes text)
{
    static const char *const may_be[] = {"MOVED ",     "NOLEADER ", "NOQUORUM ",
                                         "UNCERTAIN ", "FULL ",     "ERR backup aborted"};
    struct world *w = t->world;
    bool known = flipped_byte_explains(w, text);

    world_log(w, "     backup client at s%u: %.*s", t->caller.target + 1, (int)text.len,
              (const char *)text.at);
    for (uint32_t i = 0; i < sizeof may_be / sizeof may_be[0]; i++)
        known = known || starts(text, may_be[i]);
    if (!known)
        world_fail(w, "the backup client received an unexpected error: %.*s",
                   (int)(text.len < 200 ? text.len : 200), (const char *)text.at);
    caller_next(&t->caller);
    for (uint32_t i = 0; i < w->plan->machines && starts(text, "MOVED "); i++) {
        const size_t len = strlen(w->machines[i].client_address);
        if (text.len > len &&
            memcmp(text.at + text.len - len, w->machines[i].client_address, len) == 0)
            t->caller.target = i;
    }
    caller_give_up(&t->caller);
}

static void take_end(struct shard_backup_client *t)
{
    struct world *w = t->world;

    backup_contents_end(&t->copy);
    world_log(w, "     backup client: %" PRIu32 " keys from s%u, %zu bytes", t->copy.n,
              t->caller.target + 1, t->copy.bytes.len);
    w->report.marks[MARK_copies]++;
    clients_record_backup(w, &t->copy, t->begun_ns, t->told_ns);
    t->finished = t->finishing;
    t->state = RESTS;
}

static void handle_reply(void *ctx, const struct parsed_reply *a)
{
    struct shard_backup_client *t = ctx;
    const struct parsed_part *p = &a->parts[0];

    if (t->state == RESTS) world_fail(t->world, "a reply arrived without a request");
    if (p->type == '-') {
        refused(t, p->b);
        return;
    }
    if (t->state == BEGINS) {
        backup_contents_clear(&t->copy);
        backup_contents_begin(&t->copy, a);
        t->told_ns = t->world->time.now_ns;
        t->state = TAKES;
    } else if (p->type == '$') {
        backup_contents_take(&t->copy, p->b);
    } else {
        take_end(t);
    }
    t->idles = t->state == TAKES && prng_chance(&t->prng, 600);
    if (t->state == TAKES && !t->idles) caller_ask(&t->caller, "BACKUP NEXT\r\n");
}

/* ---- connections and timers ---- */

static void on_tick(void *ctx, uint64_t unused, uint64_t unused_too)
{
    struct world *w = ctx;
    struct shard_backup_client *t = w->shard_backup_client;

    (void)unused;
    (void)unused_too;
    const bool up = caller_tick(&t->caller, t->state != RESTS);
    if (up && t->state == RESTS && !t->finished) {
        begin(t);
    } else if (up && t->idles) {
        t->idles = false;
        caller_ask(&t->caller, "BACKUP NEXT\r\n");
    }
    timeline_at(&w->time, w->time.now_ns + prng_range(&t->prng, 5 * NS_PER_MS, NS_PER_SEC), on_tick,
                w, 0, 0);
}

struct shard_backup_client *shard_backup_client_new(struct world *w)
{
    if ((w->plan->traits & PLAN_BACKUPS) == 0 || (w->plan->traits & PLAN_CROSS_SHARD) != 0)
        return NULL;

    struct shard_backup_client *t = mem_alloc_zeroed(&w->mem, sizeof *t);
    t->world = w;
    t->prng = prng_for(w->seed, PRNG_CLIENTS + 200);
    t->caller = (struct caller_permissions){.world = w,
                                            .node = BACKUP_NODE,
                                            .in = buf_new(&w->mem),
                                            .answered = handle_reply,
                                            .gone = lose_reply,
                                            .ctx = t};
    t->copy.world = w;
    return t;
}

void shard_backup_client_begin(struct world *w)
{
    if (w->shard_backup_client != NULL) on_tick(w, 0, 0);
}

/* Abandons any backup in progress and starts another. Rule B3 requires that a backup that
 * begins after all faults have ended succeeds. */
void shard_backup_client_finish(struct world *w)
{
    if (w->shard_backup_client == NULL) return;
    caller_give_up(&w->shard_backup_client->caller);
    w->shard_backup_client->finishing = true;
}

bool shard_backup_client_finished(struct world *w)
{
    return w->shard_backup_client == NULL || w->shard_backup_client->finished;
}
