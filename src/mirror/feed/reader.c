/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the connections and the poll loop of the feed reader. See reader.h.
 *
 * Each stream has at most one outstanding request. The next XREAD is sent before the
 * caller receives a reply's entries, so that the server works while the caller does. A
 * slow caller leaves that one reply in the socket, and so needs no queue. */
#include <stdio.h>
#include <stdlib.h>

#include "base/minmax.h"
#include "base/text.h"
#include "host/os/allocation.h"
#include "libclient/job_mode.h"
#include "mirror/feed/parse.h"
#include "mirror/feed/streams.h"

enum {
    CONNECT_TIMEOUT_MS = 2000,
    /* A server is hung if it sends nothing for this long after BLOCK has expired. The time
     * doubles with each attempt, because a server may need long to encode a large entry. */
    HANG_TIMEOUT_MS = 6000,
    HANG_TIMEOUT_DOUBLINGS_MAX = 5,
    RETRY_STEP_MS = 25,
    RETRY_MAX_MS = 1000,
    NODES_INTERVAL_MS = 60000,
    SMALL_REPLY_BYTES = 128 << 10,      /* A larger reply may mean that the reader is behind. */
    INPUT_RETAINED_BYTES_MAX = 8 << 20, /* A larger input buffer is freed after its reply. */
};
#define REPLY_MAX_BYTES ((size_t)4 << 30)

static const struct feed_event no_event = {.kind = FEED_WOKEN};

bool feed_reader_open(struct feed_reader *r, const struct cli_target *target,
                      const struct feed_reader_options *options)
{
    *r = (struct feed_reader){.options = *options, .nodes_due_ms = clock_ms() + NODES_INTERVAL_MS};
    const bool ok = link_open_at_least_one(&r->link, target, CALL_TIMEOUT_MS);
    r->link.timeout_ms = CONNECT_TIMEOUT_MS;
    return ok;
}

void feed_reader_open_with_link(struct feed_reader *r, struct cluster_link *link,
                                const struct feed_reader_options *options)
{
    *r = (struct feed_reader){
        .link = *link, .options = *options, .nodes_due_ms = clock_ms() + NODES_INTERVAL_MS};
    r->link.timeout_ms = CONNECT_TIMEOUT_MS;
    link->is_open = false;
}

void feed_reader_close(struct feed_reader *r)
{
    while (r->n_streams > 0)
        feed_reader_remove_stream(r, r->streams[0]);
    link_close(&r->link);
    free(r->streams);
    free(r->entries);
    free(r->previous_id);
    free(r->fds);
}

/* Makes the next connection go to another server than `server`. */
static void avoid_server(struct cluster_link *l, uint32_t server)
{
    if (l->current == server) link_avoid_server(l);
}

void feed_stream_change_server(struct feed_reader *r, struct feed_stream *s)
{
    avoid_server(&r->link, s->server_index);
    s->is_outdated = true;
}

/* Reads the reply to feed_reader_notify(). Call this before any other use of the link. */
static void skip_owed_reply(struct feed_reader *r)
{
    struct cluster_link *l = &r->link;
    const struct resp_value *reply;
    const bool can_receive = r->owes_reply && l->is_open;

    r->owes_reply = false;
    if (!can_receive) return;
    if (!resp_client_receive(&l->client, &reply) || is_transient_error(reply))
        link_avoid_server(l);
    else if (reply->kind == VALUE_ERROR)
        snprintf(r->notify_error, sizeof r->notify_error, "%.*s", BYTES_ARGS(reply->text));
}

void feed_reader_notify(struct feed_reader *r, int n, const char *const *args)
{
    struct cluster_link *l = &r->link;

    skip_owed_reply(r);
    r->owes_reply = (l->is_open || link_connect_by_index(l, l->current)) &&
                    resp_client_send_command(&l->client, n, args);
    if (!r->owes_reply) link_avoid_server(l);
}

