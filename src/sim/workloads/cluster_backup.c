/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the client that backs up all shards together. See cluster_backup.h. */
#include "sim/workloads/cluster_backup.h"

#include <inttypes.h>
#include <stdio.h>

#include "meta/reshard.h"
#include "route/cutover.h"
#include "sim/checkers/backup_contents.h"
#include "sim/checkers/reshard_check.h"
#include "sim/faults/flipped_byte.h"
#include "sim/workloads/caller.h"
#include "sim/workloads/cross_shard.h"
#include "sim/workloads/workload.h"

enum { GROUPS_MAX = 16 };

/* The connection to one server. */
struct one {
    struct cluster_backup_client *all;
    struct caller_permissions caller;
    bool waits;
    /* The Raft groups that this server leads and has listed in the reply to BACKUP
     * HOLD. */
    uint32_t groups[GROUPS_MAX];
    uint32_t n;
};

struct cluster_backup_client {
    struct world *world;
    struct prng prng;
    struct one list[PLAN_MACHINES_MAX];
    enum { RESTS = 0, HOLDS, FIXES, TAKES } phase;
    uint32_t n_waiting;
    uint32_t n_groups;       /* The number of shards that the attempt needs. */
    uint64_t adoption_round; /* The last ADOPT when those shards were listed. */
    /* While the backups are downloaded (phase TAKES): the current server, and the index
     * of that server's next Raft group. */
    uint32_t server, group;
    bool failed; /* The current attempt to back up all shards has failed. */
    bool finishing, finished;
    uint64_t begun_ns;
    struct backup_contents copy;
};

/* ---- requests ---- */

static void ask(struct one *c, const char *text)
{
    c->waits = true;
    c->all->n_waiting++;
    caller_ask(&c->caller, text);
}

/* BACKUP HOLD skips the leaderless modes. Rule B6 holds only within one database. */
static bool is_backed_up(const struct meta *meta, const struct meta_shard *shard)
{
    if (shard->group.v == META_GROUP || meta_reshard_is_staged(meta, shard)) return false;
    return !meta_shard_is_leaderless(meta, shard) && meta_group_database(meta, shard->group) == 0;
}

static void hold(struct cluster_backup_client *h)
{
    const struct meta *meta = reshard_newest_meta(h->world);
    struct buf text = buf_new(&h->world->mem);

    if (meta == NULL) return;
    buf_putf(&text, "BACKUP HOLD");
    h->n_groups = 0;
    h->adoption_round = cutover_adoption_round(meta);
    for (uint32_t i = 0; i < meta->n_shards; i++) {
        const struct meta_shard *shard = meta->shards[i];
        if (!is_backed_up(meta, shard)) continue;
        buf_putf(&text, " %" PRIu32, shard->group.v);
        h->n_groups++;
    }
    buf_putf(&text, "\r\n");
    buf_put_u8(&text, 0);
    h->begun_ns = h->world->time.now_ns;
    h->phase = HOLDS;
    for (uint32_t i = 0; i < h->world->plan->machines; i++) {
        h->list[i].n = 0;
        if (h->list[i].caller.up) ask(&h->list[i], (const char *)text.at);
    }
    buf_free(&text);
}

static void fix(struct cluster_backup_client *h)
{
    uint32_t n = 0;

    for (uint32_t i = 0; i < h->world->plan->machines; i++)
        n += h->list[i].n;
    h->failed = h->failed || n < h->n_groups;
    if (h->failed) return;
    h->phase = FIXES;
    for (uint32_t i = 0; i < h->world->plan->machines; i++)
        if (h->list[i].n > 0) ask(&h->list[i], "BACKUP FIX\r\n");
}

/* Checks rule B6 for the keys of the shard that has just been read. */
static void check_unique(const struct backup_contents *c)
{
    struct bytes first;

    for (uint32_t i = c->before; i < c->n; i++) {
        const struct bytes key = {c->bytes.at + c->keys[i].key_at, c->keys[i].key_len};
        check(backup_contents_value(c, key, &first));
        if (first.at < c->bytes.at + c->keys[c->before].key_at)
            world_fail(c->world, "the backups of two shards have the key %.*s (B6)", (int)key.len,
                       (const char *)key.at);
    }
}

/* Starts the backup of the next shard, or records the whole backup if no shard is
 * left. */
static void take(struct cluster_backup_client *h)
{
    char text[40];

    while (h->server < h->world->plan->machines && h->group == h->list[h->server].n) {
        h->server++;
        h->group = 0;
    }
    if (h->server < h->world->plan->machines) {
        struct one *c = &h->list[h->server];
        snprintf(text, sizeof text, "BACKUP BEGIN %" PRIu32 "\r\n", c->groups[h->group++]);
        h->copy.told = -1;
        ask(c, text);
        return;
    }
    cross_shard_record_backup(h->world, &h->copy, h->begun_ns);
    h->world->report.marks[MARK_copies]++;
    h->finished = h->finishing;
    h->phase = RESTS;
}

/* ---- replies ---- */

