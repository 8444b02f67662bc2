/* SPDX-License-Identifier: Apache-2.0 */
/* The main file of the write-ahead log (see wal.h). It appends records, writes and syncs
 * batches, and dispatches completed file operations. */
#include "wal/wal.h"

#include <stdio.h>

#include "base/file_error.h"
#include "base/mutation.h"
#include "wal/wal_state.h"

enum { ARRAY_CAP_MIN = 8, PAGE_BYTES = 4096 };

void *wal_grow_array(struct wal *wal, void *at, size_t n, size_t *cap, size_t size)
{
    if (LIKELY(n < *cap)) return at;

    const size_t cap_new = *cap > 0 ? *cap * 2 : ARRAY_CAP_MIN;
    at = mem_resize(wal->mem, at, *cap * size, cap_new * size);
    *cap = cap_new;
    return at;
}

struct wal *wal_new(const struct wal_config *config)
{
    check(config->segment_bytes >=
          WAL_SEGMENT_HEADER_BYTES + WAL_RECORD_HEADER_BYTES + WAL_NOTE_BYTES);
    check(config->segment_bytes % 8 == 0);
    check(config->read_bytes_max > 0);

    struct wal *wal = mem_alloc_zeroed(config->mem, sizeof *wal);
    wal->config = *config;
    wal->mem = config->mem;
    wal->groups = hmap_new(config->mem);
    wal->next_batch.bytes = buf_new(config->mem);
    wal->in_flight.bytes = buf_new(config->mem);
    wal->unsynced.bytes = buf_new(config->mem);
    wal->syncing.bytes = buf_new(config->mem);
    wal->fetch.bodies = buf_new(config->mem);
    wal->next_op_id = 1;
    wal->next_seq = 1;
    wal->end = wal->submitted = wal->written = wal->durable = WAL_LSN_FIRST;
    wal->retire_barrier_lsn = UINT64_MAX;
    return wal;
}

void wal_free(struct wal *wal)
{
    struct mem *mem = wal->mem;

    wal_recover_free(wal);
    wal_reads_free(wal);
    wal_segments_free(wal);
    wal_groups_free(wal);
    wal_batch_free(wal, &wal->next_batch);
    wal_batch_free(wal, &wal->in_flight);
    wal_batch_free(wal, &wal->unsynced);
    wal_batch_free(wal, &wal->syncing);
    mem_free(mem, wal->ops, wal->cap_ops * sizeof *wal->ops);
    mem_free(mem, wal->pending_ops, wal->cap_pending_ops * sizeof *wal->pending_ops);
    mem_free(mem, wal, sizeof *wal);
}

/* ---- ops ---- */

/* The result points into an array that may grow, so it is valid only until the next call
 * of this function. */
struct wal_op *wal_issue_op(struct wal *wal, enum wal_op_purpose job, uint32_t arg)
{
    /* No file operation is issued after a fatal error (W8 in wal_state.h). */
    check(!wal->failed);

    struct wal_pending_op *pending = WAL_PUSH(wal, wal->pending_ops, wal->n_pending_ops,
                                              wal->cap_pending_ops);
    *pending = (struct wal_pending_op){.op = {.id = wal->next_op_id++}, .job = job, .arg = arg};
    return &pending->op;
}

/* Copies the file operations issued during the current call into wal->ops. Their ids are
 * >= `id_from`. Ids increase, so these operations are at the end of wal->pending_ops, the list
 * of outstanding operations. */
static void collect_new_ops(struct wal *wal, uint64_t id_from)
{
    size_t i = wal->n_pending_ops;

    while (i > 0 && wal->pending_ops[i - 1].op.id >= id_from)
        i--;
    wal->n_ops = 0;
    for (; i < wal->n_pending_ops; i++)
        *WAL_PUSH(wal, wal->ops, wal->n_ops, wal->cap_ops) = wal->pending_ops[i].op;
}

static struct wal_pending_op remove_pending_op(struct wal *wal, uint64_t id)
{
    size_t i = 0;

    while (i < wal->n_pending_ops && wal->pending_ops[i].op.id != id)
        i++;
    check(i < wal->n_pending_ops);

    const struct wal_pending_op taken = wal->pending_ops[i];
    wal->n_pending_ops--;
    memmove(&wal->pending_ops[i], &wal->pending_ops[i + 1],
            (wal->n_pending_ops - i) * sizeof *wal->pending_ops);
    return taken;
}

struct wal_file_name wal_file_name(uint32_t file)
{
    struct wal_file_name name = {"watermark"};

    if (file != WAL_WATERMARK_FILE)
        snprintf(name.text, sizeof name.text, "wal-%08x", (unsigned)file);
    return name;
}

