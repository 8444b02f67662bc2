/* SPDX-License-Identifier: Apache-2.0 */
/* Limits the memory that replication uses on the leader and on its followers.
 *
 * The inflight window limits each group separately, which is not enough on a server with
 * hundreds of groups. The caller therefore pauses a follower whose server is short of
 * memory or reads slowly. A paused follower still receives heartbeats. */
#include "replication/raft/raft_state.h"

/* Even while replication to a follower is paused, the leader sends an append of at most this size
 * if that append brings the follower fully up to date. Deletes thus still commit, at the rate of
 * one append per round trip. */
enum { TRICKLE_BYTES = 4096 };

bool raft_pause_followers(struct raft *raft, raft_pause_fn *pause_of, void *ctx)
{
    bool any = false;

    for (uint32_t i = 0; raft->role == RAFT_LEADER && i < raft->n_peers; i++) {
        raft->peers[i].pause = pause_of(ctx, raft->peers[i].id);
        any |= raft->peers[i].pause != RAFT_PAUSE_NONE;
    }
    return any;
}

bool raft_may_resume_follower(const struct raft *raft, raft_pause_fn *pause_of, void *ctx)
{
    for (uint32_t i = 0; raft->role == RAFT_LEADER && i < raft->n_peers; i++) {
        const struct raft_progress *peer = &raft->peers[i];
        if (peer->pause != RAFT_PAUSE_NONE && peer->next.v <= raft->log.last.v &&
            pause_of(ctx, peer->id) < peer->pause)
            return true;
    }
    return false;
}

bool raft_pause_allows_append(const struct raft *raft, const struct raft_progress *peer,
                              uint32_t n_entries, uint64_t bytes)
{
    if (peer->pause == RAFT_PAUSE_NONE) return true;
    if (peer->pause == RAFT_PAUSE_LARGE) return bytes <= raft->settings.append_bytes_max;
    return bytes <= TRICKLE_BYTES && peer->inflight_count == 0 &&
           peer->next.v + n_entries > raft->log.last.v;
}

void raft_free_spare_buffers(struct raft *raft)
{
    raft_log_free_spare_chunks(&raft->log);
    block_unref(raft->loader.block);
    raft->loader.block = NULL;
    raft->loader.n_entries = 0;
    buf_free(&raft->loader.bytes);
}
