/* SPDX-License-Identifier: Apache-2.0 */
/* Creates, recycles and removes the files of the write-ahead log. A file that holds no
 * needed segment and can be reused is a "spare". When a segment is no longer needed, a
 * "retirement note" in its file's last 64 bytes records that fact.
 *
 *      CREATE ──► spare ──► in use ──► retirement note synced ──► spare, or removed
 *
 * Recovery needs that record to tell a retired segment from a missing one. The note
 * survives the recycling of its file, but not the file's removal. Each segment header
 * also names the oldest needed segment, so a file is removed only after the headers of
 * two later segments confirm that its segment is retired. Two headers are required
 * because one may become corrupt. */
#include <errno.h>

#include "base/file_error.h"
#include "wal/wal_state.h"

/* TRASH_WAIT_MS: an old file can be removed only after later segment headers have
 * recorded that its segment is no longer needed. If a file is waiting for that and the
 * current segment is this old, a new segment is started early. TEND_AGAIN_MS: the
 * interval for retrying file operations after a resource shortage. */
enum { TRASH_WAIT_MS = 1000, TEND_AGAIN_MS = 1000 };
/* A lightly loaded log needs SEGMENTS_USUAL files beyond the setting `wal-keep`: two that
 * await a checkpoint, one in use and one for the next segment. Further unused files are
 * removed once no segment has been started for CALM_MS. */
enum { SEGMENTS_USUAL = 4, CALM_MS = 5000 };

struct wal_segment *wal_segment_last(struct wal *wal)
{
    return wal->n_segments > 0 ? &wal->segments[wal->n_segments - 1] : NULL;
}

struct wal_segment *wal_segment_find(struct wal *wal, uint64_t seq)
{
    if (wal->n_segments == 0 || seq < wal->segments[0].seq) return NULL;
    /* Segments are numbered without a gap (W1 in wal_state.h), so the number gives the
     * array index. */
    const uint64_t at = seq - wal->segments[0].seq;
    return at < wal->n_segments ? &wal->segments[at] : NULL;
}

struct wal_segment *wal_segment_at(struct wal *wal, uint64_t lsn)
{
    size_t low = 0, high = wal->n_segments;

    while (low < high) {
        const size_t mid = low + (high - low) / 2;
        if (wal->segments[mid].end <= lsn)
            low = mid + 1;
        else
            high = mid;
    }
    if (low == wal->n_segments || wal->segments[low].base > lsn) return NULL;
    return &wal->segments[low];
}

struct wal_segment *wal_segment_add(struct wal *wal, const struct wal_segment *from)
{
    struct wal_segment *segment = WAL_PUSH(wal, wal->segments, wal->n_segments, wal->cap_segments);

    *segment = *from;
    wal->bytes_held += segment->length;
    return segment;
}

/* Returns the log index up to which the group must call wal_release() before the group
 * stops needing the segment. Entries that a Raft log truncation has overwritten are
 * needed only until the entry that replaced them is released. Otherwise a group whose log
 * never regains its old length would keep the segment forever. */
static uint64_t needed_upto(const struct wal_segment *segment, const struct wal_need *need,
                            const struct wal_group *group)
{
    const bool is_cut = segment->seq < group->cut_seq && need->highest > group->cut_index;

    return is_cut ? group->cut_index : need->highest;
}

bool wal_segment_pinned(const struct wal *wal, struct wal_segment *segment)
{
    /* Once a group no longer needs its entries in this segment (wal_release()), it never
     * needs the segment again. So skip the first `satisfied` groups, for which earlier
     * calls have already established that. */
    for (; segment->satisfied < segment->n_needs; segment->satisfied++) {
        const struct wal_need *need = &segment->needs[segment->satisfied];
        const struct wal_group *group = wal_group_find(wal, need->group);

        if (need->highest == 0 || group == NULL) continue;
        if (group->since_seq > segment->seq) continue;
        if (needed_upto(segment, need, group) <= group->released) continue;
        return true;
    }
    return false;
}

void wal_idle_add(struct wal *wal, struct wal_idle_file idle)
{
    if (idle.length == wal->config.segment_bytes && wal->n_spares < WAL_SPARES_MAX)
        *WAL_PUSH(wal, wal->spares, wal->n_spares, wal->cap_spares) = idle;
    else
        *WAL_PUSH(wal, wal->trash, wal->n_trash, wal->cap_trash) = idle;
}