void wal_fail(struct wal *wal, const struct wal_op *op, int error)
{
    static const char *const done[] = {
        [WAL_OP_CREATE] = "created", [WAL_OP_READ] = "read",      [WAL_OP_WRITE] = "written",
        [WAL_OP_SYNC] = "synced",    [WAL_OP_REMOVE] = "removed",
    };

    if (wal->failed) return;
    wal->failed = true;
    snprintf(wal->error_text, sizeof wal->error_text, "%s could not be %s: %s; %s",
             wal_file_name(op->file).text, done[op->kind], file_error_text(error),
             file_error_remedy(error));
}

/* Records that a write or sync failed for lack of a resource. The data that is not
 * durable will be rewritten after wal_allow_retry(). */
static void handle_shortage(struct wal *wal, int error)
{
    wal->shortage_errno = wal->write_shortage_errno = error;
    wal->must_rewrite = wal->awaits_retry = true;
}

/* ---- appending ---- */

static struct wal_batch_part *current_batch_part(struct wal *wal, const struct wal_segment *segment)
{
    struct wal_batch *batch = &wal->next_batch;
    const uint64_t offset = wal_file_offset(segment, segment->end);

    if (batch->n_parts > 0) {
        struct wal_batch_part *last = &batch->parts[batch->n_parts - 1];
        if (last->seq == segment->seq && last->offset > 0 && last->block == NULL &&
            last->offset + last->len == offset)
            return last;
    }
    struct wal_batch_part *part = WAL_PUSH(wal, batch->parts, batch->n_parts, batch->cap_parts);
    *part = (struct wal_batch_part){
        .seq = segment->seq,
        .offset = offset,
        .at = batch->bytes.len,
    };
    return part;
}

/* Adds a record body that is in a reference-counted buffer (record->block) to the batch
 * without copying the body. The body is split into parts of at most WAL_SYNC_BYTES. */
static void append_block_body(struct wal *wal, struct wal_segment *segment,
                              const struct wal_record *record)
{
    struct wal_batch *batch = &wal->next_batch;
    const uint8_t *at = record->body.at;
    size_t left = record->body.len;

    while (left > 0) {
        const size_t len = left < WAL_SYNC_BYTES ? left : WAL_SYNC_BYTES;
        struct wal_batch_part *part = WAL_PUSH(wal, batch->parts, batch->n_parts, batch->cap_parts);
        *part = (struct wal_batch_part){
            .seq = segment->seq,
            .offset = wal_file_offset(segment, segment->end),
            .block = block_ref(record->block),
            .at = (size_t)(at - record->block->bytes.at),
            .len = len,
            .sync = len == WAL_SYNC_BYTES,
        };
        segment->end += len;
        at += len;
        left -= len;
    }
    const size_t padding = (size_t)(-segment->end & 7);
    if (padding == 0) return;
    current_batch_part(wal, segment)->len += padding;
    memset(buf_extend(&batch->bytes, padding), 0, padding);
    segment->end += padding;
}

static struct wal_record_position next_position(const struct wal *wal,
                                                const struct wal_segment *segment)
{
    return (struct wal_record_position){
        .seq = segment->seq,
        .lsn = segment->end,
        .watermark = wal->durable,
        .chain = segment->last_checksum,
    };
}

static uint64_t append_record(struct wal *wal, struct wal_segment *segment,
                              const struct wal_record *record)
{
    const uint64_t size = wal_record_size(record->body.len);
    const struct wal_record_position position = next_position(wal, segment);

    if (record->block == NULL) {
        current_batch_part(wal, segment)->len += size;
        segment->last_checksum = wal_encode_record(buf_extend(&wal->next_batch.bytes, size), record,
                                                   &position);
        segment->end += size;
    } else {
        current_batch_part(wal, segment)->len += WAL_RECORD_HEADER_BYTES;
        segment->last_checksum = wal_encode_record_header(
            buf_extend(&wal->next_batch.bytes, WAL_RECORD_HEADER_BYTES), record, &position);
        segment->end += WAL_RECORD_HEADER_BYTES;
        append_block_body(wal, segment, record);
        check(segment->end == position.lsn + size);
    }
    wal->end = segment->end;
    return position.lsn;
}

static uint64_t opening_records_bytes(const struct wal *wal)
{
    uint64_t at = 0, key, size = 0;
    void *value;

    while (hmap_next(&wal->groups, &at, &key, &value)) {
        const struct wal_group *group = value;
        if (group->has_state) size += wal_record_size(group->state.len);
        if (group->has_base) size += wal_record_size(group->base.len);
    }
    return size;
}

/* Starts a segment with a copy of every group's latest WAL_STATE record (term and vote)
 * and WAL_BASE record (start of its log), so that older segments can be dropped. */
