/* SPDX-License-Identifier: Apache-2.0 */
/* Reads, creates and updates the watermark file. See wal_watermark.h. */
#include "wal/wal_watermark.h"

#include "base/file_error.h"
#include "base/minmax.h"
#include "base/mutation.h"
#include "wal/wal_state.h"

enum { RETRY_INTERVAL_MS = 1000 };

static struct wal_op *issue_file_op(struct wal *wal, enum wal_op_purpose job, enum wal_op_kind kind)
{
    struct wal_op *op = wal_issue_op(wal, job, 0);

    op->kind = kind;
    op->file = WAL_WATERMARK_FILE;
    op->length = kind == WAL_OP_SYNC ? 0 : WAL_NOTE_BYTES;
    op->is_background = kind == WAL_OP_WRITE || kind == WAL_OP_SYNC;
    return op;
}

void wal_watermark_issue_read(struct wal *wal, uint64_t file_length)
{
    struct wal_watermark_file *file = &wal->watermark_file;

    file->is_enabled = true;
    file->exists = file_length == WAL_NOTE_BYTES;
    issue_file_op(wal, WAL_JOB_READ_WATERMARK, WAL_OP_READ)->into = file->bytes;
}

void wal_watermark_on_read(struct wal *wal)
{
    struct wal_watermark_file *file = &wal->watermark_file;

    if (IS_MUTANT(wal->config.mutant, zeroed_end_is_unused) ||
        !wal_decode_watermark_file(file->bytes, &wal->config, &file->lsn))
        return;
    wal->recovery.watermark = file->lsn;
}

void wal_enable_watermark_file(struct wal *wal)
{
    wal->watermark_file.is_enabled = true;
}

void wal_request_watermark(struct wal *wal)
{
    wal->watermark_file.requested_lsn = wal->end;
    wal_request_sync(wal, (struct lsn){wal->end});
}

bool wal_is_watermark_pending(const struct wal *wal)
{
    const struct wal_watermark_file *file = &wal->watermark_file;

    return file->is_enabled && !file->has_failed && file->lsn < file->requested_lsn;
}

struct instant wal_watermark_op_time(const struct wal *wal)
{
    const struct wal_watermark_file *file = &wal->watermark_file;
    uint64_t due_ns;

    /* The file may be the only evidence of a loss, until the caller has recorded that loss. */
    if (!file->is_enabled || file->is_busy || wal->n_segments == 0 ||
        wal->durable < wal->retire_barrier_lsn)
        return (struct instant){0};
    if (file->lsn != wal->durable)
        due_ns = wal_is_watermark_pending(wal) ? wal->now.ns : file->write_at.ns;
    else if (file->needs_sync)
        due_ns = file->sync_at.ns;
    else
        return (struct instant){0};
    return (struct instant){max_u64(due_ns, 1)};
}

void wal_watermark_issue_op(struct wal *wal)
{
    struct wal_watermark_file *file = &wal->watermark_file;
    const struct instant due = wal_watermark_op_time(wal);

    if (due.ns == 0 || wal->now.ns < due.ns) return;
    file->is_busy = true;
    if (!file->exists) {
        issue_file_op(wal, WAL_JOB_UPDATE_WATERMARK, WAL_OP_CREATE);
    } else if (file->needs_sync && wal->now.ns >= file->sync_at.ns) {
        issue_file_op(wal, WAL_JOB_UPDATE_WATERMARK, WAL_OP_SYNC);
        file->sync_at.ns = wal->now.ns + wal->config.sync_every_ns;
    } else {
        file->lsn_in_flight = wal->durable;
        wal_encode_watermark_file(file->bytes, &wal->config, wal->durable);
        issue_file_op(wal, WAL_JOB_UPDATE_WATERMARK, WAL_OP_WRITE)->data = (struct bytes){
            file->bytes, sizeof file->bytes};
        file->write_at.ns = wal->now.ns + wal->config.idle_watermark_ns;
    }
}

void wal_watermark_on_op_done(struct wal *wal, const struct wal_op *op, int error)
{
    struct wal_watermark_file *file = &wal->watermark_file;

    file->is_busy = false;
    file->has_failed = error != 0;
    file->needs_sync = error == 0 && op->kind == WAL_OP_WRITE;
    if (error != 0) {
        if (!file_error_is_transient(error)) wal_fail(wal, op, error);
        file->lsn = 0; /* The file's content is unknown. */
        file->write_at.ns = wal->now.ns + RETRY_INTERVAL_MS * NS_PER_MS;
    } else if (op->kind == WAL_OP_CREATE) {
        file->exists = true;
        file->lsn = 0;
    } else if (op->kind == WAL_OP_WRITE) {
        file->lsn = file->lsn_in_flight;
    }
}