/* Assign files oldest segment first, because each header must be durable before the next
 * header is written. */
void wal_segments_bind(struct wal *wal)
{
    size_t at = wal->n_segments;

    while (at > 0 && !wal->segments[at - 1].bound)
        at--;
    for (; at < wal->n_segments; at++) {
        struct wal_segment *segment = &wal->segments[at];
        size_t s = 0;
        while (s < wal->n_spares && wal->spares[s].length != segment->length)
            s++;
        if (s == wal->n_spares) return;

        segment->file = wal->spares[s].file;
        segment->bound = true;
        wal->spares[s] = wal->spares[--wal->n_spares];
    }
}

static bool may_be_removed(const struct wal *wal, const struct wal_idle_file *idle)
{
    /* A segment number (seq) of 0 means that the file never held a segment. */
    return idle->seq == 0 || idle->seq < wal->second_durable;
}

/* Returns true if a file is waiting to be removed, and only needs new segment headers to
 * record that the file's old segment is no longer needed. */
static bool trash_waits(const struct wal *wal)
{
    for (size_t i = 0; i < wal->n_trash && wal->n_segments > 0; i++)
        if (!may_be_removed(wal, &wal->trash[i]) && wal->trash[i].seq < wal->segments[0].seq)
            return true;
    return false;
}

struct instant wal_segment_due(const struct wal *wal)
{
    if (wal->n_spares == 0 || !trash_waits(wal)) return (struct instant){0};
    return (struct instant){wal->begun.ns + TRASH_WAIT_MS * MS_NS};
}

/* Returns the size in bytes of the file to create now, or 0 if no file is needed. */
static uint64_t wanted_length(const struct wal *wal)
{
    for (size_t i = 0; i < wal->n_segments; i++)
        if (!wal->segments[i].bound) return wal->waits ? 0 : wal->segments[i].length;

    if (wal->n_spares > 0 && wal->tight == 0) return 0;
    if (wal->spare_refused != 0 && wal->now.ns < wal->spare_at.ns) return 0;
    if (wal->tight == 0 && wal->n_segments > 0 && !wal->sealed && !trash_waits(wal)) {
        const struct wal_segment *last = &wal->segments[wal->n_segments - 1];
        if (wal_offset_of(last, last->end) < last->length / 2) return 0;
    }
    return wal->config.segment_bytes;
}

/* After a write or sync has failed for lack of space (wal->tight), the log accepts only
 * deletes from clients until a whole file can be created again. When no file for the next
 * segment can be created, the last quarter of the current segment is reserved for
 * deletes, which free space. The last sixteenth is reserved for entries that were already
 * accepted or that come from leaders. */
int wal_lacks(const struct wal *wal, uint32_t parts)
{
    if (wal->full != 0) return wal->full;
    if (wal->tight != 0 && parts == WAL_PARTS_DATA) return wal->tight;
    if (wal->spare_refused == 0) return 0;
    if (wal->n_spares > 0 || wal->n_segments == 0) return 0;
    const struct wal_segment *last = &wal->segments[wal->n_segments - 1];
    const uint64_t used = wal_offset_of(last, last->end);
    return used > last->length - wal->config.segment_bytes / parts ? wal->spare_refused : 0;
}

/* Records that a file could not be created. Existing data is unaffected, so nothing has
 * to be rewritten. */
static void refused(struct wal *wal, int error)
{
    const struct wal_segment *last = wal_segment_last(wal);

    if (last != NULL && !last->bound) {
        wal->full = error;
        wal->waits = true;
    } else {
        wal->spare_refused = error;
        wal->spare_at.ns = wal->now.ns + TEND_AGAIN_MS * MS_NS;
    }
}

static void create(struct wal *wal)
{
    if (wal->creating) return;
    /* Assign existing unused files to segments first. Otherwise a segment that has no
     * file only because its batch is not submitted yet would cause a needless file
     * creation. */
    wal_segments_bind(wal);
    const uint64_t length = wanted_length(wal);
    if (length == 0) return;
    if (wal->makes_way) {
        refused(wal, ENOSPC);
        return;
    }

    struct wal_op *op = wal_op_give(wal, WAL_JOB_CREATE, 0);
    op->kind = WAL_OP_CREATE;
    op->file = wal->file_next++;
    op->length = length;
    op->once = length != wal->config.segment_bytes;
    wal->creating = true;
}