static void append_opening_records(struct wal *wal, struct wal_segment *segment)
{
    uint64_t at = 0, key;
    void *value;

    while (hmap_next(&wal->groups, &at, &key, &value)) {
        struct wal_group *group = value;
        const struct wal_record state = wal_state_record(group), base = wal_base_record(group);
        if (group->has_state) group->last_record_lsn = append_record(wal, segment, &state);
        if (group->has_base) group->last_record_lsn = append_record(wal, segment, &base);
    }
    segment->opening_end = segment->end;
}

/* Stores the current time in a new segment; see wal_time.h. */
static void append_time_record(struct wal *wal, struct wal_segment *segment)
{
    struct wal_record record = {.kind = WAL_WATERMARK};

    record.index.v = (uint64_t)wal->time_of(wal->time_ctx, &record);
    wal_track_record(wal, segment, &record, append_record(wal, segment, &record));
}

static struct wal_segment *start_segment(struct wal *wal, uint64_t size)
{
    struct wal_batch *batch = &wal->next_batch;
    const uint64_t opening = opening_records_bytes(wal);
    const uint64_t need = WAL_SEGMENT_HEADER_BYTES + opening + size + WAL_NOTE_BYTES;
    const uint64_t usual = wal->config.segment_bytes;
    const uint64_t length = need > usual ? need : usual;
    const uint64_t seq = wal->next_seq++;
    const struct wal_segment_header header = {
        .seq = seq,
        .base = wal->end,
        .length = length,
        .oldest_needed_seq = wal->n_segments > 0 ? wal->segments[0].seq : seq,
        .opening_bytes = opening,
        .cluster = wal->config.cluster,
        .server = wal->config.server,
    };
    const struct wal_segment new_segment = {
        .seq = seq,
        .base = wal->end,
        .end = wal->end,
        .oldest_needed_seq = header.oldest_needed_seq,
        .length = length,
        .created_length = length,
    };

    struct wal_segment *segment = wal_segment_add(wal, &new_segment);
    if (batch->n_parts > 0) batch->parts[batch->n_parts - 1].sync = true;
    *WAL_PUSH(wal, batch->parts, batch->n_parts, batch->cap_parts) = (struct wal_batch_part){
        .seq = seq,
        .at = batch->bytes.len,
        .len = WAL_SEGMENT_HEADER_BYTES,
        .sync = true,
    };
    segment->last_checksum = wal_encode_segment_header(
        buf_extend(&batch->bytes, WAL_SEGMENT_HEADER_BYTES), &header);
    append_opening_records(wal, segment);
    check(segment->opening_end == segment->base + opening);
    wal->is_sealed = false;
    wal->segment_started_at = wal->now;
    return segment;
}

bool wal_fits_in_last_segment(const struct wal *wal, uint64_t size)
{
    if (wal->n_segments == 0 || wal->is_sealed) return false;
    const struct wal_segment *last = &wal->segments[wal->n_segments - 1];

    return wal_file_offset(last, last->end) + size + WAL_NOTE_BYTES <= last->length;
}

struct wal_segment *wal_reserve(struct wal *wal, uint64_t size)
{
    if (LIKELY(wal_fits_in_last_segment(wal, size))) return &wal->segments[wal->n_segments - 1];
    const bool stores_time = wal_is_retaining(wal);
    struct wal_segment *segment = start_segment(wal, size + (stores_time ? wal_record_size(0) : 0));

    if (stores_time) append_time_record(wal, segment);
    return segment;
}

void wal_defer_record(struct wal *wal, struct wal_segment *segment, const struct wal_record *record,
                      struct wal_deferred_record *out)
{
    const struct wal_record_position position = next_position(wal, segment);

    check(record->body.len == 0);
    out->offset = wal_file_offset(segment, segment->end);
    segment->last_checksum = wal_encode_record(out->bytes, record, &position);
    wal->end = segment->end += sizeof out->bytes;
    wal_track_record(wal, segment, record, position.lsn);
}

void wal_write_deferred_record(struct wal *wal, const struct wal_deferred_record *deferred)
{
    struct wal_batch *batch = &wal->next_batch;

    batch->parts[batch->n_parts - 1].sync = batch->sync = true;
    *WAL_PUSH(wal, batch->parts, batch->n_parts, batch->cap_parts) = (struct wal_batch_part){
        .seq = wal_last_segment(wal)->seq,
        .offset = deferred->offset,
        .at = batch->bytes.len,
        .len = sizeof deferred->bytes,
    };
    buf_put(&batch->bytes, deferred->bytes, sizeof deferred->bytes);
}

struct lsn wal_append(struct wal *wal, const struct wal_record *record)
{
    check(wal->phase == WAL_OPEN);
    check(!wal->failed);
    check(record->kind >= WAL_ENTRY && record->kind < WAL_KIND_END);
    check(record->tag < 16);
    check(record->body.len <= UINT32_MAX - 8);

