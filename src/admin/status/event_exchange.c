/* SPDX-License-Identifier: Apache-2.0 */
/* Exchanges events and profiles between servers, so that any server can show the whole
 * timeline, and knows the HTTP address of a server that is down.
 *
 *    EVENTS        The sender's profile and its own shared events, in order. A new
 *                  connection starts again from the first event, because messages on the
 *                  old connection may have been lost. So the events that happened during
 *                  a partition arrive afterwards.
 *    GET_HISTORY   Sent to one other server after a start, since the log is not on disk.
 *    HISTORY       All events and profiles that the sender has. The receiver keeps the
 *                  events from before its start, and the profiles that it lacks.
 *
 * Shared events from one server process arrive in order, on any path. An event is
 * therefore a duplicate if the log has a shared event of the same origin with an id that
 * is at least as high. */

#include "admin/admin.h"
#include "admin/status/status_state.h"
#include "base/mutation.h"
#include "base/text.h"

enum {
    /* Small messages can overtake large ones, so an EVENTS message must stay small. */
    EVENTS_BYTES_MAX = 8192,
    HOST_TEXT_MAX = 4096,
    HISTORY_RETRY_MS = 3000,
};

static bool send_records(struct server *s, struct server_id to, enum report_kind kind,
                         struct bytes records)
{
    return report_send(s, to, &(struct report){.kind = kind, .records = records}, NULL);
}

static void encode_event(const struct server *s, const struct cluster_event *e, struct buf *out)
{
    if (e->kind == CLUSTER_EVENT_SIDE_EFFECT &&
        s->meta.cluster.feature_level < META_FEATURE_WARNINGS)
        return;
    status_record_put(out, &(struct status_record){.kind = STATUS_RECORD_EVENT,
                                                   .as.event = {
                                                       .time_ms = (uint64_t)e->time.ms,
                                                       .until_ms = (uint64_t)e->until.ms,
                                                       .kind = e->kind,
                                                       .merged = e->merged,
                                                       .origin_id = e->origin_id,
                                                       .origin = e->origin.v,
                                                       .server = e->server,
                                                       .keyspace = e->keyspace,
                                                       .text = e->text,
                                                   }});
}

/* ---- sending ---- */

/* Updates this server's profile. Returns true if the profile has changed. */
static bool update_own_profile(struct server *s, struct status_member *self)
{
    char directory[HOST_TEXT_MAX], launch[HOST_TEXT_MAX], memory[I64_TEXT_MAX + 1];
    struct status_record r = {.kind = STATUS_RECORD_PROFILE};
    struct status_profile *p = &r.as.profile;
    struct buf encoded = buf_new(s->mem);

    *p = status_server_profile(s, s->identity.server);
    if (self->profile.len > 0 && p->memory_limit == s->mem->limit) return false;
    if (self->profile.len == 0) {
        if (server_read_host_text(s, "data_directory", directory, sizeof directory))
            p->data_directory = bytes_of_str(directory);
        if (server_read_host_text(s, "launch", launch, sizeof launch))
            p->launch = bytes_of_str(launch);
        if (!server_read_host_text(s, "usable_memory", memory, sizeof memory) ||
            !parse_size(bytes_of_str(memory), &p->memory_available))
            p->memory_available = 0;
    }
    p->server = s->identity.server.v;
    p->memory_limit = s->mem->limit;
    p->http = s->config.advertise_http;
    status_record_put(&encoded, &r);
    buf_free(&self->profile);
    self->profile = encoded;
    return true;
}

/* Returns the index of the first event whose id is above `id`. The ids ascend. */
static uint32_t first_event_after(const struct event_log *log, uint64_t id)
{
    uint32_t i = log->n;

    while (i > 0 && log->at[i - 1]->id > id)
        i--;
    return i;
}

static void send_events(struct server *s, struct server_id to, struct status_member *m,
                        struct bytes profile)
{
    const struct event_log *log = event_log_ensure(s);
    const struct conn_id connection = peer_send_conn_id(s, to);
    const bool is_new = connection.v != m->sent_on_conn.v;
    uint64_t sent_id = is_new ? 0 : m->sent_event_id;
    struct buf records = buf_new(s->mem);

    if (!is_new && sent_id == log->last_id) return;
    if (is_new) buf_put(&records, profile.at, profile.len);
    for (uint32_t i = first_event_after(log, sent_id); i < log->n && records.len < EVENTS_BYTES_MAX;
         i++) {
        const struct cluster_event *e = log->at[i];
        sent_id = e->id;
        if (e->origin.v == s->incarnation.v && cluster_event_type(e->kind)->shared)
            encode_event(s, e, &records);
    }
    if (records.len == 0 || send_records(s, to, REPORT_EVENTS, buf_bytes(&records))) {
        m->sent_on_conn = connection;
        m->sent_event_id = sent_id;
    }
    buf_free(&records);
}

static bool can_exchange_events(const struct server *s, struct server_id id)
{
    return id.v != s->identity.server.v && peer_feature_level(s, id) >= REPORT_STATUS_FEATURE;
}

