/* SPDX-License-Identifier: Apache-2.0 */
/* Stores cluster events and merges similar ones. See event_log.h. */
#include "context/event_log.h"

#include <stdarg.h>
#include <stdio.h>
#include <string.h>

#include "context/context.h"

enum { SIMILAR_WITHIN_MS = 3600 * 1000 };

const struct cluster_event_type *cluster_event_type(enum cluster_event_kind kind)
{
    static const struct cluster_event_type types[CLUSTER_EVENT_END] = {
        [CLUSTER_EVENT_ELECTED] = {"election", "info", true},
        [CLUSTER_EVENT_ELECTION_SEEN] = {"election", "info", false},
        [CLUSTER_EVENT_SERVER_DOWN] = {"server-down", "warning", false},
        [CLUSTER_EVENT_SERVER_UP] = {"server-up", "info", false},
        [CLUSTER_EVENT_RESTARTED] = {"restart", "info", false},
        [CLUSTER_EVENT_JOINED] = {"join", "info", false},
        [CLUSTER_EVENT_LEAVING] = {"leave", "info", false},
        [CLUSTER_EVENT_REMOVED] = {"leave", "info", false},
        [CLUSTER_EVENT_KEYSPACE_CREATED] = {"keyspace", "info", false},
        [CLUSTER_EVENT_KEYSPACE_ALTERED] = {"keyspace", "info", false},
        [CLUSTER_EVENT_KEYSPACE_DROPPED] = {"keyspace", "info", false},
        [CLUSTER_EVENT_WRITES_DISCARDED] = {"discarded-writes", "error", true},
        [CLUSTER_EVENT_DISK_FULL] = {"disk", "error", true},
        [CLUSTER_EVENT_DISK_WRITABLE] = {"disk", "info", true},
        [CLUSTER_EVENT_MEMORY_FULL] = {"memory", "error", true},
        [CLUSTER_EVENT_MEMORY_AVAILABLE] = {"memory", "info", true},
        [CLUSTER_EVENT_HEALTHY] = {"health", "info", false},
        [CLUSTER_EVENT_AT_RISK] = {"health", "warning", false},
        [CLUSTER_EVENT_UNAVAILABLE] = {"health", "error", false},
        [CLUSTER_EVENT_CORRUPT] = {"integrity", "error", true},
        [CLUSTER_EVENT_REPAIRED] = {"integrity", "info", true},
        [CLUSTER_EVENT_RESHARD] = {"keyspace", "info", false},
        [CLUSTER_EVENT_RESHARD_FAILED] = {"keyspace", "warning", false},
        [CLUSTER_EVENT_SIDE_EFFECT] = {"keyspace", "warning", true},
    };

    check(kind > 0 && kind < CLUSTER_EVENT_END);
    return &types[kind];
}

struct event_log *event_log_ensure(struct server *s)
{
    if (s->event_log == NULL) s->event_log = mem_alloc_zeroed(s->mem, sizeof *s->event_log);
    return s->event_log;
}

/* An event and its three texts share one allocation. */
static size_t event_bytes(const struct cluster_event *e)
{
    return sizeof *e + e->server.len + e->keyspace.len + e->text.len;
}

static struct cluster_event *event_copy(struct mem *mem, const struct cluster_event *from)
{
    struct cluster_event *e = mem_alloc(mem, event_bytes(from));
    struct bytes *const texts[] = {&e->server, &e->keyspace, &e->text};
    uint8_t *at = (uint8_t *)(e + 1);

    *e = *from;
    for (size_t i = 0; i < sizeof texts / sizeof *texts; i++) {
        if (texts[i]->len > 0) memcpy(at, texts[i]->at, texts[i]->len);
        texts[i]->at = at;
        at += texts[i]->len;
    }
    return e;
}

static void remove_event_at(struct server *s, uint32_t i)
{
    struct event_log *log = s->event_log;

    mem_free(s->mem, log->at[i], event_bytes(log->at[i]));
    log->n--;
    memmove(&log->at[i], &log->at[i + 1], (log->n - i) * sizeof *log->at);
}

static bool is_similar(const struct cluster_event *a, const struct cluster_event *b)
{
    return a->kind == b->kind && a->until.ms + SIMILAR_WITHIN_MS > b->time.ms &&
           b->until.ms + SIMILAR_WITHIN_MS > a->time.ms && bytes_equal(a->server, b->server);
}

/* If the log has too many events with the same kind and server as `next`, merges the two oldest of
 * them. */
static void merge_similar(struct server *s, const struct cluster_event *next)
{
    struct event_log *log = s->event_log;
    uint32_t n = 0, oldest[2];

    for (uint32_t i = 0; i < log->n; i++)
        if (is_similar(log->at[i], next) && n++ < 2) oldest[n - 1] = i;
    if (n < EVENT_LOG_SIMILAR_MAX) return;
    struct cluster_event *target = log->at[oldest[0]];
    const struct cluster_event *merged = log->at[oldest[1]];
    target->merged += 1 + merged->merged;
    if (merged->time.ms < target->time.ms) target->time = merged->time;
    if (merged->until.ms > target->until.ms) target->until = merged->until;
    remove_event_at(s, oldest[1]);
}

/* Returns the index of the oldest event. Events from other servers arrive late, so the
 * oldest event is not always the first. */
static uint32_t find_oldest_event(const struct event_log *log)
{
    uint32_t oldest = 0;

    for (uint32_t i = 1; i < log->n; i++)
        if (log->at[i]->until.ms < log->at[oldest]->until.ms) oldest = i;
    return oldest;
}

void event_log_add_copy(struct server *s, const struct cluster_event *event)
{
    struct event_log *log = event_log_ensure(s);
    struct cluster_event *e = event_copy(s->mem, event);

    e->id = ++log->last_id;
    if (e->origin.v == 0) {
        e->origin = s->incarnation;
        e->origin_id = e->id;
    }
    if (e->until.ms < e->time.ms) e->until = e->time;
    merge_similar(s, e);
    if (log->n == EVENT_LOG_MAX) remove_event_at(s, find_oldest_event(log));
    log->at[log->n++] = e;
}

void event_log_add(struct server *s, enum cluster_event_kind kind, struct bytes server,
                   struct bytes keyspace, const char *format, ...)
{
    char text[EVENT_LOG_TEXT_MAX];
    va_list args;

    va_start(args, format);
    vsnprintf(text, sizeof text, format, args);
    va_end(args);
    event_log_add_copy(s, &(struct cluster_event){.kind = kind,
                                                  .time = s->wall,
                                                  .server = server,
                                                  .keyspace = keyspace,
                                                  .text = bytes_of_str(text)});
}

void event_log_free(struct server *s)
{
    if (s->event_log == NULL) return;
    while (s->event_log->n > 0)
        remove_event_at(s, s->event_log->n - 1);
    mem_free(s->mem, s->event_log, sizeof *s->event_log);
    s->event_log = NULL;
}
