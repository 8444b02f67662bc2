/* SPDX-License-Identifier: Apache-2.0 */
/* The main file of the write-ahead log (see wal.h). It appends records, writes and syncs
 * batches, and dispatches completed file operations. */
#include "wal/wal.h"

#include <stdio.h>

#include "base/file_error.h"
#include "wal/wal_state.h"

enum { GROW_MIN = 8, PAGE_BYTES = 4096 };

void *wal_grow(struct wal *wal, void *at, size_t n, size_t *cap, size_t size)
{
    if (LIKELY(n < *cap)) return at;

    const size_t cap_new = *cap > 0 ? *cap * 2 : GROW_MIN;
    at = mem_resize(wal->mem, at, *cap * size, cap_new * size);
    *cap = cap_new;
    return at;
}

struct wal *wal_new(const struct wal_config *config)
{
    check(config->segment_bytes >= WAL_SEGMENT_HEAD + WAL_RECORD_HEAD + WAL_NOTE);
    check(config->segment_bytes % 8 == 0);
    check(config->read_bytes_max > 0);

    struct wal *wal = mem_zero(config->mem, sizeof *wal);
    wal->config = *config;
    wal->mem = config->mem;
    wal->groups = hmap_new(config->mem);
    wal->gather.bytes = buf_new(config->mem);
    wal->flight.bytes = buf_new(config->mem);
    wal->unsynced.bytes = buf_new(config->mem);
    wal->syncing.bytes = buf_new(config->mem);
    wal->fetch.bodies = buf_new(config->mem);
    wal->op_next = 1;
    wal->seq_next = 1;
    wal->end = wal->submitted = wal->written = wal->durable = WAL_LSN_FIRST;
    wal->settled = UINT64_MAX;
    return wal;
}

void wal_free(struct wal *wal)
{
    struct mem *mem = wal->mem;

    wal_recover_free(wal);
    wal_reads_free(wal);
    wal_segments_free(wal);
    wal_groups_free(wal);
    wal_batch_free(wal, &wal->gather);
    wal_batch_free(wal, &wal->flight);
    wal_batch_free(wal, &wal->unsynced);
    wal_batch_free(wal, &wal->syncing);
    mem_free(mem, wal->ops, wal->cap_ops * sizeof *wal->ops);
    mem_free(mem, wal->flying, wal->cap_flying * sizeof *wal->flying);
    mem_free(mem, wal, sizeof *wal);
}

/* ---- ops ---- */

/* The result points into an array that may grow, so it is valid only until the next call
 * of this function. */
struct wal_op *wal_op_give(struct wal *wal, enum wal_job job, uint32_t arg)
{
    /* No file operation is issued after a fatal error (W8 in wal_state.h). */
    check(!wal->failed);

    struct wal_flying *flying = WAL_PUSH(wal, wal->flying, wal->n_flying, wal->cap_flying);
    *flying = (struct wal_flying){.op = {.id = wal->op_next++}, .job = job, .arg = arg};
    return &flying->op;
}

/* Copies the file operations issued during the current call into wal->ops. Their ids are
 * >= `id_from`. Ids increase, so these operations are at the end of wal->flying, the list
 * of outstanding operations. */
static void ops_collect(struct wal *wal, uint64_t id_from)
{
    size_t i = wal->n_flying;

    while (i > 0 && wal->flying[i - 1].op.id >= id_from)
        i--;
    wal->n_ops = 0;
    for (; i < wal->n_flying; i++)
        *WAL_PUSH(wal, wal->ops, wal->n_ops, wal->cap_ops) = wal->flying[i].op;
}

static struct wal_flying flying_take(struct wal *wal, uint64_t id)
{
    size_t i = 0;

    while (i < wal->n_flying && wal->flying[i].op.id != id)
        i++;
    check(i < wal->n_flying);

    const struct wal_flying taken = wal->flying[i];
    wal->n_flying--;
    memmove(&wal->flying[i], &wal->flying[i + 1], (wal->n_flying - i) * sizeof *wal->flying);
    return taken;
}