    struct wal_segment *segment = wal_reserve(wal, wal_record_size(record->body.len));
    const uint64_t lsn = append_record(wal, segment, record);
    wal_track_record(wal, segment, record, lsn);
    wal->needs_watermark = wal->needs_watermark || record->kind != WAL_WATERMARK;
    wal->next_batch.sync = wal->next_batch.sync || !record->lazy;
    return (struct lsn){wal->end};
}

void wal_request_sync(struct wal *wal, struct lsn upto)
{
    if (upto.v > wal->sync_wanted) wal->sync_wanted = upto.v;
}

struct lsn wal_durable_lsn(const struct wal *wal)
{
    return (struct lsn){wal->durable};
}

uint64_t wal_backlog_bytes(const struct wal *wal)
{
    return wal->end - wal->durable;
}

bool wal_has_space(const struct wal *wal)
{
    return wal->phase == WAL_OPEN && !wal->failed &&
           wal_shortage_errno(wal, WAL_RESERVE_FOR_DELETES) == 0 &&
           wal->next_batch.bytes.len < wal->config.batch_bytes_max;
}

/* ---- the batch in flight ---- */

/* If the range `part` of a batch starts a new segment while the previous segment has
 * unsynced data, issues a sync of the previous segment and returns true. */
static bool issue_previous_segment_sync(struct wal *wal, const struct wal_batch_part *part)
{
    const struct wal_segment *before = wal_segment_find(wal, part->seq - 1);

    if (part->offset > 0 || wal->written == wal->durable || before == NULL) return false;
    struct wal_op *op = wal_issue_op(wal, WAL_JOB_SEGMENT_SYNC, 0);
    op->kind = WAL_OP_SYNC;
    op->file = before->file;
    wal->n_batch_ops = 1;
    return true;
}

/* Pads the last write of a batch with zeros up to the next page boundary, and returns the number of
 * zeros. Otherwise, if the page is not in the page cache, the write would wait while the kernel
 * reads the page from the disk. That is the usual case for a recycled file. */
static size_t pad_to_page(struct wal *wal, const struct wal_batch_part *part,
                          const struct wal_segment *segment)
{
    struct wal_batch *batch = &wal->in_flight;
    const uint64_t end = part->offset + part->len;
    const size_t zeros = (size_t)(-end % PAGE_BYTES);

    if (part != &batch->parts[batch->n_parts - 1] || part->block != NULL) return 0;
    /* Other records follow a deferred record (wal_defer_record()). */
    if (end != wal_file_offset(segment, wal->submitted)) return 0;
    /* This write starts within the page, so an earlier write has already padded the page. */
    if (part->len + zeros < PAGE_BYTES) return 0;
    if (end + zeros > segment->length - WAL_NOTE_BYTES) return 0;
    check(part->at + part->len == batch->bytes.len);
    check(batch->bytes.cap - batch->bytes.len >= zeros);
    memset(batch->bytes.at + batch->bytes.len, 0, zeros);
    return zeros;
}

static uint32_t issue_part_write(struct wal *wal, const struct wal_batch_part *part)
{
    const struct wal_segment *segment = wal_segment_find(wal, part->seq);
    check(segment != NULL);
    /* A segment has a file before it is written to (W6 in wal_state.h). */
    check(segment->has_file);

    const struct buf *from = part->block != NULL ? &part->block->bytes : &wal->in_flight.bytes;
    struct wal_op *op = wal_issue_op(wal, WAL_JOB_BATCH_WRITE, 0);
    op->kind = WAL_OP_WRITE;
    op->file = segment->file;
    op->offset = part->offset;
    op->length = part->len + pad_to_page(wal, part, segment);
    op->data = (struct bytes){from->at + part->at, op->length};
    return segment->file;
}

/* Issues the writes of the current batch, up to and including the next required sync. The
 * rest of the batch waits until these operations succeed. Recovery relies on this order:
 * a segment's existence proves that the previous segment was durable, and a record's
 * existence proves that its segment's header was durable. */
static void issue_batch_writes(struct wal *wal)
{
    const struct wal_batch *batch = &wal->in_flight;
    const struct wal_batch_part *part = &batch->parts[wal->next_part];
    uint32_t file;

    if (issue_previous_segment_sync(wal, part)) return;
    /* The buffer must not move once a write points into it; see pad_to_page(). */
    buf_reserve(&wal->in_flight.bytes, PAGE_BYTES);
    wal->n_batch_ops = 0;
    do {
        part = &batch->parts[wal->next_part++];
        file = issue_part_write(wal, part);
        wal->n_batch_ops++;
    } while (!part->sync && wal->next_part < batch->n_parts);
    if (!part->sync) return;

    struct wal_op *op = wal_issue_op(wal, WAL_JOB_BATCH_SYNC, 0);
    wal->n_batch_ops++;
    op->kind = WAL_OP_SYNC;
    op->file = file;
}

