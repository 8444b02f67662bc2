/* SPDX-License-Identifier: Apache-2.0 */
/* Decides whether the replica can serve requests, and whether a write may run, must wait or is
 * refused. */
#include "shard/evict/admit.h"
#include "shard/mirror/mirror.h"
#include "shard/replica/repair.h"
#include "shard/replica/shard_internal.h"

enum {
    /* Writes wait if the uncommitted changes in memory (the overlay) exceed this size
     * plus STAGED_FACTOR times the uncommitted log bytes. */
    STAGED_BYTES = 64 << 20,
    STAGED_FACTOR = 4,
};

enum shard_refusal admission_check_replica(const struct shard *s)
{
    if (UNLIKELY(s->steps.is_suspended) && s->is_ready) return SHARD_BUSY;
    if (HAS_HOOK(s, check_can_serve)) {
        const enum shard_refusal refusal = s->mode->hooks.check_can_serve(s);
        if (refusal != SHARD_ACCEPTED) return refusal;
    }
    if (s->is_ready) return UNLIKELY(s->is_withheld) ? SHARD_BUSY : SHARD_ACCEPTED;

    struct raft_info info;
    raft_info(s->raft, &info);
    if (shard_is_halted(s) && (info.role == RAFT_LEADER || info.config.n_voters == 1))
        return shard_service(s) == SERVICE_LAST_RESORT ? SHARD_CORRUPT : SHARD_BUSY;
    if (info.role == RAFT_LEADER) return SHARD_NOT_READY;
    if (info.needs_repair && info.config.n_voters == 1) return SHARD_LOG_CORRUPT;
    return SHARD_NOT_LEADER;
}

/* Returns whether the uncommitted changes in memory (the overlay) are too large. Raft's
 * limit on uncommitted log bytes is not enough, because a small entry can change whole
 * pages of a collection. */
static bool is_overlay_too_large(const struct shard *s)
{
    const uint64_t bytes = store_staged_bytes(s->store);

    return bytes > STAGED_BYTES &&
           bytes - STAGED_BYTES > STAGED_FACTOR * raft_uncommitted_bytes(s->raft);
}

static bool may_add_data(const struct shard_request *q)
{
    for (uint32_t i = 0; i < q->n_commands; i++)
        if (command_may_add_data(q->commands[i], q->args[i], q->n_args[i])) return true;
    return false;
}

/* Decides whether a write may run, must wait or is refused while memory or disk space is scarce.
 * One shard's part of a cross-shard transaction never waits here, because the other shards hold
 * locks. Such a transaction waits before it starts instead. */
static enum shard_refusal check_write_under_pressure(const struct shard *s,
                                                     const struct shard_request *q)
{
    const bool grows = may_add_data(q);

    if (grows && (q->log_full || s->storage.disk_full)) return SHARD_DISK_FULL;
    if (grows && (q->pressure & PRESSURE_FULL)) return SHARD_NO_MEMORY;
    if (q->is_cross_shard) return SHARD_ACCEPTED;
    if (q->log_behind) return q->log_full ? SHARD_BACKLOG_FULL : SHARD_THROTTLED;
    if (q->pressure & PRESSURE_AWAITS_CHECKPOINT) return SHARD_THROTTLED;
    if (grows && (q->pressure & PRESSURE_DELAYS_GROWTH)) return SHARD_THROTTLED;
    const bool commits = s->next_entry.is_open || raft_uncommitted_bytes(s->raft) > 0;
    return commits && (q->pressure & PRESSURE_AWAITS_COMMIT) ? SHARD_THROTTLED : SHARD_ACCEPTED;
}

static enum shard_refusal check_can_propose(const struct shard *s, const struct shard_request *q)
{
    switch (raft_may_propose(s->raft)) {
    case RAFT_PROPOSED: break;
    case RAFT_NOT_LEADER: return SHARD_NOT_LEADER;
    case RAFT_TRANSFERRING: return SHARD_BUSY;
    /* If the followers are responding but slow, delay the write instead of refusing
     * it. */
    case RAFT_UNCOMMITTED_LIMIT:
        return raft_has_quorum_contact(s->raft) ? SHARD_THROTTLED : SHARD_BACKLOG_FULL;
    case RAFT_TOO_FEW_FOLLOWERS:
        if (!mirror_waives_ack(s)) return SHARD_TOO_FEW_REPLICAS;
        break;
    }
    if (UNLIKELY(is_overlay_too_large(s))) return SHARD_THROTTLED;
    if (q->is_clock_skewed && mode_merges_writes(s) && s->mode->merge->status(s).orders_by_time)
        return SHARD_CLOCK_SKEWED;
    if (LIKELY((q->pressure & ~PRESSURE_DRAINING) == 0 && !q->log_full && !q->log_behind &&
               !s->storage.disk_full))
        return SHARD_ACCEPTED;
    return q->log_full && !q->log_low ? SHARD_DISK_FULL : check_write_under_pressure(s, q);
}

enum shard_refusal admission_check_write(const struct shard *s, const struct shard_request *q)
{
    const enum shard_refusal refusal = check_can_propose(s, q);

    if (LIKELY(s->evict.state == NULL) || refusal != SHARD_ACCEPTED ||
        !shard_request_has_flag(q, CF_WRITE))
        return refusal;
    return admit_check_request(s, q);
}

enum shard_refusal shard_check_can_write(const struct shard *s, const struct shard_request *q)
{
    const enum shard_refusal refusal = admission_check_replica(s);

    return refusal == SHARD_ACCEPTED ? admission_check_write(s, q) : refusal;
}
