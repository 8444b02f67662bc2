/* SPDX-License-Identifier: Apache-2.0 */
/* Writes the /api/status document, except for the keyspaces and shards
 * (status_keyspace.c).
 *
 * Every text from another server is escaped, and shortened if it has no small limit of
 * its own. The only bytes that are copied as they are come from the "info" object, after
 * json_is_printable_object() has accepted them. */
#include <stdio.h>

#include "admin/admin.h"
#include "admin/health/threshold.h"
#include "admin/status/status_state.h"
#include "base/json.h"
#include "base/stats/histogram.h"
#include "base/text.h"
#include "context/redact.h"
#include "context/shell_command.h"
#include "context/users.h"
#include "controller/reshard/report.h"
#include "data/json/text/value.h"
#include "meta/record.h"
#include "meta/reshard.h"
#include "peer/links.h"
#include "peer/probe.h"

enum { TEXT_SHOWN_MAX = 256, WORDS_SHOWN_MAX = 16 };

static struct bytes truncate_shown_text(struct bytes text)
{
    return (struct bytes){text.at, text.len < TEXT_SHOWN_MAX ? text.len : TEXT_SHOWN_MAX};
}

void status_write_histogram_json(struct buf *out, const char *name,
                                 const uint64_t buckets[STATUS_BUCKETS])
{
    json_open(out, name, '[');
    for (uint32_t i = 0; i < STATUS_BUCKETS; i++)
        json_add_uint(out, NULL, buckets[i]);
    json_close(out, ']');
}

void status_set_advice(struct server *s, const char *advice, struct verdict *v)
{
    struct buf text = buf_new(s->mem);

    remedy_append_advice(s, READER_DASHBOARD, advice, &text);
    copy_to_str(v->help, sizeof v->help, buf_bytes(&text));
    buf_free(&text);
}

void status_write_verdict_json(const struct verdict *v, struct buf *out)
{
    json_add_str(out, "level",
                 v->level == HEALTH_OK        ? "healthy"
                 : v->level == HEALTH_AT_RISK ? "at-risk"
                                              : "unavailable");
    json_add_str(out, "summary", v->summary);
    json_add_str(out, "help", v->help);
    json_add_text_or_null(out, "command", v->command);
    json_add_int_or_null(out, "since_ms", v->since_ms > 0, v->since_ms);
}

/* ---- servers ---- */

static void put_server_stats(struct bytes records, struct buf *out)
{
    struct cursor in = cursor_of(records);
    struct status_record r;

    if (!status_record_find(&in, STATUS_RECORD_SERVER, &r)) {
        buf_putf(out, ",\"version\":null,\"wal_sync\":null,\"info\":null");
        return;
    }
    json_add_text(out, "version", truncate_shown_text(r.as.server.version));
    status_write_histogram_json(out, "wal_sync", r.as.server.wal_sync);
    json_put_name(out, "info");
    if (json_is_printable_object(r.as.server.info, out->mem))
        buf_put(out, r.as.server.info.at, r.as.server.info.len);
    else
        json_add_null(out, NULL);
}

static void put_server(struct server *s, const struct meta_server *server,
                       const struct gather_part *part, struct buf *out)
{
    const bool reachable = part == NULL ? admin_is_server_up(s, server->id)
                                        : part->state == PART_RECEIVED;
    const struct instant seen = reachable ? s->now : peer_last_contact(s, server->id);
    const uint32_t held = server->state == SERVER_DRAINING
                              ? meta_count_server_replicas(&s->meta, server->id)
                              : 0;

    json_open(out, NULL, '{');
    json_add_text(out, "name", meta_text_bytes(&server->name));
    json_add_text(out, "region", meta_text_bytes(&server->region));
    json_add_text(out, "zone", meta_text_bytes(&server->zone));
    json_add_str(out, "state", admin_server_state_name(server, held));
    json_add_bool(out, "reachable", reachable);
    json_add_int_or_null(out, "last_seen_ms", seen.ns != 0,
                         s->wall.ms - (int64_t)((s->now.ns - seen.ns) / NS_PER_MS));
    json_add_text(out, "client", meta_text_bytes(&server->client_address));
    json_add_text_or_null(out, "http", status_http_address(s, server->id));
    json_open(out, "broken_links", '[');
    for (uint32_t i = 0; i < s->meta.n_servers; i++)
        if (links_relay_between(s, server->id, s->meta.servers[i]->id).v != 0)
            json_add_str(out, NULL, s->meta.servers[i]->name.at);
    json_close(out, ']');
    const struct peer *p = peer_find(s, server->id);
    const uint64_t round_trip_ns = reachable && p != NULL ? p->round_trip_ns : 0;
    json_add_int_or_null(out, "round_trip_us", round_trip_ns != 0, (int64_t)(round_trip_ns / 1000));
    put_server_stats(part == NULL ? BYTES_OF("") : buf_bytes(&part->records), out);
    json_close(out, '}');
}

