/* SPDX-License-Identifier: Apache-2.0 */
/* acceptors - how the servers of keyspaces agree that none of them leads (MODE paxos): a row for each server of
 * each keyspace, over all shards, by what SHARD LIST tells.
 *
 * Owner    texts point into the reply
 */
#pragma once

#include "cli/client.h"
#include "cli/grid.h"

enum acceptor_figure {
    ACCEPTOR_BUCKETS,
    ACCEPTOR_BALLOTS,
    ACCEPTOR_BALLOT_CONFLICTS, /* in the last minute */
    ACCEPTOR_WRITES,
    ACCEPTOR_TRIPS,
    ACCEPTOR_AGAIN,
    ACCEPTOR_WAITING,
    ACCEPTOR_FIGURES,
};

struct acceptor {
    struct bytes server, keyspace;
    const struct value *reaches; /* of the shard where they are fewest */
    int64_t sums[ACCEPTOR_FIGURES];
    bool silent; /* there is a shard of which it tells nothing */
};

struct acceptors {
    struct acceptor *all;
    uint32_t n;
};

struct acceptors acceptors_of(const struct value *shards);
void acceptors_free(struct acceptors *a);
bool acceptors_print(const struct acceptors *a, FILE *out, bool all, bool coloured);
