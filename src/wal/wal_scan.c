/* SPDX-License-Identifier: Apache-2.0 */
/* Scans the records of each segment, which is the third phase of recovery (wal_recover.c).
 *
 * An invalid record in the last segment starts a "lookahead", which searches the rest of the
 * segment for watermarks. They show whether the record is an incomplete write from a crash (a torn
 * tail) or corruption. */
#include "base/minmax.h"
#include "base/mutation.h"
#include "wal/wal_state.h"

static struct wal_segment *scanned_segment(struct wal *wal)
{
    return &wal->segments[wal->recovery.current];
}

static bool is_scanning_last_segment(const struct wal *wal)
{
    return wal->recovery.current + 1 == wal->n_segments;
}

static uint64_t lsn_at_offset(struct wal *wal, uint64_t offset)
{
    return scanned_segment(wal)->base + (offset - WAL_SEGMENT_HEADER_BYTES);
}

static void add_corrupt_range(struct wal *wal, uint64_t from, uint64_t upto, uint64_t offset)
{
    wal_corruption_add_range(wal, scanned_segment(wal)->file, from, upto, offset);
}

void wal_scan_begin_segment(struct wal *wal)
{
    struct wal_recovery *rec = &wal->recovery;
    const struct wal_segment *segment = scanned_segment(wal);

    rec->limit = wal_records_end_offset(segment->length, segment->created_length);
    if (!is_scanning_last_segment(wal)) {
        const uint64_t end = wal_file_offset(segment, segment[1].base);
        if (rec->limit > end) rec->limit = end;
    }
    rec->pos = WAL_SEGMENT_HEADER_BYTES;
    rec->unreadable_from = rec->unreadable_upto = rec->small_reads_upto = 0;
    rec->has_last_checksum = !segment->has_corrupt_header;
    rec->last_checksum = segment->last_checksum;
    rec->last_lsn = segment->base;
    rec->is_skipping = false;
    if (segment->has_corrupt_header &&
        (is_scanning_last_segment(wal) || segment[1].base > segment->base))
        add_corrupt_range(wal, segment->base, segment->base, 0);
}

/* Checks whether the WAL_STATE and WAL_BASE records at the start of a scanned segment are
 * intact. Those records repeat every group's state. If they are corrupt, the copies in
 * older segments are still needed, so this segment does not allow older segments to be
 * retired. */
static void check_opening_records(struct wal *wal, struct wal_segment *segment)
{
    const struct wal_recovery *rec = &wal->recovery;

    if (segment->opening_end > segment->end) segment->opening_end = WAL_OPENING_INCOMPLETE;
    for (size_t i = rec->n_corrupt_ranges;
         i > 0 && rec->corrupt_ranges[i - 1].upto.v >= segment->base; i--)
        if (rec->corrupt_ranges[i - 1].from.v < segment->opening_end)
            segment->opening_end = WAL_OPENING_INCOMPLETE;
}

/* Returns true if the last segment's file was truncated and that may have removed
 * records. No record is lost if the remaining file still contains the position after the
 * last valid record, and nothing was written there. */
static bool may_have_lost_tail(const struct wal *wal, const struct wal_segment *last)
{
    const uint64_t records_end = last->created_length - WAL_NOTE_BYTES;
    const uint64_t next_upto = wal_file_offset(last, last->end) + WAL_RECORD_HEADER_BYTES;

    return last->length < records_end && next_upto <= records_end &&
           (wal->recovery.has_torn_tail || next_upto > last->length);
}

/* Handles a truncated last segment, whose real end is unknown. Reports the segment's
 * whole remaining capacity as corrupt and starts the next segment's LSNs after that
 * range. Every restart then finds the gap again, until no group needs this segment. */
static void handle_lost_tail(struct wal *wal, struct wal_segment *last)
{
    const uint64_t upto = last->base +
                          (last->created_length - WAL_NOTE_BYTES - WAL_SEGMENT_HEADER_BYTES);

    add_corrupt_range(wal, last->end, upto, wal_file_offset(last, last->end));
    last->end = upto;
    wal->recovery.has_torn_tail = false;
}

