/* SPDX-License-Identifier: Apache-2.0 */
/* The function table of MODE raft and MODE primary (mode.h). These modes have no hooks, because the
 * shared code already implements their behaviour. */
#include "shard/mode.h"
#include "shard/replica/shard_internal.h"
#include "shard/reshard/hooks.h"

void log_mode_mark_needs_repair(struct shard *s)
{
    raft_mark_needs_repair(s->raft);
}

static struct kv_job *create_digest_job(struct shard *s)
{
    return store_digest_job(s->store, NULL, false);
}

static enum shard_position_state position_in_wal(const struct shard *s,
                                                 const struct shard_position *p)
{
    const enum shard_position_state state = shard_check_position(s, p);

    if (state != POSITION_REACHED) return state;
    return shard_raft_status(s).durable.v >= p->index.v ? POSITION_REACHED : POSITION_NOT_REACHED;
}

uint32_t log_mode_count_acked_replicas(const struct shard *s, const struct shard_position *p)
{
    struct raft_peer_status peer;
    uint32_t copies = 0;
    for (uint32_t i = 0; raft_get_peer_status(s->raft, i, &peer); i++)
        copies += peer.match.v >= p->index.v;
    return copies;
}

/* Raft's messages carry the entries and the snapshots. Another mode's message can arrive before
 * the replica knows its mode. The sender will retransmit. */
static bool drop_message(struct shard *s, struct server_id from, struct bytes body,
                         struct block *block, bool has_space, struct wall_time wall)
{
    (void)s, (void)from, (void)body, (void)block, (void)has_space, (void)wall;
    return true;
}

/* The leadership transfer, which is the first step of a stop, has already sent the writes. */
bool log_mode_delays_stop(struct shard *s, struct instant before, struct instant now,
                          struct wall_time wall)
{
    (void)s, (void)before, (void)now, (void)wall;
    return false;
}

const struct shard_mode shard_log_mode = {
    COLUMN_LOG,                    /* column */
    log_mode_mark_needs_repair,    /* mark_needs_repair */
    log_mode_on_entries_loaded,    /* on_entries_loaded */
    log_mode_remove_expired,       /* remove_expired */
    create_digest_job,             /* create_digest_job */
    source_log_truncation_limit,   /* log_truncation_limit */
    position_in_wal,               /* position_in_wal */
    log_mode_count_acked_replicas, /* count_acked_replicas */
    drop_message,                  /* receive */
    log_mode_delays_stop,          /* delays_stop */
    {0},                           /* hooks */
    NULL,                          /* merge */
    NULL,                          /* slots */
    NULL,                          /* seal */
};
