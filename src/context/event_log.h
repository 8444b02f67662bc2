/* SPDX-License-Identifier: Apache-2.0 */
/* The event log: the last 1,000 notable events in the cluster, such as elections,
 * restarts and full disks. The dashboard shows them as a timeline. The log is kept in
 * memory only.
 *
 * Some events are known only to the server on which they happen, such as a full disk.
 * Those events are "shared": admin/status/event_exchange.c sends them to the other servers.
 * Every server observes the remaining events for itself (admin/status/timeline.c).
 *
 * A flapping link must not push everything else out of the log. Two events are similar if
 * they have the same kind and server. When an hour has more than EVENT_LOG_SIMILAR_MAX
 * similar events, the second oldest is merged into the oldest, which counts the merged
 * events. New events are never delayed, so the log always ends with the current state. */
#pragma once

#include "base/bytes.h"
#include "base/ids.h"

struct server;

enum { EVENT_LOG_MAX = 1000, EVENT_LOG_SIMILAR_MAX = 16, EVENT_LOG_TEXT_MAX = 1200 };

/* The values are sent to other servers, so new kinds must be added at the end. */
enum cluster_event_kind {
    CLUSTER_EVENT_ELECTED = 1,
    /* An election whose winner runs an older version that does not send its events to other
     * servers. */
    CLUSTER_EVENT_ELECTION_SEEN,
    CLUSTER_EVENT_SERVER_DOWN,
    CLUSTER_EVENT_SERVER_UP,
    CLUSTER_EVENT_RESTARTED,
    CLUSTER_EVENT_JOINED,
    CLUSTER_EVENT_LEAVING,
    CLUSTER_EVENT_REMOVED,
    CLUSTER_EVENT_KEYSPACE_CREATED,
    CLUSTER_EVENT_KEYSPACE_ALTERED,
    CLUSTER_EVENT_KEYSPACE_DROPPED,
    CLUSTER_EVENT_WRITES_DISCARDED,
    CLUSTER_EVENT_DISK_FULL,
    CLUSTER_EVENT_DISK_WRITABLE,
    CLUSTER_EVENT_MEMORY_FULL,
    CLUSTER_EVENT_MEMORY_AVAILABLE,
    CLUSTER_EVENT_HEALTHY,
    CLUSTER_EVENT_AT_RISK,
    CLUSTER_EVENT_UNAVAILABLE,
    CLUSTER_EVENT_CORRUPT,
    CLUSTER_EVENT_REPAIRED,
    CLUSTER_EVENT_RESHARD,
    CLUSTER_EVENT_RESHARD_FAILED,
    CLUSTER_EVENT_SIDE_EFFECT, /* From feature level 5; see controller/reconcile/warnings.h. */
    CLUSTER_EVENT_END,
};

struct cluster_event_type {
    const char *name, *severity; /* The fields `kind` and `severity` of /api/events. */
    bool shared;
};
/* Returns the properties of a kind of event. */
const struct cluster_event_type *cluster_event_type(enum cluster_event_kind kind);

struct cluster_event {
    enum cluster_event_kind kind;
    uint64_t id; /* The event's sequence number on this server, starting at 1. */
    /* The server process that first logged the event, and the event's id there. */
    struct incarnation origin;
    uint64_t origin_id;
    struct wall_time time;
    /* The number of later events that were merged into this event, and the time of the
     * last one. `until` equals `time` if there are none. */
    uint64_t merged;
    struct wall_time until;
    /* The server and keyspace that the event concerns. Each name may be empty. */
    struct bytes server, keyspace;
    struct bytes text;
};

struct event_log {
    struct cluster_event *at[EVENT_LOG_MAX]; /* Sorted by id. */
    uint32_t n;
    uint64_t last_id;
};

/* Logs an event that happens now. The text is one sentence, and is truncated to
 * EVENT_LOG_TEXT_MAX bytes. */
void event_log_add(struct server *s, enum cluster_event_kind kind, struct bytes server,
                   struct bytes keyspace, const char *format, ...) PRINTF_LIKE(5, 6);
/* Logs a copy of `event` under a new id. If `event->origin` is 0, this server is the
 * origin. */
void event_log_add_copy(struct server *s, const struct cluster_event *event);
/* Returns the log, which is allocated on first use. */
struct event_log *event_log_ensure(struct server *s);
/* Frees the log and its events. */
void event_log_free(struct server *s);
