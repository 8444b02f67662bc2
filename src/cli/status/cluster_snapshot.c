/* SPDX-License-Identifier: Apache-2.0 */
/* Queries a cluster for `sennit status`, and passes the replies to the diagnosis. */
#include "cli/status/cluster_snapshot.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "base/minmax.h"
#include "host/os/memory.h"
#include "route/stats/report.h"

enum { INFO_TIMEOUT_MS = 1000, ALL_SERVERS_TIMEOUT_MS = 2000 };

/* ---- reading fields of replies ---- */

/* Returns the number in the "field:value" line of an INFO-style reply, or -1 if there is none. */
static int64_t info_field_number(const struct owned_reply *info, const char *field)
{
    int64_t v;

    for (struct bytes text = value_text(info->reply); text.len > 0;) {
        struct bytes line = pop_item(&text, '\n');
        if (bytes_equal_str(pop_item(&line, ':'), field))
            return parse_i64(pop_item(&line, '\r'), &v) ? v : -1;
    }
    return -1;
}

int64_t server_info_number(const struct snapshot_server *s, const char *field)
{
    return info_field_number(&s->info, field);
}

/* ---- querying the connected server ---- */

/* Sends the command `container` `sub`, with `argument` unless that is NULL. */
static bool fetch_reply(struct cluster_link *link, const char *container, const char *sub,
                        const char *argument, struct owned_reply *out)
{
    const char *const args[] = {container, sub, argument};

    if (link_call_checked(link, argument == NULL ? 2 : 3, args) == NULL) return false;
    resp_client_take_reply(&link->client, out);
    return true;
}

static uint32_t reply_row_count(const struct owned_reply *k)
{
    return k->reply != NULL && k->reply->kind == VALUE_ARRAY ? k->reply->n : 0;
}

static bool fetch_keyspace_infos(struct cluster_snapshot *snap, struct cluster_link *link)
{
    const uint32_t n = reply_row_count(&snap->keyspace_list);

    snap->keyspace_infos = calloc(n + 1, sizeof *snap->keyspace_infos);
    check(snap->keyspace_infos != NULL);
    for (uint32_t i = 0; i < n; i++) {
        const struct bytes name = value_text(value_array_at(snap->keyspace_list.reply, i));
        char text[CONFIG_NAME_MAX + 1];

        snprintf(text, sizeof text, "%.*s", BYTES_ARGS(name));
        if (fetch_reply(link, "KEYSPACE", "INFO", text, &snap->keyspace_infos[snap->n_keyspaces]))
            snap->n_keyspaces++;
        /* NOKEYSPACE is harmless: the keyspace was dropped after KEYSPACE LIST. */
        else if (!link->is_open || strstr(link->error, "NOKEYSPACE") == NULL)
            return false;
    }
    return true;
}

/* ---- servers ---- */

/* Copies the server's node id and flags from CLUSTER NODES. Each line starts with the
 * node id, whose first 8 hex digits are the id from SERVER LIST. The flags are the third
 * word. */
static void read_node_id_and_flags(const struct cluster_snapshot *snap, struct snapshot_server *s)
{
    struct bytes text = value_text(snap->nodes.reply);
    char number[9];

    snprintf(number, sizeof number, "%08llx", (unsigned long long)row_get_integer(s->row, "id"));
    while (text.len > 0) {
        struct bytes line = pop_item(&text, '\n');
        if (line.len < 8 || memcmp(line.at, number, 8) != 0) continue;
        s->id = pop_item(&line, ' ');
        pop_item(&line, ' ');
        s->flags = pop_item(&line, ' ');
    }
}

/* Sends a command directly to server `s`. Returns the reply, which is empty on any failure. Sets
 * s->access_error if the credentials caused the failure. The callers share the deadline `until_ms`
 * among all servers, so that the timeouts of unreachable servers do not add up. */
static struct owned_reply query_server_directly(struct snapshot_server *s,
                                                const struct cluster_link *link, uint64_t *until_ms,
                                                int n, const char *const *args)
{
    const uint64_t now_ms = clock_ms();
    const uint64_t left_ms = now_ms < *until_ms ? *until_ms - now_ms : 1;
    const struct resp_value *reply;
    struct owned_reply owned = {NULL, NULL, NULL};
    struct endpoint e;
    struct resp_client c;

    if (!endpoint_parse(s->address, &e)) return owned;
    if (resp_client_open(&c, &e, left_ms < INFO_TIMEOUT_MS ? (unsigned)left_ms : INFO_TIMEOUT_MS,
                         link->target.credentials)) {
        c.strict_timeout = true;
        const bool replied = resp_client_call(&c, n, args, &reply);
        /* Extend the shared deadline by the time that this reply took. The limit is meant for
         * unreachable servers, not for distant ones. */
        if (replied) *until_ms += clock_ms() - now_ms;
        if (replied && reply->kind != VALUE_ERROR)
            resp_client_take_reply(&c, &owned);
        else if (replied && has_error_code(reply, "NOPERM"))
            snprintf(s->access_error, sizeof s->access_error, "%.*s", BYTES_ARGS(reply->text));
    }
    if (c.is_denied) snprintf(s->access_error, sizeof s->access_error, "%s", c.error);
    resp_client_close(&c);
    return owned;
}

