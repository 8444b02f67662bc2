/* SPDX-License-Identifier: Apache-2.0 */
/* look - what one look at a cluster gives, and what of it needs attention.
 *
 *   SERVER LIST, SHARD LIST, KEYSPACE HEALTH, KEYSPACE INFO ... of one server, which asks the others;
 *   and INFO of each server, for its load
 *
 * The servers say whether a keyspace can be written, and which of them are there.  A
 * server that can't be dialled from here makes no difference to that: only its load is
 * missing.
 *
 * Errors   look_take() says false when the one server can't tell; the link has the text
 * Owner    all texts point into the look
 */
#pragma once

#include "cli/grid.h"
#include "cli/link.h"
#include "cli/status/multi_status.h"

enum { NOTE_TEXT_MAX = 1200 };

enum status_code { /* what `sennit status` ends with; admin/health.h has the same levels */
                   STATUS_HEALTHY = 0, /* all can be written, and bears a loss */
                   STATUS_AT_RISK = 1, /* all can be written */
                   STATUS_UNAVAILABLE =
                       3, /* something can't be written, or no server tells */
};

struct snapshot_server {
    struct bytes id, flags;     /* as CLUSTER NODES has them */
    struct bytes name, address; /* for clients */
    const struct value *row;    /* of SERVER LIST */
    bool connected;             /* as the asked server sees it */
    uint32_t leads;             /* shards, now */
    struct owned_reply
        info; /* without a reply: its client address can't be dialled from here */
    struct owned_reply
        own; /* SHARD LIST of one that the others don't hear: it alone knows what it has */
};

struct snapshot_note { /* something that needs attention */
    enum grid_tone tone;
    char text[NOTE_TEXT_MAX];
};

struct cluster_snapshot {
    struct owned_reply nodes, cluster, members, shards, names, health,
        *infos; /* infos: of n_keyspaces */
    struct sites sites;
    struct snapshot_server *servers;
    uint32_t n_servers, n_connected, n_keyspaces, n_shards;
    enum status_code code;
    char summary[NOTE_TEXT_MAX],
        help[NOTE_TEXT_MAX];     /* how it is in one sentence; what to do */
    enum grid_tone tone;         /* of the summary */
    struct snapshot_note *notes; /* the worst first */
    uint32_t n_notes;
    uint64_t at_ms, took_ms;
};

MUST_USE bool snapshot_take(struct cluster_snapshot *snap, struct link *link);
void snapshot_free(struct cluster_snapshot *snap);
/* False: the server that was asked has no majority, so another one may know more. */
bool snapshot_has_majority(const struct cluster_snapshot *snap);
const struct value *snapshot_health(const struct cluster_snapshot *snap,
                                    struct bytes keyspace); /* or NULL */

struct snapshot_server *snapshot_server_named(const struct cluster_snapshot *snap,
                                              struct bytes name); /* or NULL */
uint64_t snapshot_feature_level(
    const struct cluster_snapshot *snap); /* the cluster's feature level; 0: not told */
/* A field of a server's INFO as a number, 0 if it is not told. */
uint64_t snapshot_info_number(const struct snapshot_server *s, const char *field);
struct bytes row_text(const struct value *row, const char *name); /* row may be NULL */
int64_t row_number(const struct value *row, const char *name);    /* -1: not told */
/* A follower this many positions behind is told, and so is what waits for so long to be forgotten. */
enum { LAG_WARN = 1000, TOMBSTONE_WARN_MS = 60000 };