void wal_fail(struct wal *wal, const struct wal_op *op, int error)
{
    static const char *const done[] = {
        [WAL_OP_CREATE] = "created", [WAL_OP_READ] = "read",      [WAL_OP_WRITE] = "written",
        [WAL_OP_SYNC] = "synced",    [WAL_OP_REMOVE] = "removed",
    };

    if (wal->failed) return;
    wal->failed = true;
    snprintf(wal->text, sizeof wal->text, "wal-%08x could not be %s: %s; %s", (unsigned)op->file,
             done[op->kind], file_error_text(error), file_error_remedy(error));
}

/* Records that a write or sync failed for lack of a resource. The data that is not
 * durable will be rewritten after wal_retry(). */
static void lack(struct wal *wal, int error)
{
    wal->full = wal->tight = error;
    wal->stuck = wal->waits = true;
}

/* ---- appending ---- */

static struct wal_part *part_of(struct wal *wal, const struct wal_segment *segment)
{
    struct wal_batch *batch = &wal->gather;
    if (batch->n_parts > 0) {
        struct wal_part *last = &batch->parts[batch->n_parts - 1];
        if (last->seq == segment->seq && last->offset > 0 && last->block == NULL) return last;
    }
    struct wal_part *part = WAL_PUSH(wal, batch->parts, batch->n_parts, batch->cap_parts);
    *part = (struct wal_part){
        .seq = segment->seq,
        .offset = wal_offset_of(segment, segment->end),
        .at = batch->bytes.len,
    };
    return part;
}

/* Adds a record body that is in a reference-counted buffer (record->block) to the batch
 * without copying the body. The body is split into parts of at most WAL_SYNC_BYTES. */