/* Asks for the history. Each attempt goes to the next server, in case one hangs. */
static void request_event_history(struct server *s, struct event_exchange *exchange)
{
    for (uint32_t i = 0; i < s->meta.n_servers; i++) {
        const struct server_id id =
            s->meta.servers[exchange->n_history_requests++ % s->meta.n_servers]->id;
        if (!can_exchange_events(s, id) || !send_records(s, id, REPORT_GET_HISTORY, BYTES_OF("")))
            continue;
        exchange->next_history_request_at.ns = s->now.ns + HISTORY_RETRY_MS * NS_PER_MS;
        return;
    }
}

void event_exchange_tick(struct server *s)
{
    struct status_state *status = s->admin->status;
    struct event_exchange *exchange = &status->exchange;
    struct status_member *self = status_get_member(s, s->identity.server);
    const bool has_changed = update_own_profile(s, self);
    for (uint32_t i = 0; i < s->meta.n_servers; i++) {
        const struct server_id id = s->meta.servers[i]->id;
        struct status_member *m = status_get_member(s, id);
        if (has_changed) m->sent_on_conn.v = 0;
        if (can_exchange_events(s, id)) send_events(s, id, m, buf_bytes(&self->profile));
    }
    if (!exchange->has_history && status->timeline.started_at.ms != 0 &&
        s->now.ns >= exchange->next_history_request_at.ns)
        request_event_history(s, exchange);
}

static void send_history(struct server *s, struct server_id to)
{
    const struct event_log *log = event_log_ensure(s);
    struct buf records = buf_new(s->mem);

    for (uint32_t i = 0; i < s->meta.n_servers; i++) {
        const struct status_member *m = status_get_member(s, s->meta.servers[i]->id);
        buf_put(&records, m->profile.at, m->profile.len);
    }
    for (uint32_t i = 0; i < log->n; i++)
        encode_event(s, log->at[i], &records);
    (void)send_records(s, to, REPORT_HISTORY, buf_bytes(&records));
    buf_free(&records);
}

/* ---- receiving ---- */

static void store_server_profile(struct server *s, struct server_id from,
                                 const struct status_record *r)
{
    const struct status_profile *p = &r->as.profile;
    /* A server that has just joined may not be in the local metadata yet. */
    struct status_member *m = p->server == from.v ? status_get_member(s, from)
                                                  : hmap_find(&s->admin->members, p->server);

    if (m == NULL || p->server == s->identity.server.v || p->http.len > META_ADDRESS_MAX) return;
    /* A server's own profile is newer than the copy that a third server has. */
    if (p->server != from.v && m->profile.len > 0) return;
    m->profile.len = 0;
    status_record_put(&m->profile, r);
}

static bool is_duplicate_event(const struct event_log *log, const struct status_event *e)
{
    for (uint32_t i = 0; i < log->n; i++)
        if (log->at[i]->origin.v == e->origin && log->at[i]->origin_id >= e->origin_id &&
            cluster_event_type(log->at[i]->kind)->shared)
            return true;
    return false;
}

static bool should_accept_event(struct server *s, const struct status_event *e, bool is_history)
{
    const struct event_log *log = event_log_ensure(s);

    if (e->kind == 0 || e->kind >= CLUSTER_EVENT_END || e->origin == 0 ||
        e->server.len > META_NAME_MAX || e->keyspace.len > META_NAME_MAX ||
        e->text.len > EVENT_LOG_TEXT_MAX)
        return false;
    if (e->origin == s->incarnation.v) return false;
    /* Ignore an event that is no newer than the oldest entry of a full log, because the log may
     * already have dropped that event. */
    if (log->n == EVENT_LOG_MAX && (int64_t)e->until_ms <= log->at[0]->time.ms) return false;
    if (cluster_event_type((enum cluster_event_kind)e->kind)->shared)
        return IS_MUTANT(s->config.mutant, events_repeated) || !is_duplicate_event(log, e);
    return is_history && (int64_t)e->time_ms < s->admin->status->timeline.started_at.ms;
}

static void store_received_event(struct server *s, const struct status_event *e)
{
    event_log_add_copy(s, &(struct cluster_event){
                              .kind = (enum cluster_event_kind)e->kind,
                              .origin = {e->origin},
                              .origin_id = e->origin_id,
                              .time = {(int64_t)e->time_ms},
                              .merged = e->merged,
                              .until = {(int64_t)e->until_ms},
                              .server = e->server,
                              .keyspace = e->keyspace,
                              .text = e->text,
                          });
    status_schedule_health_check(s);
}

void event_exchange_handle_message(struct server *s, struct server_id from, const struct report *r)
{
    struct event_exchange *exchange = &s->admin->status->exchange;
    const bool is_history = r->kind == REPORT_HISTORY;
    struct cursor in = cursor_of(r->records);
    struct status_record record;

    if (r->kind == REPORT_GET_HISTORY) send_history(s, from);
    if (is_history && exchange->has_history) return;
    exchange->has_history = exchange->has_history || is_history;
    while (status_record_next(&in, &record)) {
        if (record.kind == STATUS_RECORD_PROFILE) store_server_profile(s, from, &record);
        if (record.kind == STATUS_RECORD_EVENT &&
            should_accept_event(s, &record.as.event, is_history))
            store_received_event(s, &record.as.event);
    }
}
