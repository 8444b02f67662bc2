/* SPDX-License-Identifier: Apache-2.0 */
/* The functions of a replica that the change feed needs. See feed_source.h. */
#include "shard/replica/feed_source.h"

#include "shard/replica/shard_internal.h"

struct shard_reply_condition shard_feed_barrier(struct shard *s, struct instant now)
{
    evaluation_flush_shared_entry(s);
    return (struct shard_reply_condition){
        .term = s->leader_term,
        .index = raft_last_index(s->raft),
        .round = raft_request_read(s->raft, RAFT_READ_ROUND, now),
    };
}

/* Also waits until the barrier's entry is applied, because under ACK async an ordinary reply
 * condition is met before the commit. */
enum shard_condition_state shard_feed_barrier_state(const struct shard *s,
                                                    const struct shard_reply_condition *barrier)
{
    const enum shard_condition_state state = shard_check_reply_condition(s, barrier);

    return state == CONDITION_MET && s->applied.v < barrier->index.v ? CONDITION_PENDING : state;
}

void shard_feed_retain_log(struct shard *s, struct log_index floor)
{
    s->checkpoint.feed_floor = floor;
}

bool shard_may_lose_commits(const struct shard *s)
{
    return s->wal.may_lose_commits;
}

struct log_index shard_log_start(const struct shard *s, const struct wal *wal)
{
    const struct log_index on_disk = wal_first_index(wal, s->config.group);
    uint64_t low = raft_base_index(s->raft).v + 1, high = raft_last_index(s->raft).v + 1;
    struct raft_entry entry;

    /* The entries in memory are a suffix of the log, so a binary search finds the first. */
    if (on_disk.v != 0 && on_disk.v < high) high = on_disk.v;
    while (low < high) {
        const uint64_t middle = low + (high - low) / 2;
        if (raft_entry_at(s->raft, (struct log_index){middle}, &entry))
            high = middle;
        else
            low = middle + 1;
    }
    return (struct log_index){low - 1};
}

void shard_set_log_keep_bytes(struct shard *s, uint64_t bytes)
{
    s->config.log_keep_bytes = bytes;
}
