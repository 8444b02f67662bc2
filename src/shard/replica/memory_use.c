/* SPDX-License-Identifier: Apache-2.0 */
/* Reports and reduces the memory that a shard replica uses. See memory_use.h. */
#include "shard/replica/memory_use.h"

#include "shard/replica/replica_budget.h"
#include "shard/replica/shard_internal.h"

struct shard_memory_use shard_memory_use(const struct shard *s)
{
    struct shard_memory_use use = {
        .uncommitted_bytes = s->leader_term.v != 0 ? raft_uncommitted_bytes(s->raft) : 0,
    };

    /* A replica writes no checkpoint while it receives a snapshot. Writers must not wait
     * for its memtable, because the transfer may take hours. */
    if (s->snapshot.install.active || s->applied.v == store_checkpoint_base(s->store).index.v)
        return use;
    use.memtable_bytes = store_memtable_bytes(s->store);
    use.checkpoint_bytes = store_checkpoint_bytes(s->store);
    if (s->storage.job != NULL)
        use.log_bytes = s->checkpoint.logged_bytes + (store_has_frozen_memtable(s->store)
                                                          ? s->checkpoint.logged_frozen_bytes
                                                          : 0);
    return use;
}

bool shard_request_early_checkpoint(struct shard *s)
{
    if (s->checkpoint.is_wanted || store_has_frozen_memtable(s->store)) return false;
    s->checkpoint.is_wanted = true;
    return true;
}

void shard_free_buffers(struct shard *s)
{
    /* An entry stays in the buffer while it is built or applied in several steps. */
    if (replica_budget_blocks_requests(s)) return;
    if (!s->next_entry.is_open) buf_free(&s->next_entry.buf);
    raft_free_spare_buffers(s->raft);
    store_free_buffers(s->store);
}

bool shard_pause_followers(struct shard *s, raft_pause_fn *pause_of, void *ctx)
{
    return raft_pause_followers(s->raft, pause_of, ctx);
}

bool shard_can_resume_followers(const struct shard *s, raft_pause_fn *pause_of, void *ctx)
{
    return raft_may_resume_follower(s->raft, pause_of, ctx);
}

uint64_t shard_send_space(const struct shard *s, struct server_id to)
{
    return backpressure_allowed_bytes(&s->config.raft.backpressure, to);
}