const struct resp_value *feed_reader_query(struct feed_reader *r, int n, const char *const *args)
{
    struct cluster_link *l = &r->link;

    skip_owed_reply(r);
    /* Try each server, plus one extra attempt in case the existing connection broke while it was
     * idle. */
    for (uint32_t i = 0; i <= l->n_servers; i++) {
        if (l->is_open || link_connect_by_index(l, l->current)) {
            const struct resp_value *reply = link_call_checked(l, n, args);
            if (reply != NULL) return reply;
            if (l->is_open && !is_transient_error(l->client.values)) return NULL;
        }
        link_avoid_server(l);
    }
    return NULL;
}

/* The keys of a keyspace without a database start with "name:" or "{name:". */
static bool prefix_fits_keyspace(const char *prefix, const char *keyspace)
{
    const size_t len = strlen(keyspace);

    prefix += prefix[0] == '{';
    return strncmp(prefix, keyspace, min_u64(strlen(prefix), len)) == 0 &&
           (strlen(prefix) <= len || prefix[len] == ':');
}

/* A keyspace that the user may not see counts as absent. */
static bool check_prefixes_of_default(struct cluster_link *link, const struct arg_list *prefixes)
{
    char owner[MANIFEST_NAME_MAX + 1] = "";

    for (int i = 0; i < prefixes->n; i++) {
        copy_to_str(owner, sizeof owner, manifest_key_prefix(bytes_of_str(prefixes->items[i])));
        if (owner[0] == 0 || strcmp(owner, "default") == 0) return true;
        const struct resp_value *info = link_call(link, COMMAND_WORDS("KEYSPACE", "INFO", owner));
        if (info == NULL) return false;
        if (info->kind == VALUE_ERROR || value_map_get(info, "database") != NULL) return true;
    }
    return link_fail(link,
                     "no --prefix can match a key of keyspace 'default'; the keys that start with "
                     "'%s' belong to keyspace '%s', so name that keyspace",
                     prefixes->items[prefixes->n - 1], owner);
}

bool feed_check_prefixes(struct cluster_link *link, const struct arg_list *prefixes,
                         const char *keyspace)
{
    bool fits = prefixes == NULL || prefixes->n == 0;

    if (!fits && strcmp(keyspace, "default") == 0) return check_prefixes_of_default(link, prefixes);
    for (int i = 0; !fits && i < prefixes->n; i++)
        fits = prefix_fits_keyspace(prefixes->items[i], keyspace);
    if (fits) return true;
    const struct resp_value *info = link_call_checked(link,
                                                      COMMAND_WORDS("KEYSPACE", "INFO", keyspace));
    return info != NULL &&
           (value_map_get(info, "database") != NULL ||
            link_fail(link,
                      "no --prefix can match a key of keyspace '%s'; start the prefix with '%s:'",
                      keyspace, keyspace));
}

/* ---- failures ---- */

/* Stops the stream. `code` precedes `text` in the event's error reply. */
static struct feed_event fail_stream(struct feed_reader *r, struct feed_stream *s, const char *code,
                                     struct bytes text)
{
    link_fail(&r->link, "%s%.*s", code, BYTES_ARGS(text));
    r->failure = (struct resp_value){VALUE_ERROR, bytes_of_str(r->link.error), .span = 1};
    feed_stream_disconnect(s);
    s->has_failed = true;
    return (struct feed_event){FEED_FAILED, s, .reply = &r->failure, .error = r->link.error};
}

/* Schedules another attempt, on another server. */
static struct feed_event schedule_stream_retry(struct feed_reader *r, struct feed_stream *s,
                                               struct bytes why)
{
    const uint64_t pause_ms = (uint64_t)s->n_failures++ * RETRY_STEP_MS;
    char address[CONFIG_ENDPOINT_TEXT_MAX];

    endpoint_format(&r->link.servers[s->server_index], address);
    link_fail(&r->link, "%s%s%.*s", s->is_connected ? address : "", s->is_connected ? ": " : "",
              (int)min_u64(why.len, 600), (const char *)why.at);
    feed_stream_disconnect(s);
    avoid_server(&r->link, s->server_index);
    s->due_ms = clock_ms() + (pause_ms < RETRY_MAX_MS ? pause_ms : RETRY_MAX_MS);
    return (struct feed_event){FEED_RETRYING, s, .error = r->link.error};
}

