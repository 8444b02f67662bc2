/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the client that backs up all shards together. See cluster_backup.h. */
#include "sim/workloads/admin/cluster_backup.h"

#include <inttypes.h>
#include <stdio.h>

#include "meta/reshard.h"
#include "route/request/cutover.h"
#include "sim/checkers/backup_contents.h"
#include "sim/checkers/reshard_check.h"
#include "sim/exemption.h"
#include "sim/faults/flipped_byte.h"
#include "sim/workloads/commands/cross_shard.h"
#include "sim/workloads/sim_conn.h"
#include "sim/workloads/workload.h"

enum { GROUPS_MAX = 16 };

/* The connection to one server. */
struct backup_conn {
    struct cluster_backup_client *all;
    struct sim_conn conn;
    bool is_waiting;
    /* The Raft groups that this server leads and has listed in the reply to BACKUP
     * HOLD. */
    uint32_t groups[GROUPS_MAX];
    uint32_t n_groups;
};

struct cluster_backup_client {
    struct world *world;
    struct prng prng;
    struct backup_conn list[PLAN_MACHINES_MAX];
    enum { BACKUP_IDLE = 0, BACKUP_HOLDING, BACKUP_FIXING, BACKUP_DOWNLOADING } phase;
    uint32_t n_waiting;
    uint32_t n_groups;       /* The number of shards that the attempt needs. */
    uint64_t adoption_round; /* Identifies the last ADOPT resharding when the shards were listed. */
    /* During the download: the current server, and the index of that server's next Raft group. */
    uint32_t server, group;
    bool has_failed; /* The current attempt to back up all shards has failed. */
    bool is_finishing, is_finished;
    uint64_t began_ns;
    struct backup_contents contents;
};

/* ---- requests ---- */

static void send_command(struct backup_conn *c, const char *text)
{
    c->is_waiting = true;
    c->all->n_waiting++;
    sim_conn_send(&c->conn, text);
}

/* Returns whether the backup includes this shard. BACKUP HOLD skips MODE multi and paxos. Only
 * database 0 is included, because keys are unique (rule B6) only within one database. */
static bool should_back_up_shard(const struct meta *meta, const struct meta_shard *shard)
{
    if (shard->group.v == META_GROUP || meta_reshard_is_staged(meta, shard)) return false;
    return !meta_shard_is_leaderless(meta, shard) && meta_group_database(meta, shard->group) == 0;
}

static void send_backup_hold(struct cluster_backup_client *client)
{
    const struct meta *meta = reshard_newest_meta(client->world);
    struct buf text = buf_new(&client->world->mem);

    if (meta == NULL) return;
    buf_putf(&text, "BACKUP HOLD");
    client->n_groups = 0;
    client->adoption_round = cutover_adoption_round(meta);
    for (uint32_t i = 0; i < meta->n_shards; i++) {
        const struct meta_shard *shard = meta->shards[i];
        if (!should_back_up_shard(meta, shard)) continue;
        buf_putf(&text, " %" PRIu32, shard->group.v);
        client->n_groups++;
    }
    buf_putf(&text, "\r\n");
    buf_put_u8(&text, 0);
    client->began_ns = client->world->time.now_ns;
    client->phase = BACKUP_HOLDING;
    for (uint32_t i = 0; i < client->world->plan->machines; i++) {
        client->list[i].n_groups = 0;
        if (client->list[i].conn.is_connected)
            send_command(&client->list[i], (const char *)text.at);
    }
    buf_free(&text);
}

static void send_backup_fix(struct cluster_backup_client *client)
{
    uint32_t n = 0;

    for (uint32_t i = 0; i < client->world->plan->machines; i++)
        n += client->list[i].n_groups;
    client->has_failed = client->has_failed || n < client->n_groups;
    if (client->has_failed) return;
    client->phase = BACKUP_FIXING;
    for (uint32_t i = 0; i < client->world->plan->machines; i++)
        if (client->list[i].n_groups > 0) send_command(&client->list[i], "BACKUP FIX\r\n");
}

