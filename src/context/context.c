/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the action list, the table of group states and the initialization of struct
 * server. See context.h. */
#include "context/context.h"

#include <stdarg.h>
#include <stdio.h>

#include "base/hash.h"
#include "context/event_log.h"
#include "script/cache.h"

/* ---- actions ---- */

struct action_buffer { /* A copy of text or bytes that an action points to. */
    struct action_buffer *next;
    size_t len;
    uint8_t bytes[];
};

/* Returns the action list that the core is filling in this event loop iteration. There
 * are two lists, and the host is performing the actions of the other one. */
static struct action_list *current_action_list(struct server *s)
{
    return &s->action_lists[s->filling_list];
}

struct server_action *server_add_action(struct server *s, enum server_action_kind kind)
{
    struct action_list *list = current_action_list(s);
    MEM_RESERVE_ELEMENT(s->mem, list->at, list->n, list->cap, 64);
    struct server_action *a = &list->at[list->n++];
    *a = (struct server_action){.kind = kind};
    return a;
}

struct bytes server_copy_for_action(struct server *s, struct bytes b)
{
    struct action_buffer *buffer = mem_alloc(s->mem, sizeof *buffer + b.len);
    buffer->len = b.len;
    buffer->next = current_action_list(s)->buffers;
    current_action_list(s)->buffers = buffer;
    memcpy(buffer->bytes, b.at, b.len);
    return (struct bytes){buffer->bytes, b.len};
}

static void action_list_clear(struct server *s, struct action_list *list)
{
    while (list->buffers != NULL) {
        struct action_buffer *buffer = list->buffers;
        list->buffers = buffer->next;
        mem_free(s->mem, buffer, sizeof *buffer + buffer->len);
    }
    list->n = 0;
}

static void action_list_free(struct server *s, struct action_list *list)
{
    action_list_clear(s, list);
    mem_free(s->mem, list->at, list->cap * sizeof *list->at);
}

void context_take_actions(struct server *s, struct server_actions *out)
{
    const struct action_list *list = current_action_list(s);

    *out = (struct server_actions){.at = list->at, .n = list->n};
    s->filling_list = !s->filling_list;
    action_list_clear(s, current_action_list(s));
}

static const char *format_action_text(struct server *s, const char *format, va_list args)
{
    char text[512];
    const int n = vsnprintf(text, sizeof text, format, args);
    const size_t len = n < 0 ? 0 : (size_t)n < sizeof text ? (size_t)n : sizeof text - 1;
    text[len] = 0;
    return (const char *)server_copy_for_action(s, (struct bytes){(const uint8_t *)text, len + 1})
        .at;
}

void server_log(struct server *s, enum server_log_level level, const char *format, ...)
{
    va_list args;
    va_start(args, format);
    const char *text = format_action_text(s, format, args);
    va_end(args);
    struct server_action *a = server_add_action(s, SERVER_LOG);
    a->level = level;
    a->text = text;
}

void server_exit(struct server *s, int code, const char *format, ...)
{
    if (s->phase == PHASE_ENDED) return;
    va_list args;
    va_start(args, format);
    const char *text = format_action_text(s, format, args);
    va_end(args);
    struct server_action *a = server_add_action(s, SERVER_EXIT);
    a->code = code;
    a->text = text;
    s->phase = PHASE_ENDED;
}

/* ---- group states ---- */

struct group_state *server_group_state_find(const struct server *s, struct group_id group)
{
    return hmap_find(&s->groups, group.v);
}

static void resize_group_lists(struct server *s, uint32_t cap)
{
    struct group_state ***const lists[] = {&s->all_groups, &s->dirty, &s->syncing, &s->stepping,
                                           &s->watched};

    for (size_t i = 0; i < sizeof lists / sizeof *lists; i++)
        *lists[i] = mem_resize(s->mem, *lists[i], s->groups_cap * sizeof **lists[i],
                               cap * sizeof **lists[i]);
    s->groups_cap = cap;
}

struct group_state *server_group_state_ensure(struct server *s, struct group_id group)
{
    struct group_state *gs = server_group_state_find(s, group);
    if (gs != NULL) return gs;
    gs = s->group_state_new(s);
    gs->group = group;
    hmap_put(&s->groups, group.v, gs);
    if (s->n_groups == s->groups_cap)
        resize_group_lists(s, s->groups_cap == 0 ? 16 : s->groups_cap * 2);
    s->all_groups[s->n_groups++] = gs;
    return gs;
}

void group_state_mark_dirty(struct server *s, struct group_state *gs)
{
    if (gs->dirty) return;
    gs->dirty = true;
    s->dirty[s->n_dirty++] = gs;
    group_state_mark_active(s, gs);
}

void group_state_schedule_retry(struct server *s, struct group_state *gs)
{
    gs->needs_retry = true;
    group_state_mark_dirty(s, gs);
}

void group_state_mark_active(struct server *s, struct group_state *gs)
{
    if (gs->watched) return;
    gs->watched = true;
    s->watched[s->n_watched++] = gs;
}

