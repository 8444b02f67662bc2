/* SPDX-License-Identifier: Apache-2.0 */
/* Chooses the groups to carry forward, and appends their copies. See wal_carry.h. */
#include "wal/wal_carry.h"

#include "base/minmax.h"
#include "base/mutation.h"
#include "wal/wal_state.h"

enum {
    /* The log after a group's oldest needed entry must be this many times as large as all copies
     * together, which limits the additional writes. */
    GAIN_FACTOR = 4,
    SEARCHES_PER_SEGMENT = 16,
};

/* ---- choosing the groups ---- */

struct stalled_group {
    struct log_index from;
    uint64_t lsn, bytes; /* About where the entries start, and an upper bound on their size. */
};

/* Returns whether the group needs a stale segment that nothing else keeps. The copy includes the
 * last released entry, whose term shows whether the log continues the group's checkpoint. */
static bool find_stalled_entries(struct wal *wal, const struct wal_group *group,
                                 struct lsn stale_before, struct stalled_group *out)
{
    const uint64_t first = wal_first_index(wal, group->id).v;
    const uint64_t needed = max_u64(first, group->released_index + 1);

    if (first == 0 || needed > group->last_index ||
        group->maybe_replaced_index > group->released_index)
        return false;
    const uint64_t lsn = wal_find_index_item(group, needed)->lsn;
    const struct wal_segment *segment = wal_segment_at_lsn(wal, lsn);

    if (segment->end > stale_before.v || wal_segment_is_kept(wal, segment)) return false;
    out->from.v = max_u64(first, group->released_index);
    out->lsn = lsn;
    out->bytes = group->entry_bytes - wal_find_index_item(group, out->from.v)->entry_bytes;
    return true;
}

void wal_carry_forward(struct wal *wal, struct lsn stale_before, uint64_t bytes_max,
                       wal_may_carry_fn *may_carry, void *ctx)
{
    struct stalled_group stalled;
    uint64_t at = 0, key, total_bytes = 0;
    void *value;

    if (wal->carry.n_reads > 0 || wal->end < wal->carry.next_search_lsn) return;
    wal->carry.next_search_lsn = wal->end + wal->config.segment_bytes / SEARCHES_PER_SEGMENT;
    while (hmap_next(&wal->groups, &at, &key, &value))
        if (find_stalled_entries(wal, value, stale_before, &stalled)) total_bytes += stalled.bytes;
    for (at = 0; total_bytes > 0 && hmap_next(&wal->groups, &at, &key, &value);) {
        const struct wal_group *group = value;

        if (!find_stalled_entries(wal, group, stale_before, &stalled) ||
            stalled.bytes > bytes_max || (wal->end - stalled.lsn) / GAIN_FACTOR < total_bytes ||
            !may_carry(ctx, group->id))
            continue;
        wal_read(wal, 0, group->id, stalled.from, (struct log_index){UINT64_MAX}, UINT64_MAX);
        wal->requests[wal->n_requests - 1].carried_truncation_id = group->truncation_id;
        wal->carry.n_reads++;
    }
}

uint64_t wal_count_copies(const struct wal *wal)
{
    return wal->carry.n_copies;
}

/* ---- the copy ---- */

/* Returns an upper bound on the size of the copy. */
static uint64_t copy_bytes(const struct wal_group *group, const struct wal_fetch *fetch)
{
    uint64_t bytes = 2 * (wal_record_size(0) + wal_record_size(group->state.len)) +
                     wal_record_size(group->base.len);

    for (size_t i = 0; i < fetch->n_records; i++)
        bytes += wal_record_size(fetch->records[i].body.len);
    return bytes;
}

static void append_fetched_entries(struct wal *wal)
{
    struct wal_fetch *fetch = &wal->fetch;
    struct block *bodies = block_from_buf(&fetch->bodies);

    for (size_t i = 0; i < fetch->n_records; i++) {
        struct wal_record *entry = &fetch->records[i];
        if (entry->body.len >= BLOCK_BYTES_MIN) entry->block = bodies;
        wal_append(wal, entry);
    }
    block_unref(bodies);
}

/* Appends the records of a copy to `segment`, which has space for them. */
static void append_copy(struct wal *wal, struct wal_segment *segment, struct wal_group *group)
{
    struct wal_group old = *group;
    const struct wal_record removal = {.kind = WAL_REMOVE_GROUP, .group = old.id};
    const struct wal_record base = wal_base_record(&old), state = wal_state_record(&old);
    struct wal_record vote = state;
    struct wal_deferred_record deferred;

    /* The removal frees the group. */
    group->state = group->base = buf_new(wal->mem);
    if (IS_MUTANT(wal->config.mutant, copy_is_not_atomic))
        wal_append(wal, &removal);
    else
        wal_defer_record(wal, segment, &removal, &deferred);
    /* A commit index must follow its entries. */
    vote.index.v = 0;
    if (old.has_state) wal_append(wal, &vote);
    if (old.has_base) wal_append(wal, &base);
    append_fetched_entries(wal);
    if (old.has_state) wal_append(wal, &state);
    /* Recovery would otherwise date the segment by the old entries (wal_time.h). */
    wal_append(wal,
               &(struct wal_record){.kind = WAL_WATERMARK, .index = {(uint64_t)segment->begun_ms}});
    check(segment == wal_last_segment(wal));
    if (!IS_MUTANT(wal->config.mutant, copy_is_not_atomic))
        wal_write_deferred_record(wal, &deferred);
    wal_release_entries(wal, old.id, (struct log_index){old.released_index});
    buf_free(&old.state);
    buf_free(&old.base);
}

void wal_carry_on_fetch_end(struct wal *wal)
{
    struct wal_fetch *fetch = &wal->fetch;
    struct wal_group *group = wal_group_find(wal, fetch->request.group);

    wal->carry.n_reads--;
    if (group == NULL || group->truncation_id != fetch->request.carried_truncation_id ||
        fetch->next_index <= group->last_index || group->released_index >= group->last_index)
        return;
    const uint64_t bytes = copy_bytes(group, fetch);

    /* A copy that waits for disk space would block all later records. */
    if (wal_is_short_of_space(wal) && !wal_fits_in_last_segment(wal, bytes)) return;
    append_copy(wal, wal_reserve(wal, bytes), group);
    wal->carry.end_lsn = wal->end;
    wal->carry.n_copies++;
    if (!IS_MUTANT(wal->config.mutant, retired_before_copy))
        wal->retire_barrier_lsn = max_u64(wal->retire_barrier_lsn, wal->end);
}
