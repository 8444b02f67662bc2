/* SPDX-License-Identifier: Apache-2.0 */
/* Reads the checkpoint of a MODE raft or primary source as effects. See source.h. */
#include "meta/meta.h"
#include "shard/replica/shard_internal.h"
#include "shard/reshard/logical/source.h"
#include "store/corruption.h"
#include "store/readers/export.h"

enum { CHUNK_READ_BYTES = 32 << 10 };

/* Returns the last log index whose request ids may have the replies of `default`, which an earlier
 * ADOPT has copied. Those replies are omitted, as in a snapshot of the change feed. */
static struct log_index last_foreign_id_index(const struct shard *s)
{
    const struct meta *m = s->config.meta;

    return m->reshard.source == meta_keyspace_by_name(m, BYTES_OF("default"))->id
               ? (struct log_index){0}
               : s->reshard.last_record_index;
}

enum source_pause logical_open_checkpoint(struct shard *s)
{
    const struct meta_shard *record = meta_shard(s->config.meta, s->config.group);
    struct reshard_source *src = s->reshard.source;
    struct logical_source *l = src->logical;

    l->export = store_checkpoint_is_corrupt(s->store) ? NULL : shard_open_export(s);
    if (l->export == NULL) return PAUSE_TIMER;
    store_export_use_full_form(l->export, record->slot_first, record->slot_last,
                               last_foreign_id_index(s));
    l->checkpoint_index = store_export_base(l->export).index;
    src->copy.keys_total = store_export_key_count(l->export);
    src->log.next.v = l->checkpoint_index.v + 1;
    src->step = STEP_COPYING;
    return PAUSE_DONE;
}

static enum source_pause read_chunk(struct shard *s, int64_t *budget_bytes)
{
    struct reshard_source *src = s->reshard.source;
    struct logical_source *l = src->logical;
    size_t budget = (size_t)*budget_bytes;
    struct bytes stored_key;

    if (l->effects.len == 0 && source_is_window_full(src)) return PAUSE_EVENT;
    if (l->effects.len > STORE_PIECE_BYTES && !mem_has_space(s->config.mem, 0)) return PAUSE_TIMER;
    const enum export_effects_result result = store_export_read_effects(l->export, CHUNK_READ_BYTES,
                                                                        &budget, &l->effects);
    *budget_bytes = (int64_t)budget;
    if (result == EXPORT_EFFECTS_CORRUPT) {
        if (store_export_failed(l->export, &stored_key))
            (void)store_report_corrupt(s->store, stored_key);
        return logical_fail(s, RESHARD_FAILURE_CORRUPT, BYTES_OF(""));
    }
    l->is_complete = result != EXPORT_EFFECTS_MORE;
    l->has_read_checkpoint = result == EXPORT_EFFECTS_END;
    return PAUSE_DONE;
}

static enum source_pause route_exported_effect(struct shard *s, const struct effect *e,
                                               int64_t *budget_bytes)
{
    return logical_route_log_effect(s, e, s->reshard.source->logical->checkpoint_index,
                                    budget_bytes);
}

enum source_pause logical_copy_checkpoint(struct shard *s, int64_t *budget_bytes)
{
    struct reshard_source *src = s->reshard.source;
    struct logical_source *l = src->logical;

    while (l->is_complete || !l->has_read_checkpoint) {
        const bool routes = l->is_complete;

        if (*budget_bytes <= 0) return PAUSE_BUDGET;
        const enum source_pause pause = routes ? logical_route_buffered(s, route_exported_effect,
                                                                        budget_bytes)
                                               : read_chunk(s, budget_bytes);
        if (pause != PAUSE_DONE) return pause;
        if (routes) l->is_complete = false;
    }
    store_export_close(l->export);
    l->export = NULL;
    src->copy.keys_read = src->copy.keys_total;
    src->step = STEP_TAILING;
    return PAUSE_DONE;
}
