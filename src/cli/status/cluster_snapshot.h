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

enum look_code { /* what `sennit status` ends with; admin/health.h has the same levels */
                 LOOK_WELL = 0,    /* all can be written, and bears a loss */
                 LOOK_WEAK = 1,    /* all can be written */
                 LOOK_REFUSES = 3, /* something can't be written, or no server tells */
};

struct look_server {
    struct bytes id, flags;     /* as CLUSTER NODES has them */
    struct bytes name, address; /* for clients */
    const struct value *row;    /* of SERVER LIST */
    bool connected;             /* as the asked server sees it */
    uint32_t leads;             /* shards, now */
    struct kept info; /* without a reply: its client address can't be dialled from here */
    struct kept
        own; /* SHARD LIST of one that the others don't hear: it alone knows what it has */
};

struct look_note { /* something that needs attention */
    enum grid_tone tone;
    char text[NOTE_TEXT_MAX];
};

struct look {
    struct kept nodes, cluster, members, shards, names, health,
        *infos; /* infos: of n_keyspaces */
    struct sites sites;
    struct look_server *servers;
    uint32_t n_servers, n_connected, n_keyspaces, n_shards;
    enum look_code code;
    char summary[NOTE_TEXT_MAX],
        help[NOTE_TEXT_MAX]; /* how it is in one sentence; what to do */
    enum grid_tone tone;     /* of the summary */
    struct look_note *notes; /* the worst first */
    uint32_t n_notes;
    uint64_t at_ms, took_ms;
};

MUST_USE bool look_take(struct look *l, struct link *link);
void look_free(struct look *l);
/* False: the server that was asked has no majority, so another one may know more. */
bool look_has_majority(const struct look *l);
const struct value *look_health(const struct look *l,
                                struct bytes keyspace); /* or NULL */

struct look_server *look_server_named(const struct look *l,
                                      struct bytes name); /* or NULL */
uint64_t look_level(const struct look *l); /* the cluster's feature level; 0: not told */
/* A field of a server's INFO as a number, 0 if it is not told. */
uint64_t look_number(const struct look_server *s, const char *field);
struct bytes row_text(const struct value *row, const char *name); /* row may be NULL */
int64_t row_number(const struct value *row, const char *name);    /* -1: not told */
/* A follower this many positions behind is told, and so is what waits for so long to be forgotten. */
enum { LAG_WARN = 1000, FORGET_WARN_MS = 60000 };
