/* SPDX-License-Identifier: Apache-2.0 */
/* Summarizes MODE paxos statistics from SHARD LIST, with one row per server and keyspace,
 * summed over the keyspace's shards. An acceptor is one server's replica of such a shard.
 *
 * All texts point into the reply, which must outlive the summary. */
#pragma once

#include "libclient/output/text_table.h"
#include "libclient/resp_client.h"

enum acceptor_stat {
    /* Number of hash slots for which this server is currently the Paxos proposer. */
    ACCEPTOR_OWNED_SLOTS,
    ACCEPTOR_BALLOTS,
    ACCEPTOR_BALLOT_CONFLICTS, /* Ballot conflicts in the last minute. */
    ACCEPTOR_WRITES,
    ACCEPTOR_WRITE_ROUND_TRIPS,
    ACCEPTOR_READ_RETRIES,
    /* Number of requests that are waiting for replies from the shard's other replicas
     * (acceptors). */
    ACCEPTOR_WAITING,
    N_ACCEPTOR_STATS,
};

struct acceptor_summary {
    struct bytes server, keyspace;
    /* The other replicas that this server can reach (the "reaches" field of SHARD LIST). The value
     * comes from the keyspace's shard with the fewest reachable replicas. */
    const struct resp_value *reachable_peers;
    int64_t totals[N_ACCEPTOR_STATS];
    /* True if the server reported no Paxos statistics for at least one shard of the
     * keyspace. */
    bool has_missing_stats;
};

struct acceptor_summaries {
    struct acceptor_summary *items;
    uint32_t n;
};

/* Returns the per-server totals for the acceptor rows of a SHARD LIST reply. */
struct acceptor_summaries acceptor_summaries_collect(const struct resp_value *shards);
/* Frees the list of acceptors. */
void acceptor_summaries_free(struct acceptor_summaries *a);
/* Prints the acceptors as a table. Returns false if columns were omitted. */
bool acceptor_summaries_print(const struct acceptor_summaries *a, FILE *out, bool all,
                              bool coloured);
