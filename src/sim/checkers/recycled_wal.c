/* SPDX-License-Identifier: Apache-2.0 */
/* Checks that a server reads no stale records from reused WAL files. See
 * recycled_wal.h. */
#include "sim/checkers/recycled_wal.h"

#include <inttypes.h>

#include "context/context.h"
#include "sim/exemption.h"
#include "wal/wal_state.h"

/* The offsets of two fields in a WAL record header. The three bytes after the kind hold the low
 * bits of the segment's sequence number, and SEGMENT_SEQ_MASK selects those bits. */
enum { LENGTH_OFFSET = 32, KIND_OFFSET = 56, SEGMENT_SEQ_MASK = 0xffffff };

static bool read_record_header(struct machine *m, const struct wal_segment *segment, uint64_t lsn,
                               uint8_t header[WAL_RECORD_HEADER_BYTES])
{
    const uint64_t offset = wal_file_offset(segment, lsn);
    uint64_t got = 0;

    return offset + WAL_RECORD_HEADER_BYTES + WAL_NOTE_BYTES <= segment->length &&
           disk_read(&m->disk, segment->file, offset, header, WAL_RECORD_HEADER_BYTES, &got) == 0 &&
           got == WAL_RECORD_HEADER_BYTES;
}

static void check_segment(struct world *w, struct machine *m, const struct wal_segment *segment,
                          uint64_t end_lsn)
{
    uint8_t header[WAL_RECORD_HEADER_BYTES];
    uint64_t lsn = segment->base;

    while (lsn < end_lsn && read_record_header(m, segment, lsn, header)) {
        const uint32_t seq = load_u32le(header + KIND_OFFSET) >> 8;
        if (seq != (segment->seq & SEGMENT_SEQ_MASK))
            world_fail(w,
                       "%s read a stale record from wal-%08" PRIx32 " at %" PRIu64 ": it is from "
                       "segment %" PRIu32 ", but the file now holds segment %" PRIu64 " (K16)",
                       m->name, segment->file, wal_file_offset(segment, lsn), seq, segment->seq);
        lsn += wal_record_size(load_u32le(header + LENGTH_OFFSET));
    }
}

/* Returns whether a stale record, left from an earlier use of the WAL file, starts
 * exactly at `end`, the end of the log. The server could have mistaken such a record for
 * a new record. */
static bool has_stale_record_at(struct machine *m, const struct wal_segment *segment, uint64_t end)
{
    uint8_t header[WAL_RECORD_HEADER_BYTES];
    struct wal_record_position position;
    uint64_t size;

    return read_record_header(m, segment, end, header) &&
           wal_probe_record_header((struct bytes){header, sizeof header}, segment->length,
                                   segment->seq, &position, &size) &&
           position.seq < segment->seq;
}

void recycled_wal_check(struct world *w, uint32_t machine)
{
    struct machine *m = &w->machines[machine];
    struct process *proc = m->process;

    if (proc->is_wal_checked || !proc->server->wal_open ||
        EXEMPT(stale_records_in_corrupt_log, m->is_disk_corrupt))
        return;
    proc->is_wal_checked = true;
    const struct wal *wal = proc->server->wal;
    for (size_t i = 0; i < wal->n_segments; i++) {
        const struct wal_segment *segment = &wal->segments[i];
        if (!segment->has_file || segment->base >= wal->written) break;
        const bool is_last = segment->end >= wal->written;
        const uint64_t end_lsn = is_last ? wal->written : segment->end;
        check_segment(w, m, segment, end_lsn);
        w->report.marks[MARK_stale_wal_records] += is_last &&
                                                   has_stale_record_at(m, segment, end_lsn);
    }
}
