/* SPDX-License-Identifier: Apache-2.0 */
/* Connects the life cycle of a replica with its part in a resharding. See hooks.h. */
#include "base/mutation.h"
#include "meta/reshard.h"
#include "shard/reshard/hooks.h"
#include "shard/reshard/logical_ops.h"
#include "shard/reshard/seal_exchange.h"

enum { UNSEAL_RETRY_MS = 10, IMPORTED_PAGES_BYTES = 4 << 20 };

void reshard_rebuild(struct shard *s)
{
    struct shard_seal seal;

    reshard_free(s);
    s->reshard = (struct shard_reshard){.may_be_sealed = true,
                                        .hidden_prefix = buf_new(s->config.mem)};
    s->reshard.may_be_sealed = shard_reshard_find_seal(s, &seal) || seal_awaits_metadata(s);
    destination_update_importing(s);
}

void reshard_free(struct shard *s)
{
    source_end_streams(s);
    s->logical->free_destination(s);
    seal_exchange_free(s);
    if (s->reshard.hidden_prefix.cap > 0) buf_free(&s->reshard.hidden_prefix);
}

void reshard_on_step_down(struct shard *s)
{
    source_end_streams(s);
    s->logical->free_destination(s);
    s->reshard.is_complete = false;
}

/* A checkpoint writes all pages of collections in one transaction. Syncing a large transaction
 * would delay the write-ahead log, so a destination writes its pages as they arrive. */
static bool has_many_pages(const struct shard *s)
{
    const uint64_t bytes = store_memtable_bytes(s->store);

    return !store_has_frozen_memtable(s->store) && bytes >= IMPORTED_PAGES_BYTES &&
           store_checkpoint_bytes(s->store) >= bytes + IMPORTED_PAGES_BYTES;
}

/* Returns whether this source shard has deleted its keys after a resharding, but still needs a
 * checkpoint to free their disk space. */
static bool stores_deleted_data(struct shard *s)
{
    const struct log_index final = shard_reshard_final_index(s);

    return final.v > store_checkpoint_base(s->store).index.v && final.v <= s->applied.v &&
           !store_has_frozen_memtable(s->store);
}

void reshard_after_apply(struct shard *s, struct shard_out *out)
{
    struct shard_reshard *r = &s->reshard;
    struct shard_seal seal;

    if (!r->is_complete && !shard_has_partial_entry(s)) {
        const bool was_importing = r->importing;
        destination_update_importing(s);
        out->progressed |= r->importing != was_importing;
    }
    if (r->importing && has_many_pages(s)) shard_request_checkpoint(s);
    if (r->may_be_sealed && stores_deleted_data(s)) shard_request_checkpoint(s);
    /* Update `may_be_sealed` only once any removal of the seal is applied, because an uncommitted
     * removal may still be undone. */
    if (r->may_be_sealed && r->unseal_index.v <= s->applied.v && !shard_has_partial_entry(s))
        r->may_be_sealed = shard_reshard_find_seal(s, &seal) || seal_awaits_metadata(s) ||
                           seal_is_missing(s);
}

void reshard_before_output(struct shard *s, struct shard_out *out)
{
    struct shard_seal seal;

    if (s->reshard.source != NULL) source_end_if_attempt_over(s);
    if (s->reshard.importing && s->is_ready) copy_replication_update(s);
    if (s->reshard.destination != NULL) s->logical->apply_batches(s, out);
    if (s->reshard.may_be_sealed && seal_is_missing(s))
        out->progressed |= shard_reshard_restore_seal(s);
    if (!s->is_ready || s->config.meta == NULL || !shard_reshard_find_seal(s, &seal)) return;
    const bool forgets = IS_MUTANT(s->config.mutant, seal_forgotten) &&
                         seal.round > s->config.meta->reshard.round;
    if (!forgets && meta_reshard_round_state(s->config.meta, s->config.group, seal.round,
                                             seal.prefix) != RESHARD_ROUND_ABANDONED)
        return;
    (void)shard_reshard_unseal(s);
    if (shard_reshard_find_seal(s, &seal))
        out->wake.ns = s->now.ns + UNSEAL_RETRY_MS * NS_PER_MS;
    else
        out->progressed = true;
}

enum shard_refusal reshard_check_request(struct shard *s, const struct shard_request *q)
{
    if (seal_blocks_request(s, q)) return SHARD_SEALED;
    /* Check again whether this shard is still importing. After a restart, the cluster metadata may
     * have caught up with this shard's resharding only after the last shard_end_iteration(). */
    if (!s->reshard.is_complete && !s->reshard.importing) destination_update_importing(s);
    return s->reshard.importing ? SHARD_BEHIND : SHARD_ACCEPTED;
}

/* A seal, its removal and a stream record are each the first effect of their entry. The
 * encoding of such an effect begins with its kind, its flags and the length of its key. */
static bool entry_needs_sync(const struct raft_entry *entry)
{
    if (entry->kind != RAFT_COMMAND) return false;
    const struct cursor in = entry_effects_cursor(entry->payload, NULL);

    return cursor_remaining(&in) > 3 && (in.at[1] & EFFECT_SYSTEM) != 0 && in.at[2] < 0x80 &&
           in.at[3] == SYSTEM_RESHARD;
}

bool reshard_needs_sync(const struct shard *s, struct log_index from, struct log_index upto)
{
    struct raft_entry entry;

    if (from.v == 0 || IS_MUTANT(s->config.mutant, reshard_seal_unsynced)) return false;
    for (; from.v <= upto.v; from.v++)
        if (raft_entry_at(s->raft, from, &entry) && entry_needs_sync(&entry)) return true;
    return false;
}