/* ---- slow commands and conflicts ---- */

struct recent_record {
    struct server_id server;
    uint64_t time_ms;
    struct status_record record;
};

/* Returns whether `c` is another replica's record of a conflict that is in the list. */
static bool is_conflict_listed(const struct recent_record *all, uint32_t n,
                               const struct recent_record *c)
{
    const struct status_conflict *a = &c->record.as.conflict;

    for (uint32_t i = 0; c->record.kind == STATUS_RECORD_CONFLICT && i < n; i++) {
        const struct status_conflict *b = &all[i].record.as.conflict;
        if (all[i].server.v != c->server.v && a->keyspace == b->keyspace &&
            bytes_equal(private_names_for(a->key, VIEWER_CLUSTER),
                        private_names_for(b->key, VIEWER_CLUSTER)) &&
            bytes_equal(private_values_for(a->resolution, VIEWER_CLUSTER),
                        private_values_for(b->resolution, VIEWER_CLUSTER)) &&
            a->time_ms <= b->time_ms + STATUS_STARTUP_MS)
            return true;
    }
    return false;
}

/* Fills `all` with the newest records of `kind` from all servers, newest first, and
 * returns their number. */
static uint32_t collect_newest_records(const struct gather *g, enum status_record_kind kind,
                                       struct recent_record all[STATUS_RECENT_MAX])
{
    uint32_t n = 0;

    for (uint32_t i = 0; i < g->n_parts; i++) {
        struct cursor in = cursor_of(buf_bytes(&g->parts[i].records));
        struct recent_record r = {.server = g->parts[i].server};
        while (status_record_find(&in, kind, &r.record)) {
            r.time_ms = kind == STATUS_RECORD_CONFLICT ? r.record.as.conflict.time_ms
                                                       : r.record.as.slow.time_ms;
            if (n == STATUS_RECENT_MAX && all[n - 1].time_ms >= r.time_ms) continue;
            if (is_conflict_listed(all, n, &r)) continue;
            uint32_t at = n < STATUS_RECENT_MAX ? n++ : n - 1;
            for (; at > 0 && all[at - 1].time_ms < r.time_ms; at--)
                all[at] = all[at - 1];
            all[at] = r;
        }
    }
    return n;
}

static void put_slow_command(const struct status_slow_command *slow, struct viewer viewer,
                             struct buf *out)
{
    struct bytes args[STORED_ARGS_MAX];
    const uint32_t n = redact_stored_command(slow->args, viewer, args);

    json_add_uint(out, "duration_us", slow->duration_us);
    json_open(out, "command", '[');
    for (uint32_t i = 0; i < n && i < WORDS_SHOWN_MAX; i++)
        json_add_text(out, NULL, truncate_shown_text(args[i]));
    json_close(out, ']');
}

static struct bytes resolution_for(const struct status_conflict *c, struct viewer viewer)
{
    const struct bytes text = private_values_for(c->resolution, VIEWER_CLUSTER);

    return viewer.level < SEES_VALUES && bytes_start_with(text, MERGE_FAILURE_PREFIX)
               ? BYTES_OF(MERGE_FAILURE_PREFIX REDACTED)
               : text;
}

static void put_conflict(const struct server *s, const struct status_conflict *c,
                         struct viewer viewer, struct buf *out)
{
    const struct meta_keyspace *k = meta_keyspace(&s->meta, (uint32_t)c->keyspace);

    json_add_str(out, "keyspace", k == NULL ? NULL : k->name.at);
    json_add_text(out, "key", truncate_shown_text(private_names_for(c->key, viewer)));
    json_add_text(out, "resolution", truncate_shown_text(resolution_for(c, viewer)));
}

