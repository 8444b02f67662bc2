/* SPDX-License-Identifier: Apache-2.0 */
/* The state behind status.h, shared by the files that implement that header.
 *
 *    timeline.c         observes servers, keyspaces and elections, and logs events
 *    event_exchange.c   exchanges events and profiles with the other servers
 *    health_check.c     queries all servers and assesses every keyspace
 *    status_stats.c     collects this server's statistics for such a query
 *    status_document.c, status_keyspace.c   write the JSON
 *    problems.c         writes the facts for the diagnosis
 *
 * A health check runs when /api/status or /metrics is requested. To know when a failure began, a
 * check also runs without a request: after anything has happened that can change the
 * health, and every few seconds while there is a problem. A healthy cluster in which
 * nothing happens runs no checks. In a large cluster, only 16 servers (the watchers) check
 * without a request. */
#pragma once

#include "admin/health/diagnosis.h"
#include "admin/health/health.h"
#include "admin/member.h"
#include "admin/status/status.h"
#include "admin/status/traffic_history.h"
#include "context/event_log.h"

/* Begins the resolution of a conflict that quotes a script's error. Servers recognize such a
 * resolution in each other's reports by this text, so the text must not change. */
#define MERGE_FAILURE_PREFIX "the merge script failed: "

enum {
    /* Number of slow commands, and of conflicts, in a report and in the document. */
    STATUS_RECENT_MAX = 20,
    /* After a start, the other servers may need this long to connect. */
    STATUS_STARTUP_MS = 5000,
};

struct timeline {
    /* When this server's cluster metadata first became up to date, or 0. Changes that were applied
     * before then only replay history, and are not logged. */
    struct wall_time started_at;
    uint64_t meta_version;       /* meta.version_non_shard at the last comparison. */
    struct hmap keyspaces;       /* Maps a keyspace id to its last known name and policy. */
    struct buf elections;        /* The recent elections, which are logged together. */
    struct wall_time elected_at; /* The time of the first of those elections. */
    struct instant elections_log_at;
    bool memory_full;
    uint64_t conditions_hash; /* A hash of the conditions that affect the health. */
};

struct event_exchange {
    bool has_history;
    struct instant next_history_request_at;
    uint64_t n_history_requests;
};

/* Counts what a document lists, and holds the lists that are written in several steps. */
struct status_lists {
    struct buf keyspaces, shards;
    uint32_t n_keyspaces, n_shards, n_diagnosed_shards;
};

struct health_check {
    enum { CHECK_IDLE = 0, CHECK_GATHER, CHECK_ADD_STATS, CHECK_ASSESS, CHECK_WRITE } step;
    struct gather *gather;
    struct instant started_at;
    struct wall_time started_at_wall;
    /* The keyspaces assessed so far. From CHECK_WRITE on, the worst comes first. */
    struct buf rows;
    uint32_t next; /* The next keyspace id to assess, or the next row to write. */
    struct status_lists lists;
    struct diagnosis diagnosis; /* Gets its facts in CHECK_WRITE, if a document is written. */
    /* Something has happened since the last check began, or the last check found a
     * problem. */
    bool has_changed, has_problem;
};

/* The health of the cluster, reduced to the values whose change is worth an event. */
struct health_state {
    enum health_level level;
    uint64_t cause_hash;
};

struct health_history {
    struct buf rows; /* The struct health_row of the last check, sorted by keyspace id. */
    /* True if a newly seen health state can be assumed to have just begun. False right after this
     * process has started or was suspended. */
    bool is_watching;
    struct health_state seen, logged;
    struct wall_time seen_since, healthy_since;
    bool has_logged;
};

struct status_state {
    /* When the periodic work last ran, and since when it has run without a pause. */
    struct instant last_tick_at, awake_since;
    struct timeline timeline;
    struct event_exchange exchange;
    struct health_check check;
    struct health_history history;
    struct traffic_history traffic;

    /* The last /api/status document, or empty. The part that all viewers share is followed by two
     * alternative ends: at `names_end_at` without values, and at `values_end_at` with them. */
    struct buf document;
    size_t names_end_at, values_end_at;
    struct instant document_at;
    uint64_t n_documents;
    uint32_t problem_counts[PROBLEM_CODES]; /* From the diagnosis of the last document. */
    uint32_t n_requests;
    bool is_requested; /* A request waits for the next document. */
};

/* ---- status.c ---- */
/* Returns whether this server has recovered its data and belongs to a cluster. */
bool status_is_cluster_member(const struct server *s);

/* ---- timeline.c ---- */
/* Updates the members and logs the changes of the cluster metadata, if there are any. */
void timeline_log_meta_changes(struct server *s);
/* Logs the changes of reachability and memory, and the recent elections. */
void timeline_tick(struct server *s);
/* Frees the timeline's state and the members. */
void timeline_free(struct server *s);

/* ---- event_exchange.c ---- */
/* Sends this server's profile and shared events to the members that lack them. */
void event_exchange_tick(struct server *s);
/* Handles REPORT_EVENTS, REPORT_GET_HISTORY and REPORT_HISTORY. */
void event_exchange_handle_message(struct server *s, struct server_id from, const struct report *r);

/* ---- health_check.c ---- */
/* Starts a check if one is due, and does one step of a running check. Returns true if the
 * next step need not wait, or a document has become ready. */
bool health_check_step(struct server *s);
/* Returns whether this server is one of those that run checks without a request. */
bool health_check_is_watcher(const struct server *s);
/* Stops a running check. */
void health_check_stop(struct server *s);

/* ---- status_stats.c ---- */
/* Appends the status records with this server's statistics. */
void status_encode_server_stats(struct server *s, struct buf *out);

/* ---- status_keyspace.c ---- */
/* Adds a keyspace and its shards to the diagnosis of `c`, and to the lists if `is_listed`. */
void status_describe_keyspace(struct server *s, struct health_check *c, const struct health *health,
                              bool is_listed);

/* ---- problems.c ---- */
/* Adds the keyspace that `h` describes to `d`. */
void status_add_keyspace_facts(struct server *s, const struct gather *g, const struct health *h,
                               struct diagnosis *d);
/* Adds the servers in the reports `g` and the jobs to `d`, and runs the diagnosis. */
void status_diagnose(struct server *s, const struct gather *g, struct diagnosis *d);

/* ---- status_document.c ---- */
/* Sets v->help to `advice`, with the options that connect a final command to this server. */
void status_set_advice(struct server *s, const char *advice, struct verdict *v);
/* Appends the fields of a "health" object that the cluster and a keyspace both have. */
void status_write_verdict_json(const struct verdict *v, struct buf *out);
/* Appends a histogram as an array. */
void status_write_histogram_json(struct buf *out, const char *name,
                                 const uint64_t buckets[STATUS_BUCKETS]);
/* Appends the part of /api/status that all viewers share, for the finished check `c`. */
void status_write_document(struct server *s, const struct health_check *c, struct buf *out);
/* Appends the rest of the document: the slow commands and the conflicts. */
void status_write_document_end(const struct server *s, const struct gather *g, struct viewer viewer,
                               struct buf *out);
/* Appends the document of a server that is still starting or has no cluster yet. */
void status_write_startup_document(struct server *s, struct buf *out);
