/* SPDX-License-Identifier: Apache-2.0 */
/* Assesses the health of each keyspace: whether it can be read and written, how many more
 * server failures it tolerates, and what the operator should do.
 *
 *    reports from all servers ─► health_all() ─► KEYSPACE HEALTH ─► sennit status
 *    (route/stats/report.h)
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

#include "route/stats/report.h"

enum { HEALTH_TEXT_MAX = 400 };

/* The values are also the exit codes of `sennit status`. */
enum health_level {
    /* The keyspace is writable and tolerates a server failure. */
    HEALTH_WELL = 0,
    /* The keyspace is writable but tolerates no failure, or it is being
                     * created or dropped. */
    HEALTH_WEAK = 1,
    HEALTH_REFUSES = 3, /* The keyspace is not writable. */
};

struct health {
    /* The keyspace, or NULL for the meta shard, which stores the cluster metadata. */
    const struct meta_keyspace *keyspace;
    enum health_level level;
    bool readable, writable;
    /* Number of further servers, whichever they are, that can fail while writes continue.
     * -1 if unknown. */
    int32_t left;
    /* Number of server failures that writes would tolerate if all servers were up. -1 if
     * unknown. */
    int32_t most;
    /* The cause, such as "2 of 3 replicas are unreachable (s2, s3)", and advice for the
     * operator. Both are empty if nothing is wrong. */
    char why[HEALTH_TEXT_MAX], help[HEALTH_TEXT_MAX];
};

struct health_list { /* Health results, sorted with the worst first. */
    struct health *all;
    uint32_t n, cap;
};

/* Returns the health of the keyspace that the cluster-wide query `g` asked about, or of
 * all keyspaces and the meta shard. Free the result with health_free(). */
struct health_list health_all(struct server *s, const struct gather *g);
/* Frees the result of health_all(). */
void health_free(struct server *s, struct health_list *l);
/* Appends a one-sentence summary that names the keyspace, such as "Reads and writes to
 * orders fail: 2 of 3 replicas are unreachable (s2, s3)". */
void health_sentence(const struct health *h, struct buf *out);