/* Checks that no key of the shard that was just read is also in an earlier shard's backup (rule
 * B6). */
static void check_keys_unique(const struct backup_contents *c)
{
    struct bytes first;

    for (uint32_t i = c->n_earlier_keys; i < c->n; i++) {
        const struct bytes key = {c->bytes.at + c->keys[i].key_at, c->keys[i].key_len};
        check(backup_contents_find_value(c, key, &first));
        if (first.at < c->bytes.at + c->keys[c->n_earlier_keys].key_at)
            world_fail(c->world, "the backups of two shards have the key %.*s (B6)", (int)key.len,
                       (const char *)key.at);
    }
}

/* Starts the backup of the next shard, or records the complete backup if no shard is left. */
static void download_next_shard(struct cluster_backup_client *client)
{
    char text[40];

    while (client->server < client->world->plan->machines &&
           client->group == client->list[client->server].n_groups) {
        client->server++;
        client->group = 0;
    }
    if (client->server < client->world->plan->machines) {
        struct backup_conn *c = &client->list[client->server];
        snprintf(text, sizeof text, "BACKUP BEGIN %" PRIu32 "\r\n", c->groups[client->group++]);
        client->contents.n_announced = -1;
        send_command(c, text);
        return;
    }
    cross_shard_record_backup(client->world, &client->contents, client->began_ns);
    client->world->report.marks[MARK_backups]++;
    client->is_finished = client->is_finishing;
    client->phase = BACKUP_IDLE;
}

/* ---- replies ---- */

static void handle_error_reply(struct backup_conn *c, struct bytes text)
{
    static const char *const allowed_errors[] = {"NOLEADER ", "NOQUORUM ", "UNCERTAIN ",
                                                 "FULL ",     "TXNABORT ", "ERR nothing is held"};
    struct world *w = c->all->world;
    /* BACKUP HOLD fails if a resharding has replaced one of the shards. */
    bool is_expected = plan_has_resharding(w->plan) && bytes_start_with(text, "TRYAGAIN ");

    is_expected = is_expected || flipped_byte_explains_backup_error(w, text);
    /* The plan `swarm` creates and drops keyspaces during a backup, so a shard may disappear.
     * `sennit backup` retries in that case. */
    is_expected = is_expected ||
                  (EXEMPT(backup_of_dropped_shard,
                          w->plan->is_swarm && (bytes_start_with(text, "ERR no such shard;") ||
                                                bytes_start_with(text, "TRYAGAIN a keyspace"))));
    for (uint32_t i = 0; i < sizeof allowed_errors / sizeof *allowed_errors; i++)
        is_expected = is_expected ||
                      (text.len > strlen(allowed_errors[i]) &&
                       memcmp(text.at, allowed_errors[i], strlen(allowed_errors[i])) == 0);
    world_log(w, "     cluster backup client at s%u: %.*s", c->conn.target + 1, (int)text.len,
              (const char *)text.at);
    if (!is_expected)
        world_fail(w, "the cluster backup client received an unexpected error: %.*s",
                   (int)(text.len < 200 ? text.len : 200), (const char *)text.at);
    c->all->has_failed = true;
}

/* Returns whether KEYSPACE CREATE ... ADOPT has added shards that this backup attempt does not
 * include. `sennit backup` detects that with KEYSPACE LIST after BACKUP BEGIN, and then starts
 * again. */
static bool is_shard_list_outdated(const struct backup_conn *c)
{
    const struct process *p = c->all->world->machines[c->conn.target].process;

    return p != NULL && cutover_adoption_round(&p->server->meta) > c->all->adoption_round;
}

static void handle_download_reply(struct cluster_backup_client *client, struct backup_conn *c,
                                  const struct parsed_reply *reply)
{
    const struct parsed_part *p = &reply->parts[0];

    if (p->type == '*' && is_shard_list_outdated(c)) {
        world_log(client->world, "     the cluster backup client starts again after an ADOPT");
        client->has_failed = true;
        return;
    }
    if (p->type == '*') {
        backup_contents_begin_shard(&client->contents, reply);
    } else if (p->type == '$') {
        backup_contents_add_piece(&client->contents, p->text);
    } else {
        backup_contents_end_shard(&client->contents);
        check_keys_unique(&client->contents);
        download_next_shard(client);
        return;
    }
    send_command(c, "BACKUP NEXT\r\n");
}