static void block_put(struct wal *wal, struct wal_segment *segment, const struct wal_record *record)
{
    struct wal_batch *batch = &wal->gather;
    const uint8_t *at = record->body.at;
    size_t left = record->body.len;

    while (left > 0) {
        const size_t len = left < WAL_SYNC_BYTES ? left : WAL_SYNC_BYTES;
        struct wal_part *part = WAL_PUSH(wal, batch->parts, batch->n_parts, batch->cap_parts);
        *part = (struct wal_part){
            .seq = segment->seq,
            .offset = wal_offset_of(segment, segment->end),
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
    part_of(wal, segment)->len += padding;
    memset(buf_extend(&batch->bytes, padding), 0, padding);
    segment->end += padding;
}

static uint64_t record_put(struct wal *wal, struct wal_segment *segment,
                           const struct wal_record *record)
{
    const uint64_t size = wal_record_size(record->body.len);
    const struct wal_stand stand = {
        .seq = segment->seq,
        .lsn = segment->end,
        .watermark = wal->durable,
        .chain = segment->chain,
    };

    if (record->block == NULL) {
        part_of(wal, segment)->len += size;
        segment->chain = wal_record_put(buf_extend(&wal->gather.bytes, size), record, &stand);
        segment->end += size;
    } else {
        part_of(wal, segment)->len += WAL_RECORD_HEAD;
        segment->chain = wal_record_put_head(buf_extend(&wal->gather.bytes, WAL_RECORD_HEAD),
                                             record, &stand);
        segment->end += WAL_RECORD_HEAD;
        block_put(wal, segment, record);
        check(segment->end == stand.lsn + size);
    }
    wal->end = segment->end;
    return stand.lsn;
}

static uint64_t opening_size(const struct wal *wal)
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
static void opening_put(struct wal *wal, struct wal_segment *segment)
{
    uint64_t at = 0, key;
    void *value;

    while (hmap_next(&wal->groups, &at, &key, &value)) {
        const struct wal_group *group = value;
        const struct wal_record state = {
            .kind = WAL_STATE,
            .group = group->id,
            .index = group->state_index,
            .term = group->state_term,
            .body = buf_bytes(&group->state),
        };
        const struct wal_record base = {
            .kind = WAL_BASE,
            .group = group->id,
            .index = group->base_index,
            .term = group->base_term,
            .body = buf_bytes(&group->base),
        };
        if (group->has_state) record_put(wal, segment, &state);
        if (group->has_base) record_put(wal, segment, &base);
    }
    segment->opened = segment->end;
}

static struct wal_segment *segment_open(struct wal *wal, uint64_t size)
{
    struct wal_batch *batch = &wal->gather;
    const uint64_t opening = opening_size(wal);
    const uint64_t need = WAL_SEGMENT_HEAD + opening + size + WAL_NOTE;
    const uint64_t usual = wal->config.segment_bytes;
    const uint64_t length = need > usual ? need : usual;
    const uint64_t seq = wal->seq_next++;
    const struct wal_head head = {
        .seq = seq,
        .base = wal->end,
        .length = length,
        .first = wal->n_segments > 0 ? wal->segments[0].seq : seq,
        .opening = opening,
        .cluster = wal->config.cluster,
        .server = wal->config.server,
    };
    const struct wal_segment fresh = {
        .seq = seq,
        .base = wal->end,
        .end = wal->end,
        .first = head.first,
        .length = length,
        .made = length,
    };

    struct wal_segment *segment = wal_segment_add(wal, &fresh);
    if (batch->n_parts > 0) batch->parts[batch->n_parts - 1].sync = true;
    *WAL_PUSH(wal, batch->parts, batch->n_parts, batch->cap_parts) = (struct wal_part){
        .seq = seq,
        .at = batch->bytes.len,
        .len = WAL_SEGMENT_HEAD,
        .sync = true,
    };
    segment->chain = wal_head_put(buf_extend(&batch->bytes, WAL_SEGMENT_HEAD), &head);
    opening_put(wal, segment);
    check(segment->opened == segment->base + opening);
    wal->sealed = false;
    wal->begun = wal->now;
    return segment;
}

static bool segment_fits(const struct wal_segment *segment, uint64_t size)
{
    return wal_offset_of(segment, segment->end) + size + WAL_NOTE <= segment->length;
}

struct lsn wal_append(struct wal *wal, const struct wal_record *record)
{
    check(wal->phase == WAL_OPEN);
    check(!wal->failed);
    check(record->kind >= WAL_ENTRY && record->kind < WAL_KIND_END);
    check(record->tag < 16);
    check(record->body.len <= UINT32_MAX - 8);

    const uint64_t size = wal_record_size(record->body.len);
    struct wal_segment *segment = wal_segment_last(wal);
    if (segment == NULL || wal->sealed || !segment_fits(segment, size))
        segment = segment_open(wal, size);

    const uint64_t lsn = record_put(wal, segment, record);
    wal_record_note(wal, segment, record, lsn);
    wal->unmarked = wal->unmarked || record->kind != WAL_MARK;
    wal->gather.sync = wal->gather.sync || !record->lazy;
    return (struct lsn){wal->end};
}

void wal_sync_soon(struct wal *wal, struct lsn upto)
{
    if (upto.v > wal->sync_wanted) wal->sync_wanted = upto.v;
}

struct lsn wal_durable(const struct wal *wal)
{
    return (struct lsn){wal->durable};
}

uint64_t wal_backlog(const struct wal *wal)
{
    return wal->end - wal->durable;
}

bool wal_room(const struct wal *wal)
{
    return wal->phase == WAL_OPEN && !wal->failed && wal_lacks(wal, WAL_PARTS_ALL) == 0 &&
           wal->gather.bytes.len < wal->config.batch_bytes_max;
}

/* ---- the batch in flight ---- */

/* If the range `part` of a batch starts a new segment while the previous segment has
 * unsynced data, issues a sync of the previous segment and returns true. */
static bool segment_sync_give(struct wal *wal, const struct wal_part *part)
{
    const struct wal_segment *before = wal_segment_find(wal, part->seq - 1);

    if (part->offset > 0 || wal->written == wal->durable || before == NULL) return false;
    struct wal_op *op = wal_op_give(wal, WAL_JOB_SEGMENT_SYNC, 0);
    op->kind = WAL_OP_SYNC;
    op->file = before->file;
    wal->flight_left = 1;
    return true;
}

/* Extends the last write of a batch with zeros up to the end of the file's page, and
 * returns their number. If a write covers only a part of a page that is not in the page
 * cache, the kernel first reads that page from the disk, and the write waits. A recycled
 * file has usually left the cache. */
static size_t pad_to_page(struct wal *wal, const struct wal_part *part,
                          const struct wal_segment *segment)
{
    struct wal_batch *batch = &wal->flight;
    const uint64_t end = part->offset + part->len;
    const size_t zeros = (size_t)(-end % PAGE_BYTES);

    if (part != &batch->parts[batch->n_parts - 1] || part->block != NULL) return 0;
    /* An earlier write has already filled the page. */
    if (part->len + zeros < PAGE_BYTES) return 0;
    if (end + zeros > segment->length - WAL_NOTE) return 0;
    check(part->at + part->len == batch->bytes.len);
    check(batch->bytes.cap - batch->bytes.len >= zeros);
    memset(batch->bytes.at + batch->bytes.len, 0, zeros);
    return zeros;
}

static uint32_t part_give(struct wal *wal, const struct wal_part *part)
{
    const struct wal_segment *segment = wal_segment_find(wal, part->seq);
    check(segment != NULL);
    /* A segment has a file before it is written to (W6 in wal_state.h). */
    check(segment->bound);

    const struct buf *from = part->block != NULL ? &part->block->bytes : &wal->flight.bytes;
    struct wal_op *op = wal_op_give(wal, WAL_JOB_BATCH_WRITE, 0);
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
static void parts_give(struct wal *wal)
{
    const struct wal_batch *batch = &wal->flight;
    const struct wal_part *part = &batch->parts[wal->flight_at];
    uint32_t file;

    if (segment_sync_give(wal, part)) return;
    /* The buffer must not move once a write points into it; see pad_to_page(). */
    buf_reserve(&wal->flight.bytes, PAGE_BYTES);
    wal->flight_left = 0;
    do {
        part = &batch->parts[wal->flight_at++];
        file = part_give(wal, part);
        wal->flight_left++;
    } while (!part->sync && wal->flight_at < batch->n_parts);
    if (!part->sync) return;

    struct wal_op *op = wal_op_give(wal, WAL_JOB_BATCH_SYNC, 0);
    wal->flight_left++;
    op->kind = WAL_OP_SYNC;
    op->file = file;
}

/* ---- background sync of lazy records ---- */

/* Returns the number of unsynced bytes at which a background sync starts. The threshold
 * is lower near the end of a segment. The next segment cannot start until this one is
 * fully synced, so little data should remain to be synced then. */
static uint64_t beside_bytes(const struct wal *wal)
{
    const struct wal_segment *last = &wal->segments[wal->n_segments - 1];
    const uint64_t room = last->length - wal_offset_of(last, last->end);

    return room < WAL_BESIDE_BYTES ? WAL_BESIDE_BYTES / 8 : WAL_BESIDE_BYTES;
}

/* Returns when the next background sync is due, or 0 if none is needed or a sync is
 * already running. */
static struct instant beside_due(const struct wal *wal)
{
    /* If the batch that is being written will be synced, that sync also covers the
     * earlier unsynced records. */
    const bool flies = wal->flight_left > 0 && wal->flight.sync;

    if (wal->written <= wal->durable || wal->beside.active || flies || wal->stuck)
        return (struct instant){0};
    if (wal->durable < wal->sync_wanted && wal->written >= wal->sync_wanted) return wal->synced;
    if (wal->written - wal->durable >= beside_bytes(wal)) return wal->synced;
    return (struct instant){wal->synced.ns + wal->config.sync_every_ns};
}

/* Starts a background sync if one is due. Syncing one file suffices, because each segment
 * is synced before the next one starts. */
static void beside_give(struct wal *wal)
{
    const struct instant due = beside_due(wal);

    if (due.ns == 0 || wal->now.ns < due.ns) return;
    const struct wal_segment *segment = wal_segment_at(wal, wal->written - 1);
    check(segment != NULL);
    /* A segment that was written to has a file (W6 in wal_state.h). */
    check(segment->bound);
    struct wal_op *op = wal_op_give(wal, WAL_JOB_BESIDE_SYNC, 0);
    op->kind = WAL_OP_SYNC;
    op->file = segment->file;
    op->beside = true;
    wal->beside = (struct wal_beside){true, wal->written, wal->second_written, wal->now};
    const struct wal_batch empty = wal->syncing;
    wal->syncing = wal->unsynced;
    wal->unsynced = empty;
}

static void on_beside_synced(struct wal *wal, int error)
{
    const struct wal_beside done = wal->beside;
    wal->beside.active = false;
    if (error != 0) {
        lack(wal, error);
        return;
    }
    wal_batch_synced(wal);
    if (wal->durable < done.written) wal->durable = done.written;
    if (wal->second_durable < done.second) wal->second_durable = done.second;
    if (wal->synced.ns < done.begun.ns) wal->synced = done.begun;
}

static void submit(struct wal *wal)
{
    if (wal->flight_left > 0 || wal->stuck || wal->gather.n_parts == 0) return;
    wal_segments_bind(wal);
    if (!wal_segment_last(wal)->bound) return;

    const struct wal_batch empty = wal->flight;
    wal->flight = wal->gather;
    wal->gather = empty;
    wal->submitted = wal->end;
    wal->full = 0;
    wal->waits = false;
    wal->flight.sync |= wal->written - wal->durable > WAL_UNSYNCED_BYTES;
    wal->flight.parts[wal->flight.n_parts - 1].sync |= wal->flight.sync;
    wal->flight_at = 0;
    parts_give(wal);
}

static void all_synced(struct wal *wal)
{
    wal->durable = wal->written;
    wal->second_durable = wal->second_written;
    wal->synced = wal->now;
    wal_batch_empty(wal, &wal->unsynced);
    wal_batch_synced(wal);
}

static void flight_done(struct wal *wal)
{
    struct wal_batch *batch = &wal->flight;

    wal->written = wal->submitted;
    if (wal_segment_last(wal)->bound) wal->full = 0;
    for (size_t i = 0; i < batch->n_parts; i++)
        if (batch->parts[i].offset == 0) {
            wal->second_written = wal->first_written;
            wal->first_written = wal_segment_find(wal, batch->parts[i].seq)->first;
        }
    if (batch->sync)
        all_synced(wal);
    else
        wal_batch_hold(wal, batch);
    wal_batch_empty(wal, batch);
}

/* After a failed write or sync, rewrites all data that is not durable. Waits for
 * wal_retry() and for the outstanding writes and syncs to complete. */
static void write_again(struct wal *wal)
{
    if (!wal->stuck || wal->waits || wal->flight_left > 0 || wal->beside.active) return;
    wal->stuck = false;
    wal_batch_again(wal);
    wal->flight_at = 0;
    if (wal->flight.n_parts > 0) parts_give(wal);
    /* Nothing needs rewriting: the background sync failed, but a later sync made the data
     * durable. */
    else
        wal->full = 0;
}

static void on_segment_synced(struct wal *wal, int error)
{
    check(wal->flight_left == 1);
    wal->flight_left = 0;
    if (error != 0) lack(wal, error);
    if (wal->stuck) return;
    all_synced(wal);
    parts_give(wal);
}

static void on_batch_op(struct wal *wal, const struct wal_flying *done, int error)
{
    const bool is_last = wal->flight_at == wal->flight.n_parts;

    check(wal->flight_left > 0);
    wal->flight_left--;
    if (error != 0) lack(wal, error);
    if (wal->config.bug_durable_before_sync && is_last && wal->flight_left == 1 &&
        done->job == WAL_JOB_BATCH_WRITE)
        wal->durable = wal->submitted;
    if (wal->flight_left > 0 || wal->stuck) return;
    if (is_last)
        flight_done(wal);
    else
        parts_give(wal);
}

/* ---- producing the output of a call ---- */

static void mark(struct wal *wal)
{
    wal_append(wal, &(struct wal_record){.kind = WAL_MARK});
    wal->unmarked = false;
}

static void segment_begin_when_due(struct wal *wal)
{
    const struct instant due = wal_segment_due(wal);

    if (due.ns == 0 || due.ns > wal->now.ns || wal->flight_left > 0) return;
    wal->sealed = true;
    mark(wal);
}

/* Appends a WAL_MARK record when the log is idle. That record stores how far the log is
 * durable, which lets recovery distinguish corruption in the last batch from an
 * incomplete write. */
static void mark_when_idle(struct wal *wal)
{
    if (wal->gather.n_parts > 0) wal->active = wal->now;
    if (!wal->unmarked || wal->flight_left > 0 || wal->gather.n_parts > 0) return;
    if (wal->now.ns - wal->active.ns < wal->config.idle_mark_ns) return;
    mark(wal);
}

static void derive(struct wal *wal)
{
    if (wal->phase != WAL_OPEN || wal->failed) return;

    segment_begin_when_due(wal);
    mark_when_idle(wal);
    write_again(wal);
    submit(wal);
    beside_give(wal);
    wal_segments_tend(wal);
    wal_reads_tend(wal);
}

static struct instant sooner(struct instant a, struct instant b)
{
    if (a.ns == 0) return b;
    return b.ns == 0 || a.ns < b.ns ? a : b;
}

static struct instant wake_of(const struct wal *wal)
{
    if (wal->phase != WAL_OPEN || wal->failed) return (struct instant){0};
    if (wal->n_requests > 0 && !wal->fetch.flying)
        return (struct instant){wal->now.ns > 0 ? wal->now.ns : 1};

    struct instant wake = beside_due(wal);
    if (wal->flight_left > 0 || wal->gather.n_parts > 0) return wake;
    if (wal->unmarked)
        wake = sooner(wake, (struct instant){wal->active.ns + wal->config.idle_mark_ns});
    wake = sooner(wake, wal_spares_due(wal));
    return sooner(wake, wal_segment_due(wal));
}

static void begin(struct wal *wal, struct instant now)
{
    wal_verify(wal);
    if (now.ns > wal->now.ns) wal->now = now;
    wal->n_dones = 0;
    wal_reads_trim(wal);
    wal->rec.n_records = 0;
    if (wal->opened_told) wal_recover_free(wal);
}

static void finish(struct wal *wal, uint64_t id_from, struct wal_out *out)
{
    /* After a fatal error, return no file operations to the host, not even those that
     * this call has already created. */
    if (wal->failed) id_from = wal->op_next;
    ops_collect(wal, id_from);
    *out = (struct wal_out){
        .ops = wal->ops,
        .n_ops = (uint32_t)wal->n_ops,
        .durable = {wal->durable},
        .written = {wal->written > wal->durable ? wal->written : wal->durable},
        .recovered = wal->rec.records,
        .n_recovered = (uint32_t)wal->rec.n_records,
        .open_error = wal->open_error,
        .open_text = wal->open_error != WAL_OPEN_OK ? wal->text : NULL,
        .reads = wal->dones,
        .n_reads = wal->n_dones,
        .failed = wal->failed,
        .failed_text = wal->failed ? wal->text : NULL,
        .full = wal_lacks(wal, WAL_PARTS_DATA),
        .low = wal_lacks(wal, WAL_PARTS_ALL) == 0,
        .wake = wake_of(wal),
    };
    if (wal->phase >= WAL_OPEN && !wal->opened_told) {
        wal->opened_told = true;
        out->opened = true;
        out->damage = wal->rec.damage;
        out->n_damage = (uint32_t)wal->rec.n_damage;
        out->torn = wal->rec.torn;
    }
    wal_verify(wal);
}

void wal_open(struct wal *wal, const struct wal_file *files, uint32_t n, struct wal_out *out)
{
    check(wal->phase == WAL_NEW);

    const uint64_t id_from = wal->op_next;
    begin(wal, (struct instant){0});
    wal_recover_begin(wal, files, n);
    derive(wal);
    finish(wal, id_from, out);
}

void wal_end_iteration(struct wal *wal, struct instant now, struct wal_out *out)
{
    const uint64_t id_from = wal->op_next;

    begin(wal, now);
    if (wal->opened_told && wal->settled == UINT64_MAX) wal->settled = wal->end;
    derive(wal);
    finish(wal, id_from, out);
}

static void on_done(struct wal *wal, const struct wal_flying *done, int error, uint64_t got)
{
    const bool is_write = done->op.kind == WAL_OP_WRITE || done->op.kind == WAL_OP_SYNC;
    const bool waits = file_error_is_transient(error) && wal->phase == WAL_OPEN;
    if (is_write && error != 0 && !waits) {
        wal_fail(wal, &done->op, error);
        return;
    }
    if (wal->config.bug_full_is_synced && done->op.kind == WAL_OP_SYNC) error = 0;
    switch (done->job) {
    case WAL_JOB_HEAD:
    case WAL_JOB_NOTE:
    case WAL_JOB_PROBE:
    case WAL_JOB_SCAN:
    case WAL_JOB_AGAIN_READ:
    case WAL_JOB_AGAIN_WRITE:
    case WAL_JOB_AGAIN_SYNC: wal_recover_done(wal, done, error, got); break;
    case WAL_JOB_CREATE: wal_create_done(wal, &done->op, error); break;
    case WAL_JOB_BATCH_WRITE:
    case WAL_JOB_BATCH_SYNC: on_batch_op(wal, done, error); break;
    case WAL_JOB_SEGMENT_SYNC: on_segment_synced(wal, error); break;
    case WAL_JOB_BESIDE_SYNC: on_beside_synced(wal, error); break;
    case WAL_JOB_RETIRE_WRITE: wal->note_failed = error != 0; break;
    case WAL_JOB_RETIRE_SYNC: wal_retire_done(wal, error); break;
    case WAL_JOB_REMOVE: wal_remove_done(wal, &done->op, error); break;
    case WAL_JOB_FETCH: wal_fetch_done(wal, &done->op, error, got); break;
    }
}

void wal_op_done(struct wal *wal, uint64_t id, int error, uint64_t got, struct instant now,
                 struct wal_out *out)
{
    const uint64_t id_from = wal->op_next;

    begin(wal, now);
    const struct wal_flying done = flying_take(wal, id);
    if (got > done.op.length) got = done.op.length;
    if (!wal->failed) on_done(wal, &done, error, got);
    derive(wal);
    finish(wal, id_from, out);
}

/* ---- the rest of the interface ---- */

void wal_release(struct wal *wal, struct group_id group, struct log_index upto)
{
    struct wal_group *known = wal_group_find(wal, group);

    if (known != NULL && known->released < upto.v) known->released = upto.v;
}

void wal_retry(struct wal *wal)
{
    wal->waits = false;
    wal->spare_at.ns = 0;
}

void wal_make_way(struct wal *wal, bool make_way)
{
    wal->makes_way = make_way;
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
        check(segment->bound || !segment[1].bound);
    }
    /* The last segment has the latest number and ends where the log ends (W1 and W2 in
     * wal_state.h). */
    if (n > 0) check(wal->segments[n - 1].seq + 1 == wal->seq_next);
    if (n > 0) check(wal->segments[n - 1].end == wal->end);
}

/* Checks that the batch being collected holds exactly the log data that is not yet
 * submitted for writing, without gaps (W5 in wal_state.h). */
static void verify_gather(const struct wal *wal)
{
    size_t at = 0;
    uint64_t log_bytes = 0;

    for (size_t i = 0; i < wal->gather.n_parts; i++) {
        const struct wal_part *part = &wal->gather.parts[i];
        if (part->offset > 0) log_bytes += part->len;
        if (part->block != NULL) continue;
        check(part->at == at);
        at += part->len;
    }
    check(at == wal->gather.bytes.len);
    check(wal->submitted + log_bytes == wal->end);
}

/* Checks that each group's sparse index of entries strictly increases in both log index
 * and LSN (W7 in wal_state.h). */
static void verify_places(const struct wal *wal)
{
    uint64_t at = 0, key;
    void *value;

    while (hmap_next(&wal->groups, &at, &key, &value)) {
        const struct wal_group *group = value;
        for (size_t i = 1; i < group->n_places; i++) {
            check(group->places[i - 1].index < group->places[i].index);
            check(group->places[i - 1].lsn < group->places[i].lsn);
        }
    }
}

void wal_verify(const struct wal *wal)
{
    /* A record is appended, submitted for writing, written and synced, in that order (W3
     * in wal_state.h). */
    check(wal->submitted <= wal->end);
    check(wal->written <= wal->submitted);
    check(wal->durable <= wal->written || wal->config.bug_durable_before_sync);
    /* Unless a write or sync has failed (`stuck`), a batch is being written exactly while
     * file operations for it are outstanding (W4 in wal_state.h). */
    check(wal->stuck || (wal->flight_left == 0) == (wal->flight.n_parts == 0));
    if (wal->phase != WAL_OPEN) return;

    /* If no batch is being written and none has failed, all submitted records are written
     * (W4 in wal_state.h). */
    check(wal->flight_left > 0 || wal->stuck || wal->written == wal->submitted);
#ifdef SENNIT_CHECK_SLOW
    verify_segments(wal);
    verify_gather(wal);
    verify_places(wal);
#else
    (void)verify_segments;
    (void)verify_gather;
    (void)verify_places;
#endif
}