/* Ends the scan. The end of the last segment becomes the end of the log. */
static void finish_scan(struct wal *wal)
{
    struct wal_segment *last = wal_last_segment(wal);
    struct wal_recovery *rec = &wal->recovery;

    rec->rewrite_upto = min_u64(wal_file_offset(last, last->end), last->length);
    if (may_have_lost_tail(wal, last)) handle_lost_tail(wal, last);
    check_opening_records(wal, last);
    wal->end = last->end;
    wal_recover_report_lost_files(wal);
    /* Keep appending to this segment only if it is intact and of normal size. Complete
     * old records may follow an incomplete or corrupt record, and new records written
     * before them could make them valid again. A readable torn tail is erased instead. */
    wal->is_sealed = (rec->has_torn_tail && rec->unreadable_upto > rec->lookahead_from) ||
                     last->opening_end == WAL_OPENING_INCOMPLETE ||
                     last->length != wal->config.segment_bytes;
    for (size_t i = 0; i < rec->n_corrupt_ranges; i++)
        if (rec->corrupt_ranges[i].upto.v >= last->base) wal->is_sealed = true;
    if (rec->has_torn_tail && !wal->is_sealed) rec->rewrite_upto = rec->torn_upto;
    wal_recover_begin_rewrite(wal);
}

static void finish_segment_scan(struct wal *wal)
{
    struct wal_recovery *rec = &wal->recovery;
    struct wal_segment *segment = scanned_segment(wal);

    if (is_scanning_last_segment(wal)) {
        if (segment->end < rec->watermark) {
            add_corrupt_range(wal, segment->end, rec->watermark,
                              wal_file_offset(segment, segment->end));
            segment->end = rec->watermark;
        }
        finish_scan(wal);
        return;
    }
    const uint64_t end = segment[1].base;
    if (segment->end < end)
        add_corrupt_range(wal, segment->end, end, wal_file_offset(segment, segment->end));
    segment->end = end;
    check_opening_records(wal, segment);
    rec->current++;
    wal_scan_begin_segment(wal);
}

/* Returns true if the invalid bytes at the end of the log contain the expected LSN, and
 * so look like a partly written record. */
static bool looks_like_torn_write(const uint8_t *at, uint64_t lsn)
{
    return load_u64le(at + 16) == lsn;
}

/* Decides whether an invalid record in the last segment is corruption or an incomplete
 * write from a crash (a torn tail). Each record stores a watermark: the LSN that was
 * durable when the record was written. A watermark beyond the invalid record, in a later record
 * or in the watermark file, proves that the invalid record was durable. The scan then resumes
 * there and reports corruption. Otherwise the log ends there. */
static void finish_lookahead(struct wal *wal)
{
    struct wal_recovery *rec = &wal->recovery;
    const uint64_t lsn = lsn_at_offset(wal, rec->lookahead_from);

    rec->is_looking_ahead = false;
    if (IS_MUTANT(wal->config.mutant, tail_damage_is_torn))
        rec->watermark = min_u64(rec->watermark, lsn);
    if (rec->watermark > lsn) {
        rec->has_looked_ahead = true;
        rec->pos = rec->lookahead_from;
        rec->has_torn_tail = false;
        return;
    }
    rec->has_torn_tail = rec->has_torn_tail || rec->has_later_record;
    finish_scan(wal);
}

static void begin_lookahead(struct wal *wal, const uint8_t *at, uint64_t size)
{
    struct wal_recovery *rec = &wal->recovery;
    const uint64_t pos = rec->pos;

    rec->is_looking_ahead = true;
    rec->has_later_record = false;
    rec->lookahead_from = pos;
    rec->torn_upto = pos + WAL_RECORD_HEADER_BYTES;
    rec->has_torn_tail = looks_like_torn_write(at, lsn_at_offset(wal, pos));
    /* A range that cannot be read may well have been durable. Treat the log as durable up
     * to the end of that range, so that the range counts as corruption and not as an
     * incomplete write from a crash. */
    if (pos < rec->unreadable_upto && pos + size > rec->unreadable_from) {
        const uint64_t upto = lsn_at_offset(wal, rec->unreadable_upto);
        if (rec->watermark < upto) rec->watermark = upto;
    }
}