static void handle_reply(void *ctx, const struct parsed_reply *reply)
{
    struct backup_conn *c = ctx;
    struct cluster_backup_client *client = c->all;

    if (!c->is_waiting) world_fail(client->world, "a reply arrived without a request");
    c->is_waiting = false;
    client->n_waiting--;
    if (reply->parts[0].type == '-') handle_error_reply(c, reply->parts[0].text);
    if (client->has_failed) return;
    if (client->phase == BACKUP_DOWNLOADING) {
        handle_download_reply(client, c, reply);
        return;
    }
    for (uint32_t i = 1; i < reply->n_parts && client->phase == BACKUP_HOLDING; i++)
        c->groups[c->n_groups++] = (uint32_t)reply->parts[i].n;
    if (client->n_waiting > 0) return;
    if (client->phase == BACKUP_HOLDING) {
        send_backup_fix(client);
        return;
    }
    client->phase = BACKUP_DOWNLOADING;
    client->server = client->group = 0;
    backup_contents_clear(&client->contents);
    download_next_shard(client);
}

static void on_disconnect(void *ctx)
{
    struct backup_conn *c = ctx;
    struct cluster_backup_client *client = c->all;

    client->n_waiting -= c->is_waiting;
    c->is_waiting = false;
    client->has_failed = client->has_failed || client->phase != BACKUP_IDLE;
}

/* ---- connections and timers ---- */

static void reset_backup_attempt(struct cluster_backup_client *client)
{
    for (uint32_t i = 0; i < client->world->plan->machines; i++)
        sim_conn_disconnect(&client->list[i].conn);
    client->phase = BACKUP_IDLE;
    client->has_failed = false;
}

static void on_tick(void *ctx, uint64_t unused, uint64_t unused_too)
{
    struct world *w = ctx;
    struct cluster_backup_client *client = w->cluster_backup_client;
    bool any = false;

    (void)unused;
    (void)unused_too;
    if (client->has_failed) reset_backup_attempt(client);
    for (uint32_t i = 0; i < w->plan->machines; i++) {
        if (w->machines[i].is_removed && client->list[i].conn.stream == NULL) continue;
        client->list[i].conn.target = i;
        any = sim_conn_ensure_connected(&client->list[i].conn, client->list[i].is_waiting) || any;
    }
    if (any && client->phase == BACKUP_IDLE && !client->is_finished && !client->has_failed)
        send_backup_hold(client);
    timeline_schedule(&w->time,
                      w->time.now_ns + prng_range(&client->prng, 5 * NS_PER_MS, NS_PER_SEC),
                      on_tick, w, 0, 0);
}

struct cluster_backup_client *cluster_backup_client_new(struct world *w)
{
    if ((w->plan->traits & PLAN_BACKUPS) == 0 || (w->plan->traits & PLAN_CROSS_SHARD) == 0)
        return NULL;

    struct cluster_backup_client *client = mem_alloc_zeroed(&w->mem, sizeof *client);
    client->world = client->contents.world = w;
    client->prng = prng_for_stream(w->seed, PRNG_CLIENTS + 300);
    for (uint32_t i = 0; i < PLAN_MACHINES_MAX; i++)
        client->list[i] = (struct backup_conn){.all = client,
                                               .conn = {.world = w,
                                                        .node = BACKUP_NODE,
                                                        .in = buf_new(&w->mem),
                                                        .on_parsed_reply = handle_reply,
                                                        .on_disconnect = on_disconnect,
                                                        .ctx = &client->list[i]}};
    return client;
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
    w->cluster_backup_client->has_failed = w->cluster_backup_client->is_finishing = true;
}

bool cluster_backup_client_finished(struct world *w)
{
    return w->cluster_backup_client == NULL || w->cluster_backup_client->is_finished;
}
