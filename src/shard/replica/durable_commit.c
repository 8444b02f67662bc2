/* SPDX-License-Identifier: Apache-2.0 */
/* Checks the commit index in the write-ahead log. See durable_commit.h. */
#include "shard/replica/durable_commit.h"

#include "shard/replica/shard_internal.h"

bool shard_commit_is_logged(struct shard *s, struct log_index index, struct lsn durable,
                            bool *must_step)
{
    if (s->wal.logged_commit.v >= index.v) return s->wal.logged_commit_lsn.v <= durable.v;
    /* Wait until the entry is synced, because Raft never logs a commit index beyond the synced
     * entries. */
    if (s->wal.commit_requested.v < index.v && shard_raft_status(s).durable.v >= index.v) {
        s->wal.commit_requested = index;
        shard_log_commit_index(s);
        *must_step = true;
    }
    return false;
}