static void emit_recovered_record(struct wal *wal, const struct wal_decoded_record *decoded)
{
    struct wal_recovery *rec = &wal->recovery;
    struct wal_segment *segment = scanned_segment(wal);
    const uint64_t lsn = lsn_at_offset(wal, rec->pos);

    if (lsn > segment->end) {
        add_corrupt_range(wal, segment->end, lsn, wal_file_offset(segment, segment->end));
    } else if (rec->has_last_checksum && rec->last_checksum != decoded->previous_checksum) {
        /* Each record stores part of the previous record's checksum (`chain`). A mismatch
         * shows that this record originally followed a different record. */
        add_corrupt_range(wal, rec->last_lsn, lsn, rec->pos);
        rec->stale_upto = lsn;
    }
    if (rec->watermark < decoded->watermark) rec->watermark = decoded->watermark;
    segment->end = lsn + decoded->size;
    segment->last_checksum = decoded->checksum;
    wal_track_record(wal, segment, &decoded->record, lsn);
    if (decoded->record.kind == WAL_WATERMARK)
        wal_corruption_on_watermark(wal, &decoded->record);
    else
        *WAL_PUSH(wal, rec->records, rec->n_records, rec->cap_records) = decoded->record;
    rec->has_last_checksum = true;
    rec->last_checksum = decoded->checksum;
    rec->last_lsn = lsn;
    rec->is_skipping = false;
}

/* Examines one position after an invalid record in the last segment. If a valid record
 * header is there, notes its watermark: the LSN that was durable when that record was
 * written. */
static void look_ahead_at_position(struct wal_recovery *rec, enum wal_record_status status,
                                   const struct wal_decoded_record *decoded)
{
    if (status == WAL_RECORD_BAD_HEADER) {
        rec->pos += 8;
        return;
    }
    rec->has_later_record = true;
    rec->torn_upto = min_u64(rec->pos + decoded->size, rec->limit);
    if (rec->watermark < decoded->watermark) rec->watermark = decoded->watermark;
    rec->pos += decoded->size;
}

/* Starts to skip corrupt bytes at the record `at`, and finds out which record that was. */
static void begin_skipping(struct wal *wal, const uint8_t *at)
{
    struct wal_recovery *rec = &wal->recovery;
    const uint64_t lsn = lsn_at_offset(wal, rec->pos);
    struct wal_decoded_record decoded;

    rec->is_skipping = true;
    if (!wal_identify_record(at, rec->limit - rec->pos, scanned_segment(wal)->seq, lsn, &decoded))
        return;
    rec->skipped = decoded.record;
    rec->skipped_from = lsn;
    rec->skipped_upto = lsn + decoded.size;
}

/* Processes one position of a segment. A valid record is returned to the caller, and corrupt bytes
 * are skipped. An invalid record in the last segment starts a lookahead that decides between
 * corruption and an incomplete write from a crash. */
static void scan_position(struct wal *wal, struct bytes in, enum wal_record_status status,
                          const struct wal_decoded_record *decoded)
{
    struct wal_recovery *rec = &wal->recovery;
    const bool chained = status != WAL_RECORD_OK || !rec->has_last_checksum || rec->is_skipping ||
                         rec->last_checksum == decoded->previous_checksum;

    if (status == WAL_RECORD_OK && chained) {
        emit_recovered_record(wal, decoded);
        rec->pos += decoded->size;
        return;
    }
    /* An invalid record in the last segment may be an incomplete write from a crash.
     * Search the rest of the segment for evidence that the record was durable, unless an
     * earlier search already proved that the log was durable beyond this position. */
    if (is_scanning_last_segment(wal) && !rec->is_skipping &&
        (!rec->has_looked_ahead || lsn_at_offset(wal, rec->pos) >= rec->watermark)) {
        begin_lookahead(wal, in.at,
                        status == WAL_RECORD_BAD_BODY ? decoded->size : WAL_RECORD_HEADER_BYTES);
        return;
    }
    if (status == WAL_RECORD_OK)
        emit_recovered_record(wal, decoded);
    else if (!rec->is_skipping)
        begin_skipping(wal, in.at);
    rec->pos += status == WAL_RECORD_BAD_HEADER ? 8 : decoded->size;
}