void wal_create_done(struct wal *wal, const struct wal_op *op, int error)
{
    wal->creating = false;
    if (error == 0) {
        wal->spare_refused = wal->tight = 0;
        *WAL_PUSH(wal, wal->spares, wal->n_spares,
                  wal->cap_spares) = (struct wal_idle_file){op->file, op->length, 0};
    } else if (file_error_is_transient(error)) {
        refused(wal, error);
        *WAL_PUSH(wal, wal->trash, wal->n_trash,
                  wal->cap_trash) = (struct wal_idle_file){op->file, op->length, 0};
    } else {
        wal_fail(wal, op, error);
    }
}

/* Returns true if some segment after the oldest durably holds a copy of every group's
 * latest WAL_STATE and WAL_BASE record, so that the oldest segment's copies are not
 * needed. With no groups there are no copies, so the function also requires durable data
 * beyond the later segment's first LSN (`base`), which proves that its header is
 * durable. */
static bool opened_later(const struct wal *wal)
{
    for (size_t i = 1; i < wal->n_segments; i++) {
        const struct wal_segment *segment = &wal->segments[i];
        if (segment->opened <= wal->durable && segment->base < wal->durable) return true;
    }
    return false;
}

static void segment_drop(struct wal *wal)
{
    struct wal_segment *oldest = &wal->segments[0];

    wal->bytes_held -= oldest->length;
    mem_free(wal->mem, oldest->needs, oldest->cap_needs * sizeof *oldest->needs);
    wal->n_segments--;
    memmove(wal->segments, wal->segments + 1, wal->n_segments * sizeof *wal->segments);
}

/* Releases the oldest segment, whose file has been truncated. Normally a note in the
 * file's last 64 bytes records that the segment is no longer needed, but this file has
 * lost those bytes. The file is therefore kept until later segment headers record that
 * fact. If the server restarts before then, recovery treats the segment as needed
 * again. */
static void drop_without_note(struct wal *wal)
{
    const struct wal_segment *oldest = &wal->segments[0];

    *WAL_PUSH(wal, wal->trash, wal->n_trash,
              wal->cap_trash) = (struct wal_idle_file){oldest->file, oldest->length, oldest->seq};
    segment_drop(wal);
}

void wal_set_keep(struct wal *wal, uint64_t bytes)
{
    wal->config.keep_bytes = bytes;
}

/* Retires the oldest segment if it is no longer needed. Retiring writes and syncs a note
 * in the file's last 64 bytes, after which the file can be reused. */
static void retire(struct wal *wal)
{
    if (wal->retiring || wal->n_segments < 2 || wal->now.ns < wal->tend_at.ns) return;
    struct wal_segment *oldest = &wal->segments[0];
    if (wal->durable < wal->settled || !opened_later(wal)) return;
    /* Keep `keep_bytes` of log for lagging followers, unless disk space is short. The
     * newest segment does not count, because it may be almost empty. */
    const uint64_t kept = wal->bytes_held - oldest->length -
                          wal->segments[wal->n_segments - 1].length;
    if (!wal_is_short_of_space(wal) && kept < wal->config.keep_bytes) return;
    if (wal_segment_pinned(wal, oldest)) return;
    if (oldest->length < oldest->made) {
        drop_without_note(wal);
        return;
    }

    const struct wal_head head = {
        .seq = oldest->seq,
        .cluster = wal->config.cluster,
        .server = wal->config.server,
    };
    wal_note_put(wal->note, &head);
    struct wal_op *op = wal_op_give(wal, WAL_JOB_RETIRE_WRITE, 0);
    op->kind = WAL_OP_WRITE;
    op->file = oldest->file;
    op->offset = oldest->length - WAL_NOTE;
    op->length = WAL_NOTE;
    op->data = (struct bytes){wal->note, WAL_NOTE};
    op->beside = true;
    op = wal_op_give(wal, WAL_JOB_RETIRE_SYNC, 0);
    op->kind = WAL_OP_SYNC;
    op->file = oldest->file;
    op->beside = true;
    wal->retiring = true;
}

