/* SPDX-License-Identifier: Apache-2.0 */
/* Summarizes MODE paxos statistics from SHARD LIST, with one row per server and keyspace,
 * summed over the keyspace's shards. An acceptor is one server's replica of such a shard.
 *
 * All texts point into the reply, which must outlive the summary. */
#pragma once

#include "cli/client.h"
#include "cli/grid.h"

enum acceptor_figure {
    /* Hash slots (buckets) that this server currently owns as proposer. */
    ACCEPTOR_BUCKETS,
    ACCEPTOR_BALLOTS,
    ACCEPTOR_BALLOT_CONFLICTS, /* Ballot conflicts in the last minute. */
    ACCEPTOR_WRITES,
    /* Round trips used for writes. */
    ACCEPTOR_TRIPS,
    /* Reads that had to be retried. */
    ACCEPTOR_AGAIN,
    /* Requests that are waiting for other acceptors. */
    ACCEPTOR_WAITING,
    ACCEPTOR_FIGURES,
};

struct acceptor {
    struct bytes server, keyspace;
    /* The peers that this server reaches, taken from the shard with the fewest. */
    const struct value *reaches;
    int64_t sums[ACCEPTOR_FIGURES];
    bool silent; /* The server reported no statistics for at least one shard. */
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