static void refused(struct one *c, struct bytes text)
{
    static const char *const may_be[] = {"NOLEADER ", "NOQUORUM ", "UNCERTAIN ",
                                         "FULL ",     "TXNABORT ", "ERR nothing is held"};
    struct world *w = c->all->world;
    /* BACKUP HOLD fails if a resharding has replaced one of the shards. */
    bool known = plan_reshards(w->plan) && reply_begins(text, "TRYAGAIN ");

    known = known || flipped_byte_explains(w, text);
    /* In a swarm, keyspaces are created and dropped meanwhile. `sennit backup` retries. */
    known = known || (w->plan->is_swarm && reply_begins(text, "ERR no such shard;"));
    for (uint32_t i = 0; i < sizeof may_be / sizeof *may_be; i++)
        known = known || (text.len > strlen(may_be[i]) &&
                          memcmp(text.at, may_be[i], strlen(may_be[i])) == 0);
    world_log(w, "     cluster backup client at s%u: %.*s", c->caller.target + 1, (int)text.len,
              (const char *)text.at);
    if (!known)
        world_fail(w, "the cluster backup client received an unexpected error: %.*s",
                   (int)(text.len < 200 ? text.len : 200), (const char *)text.at);
    c->all->failed = true;
}

/* Returns whether the server knows an ADOPT whose shards the attempt lacks. `sennit backup`
 * finds that out with KEYSPACE LIST after BACKUP BEGIN, and then starts again. */
static bool is_outdated(const struct one *c)
{
    const struct process *p = c->all->world->machines[c->caller.target].process;

    return p != NULL && cutover_adoption_round(&p->server->meta) > c->all->adoption_round;
}

static void take_piece(struct cluster_backup_client *h, struct one *c, const struct parsed_reply *a)
{
    const struct parsed_part *p = &a->parts[0];

    if (p->type == '*' && is_outdated(c)) {
        world_log(h->world, "     the cluster backup client starts again after an ADOPT");
        h->failed = true;
        return;
    }
    if (p->type == '*') {
        backup_contents_begin(&h->copy, a);
    } else if (p->type == '$') {
        backup_contents_take(&h->copy, p->b);
    } else {
        backup_contents_end(&h->copy);
        check_unique(&h->copy);
        take(h);
        return;
    }
    ask(c, "BACKUP NEXT\r\n");
}

static void handle_reply(void *ctx, const struct parsed_reply *a)
{
    struct one *c = ctx;
    struct cluster_backup_client *h = c->all;

    if (!c->waits) world_fail(h->world, "a reply arrived without a request");
    c->waits = false;
    h->n_waiting--;
    if (a->parts[0].type == '-') refused(c, a->parts[0].b);
    if (h->failed) return;
    if (h->phase == TAKES) {
        take_piece(h, c, a);
        return;
    }
    for (uint32_t i = 1; i < a->n && h->phase == HOLDS; i++)
        c->groups[c->n++] = (uint32_t)a->parts[i].n;
    if (h->n_waiting > 0) return;
    if (h->phase == HOLDS) {
        fix(h);
        return;
    }
    h->phase = TAKES;
    h->server = h->group = 0;
    backup_contents_clear(&h->copy);
    take(h);
}

static void lose_reply(void *ctx)
{
    struct one *c = ctx;
    struct cluster_backup_client *h = c->all;

    h->n_waiting -= c->waits;
    c->waits = false;
    h->failed = h->failed || h->phase != RESTS;
}

/* ---- connections and timers ---- */

static void begin_anew(struct cluster_backup_client *h)
{
    for (uint32_t i = 0; i < h->world->plan->machines; i++)
        caller_give_up(&h->list[i].caller);
    h->phase = RESTS;
    h->failed = false;
}

static void on_tick(void *ctx, uint64_t unused, uint64_t unused_too)
{
    struct world *w = ctx;
    struct cluster_backup_client *h = w->cluster_backup_client;
    bool any = false;

    (void)unused;
    (void)unused_too;
    if (h->failed) begin_anew(h);
    for (uint32_t i = 0; i < w->plan->machines; i++) {
        if (w->machines[i].removed && h->list[i].caller.stream == NULL) continue;
        h->list[i].caller.target = i;
        any = caller_tick(&h->list[i].caller, h->list[i].waits) || any;
    }
    if (any && h->phase == RESTS && !h->finished && !h->failed) hold(h);
    timeline_at(&w->time, w->time.now_ns + prng_range(&h->prng, 5 * NS_PER_MS, NS_PER_SEC), on_tick,
                w, 0, 0);
}

struct cluster_backup_client *cluster_backup_client_new(struct world *w)
{
    if ((w->plan->traits & PLAN_BACKUPS) == 0 || (w->plan->traits & PLAN_CROSS_SHARD) == 0)
        return NULL;

    struct cluster_backup_client *h = mem_alloc_zeroed(&w->mem, sizeof *h);
    h->world = h->copy.world = w;
    h->prng = prng_for(w->seed, PRNG_CLIENTS + 300);
    for (uint32_t i = 0; i < PLAN_MACHINES_MAX; i++)
        h->list[i] = (struct one){.all = h,
                                  .caller = {.world = w,
                                             .node = BACKUP_NODE,
                                             .in = buf_new(&w->mem),
                                             .answered = handle_reply,
                                             .gone = lose_reply,
                                             .ctx = &h->list[i]}};
    return h;
}

void cluster_backup_client_begin(struct world *w)
{
    if (w->cluster_backup_client != NULL) on_tick(w, 0, 0);
}

/* Abandons any backup in progress and starts another. Rule B5 requires that a backup that
 * begins after all faults have ended succeeds. */
void cluster_backup_client_finish(struct world *w)
{
    if (w->cluster_backup_client == NULL) return;
    w->cluster_backup_client->failed = w->cluster_backup_client->finishing = true;
}

bool cluster_backup_client_finished(struct world *w)
{
    return w->cluster_backup_client == NULL || w->cluster_backup_client->finished;
}
