/* SPDX-License-Identifier: Apache-2.0 */
/* Decides whether any one server of a cluster can be stopped safely.
 *
 * A stop is safe when the cluster has all the redundancy that its policies provide:
 *
 *    1. Every server that is not drained replies, and reaches every other such server.
 *    2. No replica reports a problem, and no membership change or resharding is running.
 *    3. MODE raft and primary: each shard has a leader that all of its replicas follow.
 *       MODE paxos: each acceptor reaches the other voters.
 *    4. Every replica has caught up.
 *
 * Under load the lag is never zero, so rule 4 is checked in rounds. A round starts by
 * recording a baseline: how far each log has been written. The replicas have caught up if
 * they all reach the baseline before the round ends. Otherwise a new round starts. Raft
 * uses the same method to decide when a new member has caught up.
 *
 * Rule 4 does not apply to MODE paxos. Each write is on a majority of the acceptors, and
 * every later majority includes one of them.
 *
 * The checks use only commands that older releases support too, because the checks run
 * during an upgrade. */
#pragma once

#include "libclient/cluster_link.h"

enum { MESSAGES_MAX = 8, MESSAGE_TEXT_MAX = 1024 };

struct message_list {
    char text[MESSAGES_MAX][MESSAGE_TEXT_MAX];
    /* Number of messages in `text`, and number of messages that were dropped because the
     * list was full. */
    uint32_t n, n_omitted;
};

/* Adds a message to the list, or counts it as omitted if the list is full. */
PRINTF_LIKE(2, 3) void message_list_add(struct message_list *m, const char *format, ...);

enum safe_stop_result {
    SAFE_STOP_SAFE = 1,
    SAFE_STOP_UNSAFE,
    /* No result yet: the replicas still have time to reach the log positions that were
     * recorded for them. */
    SAFE_STOP_PENDING,
    SAFE_STOP_NO_REPLY, /* The query failed; link->error has the reason. */
};

struct safe_stop {
    /* How long the replicas get to reach their recorded log positions (one catch-up
     * round) before new positions are recorded. Set by the caller. */
    uint64_t round_ms;
    struct message_list blockers; /* Reasons why a stop is not safe yet. */
    /* Warnings to print even if stopping a server is safe: keyspaces whose writes can
     * fail meanwhile, and checks that were skipped. */
    struct message_list warnings;
    /* Whether the cluster has one server, and whether some keyspace tolerates no stopped server. */
    bool is_single_server, may_cause_outage;
    /* For each SHARD LIST row, the log position that the replica must reach in the
     * current round to count as caught up. */
    struct replica_baseline *baseline;
    /* Number of elements in `baseline`, or 0 if no log positions are recorded. */
    uint32_t n_baseline;
    /* When the log positions in `baseline` were recorded, which started the current
     * catch-up round. */
    uint64_t baseline_ms;
};

/* Queries the cluster once through an open link, and returns whether a server can be
 * stopped safely. The caller polls until the result is SAFE_STOP_SAFE. */
enum safe_stop_result safe_stop_check(struct safe_stop *s, struct cluster_link *link);
/* Frees the recorded log positions (s->baseline). */
void safe_stop_free(struct safe_stop *s);
