/* SPDX-License-Identifier: Apache-2.0 */
/* Computes the quorum sizes of a Raft group. See quorum.h. */
#include "replication/raft/quorum.h"

uint32_t quorum_to_acknowledge(const struct raft_rules *r, uint32_t n)
{
    if (!r->replies_before_commit) return 1;
    return r->ack == RAFT_ACK_ALL || r->ack >= n ? n : r->ack + 1u;
}

uint32_t quorum_to_commit(const struct raft_rules *r, uint32_t n)
{
    return r->commit_quorum > 0 ? r->commit_quorum : n / 2 + 1;
}

uint32_t quorum_to_accept_writes(const struct raft_rules *r, uint32_t n)
{
    const uint32_t commit = quorum_to_commit(r, n);
    const uint32_t acknowledge = quorum_to_acknowledge(r, n);

    return commit > acknowledge ? commit : acknowledge;
}

uint32_t quorum_to_stay_available(const struct raft_rules *r, uint32_t n)
{
    const uint32_t elect = r->commit_quorum > 0 ? n - r->commit_quorum + 1 : n / 2 + 1;
    const uint32_t write = quorum_to_accept_writes(r, n);

    return elect > write ? elect : write;
}
