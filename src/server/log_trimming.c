/* SPDX-License-Identifier: Apache-2.0 */
/* Requests checkpoints, and chooses the logs that may be carried forward. See log_trimming.h. */
#include "server/log_trimming.h"

#include "base/minmax.h"
#include "server/lifecycle.h"
#include "shard/replica/repair.h"
#include "wal/wal_carry.h"

enum {
    /* Between two checkpoints, the write-ahead log may grow by at most (free memory /
     * MEMTABLE_MEMORY_DIVISOR) bytes, because the memtables hold the same changes in memory. */
    MEMTABLE_MEMORY_DIVISOR = 4,
    /* Entries that are carried forward are in memory twice, in buffers that grow by doubling. */
    CARRY_MEMORY_DIVISOR = 4,
};

/* Returns how many bytes the log may grow between two rounds of checkpoints. The
 * memtables hold everything logged since the last checkpoint, so this also limits their
 * total size. The limit shrinks as free memory shrinks. */
static uint64_t log_growth_max_bytes(const struct server *s)
{
    const uint64_t configured_max = checkpoint_log_limit_bytes(
        s->config.limits.log_bytes_checkpoint, s->read_cache.bytes + s->read_cache.dirty_bytes);
    const uint64_t share = mem_available_bytes(s->mem) / MEMTABLE_MEMORY_DIVISOR;

    if (s->wal_errno || share == 0) return 1;
    return share < configured_max ? share : configured_max;
}

/* Implements wal_may_carry_fn. A restart finds only the newest entries after a copy, so discarded
 * entries must be in rollback/ first. */
static bool may_carry_log(void *ctx, struct group_id group)
{
    const struct group_state *gs = server_group_state_find(ctx, group);

    return gs != NULL && gs->shard != NULL && gs->controller->n_rollback_writes == 0 &&
           !shard_must_find_log_unchanged(gs->shard);
}

static void carry_stalled_logs(struct server *s, struct lsn previous_round)
{
    uint64_t bytes_max = mem_available_bytes(s->mem) / CARRY_MEMORY_DIVISOR;

    /* A larger copy may need a file of its own. */
    if (s->is_low_on_space) bytes_max = min_u64(bytes_max, s->config.limits.wal_segment_bytes / 2);
    wal_carry_forward(s->wal, previous_round, bytes_max, may_carry_log, s);
}

void log_trimming_on_iteration(struct server *s)
{
    if (s->durable.v - s->checkpoint_lsn.v < log_growth_max_bytes(s)) return;
    if (s->wal_open) carry_stalled_logs(s, s->checkpoint_lsn);
    s->checkpoint_lsn = s->durable;
    for (uint32_t i = 0; i < s->n_groups; i++) {
        struct group_state *gs = s->all_groups[i];
        if (gs->shard == NULL) continue;
        if (shard_applied_index(gs->shard).v ==
            store_checkpoint_base(shard_store(gs->shard)).index.v)
            continue;
        shard_request_checkpoint(gs->shard);
        group_state_mark_dirty(s, gs);
    }
}
