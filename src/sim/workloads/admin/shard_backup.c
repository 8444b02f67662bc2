/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the client that backs up one shard. See shard_backup.h. */
#include "sim/workloads/admin/shard_backup.h"

#include <inttypes.h>
#include <stdio.h>

#include "sim/checkers/backup_contents.h"
#include "sim/checkers/reshard_check.h"
#include "sim/faults/flipped_byte.h"
#include "sim/workloads/basic_clients.h"
#include "sim/workloads/sim_conn.h"

struct shard_backup_client {
    struct world *world;
    struct prng prng;
    struct sim_conn conn;
    bool is_finishing, is_finished;
    /* The client is pausing, and sends the next BACKUP NEXT when its timer fires. */
    bool is_pausing;
    enum { BACKUP_IDLE = 0, BACKUP_BEGINNING, BACKUP_DOWNLOADING } state;
    struct group_id group; /* The shard of the current backup. */
    uint64_t begin_sent_ns, begin_replied_ns;
    struct backup_contents contents;
};

/* ---- requests ---- */

/* Returns a shard with keys of the basic clients. */
static struct group_id choose_shard(struct shard_backup_client *t)
{
    const struct meta *meta = reshard_newest_meta(t->world);
    const struct meta_shard *record = meta != NULL && plan_reserves_keyspace(t->world->plan)
                                          ? meta_shard_for_key(meta, 0, BYTES_OF("r0"))
                                          : NULL;

    return record != NULL ? record->group : world_group_under_test(t->world);
}

static void send_backup_begin(struct shard_backup_client *t)
{
    char text[40];

    t->group = choose_shard(t);
    snprintf(text, sizeof text, "BACKUP BEGIN %" PRIu32 "\r\n", t->group.v);
    sim_conn_send(&t->conn, text);
    t->begin_sent_ns = t->conn.sent_ns;
    t->state = BACKUP_BEGINNING;
}

/* ---- replies ---- */

static void on_disconnect(void *ctx)
{
    struct shard_backup_client *t = ctx;

    t->world->report.marks[MARK_backups_interrupted] += t->state == BACKUP_DOWNLOADING;
    t->state = BACKUP_IDLE;
    t->is_pausing = false;
}

/* Handles an error reply by reconnecting: to the leader that MOVED names, or otherwise to
 * the next server. */
static void handle_error_reply(struct shard_backup_client *t, struct bytes text)
{
    static const char *const allowed_errors[] = {"MOVED ",     "NOLEADER ", "NOQUORUM ",
                                                 "UNCERTAIN ", "FULL ",     "ERR backup aborted"};
    struct world *w = t->world;
    bool is_expected = flipped_byte_explains_backup_error(w, text) ||
                       (plan_has_resharding(w->plan) &&
                        (bytes_start_with(text, "ERR no such shard;") ||
                         bytes_start_with(text, "TRYAGAIN ")));

    world_log(w, "     backup client at s%u: %.*s", t->conn.target + 1, (int)text.len,
              (const char *)text.at);
    for (uint32_t i = 0; i < sizeof allowed_errors / sizeof allowed_errors[0]; i++)
        is_expected = is_expected || bytes_start_with(text, allowed_errors[i]);
    if (!is_expected)
        world_fail(w, "the backup client received an unexpected error: %.*s",
                   (int)(text.len < 200 ? text.len : 200), (const char *)text.at);
    sim_conn_select_next_server(&t->conn);
    for (uint32_t i = 0; i < w->plan->machines && bytes_start_with(text, "MOVED "); i++) {
        const size_t len = strlen(w->machines[i].client_address);
        if (text.len > len &&
            memcmp(text.at + text.len - len, w->machines[i].client_address, len) == 0)
            t->conn.target = i;
    }
    sim_conn_disconnect(&t->conn);
}

static void complete_backup(struct shard_backup_client *t)
{
    struct world *w = t->world;

    backup_contents_end_shard(&t->contents);
    world_log(w, "     backup client: %" PRIu32 " keys from s%u, %zu bytes", t->contents.n,
              t->conn.target + 1, t->contents.bytes.len);
    w->report.marks[MARK_backups]++;
    basic_clients_record_backup(w, t->group, &t->contents, t->begin_sent_ns, t->begin_replied_ns);
    t->is_finished = t->is_finishing;
    t->state = BACKUP_IDLE;
}

static void handle_reply(void *ctx, const struct parsed_reply *reply)
{
    struct shard_backup_client *t = ctx;
    const struct parsed_part *p = &reply->parts[0];

    if (t->state == BACKUP_IDLE) world_fail(t->world, "a reply arrived without a request");
    if (p->type == '-') {
        handle_error_reply(t, p->text);
        return;
    }
    if (t->state == BACKUP_BEGINNING) {
        backup_contents_clear(&t->contents);
        backup_contents_begin_shard(&t->contents, reply);
        t->begin_replied_ns = t->world->time.now_ns;
        t->state = BACKUP_DOWNLOADING;
    } else if (p->type == '$') {
        backup_contents_add_piece(&t->contents, p->text);
    } else {
        complete_backup(t);
    }
    t->is_pausing = t->state == BACKUP_DOWNLOADING && prng_chance(&t->prng, 600);
    if (t->state == BACKUP_DOWNLOADING && !t->is_pausing)
        sim_conn_send(&t->conn, "BACKUP NEXT\r\n");
}

/* ---- connections and timers ---- */

static void on_tick(void *ctx, uint64_t unused, uint64_t unused_too)
{
    struct world *w = ctx;
    struct shard_backup_client *t = w->shard_backup_client;

    (void)unused;
    (void)unused_too;
    const bool up = sim_conn_ensure_connected(&t->conn, t->state != BACKUP_IDLE);
    if (up && t->state == BACKUP_IDLE && !t->is_finished) {
        send_backup_begin(t);
    } else if (up && t->is_pausing) {
        t->is_pausing = false;
        sim_conn_send(&t->conn, "BACKUP NEXT\r\n");
    }
    timeline_schedule(&w->time, w->time.now_ns + prng_range(&t->prng, 5 * NS_PER_MS, NS_PER_SEC),
                      on_tick, w, 0, 0);
}

struct shard_backup_client *shard_backup_client_new(struct world *w)
{
    if ((w->plan->traits & PLAN_BACKUPS) == 0 || (w->plan->traits & PLAN_CROSS_SHARD) != 0)
        return NULL;

    struct shard_backup_client *t = mem_alloc_zeroed(&w->mem, sizeof *t);
    t->world = w;
    t->prng = prng_for_stream(w->seed, PRNG_CLIENTS + 200);
    t->conn = sim_conn_new(w, BACKUP_NODE, 0, on_disconnect, t);
    t->conn.on_parsed_reply = handle_reply;
    t->contents.world = w;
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
    sim_conn_disconnect(&w->shard_backup_client->conn);
    w->shard_backup_client->is_finishing = true;
}

bool shard_backup_client_finished(struct world *w)
{
    return w->shard_backup_client == NULL || w->shard_backup_client->is_finished;
}