static void fetch_server_infos(struct cluster_snapshot *snap, const struct cluster_link *link)
{
    static const char *const info[] = {"INFO"};
    uint64_t until_ms = clock_ms() + ALL_SERVERS_TIMEOUT_MS;

    snap->n_servers = reply_row_count(&snap->server_list);
    snap->servers = calloc(snap->n_servers + 1, sizeof *snap->servers);
    check(snap->servers != NULL);
    for (uint32_t i = 0; i < snap->n_servers; i++) {
        struct snapshot_server *s = &snap->servers[i];
        s->row = value_array_at(snap->server_list.reply, i);
        s->name = row_get_text(s->row, "name");
        s->address = row_get_text(s->row, "client");
        s->connected = row_get_integer(s->row, "reachable") == 1;
        read_node_id_and_flags(snap, s);
        s->info = query_server_directly(s, link, &until_ms, 1, info);
    }
}

struct snapshot_server *cluster_snapshot_find_server(const struct cluster_snapshot *snap,
                                                     struct bytes name)
{
    for (uint32_t i = 0; i < snap->n_servers; i++)
        if (bytes_equal(snap->servers[i].name, name)) return &snap->servers[i];
    return NULL;
}

/* Counts the shards and those that each server leads, and detects hung servers and disks. Every
 * server has a replica of the meta shard, so a server that did not report on that replica counts as
 * disconnected, even if its peer connection is open.
 *
 * The comparison depends on the text that missing_row_reason() in admin/replica_list.c
 * returns. */
static void count_leaders_and_connected(struct cluster_snapshot *snap)
{
    int64_t shard = -1;

    FOR_EACH_ROW (row, snap->shards.reply) {
        struct snapshot_server *s = cluster_snapshot_find_server(snap, row_get_text(row, "name"));
        const bool meta = row_is(row, "keyspace", HEALTH_META_NAME);
        snap->n_shards += row_get_integer(row, "shard") != shard;
        shard = row_get_integer(row, "shard");
        if (s == NULL) continue;
        if (meta && bytes_start_with(row_get_text(row, "trouble"), "did not answer"))
            s->connected = false;
        s->has_hung_disk |= row_is(row, "trouble", REFUSAL_DISK_HUNG);
        s->n_led_shards += !meta && row_is(row, "role", "leader");
    }
    for (uint32_t i = 0; i < snap->n_servers; i++)
        snap->n_connected += snap->servers[i].connected;
}

/* ---- the diagnosis ---- */

const struct resp_value *cluster_snapshot_health_row(const struct cluster_snapshot *snap,
                                                     struct bytes keyspace)
{
    FOR_EACH_ROW (row, snap->health.reply)
        if (bytes_equal(row_get_text(row, "name"), keyspace)) return row;
    return NULL;
}

bool cluster_snapshot_has_majority(const struct cluster_snapshot *snap)
{
    return row_get_integer(cluster_snapshot_health_row(snap, BYTES_OF(HEALTH_META_NAME)),
                           "writable") != 0;
}

static const struct resp_value *find_keyspace_info(const struct cluster_snapshot *snap,
                                                   struct bytes keyspace)
{
    for (uint32_t i = 0; i < snap->n_keyspaces; i++)
        if (bytes_equal(row_get_text(snap->keyspace_infos[i].reply, "name"), keyspace))
            return snap->keyspace_infos[i].reply;
    return NULL;
}

static struct bytes keyspace_of_shard(const void *ctx, int64_t shard)
{
    FOR_EACH_ROW (row, ctx)
        if (row_get_integer(row, "shard") == shard) return row_get_text(row, "keyspace");
    return BYTES_OF("");
}

/* Appends `value` in RESP2, unless it is NULL, and returns all of `out`. */
static struct bytes encode_fact(const struct resp_value *value, struct buf *out)
{
    struct reply r = {out, 2};

    for (const struct resp_value *v = value; v != NULL && v != value + value->span; v++)
        if (v->kind == VALUE_ARRAY)
            reply_array(&r, v->n);
        else if (v->kind == VALUE_INTEGER)
            reply_int(&r, v->integer);
        else
            reply_bulk(&r, value_text(v));
    return buf_bytes(out);
}