static void put_recent_records(const struct server *s, const struct gather *g, const char *name,
                               enum status_record_kind kind, struct viewer viewer, struct buf *out)
{
    struct recent_record all[STATUS_RECENT_MAX];
    const uint32_t n = collect_newest_records(g, kind, all);

    json_open(out, name, '[');
    for (uint32_t i = 0; i < n; i++) {
        json_open(out, NULL, '{');
        json_add_uint(out, "time_ms", all[i].time_ms);
        json_add_str(out, "server", meta_server_name(&s->meta, all[i].server));
        if (kind == STATUS_RECORD_CONFLICT)
            put_conflict(s, &all[i].record.as.conflict, viewer, out);
        else
            put_slow_command(&all[i].record.as.slow, viewer, out);
        json_close(out, '}');
    }
    json_close(out, ']');
}

/* ---- the document ---- */

static void put_connection_options(struct server *s, struct buf *out)
{
    struct buf options = buf_new(s->mem);

    shell_put_tls_options(s, &options);
    /* Leave out the leading space. */
    json_add_text(out, "tls_options",
                  options.len > 0 ? (struct bytes){options.at + 1, options.len - 1} : BYTES_OF(""));
    options.len = 0;
    remedy_append_redis_cli(s, &options);
    json_add_text_or_null(out, "redis_cli", buf_bytes(&options));
    buf_free(&options);
}

/* Appends the document up to the start of the "servers" array. */
static void put_document_head(struct server *s, struct wall_time time,
                              const struct verdict *verdict, const char *headline, struct buf *out)
{
    char cluster[17];

    snprintf(cluster, sizeof cluster, "%016llx", (unsigned long long)s->identity.cluster.v);
    buf_put_u8(out, '{');
    json_add_int(out, "time_ms", time.ms);
    json_add_text(out, "server",
                  s->identity.name[0] != 0 ? bytes_of_str(s->identity.name) : s->config.name);
    json_add_str(out, "cluster_id", s->identity.cluster.v != 0 ? cluster : NULL);
    json_add_int_or_null(out, "feature_level", s->meta.has_cluster, s->meta.cluster.feature_level);
    json_add_bool(out, "password", users_require_login(s));
    put_connection_options(s, out);
    json_open(out, "health", '{');
    json_add_str(out, "headline", headline);
    status_write_verdict_json(verdict, out);
    json_close(out, '}');
    json_open(out, "thresholds", '{');
#define PUT_THRESHOLD(name, value) json_add_uint(out, #name, value);
    THRESHOLDS(PUT_THRESHOLD)
    json_close(out, '}');
    json_open(out, "bucket_limits_us", '[');
    for (uint32_t i = 0; i + 1 < HISTOGRAM_BUCKETS; i++)
        json_add_uint(out, NULL, histogram_limit_ns(i) / 1000);
    json_close(out, ']');
    json_open(out, "servers", '[');
}

static void put_capped_list(struct buf *out, const char *name, const struct buf *entries,
                            uint32_t listed, uint32_t total)
{
    json_open(out, name, '[');
    buf_put(out, entries->at, entries->len);
    buf_putf(out, "],\"%s_omitted\":%u", name, total > listed ? total - listed : 0);
}

/* Appends the field "resharding", which is null while no resharding runs. */
static void put_resharding(const struct server *s, struct buf *out)
{
    const struct meta_reshard *r = &s->meta.reshard;
    const struct meta_keyspace *source = meta_keyspace(&s->meta, r->source);

    if (r->phase == RESHARD_IDLE || source == NULL) {
        json_add_str(out, "resharding", NULL);
        return;
    }
    const struct reshard_progress progress = reshard_get_progress(s);
    json_open(out, "resharding", '{');
    json_add_str(out, "keyspace", s->meta.planned.name.at);
    json_add_str(out, "source", source->name.at);
    json_add_uint(out, "shards", r->destinations.n);
    json_add_str(out, "mode",
                 meta_reshard_changes_mode(&s->meta) ? policy_mode_name(s->meta.planned.policy.mode)
                                                     : NULL);
    json_add_str(out, "waiting_for",
                 progress.awaited.v != 0 ? meta_server_name(&s->meta, progress.awaited) : NULL);
    json_add_str(out, "phase", reshard_phase_name(r->phase));
    json_add_uint(out, "progress", progress.percent);
    json_add_uint(out, "sent_bytes", progress.bytes_sent);
    json_add_uint(out, "lag_bytes", progress.lag_bytes);
    json_add_uint(out, "attempt", r->attempt);
    json_add_str(out, "last_failure",
                 r->failure == RESHARD_FAILURE_NONE ? NULL : reshard_failure_text(r->failure));
    json_close(out, '}');
}