/* ---- background sync of lazy records ---- */

/* Returns the number of unsynced bytes at which a background sync starts. The threshold
 * is lower near the end of a segment. The next segment cannot start until this one is
 * fully synced, so little data should remain to be synced then. */
static uint64_t background_sync_threshold(const struct wal *wal)
{
    const struct wal_segment *last = &wal->segments[wal->n_segments - 1];
    const uint64_t free_bytes = last->length - wal_file_offset(last, last->end);

    return free_bytes < WAL_BACKGROUND_SYNC_BYTES ? WAL_BACKGROUND_SYNC_BYTES / 8
                                                  : WAL_BACKGROUND_SYNC_BYTES;
}

/* Returns when the next background sync is due, or 0 if none is needed or a sync is
 * already running. */
static struct instant background_sync_time(const struct wal *wal)
{
    /* If the batch that is being written will be synced, that sync also covers the
     * earlier unsynced records. */
    const bool is_sync_in_flight = wal->n_batch_ops > 0 && wal->in_flight.sync;

    if (wal->written <= wal->durable || wal->background_sync.active || is_sync_in_flight ||
        wal->must_rewrite)
        return (struct instant){0};
    if (wal->durable < wal->sync_wanted && wal->written >= wal->sync_wanted) return wal->synced_at;
    if (wal->written - wal->durable >= background_sync_threshold(wal)) return wal->synced_at;
    return (struct instant){wal->synced_at.ns + wal->config.sync_every_ns};
}

/* Starts a background sync if one is due. Syncing one file suffices, because each segment
 * is synced before the next one starts. */
static void issue_background_sync(struct wal *wal)
{
    const struct instant due = background_sync_time(wal);

    if (due.ns == 0 || wal->now.ns < due.ns) return;
    const struct wal_segment *segment = wal_segment_at_lsn(wal, wal->written - 1);
    check(segment != NULL);
    /* A segment that was written to has a file (W6 in wal_state.h). */
    check(segment->has_file);
    struct wal_op *op = wal_issue_op(wal, WAL_JOB_BACKGROUND_SYNC, 0);
    op->kind = WAL_OP_SYNC;
    op->file = segment->file;
    op->is_background = true;
    wal->background_sync = (struct wal_background_sync){true, wal->written,
                                                        wal->previous_header_oldest, wal->now};
    const struct wal_batch empty = wal->syncing;
    wal->syncing = wal->unsynced;
    wal->unsynced = empty;
}

static void on_background_sync_done(struct wal *wal, int error)
{
    const struct wal_background_sync done = wal->background_sync;
    wal->background_sync.active = false;
    if (error != 0) {
        handle_shortage(wal, error);
        return;
    }
    wal_discard_synced_batch(wal);
    if (wal->durable < done.written) wal->durable = done.written;
    if (wal->removable_below_seq < done.previous_header_oldest)
        wal->removable_below_seq = done.previous_header_oldest;
    if (wal->synced_at.ns < done.started_at.ns) wal->synced_at = done.started_at;
}

static void submit_next_batch(struct wal *wal)
{
    if (wal->n_batch_ops > 0 || wal->must_rewrite || wal->next_batch.n_parts == 0) return;
    wal_assign_segment_files(wal);
    if (!wal_last_segment(wal)->has_file) return;

    const struct wal_batch empty = wal->in_flight;
    wal->in_flight = wal->next_batch;
    wal->next_batch = empty;
    wal->submitted = wal->end;
    wal->shortage_errno = 0;
    wal->awaits_retry = false;
    wal->in_flight.sync |= wal->written - wal->durable > WAL_UNSYNCED_BYTES_MAX;
    wal->in_flight.parts[wal->in_flight.n_parts - 1].sync |= wal->in_flight.sync;
    wal->next_part = 0;
    issue_batch_writes(wal);
}

static void mark_written_as_durable(struct wal *wal)
{
    wal->durable = wal->written;
    wal->removable_below_seq = wal->previous_header_oldest;
    wal->synced_at = wal->now;
    wal_batch_clear(wal, &wal->unsynced);
    wal_discard_synced_batch(wal);
}

static void on_batch_done(struct wal *wal)
{
    struct wal_batch *batch = &wal->in_flight;

    wal->written = wal->submitted;
    if (wal_last_segment(wal)->has_file) wal->shortage_errno = 0;
    for (size_t i = 0; i < batch->n_parts; i++)
        if (batch->parts[i].offset == 0) {
            wal->previous_header_oldest = wal->last_header_oldest;
            wal->last_header_oldest = wal_segment_find(wal, batch->parts[i].seq)->oldest_needed_seq;
        }
    if (batch->sync)
        mark_written_as_durable(wal);
    else
        wal_retain_unsynced_batch(wal, batch);
    wal_batch_clear(wal, batch);
}

