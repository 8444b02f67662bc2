/* SPDX-License-Identifier: Apache-2.0 */
/* The life of segments: spare, live, over.
 *
 *     CREATE ──► spare ──► live ──► note written and synced ──► spare, or removed
 *
 * A file may go only once its end is durable elsewhere than in itself: the note names the
 * life that is over and survives recycling, but goes with the file; so a file is removed
 * only after two later segments' heads say the same, of which a flip may hit one. */
#include <errno.h>

#include "base/file_error.h"
#include "wal/wal_state.h"

/* Segments that are to go wait this long for one that begins by itself. */
enum { TRASH_WAIT_MS = 1000, TEND_AGAIN_MS = 1000 };
/* Beyond wal-keep: two being written out, one in use, one spare.  A log that took longer than this for
 * its last segment needs no more. */
enum { SEGMENTS_USUAL = 4, CALM_MS = 5000 };

struct wal_segment *wal_segment_last(struct wal *wal)
{
    return wal->n_segments > 0 ? &wal->segments[wal->n_segments - 1] : NULL;
}

struct wal_segment *wal_segment_find(struct wal *wal, uint64_t seq)
{
    if (wal->n_segments == 0 || seq < wal->segments[0].seq) return NULL;
    const uint64_t at = seq - wal->segments[0].seq; /* W1 */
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
    struct wal_segment *segment = WAL_PUSH(wal, wal->segments, wal->n_segments,
                                           wal->cap_segments);

    *segment = *from;
    wal->bytes_held += segment->length;
    return segment;
}

/* The newest entry in the segment that its group may still need.  An entry that a later
 * one has truncated is needed until that one is released, and no longer: a group that was
 * cut short may take for ever to grow as long again. */
static uint64_t needed_upto(const struct wal_segment *segment,
                            const struct wal_need *need, const struct wal_group *group)
{
    const bool is_cut = segment->seq < group->cut_seq && need->highest > group->cut_index;

    return is_cut ? group->cut_index : need->highest;
}

bool wal_segment_pinned(const struct wal *wal, struct wal_segment *segment)
{
    /* Needs are only ever met in a segment that is no longer written, so this goes on
     * where it stopped the last time. */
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

/* The oldest without a file first, for its head must be durable before the next one's. */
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
    return idle->seq == 0 || idle->seq < wal->second_durable; /* 0: it has had no life */
}

/* Whether the head of a segment that begins now would help a file to go. */
static bool trash_waits(const struct wal *wal)
{
    for (size_t i = 0; i < wal->n_trash && wal->n_segments > 0; i++)
        if (!may_be_removed(wal, &wal->trash[i]) &&
            wal->trash[i].seq < wal->segments[0].seq)
            return true;
    return false;
}

struct instant wal_segment_due(const struct wal *wal)
{
    if (wal->n_spares == 0 || !trash_waits(wal)) return (struct instant){0};
    return (struct instant){wal->begun.ns + TRASH_WAIT_MS * MS_NS};
}

/* Length of the segment that is to be made now, in bytes; 0: none. */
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

/* Where a write over what is there lacked room, what there is serves deletes until there is room
 * for a whole file again.  Without a spare the last quarter of a segment is for deletes, which make
 * room, and the end of it for entries accepted before or sent by leaders: a client's
 * write would wait in vain. */
int wal_lacks(const struct wal *wal, uint32_t parts)
{
    if (wal->full != 0) return wal->full;
    if (wal->tight != 0 && parts == WAL_PARTS_DATA) return wal->tight;
    if (wal->spare_refused == 0) return 0;
    if (wal->n_spares > 0 || wal->n_segments == 0) return 0;
    const struct wal_segment *last = &wal->segments[wal->n_segments - 1];
    const uint64_t used = wal_offset_of(last, last->end);
    return used > last->length - wal->config.segment_bytes / parts ? wal->spare_refused
                                                                   : 0;
}

/* There is no new file for now; nothing that is there is in doubt. */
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
    wal_segments_bind(wal); /* one that waits for the batch before it needs no new file */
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

/* Is every group's state durable in a segment behind the oldest?  Its head, too: with no group
 * to speak of it opens with nothing. */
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

/* A file that has lost its end takes no note: it stays until a later head says that its
 * life is over.  If the process ends before that, it is the segment that it was. */
static void drop_without_note(struct wal *wal)
{
    const struct wal_segment *oldest = &wal->segments[0];

    *WAL_PUSH(wal, wal->trash, wal->n_trash, wal->cap_trash) = (struct wal_idle_file){
        oldest->file, oldest->length, oldest->seq};
    segment_drop(wal);
}

/* Writes the note that ends the oldest segment, if nobody needs that one. */
static void retire(struct wal *wal)
{
    if (wal->retiring || wal->n_segments < 2 || wal->now.ns < wal->tend_at.ns) return;
    struct wal_segment *oldest = &wal->segments[0];
    if (wal->durable < wal->settled || !opened_later(wal)) return;
    /* Entries that followers might ask for give way when there is no room for new ones.
     * The newest segment does not count: it may have just begun. */
    const uint64_t kept = wal->bytes_held - oldest->length -
                          wal->segments[wal->n_segments - 1].length;
    const bool is_short = wal->full != 0 || wal->makes_way ||
                          (wal->spare_refused != 0 && wal->n_spares == 0);
    if (!is_short && kept < wal->config.keep_bytes) return;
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

/* Where a write over what is there needs room, too. */
static void tend_later(struct wal *wal)
{
    wal->tend_at.ns = wal->now.ns + TEND_AGAIN_MS * MS_NS;
}

void wal_retire_done(struct wal *wal, int error)
{
    const struct wal_segment *oldest = &wal->segments[0];

    wal->retiring = false;
    if (error != 0 || wal->note_failed) { /* half a note is none, and it lives on */
        tend_later(wal);
        return;
    }
    wal_idle_add(wal, (struct wal_idle_file){oldest->file, oldest->length, oldest->seq});
    segment_drop(wal);
}

/* A burst leaves more than the log has use for when little is written. */
struct instant wal_spares_due(const struct wal *wal)
{
    const uint64_t most = wal->config.keep_bytes +
                          SEGMENTS_USUAL * wal->config.segment_bytes;
    const uint64_t spare = wal->n_spares * wal->config.segment_bytes;
    const uint64_t calm_ns = wal->begun.ns + CALM_MS * MS_NS;

    if (wal->n_spares <= 1 || wal->bytes_held + spare <= most || wal->beside.active)
        return (struct instant){0};
    return (struct instant){calm_ns > wal->tend_at.ns ? calm_ns : wal->tend_at.ns};
}

static bool has_too_many_spares(const struct wal *wal)
{
    const struct instant due = wal_spares_due(wal);

    return due.ns != 0 && due.ns <= wal->now.ns;
}

/* For want of room: a spare that must stay for its note serves as one.  Else the next segment begins
 * early, so that it may go. */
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
    /* It may be one of these that is synced. */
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

/* Any other file that stays is met again at the next start. */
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
