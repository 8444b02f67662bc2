/* SPDX-License-Identifier: Apache-2.0 */
/* A cluster snapshot holds the state of a cluster at one moment, and the problems found
 * in that state. `sennit status` prints it. (It is unrelated to Raft snapshots.)
 *
 * One server, the queried server, replies to SERVER LIST, SHARD LIST, KEYSPACE HEALTH and
 * KEYSPACE INFO, for which it collects reports from its peers. The CLI also sends INFO
 * directly to each server, for load figures.
 *
 * The servers decide which keyspaces are writable and which servers are reachable. If
 * only the CLI cannot reach a server, the snapshot merely lacks that server's load
 * figures.
 *
 * All texts point into replies that the snapshot owns. */
#pragma once

#include "admin/health_summary.h"
#include "cli/grid.h"
#include "cli/link.h"
#include "cli/status/multi_status.h"

enum { NOTE_TEXT_MAX = HEALTH_SUMMARY_MAX };

/* The exit codes of `sennit status`. They equal the health levels in admin/health.h. */
enum status_code {
    /* Every keyspace is writable and tolerates a server failure. */
    STATUS_HEALTHY = 0,
    /* Every keyspace is writable, but some tolerate no server failure. */
    STATUS_AT_RISK = 1,
    STATUS_UNAVAILABLE = 3, /* A keyspace is not writable, or no server replies. */
};

struct snapshot_server {
    /* Why the server refused this command's credentials or permissions, or empty. */
    char denial[LINK_ERROR_MAX];
    struct bytes id, flags;     /* Node id and flags from CLUSTER NODES. */
    struct bytes name, address; /* Server name and client address. */
    const struct value *row;    /* The server's row in SERVER LIST. */
    bool connected;             /* Whether the queried server can reach this server. */
    uint32_t leads;             /* Number of data shards that the server leads. */
    /* The server's INFO reply. Empty if the CLI cannot reach the client address. */
    struct owned_reply info;
    /* The server's own SHARD LIST reply. Fetched only from a partitioned server, whose
     * MODE multi backlog no other server knows. */
    struct owned_reply own;
};

/* A problem to show to the operator. */
struct snapshot_note {
    enum grid_tone tone;
    char text[NOTE_TEXT_MAX];
};

struct cluster_snapshot {
    /* The replies to CLUSTER NODES, CLUSTER INFO, SERVER LIST, SHARD LIST, KEYSPACE LIST
     * and KEYSPACE HEALTH, and an array of n_keyspaces KEYSPACE INFO replies. */
    struct owned_reply nodes, cluster, members, shards, names, health, *infos;
    struct sites sites;
    struct snapshot_server *servers;
    uint32_t n_servers, n_connected, n_keyspaces, n_shards;
    enum status_code code;
    /* A one-sentence health summary, and advice on what to do. */
    char summary[NOTE_TEXT_MAX], help[NOTE_TEXT_MAX];
    struct bytes command;        /* The shell command that helps, or empty. */
    int64_t since_ms;            /* When the problem in the summary began, or -1. */
    enum grid_tone tone;         /* Colour of the summary. */
    struct snapshot_note *notes; /* Problems, the most severe first. */
    uint32_t n_notes;
    uint64_t at_ms, took_ms;
};

/* Queries the cluster and fills *snap. Returns false, with the reason in link->error, if
 * a query to the connected server fails. */
MUST_USE bool snapshot_take(struct cluster_snapshot *snap, struct link *link);
/* Frees the snapshot and resets it to empty. */
void snapshot_free(struct cluster_snapshot *snap);
/* Adds a problem with printf-style text to snap->notes. */
PRINTF_LIKE(3, 4)
void snapshot_note(struct cluster_snapshot *snap, enum grid_tone tone, const char *format, ...);
/* Returns whether the queried server can reach a majority of the meta shard. If not,
 * another server may have a better view of the cluster. */
bool snapshot_has_majority(const struct cluster_snapshot *snap);
/* Returns the KEYSPACE HEALTH row of `keyspace`, or NULL if there is none. */
const struct value *snapshot_health(const struct cluster_snapshot *snap, struct bytes keyspace);

/* Returns the server called `name`, or NULL if there is none. */
struct snapshot_server *snapshot_server_named(const struct cluster_snapshot *snap,
                                              struct bytes name);
/* Returns the cluster's feature level, or 0 if the server did not report a level. */
uint64_t snapshot_feature_level(const struct cluster_snapshot *snap);
/* Returns a numeric field of the server's INFO reply, or 0 if the field is missing. */
uint64_t snapshot_info_number(const struct snapshot_server *s, const char *field);
/* Returns a field of the server's INFO reply, or an empty text if the field is missing. */
struct bytes snapshot_info_text(const struct snapshot_server *s, const char *field);
/* Returns the text of field `name` in a reply row. The text is empty if the field is
 * missing or `row` is NULL. */
struct bytes row_text(const struct value *row, const char *name);
/* Returns the integer field `name` of a reply row, or -1 if the field is missing or `row`
 * is NULL. */
int64_t row_number(const struct value *row, const char *name);
/* Warning thresholds: a replica's lag in log entries, and the age of the oldest tombstone
 * that awaits removal. */
enum { LAG_WARN = 1000, TOMBSTONE_WARN_MS = 60000 };
