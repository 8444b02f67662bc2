/* SPDX-License-Identifier: Apache-2.0 */
/* Tracks which writes another MODE multi replica has. See site_replicated.h. */
#include "shard/multi/replication/site_replicated.h"

#include "base/hash.h"
#include "meta/meta.h"
#include "shard/multi/replication/site_holdings.h"
#include "shard/multi/replication/site_recovery.h"
#include "shard/multi/site.h"

enum {
    SAVE_EVERY_MS = 1000,
    /* Every segment of the write-ahead log repeats the record, so its size is limited. */
    SAVED_WRITERS_MAX = 256,
};

bool site_all_peers_have_reported(const struct shard *s)
{
    struct causal_peer_status peer;

    for (uint32_t i = 0; causal_get_peer_status(s->site->causal, i, s->now, &peer); i++)
        if (!peer.is_connected || !peer.has_same_members) return false;
    return s->site->n_ids > 0;
}

const struct version_vector *site_replicated_vector(struct shard *s)
{
    const struct version_vector *reported = site_holdings_durable_vector(s);

    /* Prefer the current members' reports to old acknowledgements, because a replica that
     * acknowledged a write may have been removed since. */
    if (reported != NULL) return reported;
    causal_join_peer_vectors(s->site->causal, false, &s->site->replicated.vector);
    return &s->site->replicated.vector;
}

bool shard_entry_is_replicated(struct shard *s, const struct raft_entry *entry)
{
    struct stamp stamp;
    struct bytes meta;

    if (s->site == NULL) return false;
    const struct cursor effects = entry_effects_cursor(entry->payload, &meta);
    /* An entry without a stamp is local work, such as the removal of tombstones. */
    if (meta.len == 0 || cursor_remaining(&effects) == 0) return true;
    return stamp_decode(meta, &s->site->stamp_deltas, &stamp) &&
           version_vector_includes(site_replicated_vector(s), stamp_last_dot(&stamp));
}

bool shard_has_lost_checkpoint(const struct shard *s)
{
    return shard_is_halted(s) && store_checkpoint_base(s->store).index.v == 0;
}

bool shard_may_have_unreplicated(struct shard *s)
{
    /* In MODE paxos every acknowledged write is on a majority. */
    if (s->site == NULL) return false;
    return s->applied.v < raft_last_index(s->raft).v || site_has_orphans(s) ||
           shard_has_lost_checkpoint(s) ||
           !version_vector_covers(site_replicated_vector(s), causal_logged_vector(s->site->causal));
}

struct log_index shard_first_unreplicated(struct shard *s, bool *is_complete)
{
    const struct version_vector *replicated = site_replicated_vector(s);

    causal_on_durable(s->site->causal, s->applied);
    *is_complete = version_vector_covers(replicated, causal_compacted_vector(s->site->causal));
    return causal_first_unseen_index(s->site->causal, replicated);
}

void site_replicated_restore(struct shard *s, struct bytes body)
{
    struct site_replicated *r = &s->site->replicated;

    if (body.len <= 1) return;
    struct cursor in = cursor_of((struct bytes){body.at + 1, body.len - 1});
    if (version_vector_decode(&in, &r->vector) && cursor_remaining(&in) == 0)
        r->saved_hash = hash64(body);
    else
        r->vector.n = 0;
}

void site_replicated_save(struct shard *s, struct wal *wal, struct shard_out *out)
{
    struct site_replicated *r = &s->site->replicated;
    const struct meta *m = s->config.meta;

    if (!r->may_have_changed || m == NULL || m->cluster.feature_level < META_FEATURE_REPLICATED)
        return;
    if (s->now.ns < r->save_at.ns) {
        shard_out_wake_by(out, r->save_at);
        return;
    }
    if (!wal_has_space(wal)) return;
    r->may_have_changed = false;
    r->save_at.ns = s->now.ns + SAVE_EVERY_MS * NS_PER_MS;
    /* Rebuild the vector from the current peers' reports. That drops writes which only a removed
     * peer had, or which a peer has lost. */
    if (site_all_peers_have_reported(s)) r->vector.n = 0;
    if (site_replicated_vector(s)->n > SAVED_WRITERS_MAX) return;
    s->wal.scratch.len = 0;
    buf_put_u8(&s->wal.scratch, 0);
    version_vector_encode(&s->wal.scratch, &r->vector);
    const struct wal_record record = {.kind = WAL_BASE,
                                      .group = s->config.group,
                                      .lazy = true,
                                      .body = buf_bytes(&s->wal.scratch)};
    const uint64_t hash = hash64(record.body);
    if (hash == r->saved_hash || (r->saved_hash == 0 && r->vector.n == 0)) return;
    r->saved_hash = hash;
    wal_append(wal, &record);
}
