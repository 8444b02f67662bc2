/* SPDX-License-Identifier: Apache-2.0 */
/* Collects the corrupt ranges that recovery finds, and remembers across restarts which of them the
 * caller has handled. See "HANDLED CORRUPTION" in wal.h. */
#include "wal/wal_corruption.h"

#include "base/hash.h"
#include "base/minmax.h"
#include "wal/wal_state.h"

enum {
    /* The tag of a WAL_WATERMARK record whose body lists the ids of the handled ranges. */
    TAG_HANDLED_RANGES = 1,
    /* The tag of a summary. It covers the LSNs from `term` to the first u64 of its body. */
    TAG_SUMMARY = 2,
    /* A summary starts this far before the previous one, which may be corrupt too. */
    SUMMARY_OVERLAP_BYTES = 64 << 10,
    SUMMARY_BYTES_MAX = 16 << 10,
};

static uint64_t range_id(uint32_t file, uint64_t from, uint64_t upto)
{
    uint8_t lsns[16];

    store_u64le(lsns, from);
    store_u64le(lsns + 8, upto);
    return hash64_seed((struct bytes){lsns, sizeof lsns}, file);
}

static bool may_be_record_of(const struct wal_corrupt_range *range, struct group_id group)
{
    return range->record.kind == 0 ||
           (range->record.kind != WAL_WATERMARK && range->record.group.v == group.v);
}

bool wal_range_may_concern(const struct wal *wal, const struct wal_corrupt_range *range,
                           struct group_id id)
{
    const struct wal_recovery *rec = &wal->recovery;
    const struct wal_group *group = wal_group_find(wal, id);

    return may_be_record_of(range, id) && (!rec->is_summarized[range - rec->corrupt_ranges] ||
                                           group == NULL || group->summary_lsn >= range->from.v);
}

bool wal_find_log_end(const struct wal *wal, const struct wal_corrupt_range *range,
                      struct group_id id, struct wal_log_end *out)
{
    const struct wal_recovery *rec = &wal->recovery;
    const struct wal_group *group = wal_group_find(wal, id);

    if (group == NULL || !rec->is_summarized[range - rec->corrupt_ranges]) return false;
    *out = group->summary_end;
    return true;
}

struct log_index wal_maybe_replaced_index(const struct wal *wal, struct group_id id)
{
    const struct wal_group *group = wal_group_find(wal, id);

    return (struct log_index){group != NULL ? group->maybe_replaced_index : 0};
}

/* Records that `range` was lost after each group's newest entry, or forgets that if `range` is
 * NULL. A loss does not concern the entries that are appended after its discovery, because those
 * continue the recovered log. */
static void set_records_lost(struct wal *wal, const struct wal_corrupt_range *range)
{
    uint64_t at = 0, key;
    void *value;

    while (hmap_next(&wal->groups, &at, &key, &value)) {
        struct wal_group *group = value;
        if (range == NULL)
            group->may_be_replaced = false;
        else if (may_be_record_of(range, group->id))
            group->may_be_replaced |= group->state_index.v < group->last_index;
    }
}

static void add_range(struct wal *wal, struct wal_corrupt_range range)
{
    struct wal_recovery *rec = &wal->recovery;

    if (range.from.v == rec->skipped_from && range.upto.v == rec->skipped_upto)
        range.record = rec->skipped;
    if (range.from.v < range.upto.v) set_records_lost(wal, &range);
    if (rec->n_corrupt_ranges < WAL_CORRUPT_RANGES_MAX) {
        *WAL_PUSH(wal, rec->corrupt_ranges, rec->n_corrupt_ranges, rec->cap_corrupt_ranges) = range;
        return;
    }
    struct wal_corrupt_range *last = &rec->corrupt_ranges[WAL_CORRUPT_RANGES_MAX - 1];
    last->upto = range.upto;
    last->record = (struct wal_record){0};
    rec->is_summarized[WAL_CORRUPT_RANGES_MAX - 1] = false;
    last->id += range.id; /* New corruption within the extended range must change its id. */
}

void wal_corruption_add_range(struct wal *wal, uint32_t file, uint64_t from, uint64_t upto,
                              uint64_t offset)
{
    add_range(wal, (struct wal_corrupt_range){
                       .from = {from},
                       .upto = {upto},
                       .file = file,
                       .offset = offset,
                       .id = range_id(file, from, upto),
                   });
}

void wal_corruption_add_lost_file(struct wal *wal, uint32_t file)
{
    /* The end of the log differs at each restart, so the id depends only on the file. */
    add_range(wal, (struct wal_corrupt_range){
                       .from = {wal->end},
                       .upto = {wal->end},
                       .file = file,
                       .id = range_id(file, 0, 0),
                   });
}

/* ---- summaries ---- */