/* Appends the fields from the end of the "servers" array that all viewers share. */
static void put_shared_fields(const struct server *s, const struct diagnosis *d,
                              const struct status_lists *lists, struct buf *out)
{
    json_close(out, ']');
    put_capped_list(out, "keyspaces", &lists->keyspaces, lists->n_keyspaces,
                    s->meta.n_keyspaces + s->meta.has_cluster);
    put_capped_list(out, "shards", &lists->shards, lists->n_shards, s->meta.n_shards);
    put_resharding(s, out);
    diagnosis_put_json(d, out);
}

void status_write_document_end(const struct server *s, const struct gather *g, struct viewer viewer,
                               struct buf *out)
{
    /* `out` may end with the document's end for another viewer, so the comma is explicit. */
    buf_putf(out, ", ");
    put_recent_records(s, g, "slow_commands", STATUS_RECORD_SLOW_COMMAND, viewer, out);
    put_recent_records(s, g, "conflicts", STATUS_RECORD_CONFLICT, viewer, out);
    buf_putf(out, "}\n");
}

void status_write_document(struct server *s, const struct health_check *c, struct buf *out)
{
    put_document_head(s, c->started_at_wall, &c->diagnosis.verdict, c->diagnosis.headline, out);
    for (uint32_t i = 0; i < s->meta.n_servers; i++)
        put_server(s, s->meta.servers[i], gather_find_part(c->gather, s->meta.servers[i]->id), out);
    put_shared_fields(s, &c->diagnosis, &c->lists, out);
}

/* Explains why a server is not a running member yet. `command` stores out->command. */
static void explain_startup_state(struct server *s, const char *name, struct buf *command,
                                  struct verdict *out)
{
    const char *state = s->bootstrap_wait_reason != NULL ? s->bootstrap_wait_reason
                        : s->phase == PHASE_JOINING      ? "joining a cluster"
                                                         : "reading its data from disk";
    /* The first clause of `bootstrap_wait_reason` is the state, and the rest explains the state. */
    const int len = (int)strcspn(state, ":;");

    snprintf(out->summary, sizeof out->summary, "%s serves no requests yet: it is %.*s",
             name[0] != 0 ? name : "This server", len, state);
    status_set_advice(s,
                      state[len] != 0 ? state + len + 1 + (state[len + 1] == ' ')
                                      : "wait; if this persists, the server log shows why",
                      out);
    if (s->bootstrap_wait_reason != NULL && s->identity.server.v == 0 &&
        probes_get(s)->member_address.len == 0)
        remedy_append_shell_command(s, READER_DASHBOARD, NULL, NULL,
                                    &(struct remedy){.kind = REMEDY_INIT}, command);
    out->command = buf_bytes(command);
}

void status_write_startup_document(struct server *s, struct buf *out)
{
    struct verdict verdict = {.level = HEALTH_UNWRITABLE, .since_ms = s->started_wall.ms};
    struct diagnosis d = diagnosis_new(s->mem, s->wall);
    struct buf command = buf_new(s->mem);
    struct meta_server self = {.id = s->identity.server, .state = SERVER_ACTIVE};
    struct gather_part part = {.state = PART_RECEIVED, .records = buf_new(s->mem)};
    const struct gather none = {.n_parts = 0};

    meta_text_set(&self.name,
                  s->identity.name[0] != 0 ? bytes_of_str(s->identity.name) : s->config.name);
    meta_text_set(&self.region, s->config.region);
    meta_text_set(&self.zone, s->config.zone);
    meta_text_set(&self.client_address, s->config.advertise_client);
    explain_startup_state(s, self.name.at, &command, &verdict);
    status_encode_server_stats(s, &part.records);
    put_document_head(s, s->wall, &verdict, verdict.summary, out);
    put_server(s, &self, &part, out);
    status_diagnose(s, &none, &d);
    put_shared_fields(s, &d, &(struct status_lists){0}, out);
    diagnosis_free(&d);
    status_write_document_end(s, &none, VIEWER_OPERATOR, out);
    buf_free(&part.records);
    buf_free(&command);
}