/* ---- requests ---- */

static struct feed_event connect_stream(struct feed_reader *r, struct feed_stream *s)
{
    struct cluster_link *l = &r->link;

    skip_owed_reply(r);
    s->server_index = l->current;
    if (!l->is_open && !link_connect_by_index(l, l->current)) {
        /* Fail only after as many refusals as there are servers. A login can fail on one server
         * only, for example because of that server's name in TLS. */
        r->n_auth_failures = l->is_denied ? r->n_auth_failures + 1 : 0;
        return r->n_auth_failures >= l->n_servers
                   ? fail_stream(r, s, "ERR ", bytes_of_str(l->error))
                   : schedule_stream_retry(r, s, bytes_of_str(l->error));
    }
    r->n_auth_failures = 0;
    s->client = l->client; /* The stream takes over the link's connection. */
    l->is_open = false;
    s->client.reply_max = REPLY_MAX_BYTES;
    resp_client_set_blocking(&s->client, false);
    s->is_connected = true;
    return no_event;
}

static uint64_t hang_timeout_ms(const struct feed_reader *r, const struct feed_stream *s)
{
    const uint64_t doublings = min_u64(s->n_timeouts, HANG_TIMEOUT_DOUBLINGS_MAX);

    return r->options.block_ms + ((uint64_t)HANG_TIMEOUT_MS << doublings);
}

static bool send_xread(const struct feed_reader *r, struct feed_stream *s)
{
    char count[16], block[16], epoch[16];
    const char *args[10] = {"XREAD", "COUNT", count};
    int n = 3;

    snprintf(count, sizeof count, "%u", r->options.count);
    snprintf(block, sizeof block, "%u", r->options.block_ms);
    snprintf(epoch, sizeof epoch, "%u", s->epoch);
    if (r->options.block_ms > 0) {
        args[n++] = "BLOCK";
        args[n++] = block;
    }
    if (s->epoch > 0) {
        args[n++] = "EPOCH";
        args[n++] = epoch;
    }
    args[n++] = "STREAMS";
    args[n++] = s->name;
    args[n++] = s->id;
    /* A MODE multi id, or a name with prefixes, may be too long for the socket's buffer. */
    const bool is_long = strlen(s->name) + strlen(s->id) > 4096;
    if (is_long) resp_client_set_blocking(&s->client, true);
    const bool sent = resp_client_send_command(&s->client, n, args);
    if (is_long) resp_client_set_blocking(&s->client, false);
    return sent;
}

/* Sends the stream's next request. After a failure, the stream has no outstanding request. */
static bool send_next_request(struct feed_reader *r, struct feed_stream *s)
{
    const uint64_t now = clock_ms();
    bool sent;

    s->is_gathering = false;
    if (s->wants_info) {
        s->request = FEED_REQUEST_INFO;
        sent = resp_client_send_command(&s->client, COMMAND_WORDS("XINFO", "STREAM", s->name));
    } else if (now >= r->nodes_due_ms) {
        r->nodes_due_ms = now + NODES_INTERVAL_MS;
        s->request = FEED_REQUEST_NODES;
        sent = resp_client_send_command(&s->client, COMMAND_WORDS("CLUSTER", "NODES"));
    } else {
        s->request = FEED_REQUEST_READ;
        sent = send_xread(r, s);
    }
    if (!sent) s->request = FEED_REQUEST_NONE;
    s->due_ms = now + hang_timeout_ms(r, s);
    return sent;
}

/* ---- replies ---- */

const struct resp_value *feed_reply_entries(const struct resp_value *reply)
{
    if (reply == NULL || reply->n != 1 || reply[1].n != 2) return NULL;
    const struct resp_value *list = value_array_at(reply + 1, 1);

    FOR_ELEMENTS (entry, list)
        if (entry->n != 2) return NULL;
    return list->kind == VALUE_ARRAY ? list : NULL;
}

