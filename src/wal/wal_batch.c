/* SPDX-License-Identifier: Apache-2.0 */
/* Keeps batches of WAL records in memory until they are durable. The data moves through these
 * fields of struct wal:
 *
 *     next_batch ──► in_flight ──► synced: durable, freed
 *                        └─ lazy ──► unsynced ──► syncing ──► durable, freed
 *
 * `next_batch` collects new records, and `in_flight` is being written. A batch that allows a
 * delayed sync (lazy) then waits in `unsynced`, and moves to `syncing` when a background sync
 * starts.
 *
 * When a write or sync fails for lack of space, the file's content is unknown. Some systems mark
 * the unwritten pages as clean, and others revert them. The log therefore rewrites the data from
 * the batches in memory. */
#include "wal/wal_state.h"

/* An emptied batch frees its buffer if the buffer has grown to more than this multiple of
 * `batch_bytes_max`, or to more than 1/BUFFER_MEMORY_DIVISOR of the memory limit. */
enum { BUFFER_SLACK_FACTOR = 4, BUFFER_MEMORY_DIVISOR = 32 };
/* wal.syncing and wal.unsynced hold copies of records that await a sync. When no records
 * are waiting, their buffers are freed if larger than this size. */
enum { IDLE_BUFFER_BYTES_MAX = 1 << 20 };

static void unref_batch_blocks(struct wal_batch *batch)
{
    for (size_t i = 0; i < batch->n_parts; i++)
        block_unref(batch->parts[i].block);
}

void wal_batch_clear(struct wal *wal, struct wal_batch *batch)
{
    unref_batch_blocks(batch);
    batch->n_parts = 0;
    batch->sync = false;
    batch->bytes.len = 0;
    if (batch->bytes.cap / BUFFER_SLACK_FACTOR > wal->config.batch_bytes_max ||
        (wal->mem->limit != 0 && batch->bytes.cap > wal->mem->limit / BUFFER_MEMORY_DIVISOR))
        buf_free(&batch->bytes);
}

/* Records that are synced only once per second can fill many MB of buffer. Keep such
 * large buffers only while those writes continue, because new memory costs a page fault for
 * every 4 KB. When the writes end, the sync of the last WAL_WATERMARK record frees the buffers. */
void wal_discard_synced_batch(struct wal *wal)
{
    wal_batch_clear(wal, &wal->syncing);
    if (wal->unsynced.n_parts > 0 || wal->needs_watermark) return;
    if (wal->syncing.bytes.cap > IDLE_BUFFER_BYTES_MAX) buf_free(&wal->syncing.bytes);
    if (wal->unsynced.bytes.cap > IDLE_BUFFER_BYTES_MAX) buf_free(&wal->unsynced.bytes);
}

void wal_batch_free(struct wal *wal, struct wal_batch *batch)
{
    unref_batch_blocks(batch);
    buf_free(&batch->bytes);
    mem_free(wal->mem, batch->parts, batch->cap_parts * sizeof *batch->parts);
}

/* Returns true if `part` directly follows `last`, so that one write can cover both. */
static bool is_contiguous(const struct wal_batch_part *last, const struct wal_batch_part *part)
{
    return last->block == NULL && part->block == NULL && !last->sync && last->seq == part->seq &&
           last->offset + last->len == part->offset;
}

static void copy_part(struct wal *wal, struct wal_batch *into, const struct wal_batch_part *part,
                      const struct wal_batch *from)
{
    struct wal_batch_part copy = *part;

    if (part->block != NULL) {
        block_ref(part->block);
    } else {
        copy.at = into->bytes.len;
        buf_put(&into->bytes, from->bytes.at + part->at, part->len);
    }
    if (into->n_parts > 0 && is_contiguous(&into->parts[into->n_parts - 1], &copy)) {
        into->parts[into->n_parts - 1].len += copy.len;
        into->parts[into->n_parts - 1].sync = copy.sync;
        return;
    }
    *WAL_PUSH(wal, into->parts, into->n_parts, into->cap_parts) = copy;
}

void wal_retain_unsynced_batch(struct wal *wal, const struct wal_batch *batch)
{
    size_t i = batch->n_parts;

    /* A batch is written in ranges (parts), some of which are followed by a sync. Skip
     * the ranges up to the last such sync, because they are already durable. */
    while (i > 0 && !batch->parts[i - 1].sync)
        i--;
    for (; i < batch->n_parts; i++)
        copy_part(wal, &wal->unsynced, &batch->parts[i], batch);
}

static void move_batch_into(struct wal *wal, struct wal_batch *into, struct wal_batch *from)
{
    for (size_t i = 0; i < from->n_parts; i++)
        copy_part(wal, into, &from->parts[i], from);
    wal_batch_clear(wal, from);
    /* The next batch may start a new segment, and this data must be durable before that
     * segment's header is written. */
    if (into->n_parts > 0) into->parts[into->n_parts - 1].sync = true;
}

void wal_build_rewrite_batch(struct wal *wal)
{
    struct wal_batch *all = &wal->syncing;

    move_batch_into(wal, all, &wal->unsynced);
    move_batch_into(wal, all, &wal->in_flight);
    all->sync = true;

    const struct wal_batch empty = wal->in_flight;
    wal->in_flight = *all;
    *all = empty;
}