static void diagnose(struct cluster_snapshot *snap, bool has_jobs)
{
    static struct mem mem; /* Snapshots are copied, so the allocator cannot be a field. */
    static bool has_allocator;
    struct diagnosis *d = &snap->diagnosis;

    if (!has_allocator) mem = memory_new_allocator(0);
    has_allocator = true;
    struct buf row = buf_new(&mem), info = buf_new(&mem);
    *d = diagnosis_new(&mem, (struct wall_time){(int64_t)time(NULL) * 1000});
    d->keyspace_of_shard = keyspace_of_shard;
    d->ctx = snap->shards.reply;
    d->has_unlisted_jobs = has_jobs && snap->backups.reply == NULL;
    encode_fact(snap->backups.reply, &d->jobs);
    FOR_EACH_ROW (replica, snap->shards.reply)
        encode_fact(replica, &d->replicas);
    for (const struct snapshot_server *s = snap->servers; s < snap->servers + snap->n_servers;
         s++) {
        row.len = 0;
        diagnosis_add_server(d, encode_fact(s->row, &row), s->connected, value_text(s->info.reply));
        if (bytes_start_with(s->flags, "myself")) d->queried = s->name;
    }
    FOR_EACH_ROW (health, snap->health.reply) {
        row.len = info.len = 0;
        diagnosis_add_keyspace(
            d, encode_fact(health, &row),
            encode_fact(find_keyspace_info(snap, row_get_text(health, "name")), &info));
    }
    buf_free(&row);
    buf_free(&info);
    diagnosis_run(d);
}

/* ---- MODE multi replication backlog ---- */

static void fetch_multi_backlogs(struct cluster_snapshot *snap, const struct cluster_link *link)
{
    static const char *const list[] = {"SHARD", "LIST"};
    uint64_t until_ms = clock_ms() + ALL_SERVERS_TIMEOUT_MS;

    site_backlogs_collect(&snap->sites, snap->shards.reply, BYTES_OF(""));
    if (snap->sites.n == 0) return;
    for (uint32_t i = 0; i < snap->n_servers; i++) {
        struct snapshot_server *s = &snap->servers[i];
        if (s->connected || s->info.reply == NULL) continue;
        s->own_shard_list = query_server_directly(s, link, &until_ms, 2, list);
        if (s->own_shard_list.reply != NULL)
            site_backlogs_collect(&snap->sites, s->own_shard_list.reply, s->name);
    }
}

/* ---- taking a snapshot ---- */

/* Fetches KEYSPACE HEALTH and returns false on failure. An "unknown subcommand" error
 * from an old server is not a failure; snap->health then stays empty. */
static bool fetch_health(struct cluster_snapshot *snap, struct cluster_link *link)
{
    if (fetch_reply(link, "KEYSPACE", "HEALTH", NULL, &snap->health)) return true;
    return link->is_open && strstr(link->error, "subcommand") != NULL;
}

bool cluster_snapshot_fetch(struct cluster_snapshot *snap, struct cluster_link *link)
{
    *snap = (struct cluster_snapshot){.taken_at_ms = clock_ms()};
    if (!fetch_reply(link, "CLUSTER", "NODES", NULL, &snap->nodes) ||
        !fetch_reply(link, "CLUSTER", "INFO", NULL, &snap->cluster_info) ||
        !fetch_reply(link, "SERVER", "LIST", NULL, &snap->server_list) ||
        !fetch_reply(link, "SHARD", "LIST", NULL, &snap->shards) || !fetch_health(snap, link) ||
        !fetch_reply(link, "KEYSPACE", "LIST", NULL, &snap->keyspace_list) ||
        !fetch_keyspace_infos(snap, link)) {
        cluster_snapshot_free(snap);
        return false;
    }
    snap->feature_level = max_i64(info_field_number(&snap->cluster_info, "cluster_feature_level"),
                                  0);
    link_add_servers(link, value_text(snap->nodes.reply));
    fetch_server_infos(snap, link);
    /* Without a job, the user needs no permission for BACKUP LIST. */
    bool has_jobs = false;
    for (uint32_t i = 0; i < snap->n_servers; i++)
        has_jobs |= server_info_number(&snap->servers[i], "registered_jobs") > 0;
    if (has_jobs && link->is_open) fetch_reply(link, "BACKUP", "LIST", NULL, &snap->backups);
    count_leaders_and_connected(snap);
    diagnose(snap, has_jobs);
    fetch_multi_backlogs(snap, link);
    snap->took_ms = clock_ms() - snap->taken_at_ms;
    return true;
}

void cluster_snapshot_free(struct cluster_snapshot *snap)
{
    for (uint32_t i = 0; i < snap->n_servers; i++) {
        owned_reply_free(&snap->servers[i].info);
        owned_reply_free(&snap->servers[i].own_shard_list);
    }
    site_backlogs_free(&snap->sites);
    diagnosis_free(&snap->diagnosis);
    for (uint32_t i = 0; i < snap->n_keyspaces; i++)
        owned_reply_free(&snap->keyspace_infos[i]);
    owned_reply_free(&snap->nodes);
    owned_reply_free(&snap->cluster_info);
    owned_reply_free(&snap->server_list);
    owned_reply_free(&snap->shards);
    owned_reply_free(&snap->keyspace_list);
    owned_reply_free(&snap->health);
    owned_reply_free(&snap->backups);
    free(snap->servers);
    free(snap->keyspace_infos);
    *snap = (struct cluster_snapshot){.n_servers = 0};
}