/* Decodes the record at the scan position. The record must have this segment's number and
 * the expected LSN. */
static enum wal_record_status decode_current_record(struct wal *wal, struct bytes in,
                                                    struct wal_decoded_record *out)
{
    const struct wal_recovery *rec = &wal->recovery;
    const uint64_t max_bytes = rec->limit - rec->pos, seq = scanned_segment(wal)->seq;
    const enum wal_record_status status = wal_decode_record(in, max_bytes, seq,
                                                            lsn_at_offset(wal, rec->pos), out);
    struct wal_record_position any;
    uint64_t size;

    if (!IS_MUTANT(wal->config.mutant, any_life) || status != WAL_RECORD_BAD_HEADER ||
        !wal_probe_record_header(in, max_bytes, seq, &any, &size))
        return status;
    const enum wal_record_status of_any = wal_decode_record(in, max_bytes, any.seq, any.lsn, out);
    out->previous_checksum = rec->last_checksum;
    return of_any;
}

/* Parses the records in the `read_bytes` bytes that were just read. */
static void scan_read_buffer(struct wal *wal, const struct wal_op *op, uint64_t read_bytes)
{
    struct wal_recovery *rec = &wal->recovery;

    if (read_bytes < op->length && rec->limit > rec->buf_offset + read_bytes)
        rec->limit = rec->buf_offset + read_bytes;
    while (rec->pos + WAL_RECORD_HEADER_BYTES <= rec->limit) {
        const uint64_t in = rec->pos - rec->buf_offset;
        if (in + WAL_RECORD_HEADER_BYTES > read_bytes) return;

        const struct bytes bytes = {op->into + in, read_bytes - in};
        /* Most startups scan the whole unused remainder of the last segment, so this path must be
         * fast. */
        if (rec->is_looking_ahead && !IS_MUTANT(wal->config.mutant, any_life)) {
            const uint64_t skipped = wal_count_skippable_bytes(bytes, lsn_at_offset(wal, rec->pos));
            rec->pos += skipped;
            if (skipped > 0) continue;
        }
        struct wal_decoded_record decoded;
        const enum wal_record_status status = decode_current_record(wal, bytes, &decoded);
        if (status == WAL_RECORD_INCOMPLETE && !rec->is_looking_ahead) {
            rec->needed_bytes = decoded.size;
            return;
        }
        if (rec->is_looking_ahead)
            look_ahead_at_position(rec, status, &decoded);
        else
            scan_position(wal, bytes, status, &decoded);
    }
}

void wal_scan_continue(struct wal *wal)
{
    struct wal_recovery *rec = &wal->recovery;

    while (wal->phase == WAL_SCANNING) {
        if (rec->pos + WAL_RECORD_HEADER_BYTES <= rec->limit) {
            wal_recover_issue_read(wal, WAL_JOB_SCAN, scanned_segment(wal)->file, rec->limit);
            return;
        }
        if (rec->is_looking_ahead)
            finish_lookahead(wal);
        else
            finish_segment_scan(wal);
    }
}

void wal_scan_on_read(struct wal *wal, const struct wal_op *op, int error, uint64_t read_bytes)
{
    if (wal_recover_handle_read_error(wal, op, error, &read_bytes))
        scan_read_buffer(wal, op, read_bytes);
    wal_scan_continue(wal);
}