void wal_enable_summaries(struct wal *wal)
{
    /* A summary must not cover the records of an earlier process, some of which may be lost. */
    if (wal->summaries_from == 0) wal->summaries_from = wal->last_summary_lsn = wal->end;
}

void wal_append_watermark(struct wal *wal)
{
    struct wal_record record = {.kind = WAL_WATERMARK};
    const uint64_t since = max_u64(wal->summaries_from + SUMMARY_OVERLAP_BYTES,
                                   wal->last_summary_lsn) -
                           SUMMARY_OVERLAP_BYTES;
    struct buf body = buf_new(wal->mem);
    uint64_t at = 0, key;
    void *value;

    buf_put_u64(&body, wal->end); /* The opening records of a new segment may come first. */
    while (wal->summaries_from != 0 && body.len <= SUMMARY_BYTES_MAX &&
           hmap_next(&wal->groups, &at, &key, &value)) {
        const struct wal_group *group = value;
        if (group->last_record_lsn < since) continue;
        buf_put_u32(&body, group->id.v);
        buf_put_u64(&body, group->last_record_lsn);
        buf_put_u64(&body, group->last_index);
        buf_put_u64(&body, group->last_term.v);
        buf_put_u64(&body, group->state_term.v);
    }
    if (wal->summaries_from != 0 && body.len <= SUMMARY_BYTES_MAX)
        record = (struct wal_record){.kind = WAL_WATERMARK,
                                     .tag = TAG_SUMMARY,
                                     .term = {since},
                                     .lazy = wal->next_batch.n_parts > 0,
                                     .body = buf_bytes(&body)};
    wal->last_summary_lsn = wal->end;
    wal_append(wal, &record);
    buf_free(&body);
}

static void on_summary(struct wal *wal, const struct wal_record *summary)
{
    struct wal_recovery *rec = &wal->recovery;
    const uint64_t since = max_u64(summary->term.v, rec->stale_upto);
    size_t first = rec->n_corrupt_ranges;
    struct group_id id;
    struct cursor in = cursor_of(summary->body);
    struct wal_log_end end;
    uint64_t upto, lsn;

    while (first > 0 && rec->corrupt_ranges[first - 1].from.v >= since &&
           !rec->is_summarized[first - 1])
        first--;
    if (first == rec->n_corrupt_ranges || !get_u64(&in, &upto)) return;
    while (get_u32(&in, &id.v) && get_u64(&in, &lsn) && get_u64(&in, &end.index.v) &&
           get_u64(&in, &end.term.v) && get_u64(&in, &end.state_term.v)) {
        struct wal_group *group = wal_group_find(wal, id);
        if (group == NULL) return;
        group->summary_lsn = lsn;
        group->summary_end = end;
    }
    for (size_t i = first; i < rec->n_corrupt_ranges; i++)
        rec->is_summarized[i] = rec->corrupt_ranges[i].from.v < rec->corrupt_ranges[i].upto.v &&
                                rec->corrupt_ranges[i].upto.v <= upto;
}

/* ---- handled ranges ---- */

void wal_corruption_on_watermark(struct wal *wal, const struct wal_record *record)
{
    struct wal_recovery *rec = &wal->recovery;

    if (record->tag == TAG_SUMMARY) on_summary(wal, record);
    if (record->tag != TAG_HANDLED_RANGES) return;
    set_records_lost(wal, NULL);
    rec->n_handled_ids = 0;
    for (size_t at = 0; at + 8 <= record->body.len; at += 8)
        *WAL_PUSH(wal, rec->handled_ids, rec->n_handled_ids,
                  rec->cap_handled_ids) = load_u64le(record->body.at + at);
}

void wal_corruption_finish_recovery(struct wal *wal)
{
    struct wal_recovery *rec = &wal->recovery;

    set_records_lost(wal, NULL);
    for (size_t i = 0; i < rec->n_corrupt_ranges; i++) {
        struct wal_corrupt_range *range = &rec->corrupt_ranges[i];
        for (size_t k = 0; k < rec->n_handled_ids && !range->was_handled; k++)
            range->was_handled = rec->handled_ids[k] == range->id;
    }
}

void wal_mark_corruption_handled(struct wal *wal)
{
    const struct wal_recovery *rec = &wal->recovery;

    if (rec->n_corrupt_ranges == 0 && rec->n_handled_ids == 0) return;
    struct buf ids = buf_new(wal->mem);
    for (size_t i = 0; i < rec->n_corrupt_ranges; i++)
        buf_put_u64(&ids, rec->corrupt_ranges[i].id);
    wal_append(wal, &(struct wal_record){
                        .kind = WAL_WATERMARK,
                        .tag = TAG_HANDLED_RANGES,
                        .body = buf_bytes(&ids),
                    });
    buf_free(&ids);
}