static bool parse_entry(const struct resp_value *v, struct feed_entry *out)
{
    const struct resp_value *fields = value_array_at(v, 1),
                            *data = value_map_get(fields, "changes");
    if (data == NULL) data = value_map_get(fields, "effects");
    *out = (struct feed_entry){.id = value_text(value_array_at(v, 0)),
                               .data = value_text(data),
                               .snapshot = row_get_text(fields, "snapshot"),
                               .next = row_get_text(fields, "next"),
                               .fields = fields};
    return data != NULL && feed_id_is_valid(out->id) &&
           (out->next.len == 0 || feed_next_field_is_valid(out->next));
}

/* Fills r->entries from the reply to XREAD. Returns false if the reply is malformed. */
static bool parse_entries(struct feed_reader *r, const struct resp_value *reply, uint32_t *n)
{
    const struct resp_value *list = feed_reply_entries(reply);

    *n = 0;
    if (list == NULL) return reply->kind == VALUE_NULL;
    if (list->n > r->entries_cap) {
        r->entries_cap = list->n;
        r->entries = realloc_or_exit(r->entries, list->n * sizeof *r->entries);
    }
    FOR_ELEMENTS (v, list)
        if (!parse_entry(v, &r->entries[(*n)++])) return false;
    return true;
}

/* Sends the request that follows a reply with `n` entries, now or after s->gather_ms. */
static void request_next_entries(struct feed_reader *r, struct feed_stream *s, uint32_t n)
{
    size_t bytes = 0;

    for (uint32_t i = 0; i < n; i++)
        bytes += r->entries[i].data.len;
    s->is_gathering = s->gather_ms > 0 && bytes > 0 && bytes < SMALL_REPLY_BYTES;
    if (s->is_gathering)
        s->due_ms = clock_ms() + s->gather_ms;
    else
        send_next_request(r, s); /* After a failure, serve_stream() sends the request again. */
}

static struct feed_event handle_xread_reply(struct feed_reader *r, struct feed_stream *s,
                                            const struct resp_value *reply)
{
    uint32_t n;

    if (!parse_entries(r, reply, &n))
        return fail_stream(r, s, "ERR ",
                           BYTES_OF("unexpected reply to XREAD; the server may run an "
                                    "incompatible version"));
    s->n_failures = s->n_timeouts = 0;
    if (n == 0) return (struct feed_event){.kind = FEED_IDLE, .stream = s};

    const struct feed_entry *last = &r->entries[n - 1];
    free(r->previous_id);
    r->previous_id = s->id;
    s->id = feed_copy_text(last->id);
    if (last->next.len > 0)
        feed_stream_finish(r, s, last->next);
    else
        request_next_entries(r, s, n);
    return (struct feed_event){FEED_ENTRIES, s, r->entries, n, .previous_id = r->previous_id};
}

static struct feed_event handle_stream_reply(struct feed_reader *r, struct feed_stream *s,
                                             const struct resp_value *reply)
{
    const enum feed_request request = s->request;

    s->request = FEED_REQUEST_NONE;
    if (request == FEED_REQUEST_NODES) {
        if (reply->kind == VALUE_BULK) link_add_servers(&r->link, reply->text);
        return no_event;
    }
    if (is_transient_or_full_error(reply)) return schedule_stream_retry(r, s, reply->text);
    if (reply->kind == VALUE_ERROR) return fail_stream(r, s, "", reply->text);
    if (request == FEED_REQUEST_READ) return handle_xread_reply(r, s, reply);
    s->wants_info = false;
    return (struct feed_event){FEED_INFO, s, .reply = reply};
}

static struct feed_event receive_stream_reply(struct feed_reader *r, struct feed_stream *s)
{
    struct resp_client *c = &s->client;
    const struct resp_value *reply;

