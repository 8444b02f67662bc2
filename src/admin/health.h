/* SPDX-License-Identifier: Apache-2.0 */
/* health - what can be done with a keyspace now, how much more it bears, and what to do.
 *
 *   SHARD LIST's question to all servers ─► health_all() ─► struct health, the worst first
 *     (route/stats/report.h)                                      └─► KEYSPACE HEALTH ─► sennit status
 *
 * Judged by what servers say of their own replicas: a keyspace can be written when each of its
 * shards has a leader that takes writes, and bears as many losses as voters that follow it are
 * more than its rules need, whichever they are.  Where nobody leads one server has to answer, or with
 * MODE paxos a majority.  A broken link between two voters matters once too few servers are left
 * that could relay for them (peer/relay.h).
 *
 * Limits   a leader of 0.1.0 does not say that its disk or memory is full: then it seems to take
 *          writes
 */
#pragma once

#include "route/stats/report.h"

enum { HEALTH_TEXT_MAX = 400 };

enum health_level {                  /* what sennit status ends with */
                    HEALTH_WELL = 0, /* it can be written, and bears a loss */
                    HEALTH_WEAK =
                        1, /* it can be written, and bears none; or it is just being made or dropped */
                    HEALTH_REFUSES = 3, /* it can't be written */
};

struct health {
    const struct meta_keyspace
        *keyspace; /* NULL: the meta shard, so members and keyspaces */
    enum health_level level;
    bool readable, writable;
    int32_t
        left; /* how many servers may fail, whichever, before writes stop; -1: not known */
    int32_t most; /* the same with all of its servers there; -1: not known */
    /* Sentences without names of their own: "2 of its 3 servers do not answer (s2, s3)".  Empty when
     * nothing is wrong, or nothing is to be done. */
    char why[HEALTH_TEXT_MAX], help[HEALTH_TEXT_MAX];
};

struct health_list { /* the worst first */
    struct health *all;
    uint32_t n, cap;
};

/* Of all keyspaces and the meta shard, or of the one that was asked for. */
struct health_list health_all(struct server *s, const struct gather *g);
void health_free(struct server *s, struct health_list *l);
/* With the keyspace's name: "Writes to orders fail: 2 of its 3 servers do not answer (s2, s3)". */
void health_sentence(const struct health *h, struct buf *out);
