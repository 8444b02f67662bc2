/* SPDX-License-Identifier: Apache-2.0 */
/* Summarizes MODE paxos statistics from SHARD LIST, with one row per server and keyspace,
 * summed over the keyspace's shards. An acceptor is one server's replica of such a shard.
 *
 * All texts point into the reply, which must outlive the summary. */
#pragma once

#include "cli/client.h"
#include "cli/grid.h"

enum acceptor_figure {
    /* Number of hash slots (buckets) for which this server is currently the Paxos
     * proposer. */
    ACCEPTOR_BUCKETS,
    ACCEPTOR_BALLOTS,
    ACCEPTOR_BALLOT_CONFLICTS, /* Ballot conflicts in the last minute. */
    ACCEPTOR_WRITES,
    /* Number of network round trips that MODE paxos writes have needed. */
    ACCEPTOR_TRIPS,
    /* Number of MODE paxos reads that had to be retried. */
    ACCEPTOR_AGAIN,
    /* Number of requests that are waiting for replies from the shard's other replicas
     * (acceptors). */
    ACCEPTOR_WAITING,
    ACCEPTOR_FIGURES,
};

struct acceptor {
    struct bytes server, keyspace;
    /* The other replicas that this server can reach (the "reaches" field of SHARD LIST).
     * Of the keyspace's shards, the shard that reaches the fewest supplies the value. */
    const struct value *reaches;
    int64_t sums[ACCEPTOR_FIGURES];
    /* True if the server reported no Paxos statistics for at least one shard of the
     * keyspace. */
    bool silent;
};

struct acceptors {
    struct acceptor *all;
    uint32_t n;
};

/* Returns the per-server totals for the acceptor rows of a SHARD LIST reply. */
struct acceptors acceptors_of(const struct value *shards);
/* Frees the list of acceptors. */
void acceptors_free(struct acceptors *a);
/* Prints the acceptors as a table. Returns false if columns were omitted. */
bool acceptors_print(const struct acceptors *a, FILE *out, bool all, bool coloured);