    if (c->consumed == c->len && c->cap > INPUT_RETAINED_BYTES_MAX) {
        struct owned_reply large;
        resp_client_take_reply(c, &large);
        owned_reply_free(&large);
    }
    const size_t pending = c->len - c->consumed;
    s->is_readable = false;
    if (!resp_client_try_receive(c, &reply))
        return schedule_stream_retry(r, s, bytes_of_str(c->error));
    if (reply != NULL) return handle_stream_reply(r, s, reply);

    const uint64_t now = clock_ms();
    if (c->len - c->consumed > pending) s->due_ms = now + hang_timeout_ms(r, s);
    if (now < s->due_ms) return no_event;
    s->n_timeouts++;
    return schedule_stream_retry(r, s, BYTES_OF("timed out waiting for a reply"));
}

/* ---- the poll loop ---- */

static bool is_stream_active(const struct feed_stream *s)
{
    return !s->is_paused && !s->is_finished && !s->has_failed && s->pending_sources[0] == 0;
}

/* Returns whether serve_stream() has something to do for an active stream. */
static bool has_stream_work(const struct feed_stream *s, uint64_t now)
{
    return s->is_readable || s->is_outdated || now >= s->due_ms ||
           (s->is_connected && s->request == FEED_REQUEST_NONE && !s->is_gathering);
}

static struct feed_event serve_stream(struct feed_reader *r, struct feed_stream *s)
{
    if (!s->has_started) {
        s->has_started = true;
        return (struct feed_event){.kind = FEED_STARTING, .stream = s};
    }
    if (s->is_outdated) feed_stream_disconnect(s);
    if (s->request != FEED_REQUEST_NONE) return receive_stream_reply(r, s);
    if (!s->is_connected) {
        const struct feed_event failure = connect_stream(r, s);
        if (!s->is_connected) return failure;
    }
    return send_next_request(r, s) ? no_event
                                   : schedule_stream_retry(r, s, bytes_of_str(s->client.error));
}

/* Waits until a stream is due, one of the caller's descriptors is ready, or the timeout
 * expires. */
static void poll_streams_and_caller_fds(struct feed_reader *r, struct pollfd *caller_fds,
                                        size_t n_caller_fds, int timeout_ms)
{
    const uint64_t now = clock_ms();
    const size_t n = r->n_streams + n_caller_fds;

    if (n > r->fds_cap) {
        r->fds_cap = n;
        r->fds = realloc_or_exit(r->fds, n * sizeof *r->fds);
    }
    for (uint32_t i = 0; i < r->n_streams; i++) {
        struct feed_stream *s = r->streams[i];
        if (s->is_finished) feed_stream_disconnect(s);
        r->fds[i] = (struct pollfd){.fd = -1, .events = POLLIN};
        if (!is_stream_active(s)) continue;
        if (s->is_connected) r->fds[i].fd = s->client.transport.fd;
        const int left_ms = has_stream_work(s, now) ? 0 : (int)(s->due_ms - now);
        if (timeout_ms < 0 || left_ms < timeout_ms) timeout_ms = left_ms;
    }
    for (size_t i = 0; i < n_caller_fds; i++)
        r->fds[r->n_streams + i] = (struct pollfd){caller_fds[i].fd, caller_fds[i].events, 0};
    poll(r->fds, n, timeout_ms);
    for (uint32_t i = 0; i < r->n_streams; i++)
        if (r->fds[i].revents != 0) r->streams[i]->is_readable = true;
    for (size_t i = 0; i < n_caller_fds; i++)
        caller_fds[i].revents = r->fds[r->n_streams + i].revents;
}

struct feed_event feed_reader_wait(struct feed_reader *r, struct pollfd *caller_fds,
                                   size_t n_caller_fds, int timeout_ms)
{
    job_mode_send_heartbeat();
    poll_streams_and_caller_fds(r, caller_fds, n_caller_fds, timeout_ms);
    const uint64_t now = clock_ms();
    for (uint32_t i = 0; i < r->n_streams; i++) {
        struct feed_stream *s = r->streams[r->next_stream++ % r->n_streams];
        if (is_stream_active(s) && has_stream_work(s, now)) return serve_stream(r, s);
    }
    return no_event;
}