/* After a failure, postpones removing files and marking old segments as no longer needed
 * (retiring them). Retiring only overwrites existing bytes, but on copy-on-write file
 * systems even that can fail for lack of space. */
static void tend_later(struct wal *wal)
{
    wal->tend_at.ns = wal->now.ns + TEND_AGAIN_MS * MS_NS;
}

void wal_retire_done(struct wal *wal, int error)
{
    const struct wal_segment *oldest = &wal->segments[0];

    wal->retiring = false;
    /* The note that marks this segment as no longer needed may be invalid on disk if its
     * write or sync failed, so keep the segment and retry later. */
    if (error != 0 || wal->note_failed) {
        tend_later(wal);
        return;
    }
    wal_idle_add(wal, (struct wal_idle_file){oldest->file, oldest->length, oldest->seq});
    segment_drop(wal);
}

/* A burst of writes leaves more unused files (spares) than a lightly loaded log needs.
 * The surplus is removed once no segment has been started for CALM_MS. While the storage
 * engine needs space, give_up_spares() follows another rule, which has no timer. */
struct instant wal_spares_due(const struct wal *wal)
{
    const uint64_t most = wal->config.keep_bytes + SEGMENTS_USUAL * wal->config.segment_bytes;
    const uint64_t spare = wal->n_spares * wal->config.segment_bytes;
    const uint64_t calm_ns = wal->begun.ns + CALM_MS * MS_NS;

    if (wal->n_spares <= 1 || wal->bytes_held + spare <= most || wal->beside.active ||
        wal->makes_way)
        return (struct instant){0};
    return (struct instant){calm_ns > wal->tend_at.ns ? calm_ns : wal->tend_at.ns};
}

static bool has_too_many_spares(const struct wal *wal)
{
    const struct instant due = wal_spares_due(wal);

    return due.ns != 0 && due.ns <= wal->now.ns;
}

/* Queues spares (unused files kept for reuse) for removal when there are too many or the
 * storage engine needs the disk space. A file cannot be removed until two later segment
 * headers confirm that its old segment is no longer needed. A file without that
 * confirmation remains a spare if disk space is short. If there are merely too many
 * spares, the file is queued anyway, and new segments start early so that their headers
 * provide the confirmation. */
static void give_up_spares(struct wal *wal)
{
    for (size_t i = wal->n_spares; i-- > 0;) {
        if (!wal->makes_way && !has_too_many_spares(wal)) return;
        if (wal->makes_way && !may_be_removed(wal, &wal->spares[i])) continue;
        *WAL_PUSH(wal, wal->trash, wal->n_trash, wal->cap_trash) = wal->spares[i];
        wal->spares[i] = wal->spares[--wal->n_spares];
    }
}

static void remove_trash(struct wal *wal)
{
    /* Remove nothing during a background sync, which may be using one of these files. */
    if (wal->beside.active || wal->now.ns < wal->tend_at.ns) return;
    give_up_spares(wal);
    for (size_t i = 0; i < wal->n_trash;) {
        const struct wal_idle_file idle = wal->trash[i];
        if (!may_be_removed(wal, &idle)) {
            i++;
            continue;
        }
        struct wal_op *op = wal_op_give(wal, WAL_JOB_REMOVE, 0);
        op->kind = WAL_OP_REMOVE;
        op->file = idle.file;
        wal->trash[i] = wal->trash[--wal->n_trash];
    }
}

/* Retry the removal only after a transient error. After any other error, the next
 * recovery finds the file again. */
void wal_remove_done(struct wal *wal, const struct wal_op *op, int error)
{
    if (!file_error_is_transient(error)) return;
    *WAL_PUSH(wal, wal->trash, wal->n_trash,
              wal->cap_trash) = (struct wal_idle_file){.file = op->file};
    tend_later(wal);
}

void wal_segments_tend(struct wal *wal)
{
    retire(wal);
    remove_trash(wal);
    create(wal);
}

void wal_segments_free(struct wal *wal)
{
    while (wal->n_segments > 0)
        segment_drop(wal);
    mem_free(wal->mem, wal->segments, wal->cap_segments * sizeof *wal->segments);
    mem_free(wal->mem, wal->spares, wal->cap_spares * sizeof *wal->spares);
    mem_free(wal->mem, wal->trash, wal->cap_trash * sizeof *wal->trash);
}