void server_submit_job(struct server *s, struct kv_job *job)
{
    job->id = ++s->next_job;
    server_add_action(s, SERVER_JOB)->job = job;
    s->n_jobs++;
}

void group_state_submit_job(struct server *s, struct group_state *gs, struct kv_job *job)
{
    if (s->n_jobs == 0) s->job_started_at = s->now;
    server_submit_job(s, job);
    hmap_put(&s->jobs, job->id, gs);
    latency_begin(s, LATENCY_JOB, job->id);
}

/* ---- time ---- */

struct instant server_request_deadline(const struct server *s, uint64_t bytes)
{
    const uint64_t backlog_bytes = s->wal != NULL ? wal_backlog_bytes(s->wal) : 0;
    const uint64_t transfer_bytes = bytes > backlog_bytes ? bytes : backlog_bytes;
    return (struct instant){s->now.ns + server_request_timeout_ns(s) +
                            transfer_bytes * SERVER_NS_PER_BYTE};
}

/* ---- lifecycle ---- */

static struct bytes copy_config_string(struct server *s, struct bytes text)
{
    const size_t at = s->config_strings.len;
    check(at + text.len <= s->config_strings.cap);
    buf_put(&s->config_strings, text.at, text.len);
    return (struct bytes){s->config_strings.at + at, text.len};
}

static void copy_config_strings(struct server *s)
{
    struct server_config *c = &s->config;
    struct bytes *all[] = {&c->name,           &c->advertise_client,
                           &c->advertise_peer, &c->advertise_http,
                           &c->zone,           &c->join,
                           &c->password,       &c->secret,
                           &c->config_file,    &c->password_second,
                           &c->secret_second,  &c->region,
                           &c->initial_users,  &c->sentinel_master_name};
    size_t total = 1;
    for (size_t i = 0; i < sizeof all / sizeof *all; i++)
        total += all[i]->len;
    for (enum client_port port = PORT_FIRST_EXTRA; port < N_CLIENT_PORTS; port++)
        total += c->advertise_extra[port].len;
    buf_reserve(&s->config_strings, total);
    for (enum client_port port = PORT_FIRST_EXTRA; port < N_CLIENT_PORTS; port++)
        c->advertise_extra[port] = copy_config_string(s, c->advertise_extra[port]);
    for (size_t i = 0; i < sizeof all / sizeof *all; i++)
        *all[i] = copy_config_string(s, *all[i]);
}

static void on_script_log(void *ctx, int level, struct bytes text)
{
    static const enum server_log_level levels[] = {LOG_DEBUG, LOG_DEBUG, LOG_INFO, LOG_WARNING};

    notice_log_event(ctx, NOTICE_SCRIPT, hash64(text), levels[level], "script log: %.*s",
                     (int)(text.len < NOTICE_TEXT_MAX ? text.len : NOTICE_TEXT_MAX),
                     (const char *)text.at);
}

void context_init(struct server *s, const struct server_config *config, struct instant now,
                  struct wall_time wall)
{
    s->config = *config;
    s->mem = config->mem;
    s->config_strings = buf_new(s->mem);
    copy_config_strings(s);
    s->prng = prng_seed(config->seed);
    do
        s->incarnation.v = prng_next(&s->prng);
    while (s->incarnation.v == 0);
    s->now = s->started = now;
    s->wall = s->started_wall = wall;
    /* A nonzero `serve_keys_at` keeps the server from executing commands on keys.
     * try_start_serving_keys() clears the field when the server is ready. */
    s->serve_keys_at.ns = 1;
    s->work.apply_max = s->work.apply_left = s->config.limits.apply_work_max;
    s->groups = hmap_new(s->mem);
    s->jobs = hmap_new(s->mem);
    s->rtts = rtt_table_new(s->mem);
    keyspace_stats_init(s);
    s->group_state_timers = heap_new(s->mem);
    s->expiry_heap = heap_new(s->mem);
    s->scripts = command_new_script_cache(s->mem);
    s->scripts->log = on_script_log;
    s->scripts->ctx = s;
    s->scripts->run_time_ns = config->run_time_ns;
    s->scripts->limit_ns = &s->config.limits.script_limit_ns;
    if (s->config.feature_level == 0) s->config.feature_level = META_FEATURE_LEVEL_MAX;
    meta_init(&s->meta, s->mem, s->config.feature_level);
}

void context_free(struct server *s)
{
    resize_group_lists(s, 0);
    acl_log_trim(s, 0);
    event_log_free(s);
    keyspace_stats_free(s);
    hotkeys_free(&s->hotkeys, s->mem);
    rtt_table_free(&s->rtts);
    hmap_free(&s->jobs);
    hmap_free(&s->groups);
    meta_free(&s->meta);
    script_cache_free(s->scripts);
    action_list_free(s, &s->action_lists[0]);
    action_list_free(s, &s->action_lists[1]);
    buf_free(&s->config_strings);
}
