/* SPDX-License-Identifier: Apache-2.0 */
/* Assesses the health of each keyspace: whether it can be read and written, how many more
 * server failures it tolerates, and what the operator should do.
 *
 *    reports from all servers ─► health_of_all_keyspaces() ─► KEYSPACE HEALTH ─► diagnosis.h
 *    (route/stats/report.h)   └► health_of_keyspace() ─► health_check.c ───────┘
 *
 * The assessment uses what each server reports about its own replicas. A keyspace is
 * writable if each of its shards has a leader that accepts writes. A shard tolerates as
 * many failures as it has working voters beyond the number that its replication rules
 * require. MODE multi needs one working replica, and MODE paxos needs a majority. A
 * broken link between two voters lowers the tolerance if too few servers could relay
 * their traffic (peer/relay.h).
 *
 * A leader that runs version 0.1.0 does not report a full disk or full memory, so it
 * appears to accept writes. */
#pragma once

#include "admin/health/health_summary.h"
#include "admin/health/remedy.h"

enum { HEALTH_TEXT_MAX = 400 };

struct health {
    /* Must be the first field, so that health_row_compare() can sort these structs. */
    struct health_row row;
    /* The keyspace, or NULL for the meta shard, which stores the cluster metadata. */
    const struct meta_keyspace *keyspace;
    struct remedy remedy;
    /* The cause, such as "2 of 3 replicas are unreachable (s2, s3)", and advice for the
     * operator. Both are empty if nothing is wrong. */
    char reason[HEALTH_TEXT_MAX], advice[HEALTH_TEXT_MAX];
};

struct health_list { /* Health results, sorted with the worst first. */
    struct health *items;
    uint32_t n, cap;
};

/* Returns the health of a keyspace, which is the health of its worst shard. A NULL `k`
 * stands for the meta shard. row.since is not set. */
struct health health_of_keyspace(struct server *s, const struct gather *g,
                                 const struct meta_keyspace *k);
/* Returns the health of a single shard. */
struct health health_of_shard(struct server *s, const struct gather *g,
                              const struct meta_shard *shard);
/* Rebuilds the reason and advice texts for a row that health_of_keyspace() returned for the same
 * reports `g`. Returns false if the keyspace has been dropped since. */
bool health_explain_row(struct server *s, const struct gather *g, const struct health_row *row,
                        struct health *out);
/* Returns the health of the keyspace that the cluster-wide query `g` asked about, or of
 * all keyspaces and the meta shard. Free the result with health_list_free(). */
struct health_list health_of_all_keyspaces(struct server *s, const struct gather *g);
/* Frees the result of health_of_all_keyspaces(). */
void health_list_free(struct server *s, struct health_list *l);
/* Returns the problem that keeps a replica from taking part in writes, or an empty text. */
struct bytes health_write_blocking_problem(const struct report_row *row);
/* Returns whether `via` is a third server whose links to `x` and `y` are not known to be
 * broken, so that `via` can relay their traffic while it is up. */
bool health_may_relay(const struct server *s, struct server_id via, struct server_id x,
                      struct server_id y);
/* Appends a one-sentence summary that names the keyspace, such as "Reads and writes to
 * orders have failed since 03:02 UTC: 2 of 3 replicas are unreachable (s2, s3)". */
void health_append_sentence(const struct health *h, struct wall_time now, struct buf *out);
/* Writes the row of KEYSPACE HEALTH for `h`, which was derived from the reports `g`. */
void health_reply_row(struct server *s, const struct gather *g, const struct health *h,
                      enum remedy_reader reader, struct reply *r);
