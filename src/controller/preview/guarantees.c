/* SPDX-License-Identifier: Apache-2.0 */
/* Describes the guarantees that a keyspace's options give to writes and reads. */
#include "controller/preview/preview.h"

/* Returns how many replicas have a write when it is acknowledged. */
static uint32_t count_acknowledging_replicas(const struct policy *p, uint32_t n_voters)
{
    if (policy_has_capability(p, CAPABILITY_MERGES_WRITES)) return 1;
    if (!policy_replies_before_commit(p)) return n_voters / 2 + 1;
    if (p->ack != ACK_ALL) return p->ack + 1u;
    return n_voters > 1 ? n_voters : 1u + p->learners;
}

void preview_describe_writes(const struct policy *p, uint32_t n_voters, struct buf *out)
{
    const uint32_t n = count_acknowledging_replicas(p, n_voters);
    const bool is_synced = p->durability == DURABILITY_FSYNC;

    buf_putf(out, "An acknowledged write is %s %u server%s. ",
             is_synced ? "on the disk of" : "in the memory of", n, n == 1 ? "" : "s");
    if (n > 1)
        buf_putf(out, "The write survives %sthe loss of %u disk%s.",
                 is_synced ? "a power failure of all servers, and " : "", n - 1, n == 2 ? "" : "s");
    else
        buf_putf(out, "Until another replica has received the write, the loss of that server's disk"
                      " loses the write.");
    if (!is_synced) buf_putf(out, " A power failure can lose the writes of the last second.");
    if (policy_replies_before_commit(p) && n == 1 && n_voters + p->learners > 1)
        buf_putf(out, " A failover can lose acknowledged writes too.");
    if (policy_has_capability(p, CAPABILITY_MERGES_WRITES))
        buf_putf(out, " %s INCR gives no unique ids.",
                 p->conflict >= CONFLICT_SIBLINGS
                     ? "Concurrent values of a string are all kept, but of two values of a field, "
                       "the earlier one is lost."
                 : p->conflict == CONFLICT_CRDT
                     ? "Concurrent increments add up, but of two concurrent values, the earlier "
                       "one is lost."
                     : "Of two concurrent writes, including increments, the earlier one is lost.");
}

const char *preview_describe_reads(const struct policy *p)
{
    if (policy_has_capability(p, CAPABILITY_MERGES_WRITES))
        return "A read returns the local replica's data, which can lack other replicas' writes "
               "for as long as a partition lasts. A connection sees its own writes.";
    if (policy_has_capability(p, CAPABILITY_QUORUM_WRITES) || p->read == READ_LINEARIZABLE)
        return "A read returns every acknowledged write.";
    if (p->read == READ_LEASE)
        return "A read returns the current leader's data, if the servers' clocks run at nearly "
               "the same rate.";
    if (p->read == READ_LEADER)
        return "A read returns the leader's data, which is stale if that leader has been replaced "
               "and has not noticed yet.";
    return p->maxlag_ms > 0 ? "A read can return data that is stale by up to MAXLAG. A connection "
                              "sees its own writes."
                            : "A read can return stale data, without a limit. A connection sees "
                              "its own writes.";
}