/* After a failed write or sync, rewrites all data that is not durable. Waits for
 * wal_allow_retry() and for the outstanding writes and syncs to complete. */
static void rewrite_after_failure(struct wal *wal)
{
    if (!wal->must_rewrite || wal->awaits_retry || wal->n_batch_ops > 0 ||
        wal->background_sync.active)
        return;
    wal->must_rewrite = false;
    wal_build_rewrite_batch(wal);
    wal->next_part = 0;
    if (wal->in_flight.n_parts > 0) issue_batch_writes(wal);
    /* Nothing needs rewriting: the background sync failed, but a later sync made the data
     * durable. */
    else
        wal->shortage_errno = 0;
}

static void on_segment_synced(struct wal *wal, int error)
{
    check(wal->n_batch_ops == 1);
    wal->n_batch_ops = 0;
    if (error != 0) handle_shortage(wal, error);
    if (wal->must_rewrite) return;
    mark_written_as_durable(wal);
    issue_batch_writes(wal);
}

static void on_batch_op_done(struct wal *wal, const struct wal_pending_op *done, int error)
{
    const bool is_last = wal->next_part == wal->in_flight.n_parts;

    check(wal->n_batch_ops > 0);
    wal->n_batch_ops--;
    if (error != 0) handle_shortage(wal, error);
    if (IS_MUTANT(wal->config.mutant, durable_before_sync) && is_last && wal->n_batch_ops == 1 &&
        done->job == WAL_JOB_BATCH_WRITE)
        wal->durable = wal->submitted;
    if (wal->n_batch_ops > 0 || wal->must_rewrite) return;
    if (is_last)
        on_batch_done(wal);
    else
        issue_batch_writes(wal);
}

/* ---- producing the output of a call ---- */

static void append_watermark(struct wal *wal)
{
    wal_append_watermark(wal);
    wal->needs_watermark = false;
}

static void rotate_segment_if_due(struct wal *wal)
{
    const struct instant due = wal_early_rotation_time(wal);

    if (due.ns == 0 || due.ns > wal->now.ns || wal->n_batch_ops > 0) return;
    wal->is_sealed = true;
    append_watermark(wal);
}

/* Appends a WAL_WATERMARK record when the log is idle. That record stores how far the log is
 * durable, which lets recovery distinguish corruption in the last batch from an
 * incomplete write. A busy log needs such records only as summaries (wal_corruption.h). */
static void append_watermark_if_due(struct wal *wal)
{
    enum { SUMMARY_INTERVAL_BYTES = 1 << 20 };

    if (wal->next_batch.n_parts > 0) {
        wal->last_active = wal->now;
        if (wal->summaries_from != 0 && wal->end > wal->last_summary_lsn + SUMMARY_INTERVAL_BYTES)
            wal_append_watermark(wal);
    }
    if (!wal->needs_watermark || wal->n_batch_ops > 0 || wal->next_batch.n_parts > 0) return;
    if (wal->now.ns - wal->last_active.ns < wal->config.idle_watermark_ns) return;
    append_watermark(wal);
}

static void issue_ready_ops(struct wal *wal)
{
    if (wal->phase != WAL_OPEN || wal->failed) return;

    rotate_segment_if_due(wal);
    append_watermark_if_due(wal);
    rewrite_after_failure(wal);
    submit_next_batch(wal);
    issue_background_sync(wal);
    wal_maintain_segment_files(wal);
    wal_watermark_issue_op(wal);
    wal_process_reads(wal);
    if (LIKELY(wal->submitted >= wal->carry.end_lsn)) return;
    /* A read has appended a copy (wal_carry.h), which may need a new file. */
    submit_next_batch(wal);
    wal_maintain_segment_files(wal);
}

static struct instant earlier_time(struct instant a, struct instant b)
{
    if (a.ns == 0) return b;
    return b.ns == 0 || a.ns < b.ns ? a : b;
}

static struct instant next_wake_time(const struct wal *wal)
{
    if (wal->phase != WAL_OPEN || wal->failed) return (struct instant){0};
    if (wal->n_requests > 0 && !wal->fetch.is_in_flight && wal->written >= wal->carry.end_lsn)
        return (struct instant){wal->now.ns > 0 ? wal->now.ns : 1};

    struct instant wake = earlier_time(background_sync_time(wal), wal_watermark_op_time(wal));
    if (wal->n_batch_ops > 0 || wal->next_batch.n_parts > 0) return wake;
    if (wal->needs_watermark)
        wake = earlier_time(wake,
                            (struct instant){wal->last_active.ns + wal->config.idle_watermark_ns});
    wake = earlier_time(wake, wal_spare_removal_time(wal));
    return earlier_time(wake, wal_early_rotation_time(wal));
}

