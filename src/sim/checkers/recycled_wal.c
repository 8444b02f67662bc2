/* SPDX-License-Identifier: Apache-2.0 */
/* Checks that a server reads no stale records from reused WAL files. See
 * recycled_wal.h. */
#include "sim/checkers/recycled_wal.h"

#include <inttypes.h>

#include "context/context.h"
#include "wal/wal_state.h"

/* AT_LENGTH and AT_KIND are the offsets of the length and kind fields in a WAL record
 * header. The three bytes after the kind hold the low bits of the segment's sequence
 * number, and INCARNATION_MASK selects those bits. */
enum { AT_LENGTH = 32, AT_KIND = 56, INCARNATION_MASK = 0xffffff };

static bool head_read(struct machine *m, const struct wal_segment *segment, uint64_t lsn,
                      uint8_t head[WAL_RECORD_HEADER_BYTES])
{
    const uint64_t offset = wal_file_offset(segment, lsn);
    uint64_t got = 0;

    return offset + WAL_RECORD_HEADER_BYTES + WAL_NOTE_BYTES <= segment->length &&
           disk_read(&m->disk, segment->file, offset, head, WAL_RECORD_HEADER_BYTES, &got) == 0 &&
           got == WAL_RECORD_HEADER_BYTES;
}

static void check_segment(struct world *w, struct machine *m, const struct wal_segment *segment,
                          uint64_t upto)
{
    uint8_t head[WAL_RECORD_HEADER_BYTES];
    uint64_t lsn = segment->base;

    while (lsn < upto && head_read(m, segment, lsn, head)) {
        const uint32_t seq = load_u32le(head + AT_KIND) >> 8;
        if (seq != (segment->seq & INCARNATION_MASK))
            world_fail(w,
                       "%s read a stale record from wal-%08" PRIx32 " at %" PRIu64 ": it is from "
                       "segment %" PRIu32 ", but the file now holds segment %" PRIu64 " (K16)",
                       m->name, segment->file, wal_file_offset(segment, lsn), seq, segment->seq);
        lsn += wal_record_size(load_u32le(head + AT_LENGTH));
    }
}

/* Returns whether a stale record, left from an earlier use of the WAL file, starts
 * exactly at `end`, the end of the log. The server could have mistaken such a record for
 * a new record. */
static bool has_leftover(struct machine *m, const struct wal_segment *segment, uint64_t end)
{
    uint8_t head[WAL_RECORD_HEADER_BYTES];
    struct wal_record_position stand;
    uint64_t size;

    return head_read(m, segment, end, head) &&
           wal_probe_record_header((struct bytes){head, sizeof head}, segment->length, segment->seq,
                                   &stand, &size) &&
           stand.seq < segment->seq;
}

void recycled_wal_check(struct world *w, uint32_t machine)
{
    struct machine *m = &w->machines[machine];
    struct process *l = m->process;

    if (l->wal_checked || !l->server->wal_open || m->damaged) return;
    l->wal_checked = true;
    const struct wal *wal = l->server->wal;
    for (size_t i = 0; i < wal->n_segments; i++) {
        const struct wal_segment *segment = &wal->segments[i];
        if (!segment->has_file || segment->base >= wal->written) break;
        const bool ends = segment->end >= wal->written;
        const uint64_t upto = ends ? wal->written : segment->end;
        check_segment(w, m, segment, upto);
        w->report.marks[MARK_leftovers] += ends && has_leftover(m, segment, upto);
    }
}