static void begin_call(struct wal *wal, struct instant now)
{
    wal_verify(wal);
    if (now.ns > wal->now.ns) wal->now = now;
    wal->n_read_results = 0;
    wal_trim_read_buffers(wal);
    wal->recovery.n_records = 0;
    /* After a failed recovery, the host may still be reading into the recovery's buffers. */
    if (wal->recovery.cap_found > 0 && wal->is_open_reported && wal->phase != WAL_RECOVERY_FAILED)
        wal_recover_free(wal);
}

static void finish_call(struct wal *wal, uint64_t id_from, struct wal_out *out)
{
    /* After a fatal error, return no file operations to the host, not even those that
     * this call has already created. */
    if (wal->failed) id_from = wal->next_op_id;
    collect_new_ops(wal, id_from);
    *out = (struct wal_out){
        .ops = wal->ops,
        .n_ops = (uint32_t)wal->n_ops,
        .durable = {wal->durable},
        .written = {wal->written > wal->durable ? wal->written : wal->durable},
        .recovered = wal->recovery.records,
        .n_recovered = (uint32_t)wal->recovery.n_records,
        .open_error = wal->open_error,
        .open_text = wal->open_error != WAL_OPEN_OK ? wal->error_text : NULL,
        .reads = wal->read_results,
        .n_reads = wal->n_read_results,
        .failed = wal->failed,
        .failed_text = wal->failed ? wal->error_text : NULL,
        .shortage_errno = wal_shortage_errno(wal, WAL_RESERVE_FOR_WRITES),
        .accepts_deletes = wal_shortage_errno(wal, WAL_RESERVE_FOR_DELETES) == 0,
        .wake_at = next_wake_time(wal),
    };
    if (wal->phase >= WAL_OPEN && !wal->is_open_reported) {
        wal->is_open_reported = true;
        out->opened = true;
        out->corrupt_ranges = wal->recovery.corrupt_ranges;
        out->n_corrupt_ranges = (uint32_t)wal->recovery.n_corrupt_ranges;
        out->has_torn_tail = wal->recovery.has_torn_tail;
    }
    wal_verify(wal);
}

void wal_open(struct wal *wal, const struct wal_file *files, uint32_t n, struct wal_out *out)
{
    check(wal->phase == WAL_NEW);

    const uint64_t id_from = wal->next_op_id;
    begin_call(wal, (struct instant){0});
    wal_recover_begin(wal, files, n);
    issue_ready_ops(wal);
    finish_call(wal, id_from, out);
}

void wal_end_iteration(struct wal *wal, struct instant now, struct wal_out *out)
{
    const uint64_t id_from = wal->next_op_id;

    begin_call(wal, now);
    if (wal->is_open_reported && wal->retire_barrier_lsn == UINT64_MAX)
        wal->retire_barrier_lsn = wal->end;
    issue_ready_ops(wal);
    finish_call(wal, id_from, out);
}

static void dispatch_completed_op(struct wal *wal, const struct wal_pending_op *done, int error,
                                  uint64_t read_bytes)
{
    const bool is_write = done->op.kind == WAL_OP_WRITE || done->op.kind == WAL_OP_SYNC;
    const bool waits = file_error_is_transient(error) && wal->phase == WAL_OPEN;
    if (is_write && error != 0 && !waits) {
        wal_fail(wal, &done->op, error);
        return;
    }
    if (IS_MUTANT(wal->config.mutant, full_is_synced) && done->op.kind == WAL_OP_SYNC) error = 0;
    switch (done->job) {
    case WAL_JOB_READ_HEADER:
    case WAL_JOB_READ_NOTE:
    case WAL_JOB_READ_WATERMARK:
    case WAL_JOB_PROBE:
    case WAL_JOB_SCAN:
    case WAL_JOB_REWRITE_READ:
    case WAL_JOB_REWRITE_WRITE:
    case WAL_JOB_REWRITE_SYNC: wal_on_recovery_op_done(wal, done, error, read_bytes); break;
    case WAL_JOB_CREATE: wal_on_create_done(wal, &done->op, error); break;
    case WAL_JOB_BATCH_WRITE:
    case WAL_JOB_BATCH_SYNC: on_batch_op_done(wal, done, error); break;
    case WAL_JOB_SEGMENT_SYNC: on_segment_synced(wal, error); break;
    case WAL_JOB_BACKGROUND_SYNC: on_background_sync_done(wal, error); break;
    case WAL_JOB_RETIRE_WRITE: wal->note_failed = error != 0; break;
    case WAL_JOB_RETIRE_SYNC: wal_on_retire_done(wal, error); break;
    case WAL_JOB_REMOVE: wal_on_remove_done(wal, &done->op, error); break;
    case WAL_JOB_RELEASE: break;
    case WAL_JOB_FETCH: wal_on_fetch_done(wal, &done->op, error, read_bytes); break;
    case WAL_JOB_UPDATE_WATERMARK: wal_watermark_on_op_done(wal, &done->op, error); break;
    }
}

void wal_op_done(struct wal *wal, uint64_t id, int error, uint64_t read_bytes, struct instant now,
                 struct wal_out *out)
{
    const uint64_t id_from = wal->next_op_id;

    begin_call(wal, now);
    const struct wal_pending_op done = remove_pending_op(wal, id);
    if (read_bytes > done.op.length) read_bytes = done.op.length;
    if (!wal->failed) dispatch_completed_op(wal, &done, error, read_bytes);
    issue_ready_ops(wal);
    finish_call(wal, id_from, out);
}

/* ---- the rest of the interface ---- */

void wal_release_entries(struct wal *wal, struct group_id group, struct log_index upto)
{
    struct wal_group *known = wal_group_find(wal, group);

    if (known != NULL && known->released_index < upto.v) known->released_index = upto.v;
}

void wal_allow_retry(struct wal *wal)
{
    wal->awaits_retry = false;
    wal->create_retry_at.ns = 0;
}

void wal_set_engine_out_of_space(struct wal *wal, bool is_out_of_space)
{
    wal->is_engine_out_of_space = is_out_of_space;
}

static void verify_segments(const struct wal *wal)
{
    const size_t n = wal->n_segments;

    for (size_t i = 0; i < n; i++) {
        const struct wal_segment *segment = &wal->segments[i];
        check(segment->base <= segment->end);
        if (i + 1 == n) break;
        /* Consecutive segments have consecutive numbers and adjoining LSNs, and only the
         * newest can lack a file (W1, W2 and W6 in wal_state.h). */
        check(segment[1].seq == segment->seq + 1);
        check(segment[1].base == segment->end);
        check(segment->has_file || !segment[1].has_file);
    }
    /* The last segment has the latest number and ends where the log ends (W1 and W2 in
     * wal_state.h). */
    if (n > 0) check(wal->segments[n - 1].seq + 1 == wal->next_seq);
    if (n > 0) check(wal->segments[n - 1].end == wal->end);
}

/* Checks that the batch being collected holds exactly the log data that is not yet
 * submitted for writing, without gaps (W5 in wal_state.h). */
static void verify_next_batch(const struct wal *wal)
{
    size_t at = 0;
    uint64_t log_bytes = 0;

    for (size_t i = 0; i < wal->next_batch.n_parts; i++) {
        const struct wal_batch_part *part = &wal->next_batch.parts[i];
        if (part->offset > 0) log_bytes += part->len;
        if (part->block != NULL) continue;
        check(part->at == at);
        at += part->len;
    }
    check(at == wal->next_batch.bytes.len);
    check(wal->submitted + log_bytes == wal->end);
}

/* Checks that each group's sparse index of entries strictly increases in both log index
 * and LSN (W7 in wal_state.h). */
static void verify_sparse_indexes(const struct wal *wal)
{
    uint64_t at = 0, key;
    void *value;

    while (hmap_next(&wal->groups, &at, &key, &value)) {
        const struct wal_group *group = value;
        for (size_t i = 1; i < group->n_indexed; i++) {
            check(group->sparse_index[i - 1].index < group->sparse_index[i].index);
            check(group->sparse_index[i - 1].lsn < group->sparse_index[i].lsn);
        }
    }
}

void wal_verify(const struct wal *wal)
{
    /* A record is appended, submitted for writing, written and synced, in that order (W3
     * in wal_state.h). */
    check(wal->submitted <= wal->end);
    check(wal->written <= wal->submitted);
    check(wal->durable <= wal->written || IS_MUTANT(wal->config.mutant, durable_before_sync));
    /* Unless a write or sync has failed (`must_rewrite`), a batch is being written exactly while
     * file operations for it are outstanding (W4 in wal_state.h). */
    check(wal->must_rewrite || (wal->n_batch_ops == 0) == (wal->in_flight.n_parts == 0));
    if (wal->phase != WAL_OPEN) return;

    /* If no batch is being written and none has failed, all submitted records are written
     * (W4 in wal_state.h). */
    check(wal->n_batch_ops > 0 || wal->must_rewrite || wal->written == wal->submitted);
#ifdef SENNIT_CHECK_SLOW
    verify_segments(wal);
    verify_next_batch(wal);
    verify_sparse_indexes(wal);
#else
    (void)verify_segments;
    (void)verify_next_batch;
    (void)verify_sparse_indexes;
#endif
}
