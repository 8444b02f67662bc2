/* SPDX-License-Identifier: Apache-2.0 */
/* Recovers the write-ahead log at startup. wal.h defines the terms and the rules. Each
 * record stores a "watermark", the LSN that was durable when the record was written. The
 * phases are:
 *
 *  1. HEADS     Read each file's segment header and its last 64 bytes, which may record
 *               that old segments are no longer needed (the retirement note).
 *  2. PROBING   Search files without a valid header for records of a needed segment.
 *  3. SCANNING  Read the records of each segment in order and return them to the caller.
 *  4. AGAIN     Rewrite and sync the records above the highest watermark, because they
 *               may exist only in the page cache.
 *
 * An invalid record in the last segment starts a "survey", which searches the rest of the
 * segment for watermarks. They show whether the record is an incomplete write from a
 * crash (a torn tail) or corruption.
 *
 * After the first phase, one read is outstanding at a time. Reads alternate between two
 * buffers, so the records just returned to the caller stay valid. Each read starts at a
 * record boundary, and a record that a read cuts off is read again in full. */
#include <errno.h>
#include <stdio.h>

#include "base/file_error.h"
#include "wal/wal_state.h"

enum {
    PIECE_MIN = 4096,
    PIECE_MAX = 1 << 20,
    /* Maximum number of corrupt ranges to report. Further corruption extends the last
     * range. */
    DAMAGE_MAX = 1024,
    /* When a file without a valid header is searched for records, a record's segment
     * number may exceed the highest known segment number by at most this much. */
    SEQ_AHEAD = 1024,
    HEAD_AND_NOTE = WAL_SEGMENT_HEAD + WAL_NOTE,
};

void wal_recover_free(struct wal *wal)
{
    struct wal_recovery *rec = &wal->rec;

    mem_free(wal->mem, rec->found, rec->n_found * sizeof *rec->found);
    mem_free(wal->mem, rec->heads, (size_t)rec->n_found * HEAD_AND_NOTE);
    for (int i = 0; i < 2; i++)
        mem_free(wal->mem, rec->buf[i], rec->cap[i]);
    mem_free(wal->mem, rec->records, rec->cap_records * sizeof *rec->records);
    mem_free(wal->mem, rec->damage, rec->cap_damage * sizeof *rec->damage);
    *rec = (struct wal_recovery){0};
}

static void shut(struct wal *wal, enum wal_open_error error)
{
    wal->phase = WAL_SHUT;
    wal->open_error = error;
}

static void open_now(struct wal *wal)
{
    wal->phase = WAL_OPEN;
    wal->submitted = wal->written = wal->durable = wal->end;
    wal->active = wal->now;
    /* If no record on disk shows that all recovered records are durable, write a WAL_MARK
     * record later, so that the next recovery knows this. */
    wal->unmarked = wal->n_segments > 0 && wal->rec.watermark < wal->end;
}

/* ---- reading ---- */

static uint64_t least(uint64_t a, uint64_t b)
{
    return a < b ? a : b;
}

static void read_give(struct wal *wal, enum wal_job job, uint32_t file, uint64_t upto)
{
    struct wal_recovery *rec = &wal->rec;
    uint64_t length = rec->pos < rec->io_retry_upto ? PIECE_MIN : rec->piece;

    check(rec->pos < upto);
    rec->wanted = rec->want > length;
    if (rec->wanted) length = rec->want;
    length = least(length, upto - rec->pos);

    rec->which ^= 1;
    if (rec->cap[rec->which] < length) {
        rec->buf[rec->which] = mem_resize(wal->mem, rec->buf[rec->which], rec->cap[rec->which],
                                          length);
        rec->cap[rec->which] = length;
    }
    rec->window = rec->pos;
    rec->want = 0;

    struct wal_op *op = wal_op_give(wal, job, 0);
    op->kind = WAL_OP_READ;
    op->file = file;
    op->offset = rec->pos;
    op->length = length;
    op->into = rec->buf[rec->which];
}

/* Handles a read error and returns true if the buffer can be parsed. A failed large read
 * is retried in small pieces. A failed small read, or a failed read of a single record,
 * yields zeros, which never form a valid record. */
static bool read_usable(struct wal *wal, const struct wal_op *op, int error, uint64_t *got)
{
    struct wal_recovery *rec = &wal->rec;

    if (error == 0) return true;
    if (op->length > PIECE_MIN && !rec->wanted) {
        rec->io_retry_upto = op->offset + op->length;
        return false;
    }
    memset(op->into, 0, op->length);
    *got = op->length;
    if (rec->io_upto != op->offset) rec->io_from = op->offset;
    rec->io_upto = op->offset + op->length;
    return true;
}

/* ---- segment headers ---- */

static void head_read_give(struct wal *wal, uint32_t at, enum wal_job job)
{
    const struct wal_found *found = &wal->rec.found[at];
    uint8_t *into = wal->rec.heads + (size_t)at * HEAD_AND_NOTE;
    const bool is_head = job == WAL_JOB_HEAD;

    struct wal_op *op = wal_op_give(wal, job, at);
    op->kind = WAL_OP_READ;
    op->file = found->file;
    op->offset = is_head ? 0 : found->length - WAL_NOTE;
    op->length = is_head ? WAL_SEGMENT_HEAD : WAL_NOTE;
    op->into = is_head ? into : into + WAL_SEGMENT_HEAD;
    wal->rec.left++;
}

void wal_recover_begin(struct wal *wal, const struct wal_file *files, uint32_t n)
{
    struct wal_recovery *rec = &wal->rec;

    if (n == 0) {
        open_now(wal);
        return;
    }
    wal->phase = WAL_HEADS;
    rec->n_found = n;
    rec->found = mem_zero(wal->mem, n * sizeof *rec->found);
    rec->heads = mem_zero(wal->mem, (size_t)n * HEAD_AND_NOTE);
    rec->piece = least(wal->config.read_bytes_max, PIECE_MAX);
    if (rec->piece < PIECE_MIN) rec->piece = PIECE_MIN;
    for (uint32_t i = 0; i < n; i++) {
        rec->found[i].file = files[i].file;
        rec->found[i].length = files[i].length;
        if (wal->file_next <= files[i].file) wal->file_next = files[i].file + 1;
        head_read_give(wal, i, WAL_JOB_HEAD);
        if (files[i].length >= HEAD_AND_NOTE) head_read_give(wal, i, WAL_JOB_NOTE);
    }
}

static void refuse_file(struct wal *wal, const struct wal_found *found, enum wal_open_error error,
                        const char *why)
{
    shut(wal, error);
    snprintf(wal->text, sizeof wal->text, "wal-%08x %s", (unsigned)found->file, why);
}

/* Returns true if the file is shorter than when it was created. A crash cannot cause
 * this, because a file is synced at its full length before its first header is
 * written. */
static bool has_lost_end(const struct wal_found *found)
{
    return found->length < found->made;
}

/* Returns the file offset at which the records must end, given the file's current size
 * `length` and its size at creation, `made`. The last 64 bytes of a complete file hold no
 * records. */
static uint64_t records_upto(uint64_t length, uint64_t made)
{
    return least(length, made - WAL_NOTE);
}

/* Returns true if the file is truncated, has a corrupt header, and contains no record
 * that identifies its segment. */
static bool has_lost_all(const struct wal_found *found)
{
    return found->verdict == WAL_HEAD_BROKEN && !found->adopted && has_lost_end(found);
}

static bool head_judge(struct wal *wal, struct wal_found *found, const uint8_t *at)
{
    found->verdict = wal_head_get(at, &found->head, &found->chain);
    /* Bytes past the end of the file appear as zeros in the read buffer. A header whose
     * lost last bytes were zeros would therefore pass its checksum, so check the file's
     * length too. */
    if (found->verdict == WAL_HEAD_OK && found->length < WAL_SEGMENT_HEAD)
        found->verdict = WAL_HEAD_BROKEN;
    if (found->verdict == WAL_HEAD_NEWER) {
        refuse_file(wal, found, WAL_OPEN_NEWER, "has a newer format than this version supports");
        return false;
    }
    if (found->verdict == WAL_HEAD_OK && (found->head.cluster.v != wal->config.cluster.v ||
                                          found->head.server.v != wal->config.server.v)) {
        refuse_file(wal, found, WAL_OPEN_FOREIGN, "belongs to another cluster or server");
        return false;
    }
    /* Without a valid header, assume that the file had at least the normal size. */
    found->made = wal->config.segment_bytes;
    if (found->verdict == WAL_HEAD_OK)
        found->made = found->head.length;
    else if (found->made < found->length)
        found->made = found->length;
    /* The retirement note, which lists segments as no longer needed, occupies the last 64
     * bytes of a complete file. A truncated file has lost those bytes, so treat it as
     * having no note. */
    if (has_lost_end(found) || !wal_note_get(at + WAL_SEGMENT_HEAD, &found->over)) found->over = 0;
    return true;
}

static const struct wal_found *found_with(const struct wal_recovery *rec, uint64_t seq)
{
    for (uint32_t i = 0; i < rec->n_found; i++) {
        const struct wal_found *found = &rec->found[i];
        if ((found->verdict == WAL_HEAD_OK || found->adopted) && found->head.seq == seq)
            return found;
    }
    return NULL;
}

static uint64_t seq_highest(const struct wal_recovery *rec)
{
    uint64_t highest = 0;

    for (uint32_t i = 0; i < rec->n_found; i++) {
        const struct wal_found *found = &rec->found[i];
        if (found->verdict != WAL_HEAD_OK && !found->adopted) continue;
        if (highest < found->head.seq) highest = found->head.seq;
    }
    return highest;
}

static void probe_next(struct wal *wal);

static void head_first_take(struct wal_recovery *rec, uint64_t first)
{
    if (rec->head_second < first)
        rec->head_second = first < rec->head_first ? first : rec->head_first;
    if (rec->head_first < first) rec->head_first = first;
}

static void on_heads(struct wal *wal)
{
    struct wal_recovery *rec = &wal->rec;

    rec->first = rec->head_first = rec->head_second = 1;
    for (uint32_t i = 0; i < rec->n_found; i++) {
        struct wal_found *found = &rec->found[i];
        if (!head_judge(wal, found, rec->heads + (size_t)i * HEAD_AND_NOTE)) return;
        if (found->verdict == WAL_HEAD_OK) head_first_take(rec, found->head.first);
        if (rec->first <= found->over) rec->first = found->over + 1;
    }
    if (rec->first < rec->head_first) rec->first = rec->head_first;
    wal->phase = WAL_PROBING;
    rec->at = 0;
    rec->pos = 0;
    probe_next(wal);
}

/* Ends the recovery because a read failed, and names the cause. */
static void refuse_read(struct wal *wal, const struct wal_op *op, int error)
{
    shut(wal, WAL_OPEN_IO);
    snprintf(wal->text, sizeof wal->text, "wal-%08x cannot be read: %s; %s", (unsigned)op->file,
             file_error_text(error), file_error_remedy(error));
}

static void on_head_read(struct wal *wal, const struct wal_flying *done, int error)
{
    if (error != 0 && done->job == WAL_JOB_HEAD) {
        refuse_read(wal, &done->op, error);
        return;
    }
    if (error != 0) memset(done->op.into, 0, WAL_NOTE);
    if (--wal->rec.left == 0) on_heads(wal);
}

/* ---- files without a valid header ---- */

static void scan_begin(struct wal *wal);

static uint64_t probe_upto(const struct wal_recovery *rec, const struct wal_found *found)
{
    const uint64_t upto = records_upto(found->length, found->made);

    /* An all-zero header usually means an unused file, so search for records only in the
     * first block read. If the header was lost instead, records appear within that
     * block. */
    return found->verdict == WAL_HEAD_EMPTY ? least(upto, rec->piece) : upto;
}

/* Issues the next read of the file with an invalid header that is being searched for
 * records, or moves to the next such file. After the last file, starts to scan the
 * segments. */
static void probe_next(struct wal *wal)
{
    struct wal_recovery *rec = &wal->rec;

    for (; rec->at < rec->n_found; rec->at++, rec->pos = 0) {
        const struct wal_found *found = &rec->found[rec->at];
        if (found->verdict == WAL_HEAD_OK || found->adopted) continue;
        if (rec->pos == 0) rec->pos = WAL_SEGMENT_HEAD;
        const uint64_t upto = probe_upto(rec, found);
        if (rec->pos + WAL_RECORD_HEAD > upto) continue;
        read_give(wal, WAL_JOB_PROBE, found->file, upto);
        return;
    }
    scan_begin(wal);
}

/* Determines which segment a file without a valid header holds, from a record found in
 * the file. If that segment is still needed and no other file holds it, assigns the
 * segment to the file and returns true. */
static bool probe_adopt(struct wal *wal, struct wal_found *found, const struct wal_stand *stand)
{
    struct wal_recovery *rec = &wal->rec;
    const uint64_t into = rec->pos - WAL_SEGMENT_HEAD;

    if (stand->seq < rec->first || stand->lsn < into + WAL_LSN_FIRST) return false;
    if (found_with(rec, stand->seq) != NULL) return false;
    found->adopted = true;
    found->head = (struct wal_head){.seq = stand->seq, .base = stand->lsn - into};
    return true;
}

static void on_probe(struct wal *wal, const struct wal_op *op, int error, uint64_t got)
{
    struct wal_recovery *rec = &wal->rec;
    struct wal_found *found = &rec->found[rec->at];
    const uint64_t seq_max = seq_highest(rec) + SEQ_AHEAD;
    const uint64_t room_upto = records_upto(found->length, found->made);

    if (!read_usable(wal, op, error, &got)) {
        probe_next(wal);
        return;
    }
    while (rec->pos - rec->window + WAL_RECORD_HEAD <= got) {
        const uint64_t in = rec->pos - rec->window;
        struct wal_stand stand;
        uint64_t size;
        const bool is_record = wal_record_probe((struct bytes){op->into + in, got - in},
                                                room_upto - rec->pos, seq_max, &stand, &size);
        if (is_record && probe_adopt(wal, found, &stand)) break;
        rec->pos += is_record ? size : 8;
    }
    if (found->adopted || got < op->length) rec->pos = found->length;
    probe_next(wal);
}

/* ---- records ---- */

static void scan_segment(struct wal *wal);
static void again_begin(struct wal *wal);

static struct wal_segment *scanned(struct wal *wal)
{
    return &wal->segments[wal->rec.at];
}

static bool scans_last(const struct wal *wal)
{
    return wal->rec.at + 1 == wal->n_segments;
}

static uint64_t lsn_at(struct wal *wal, uint64_t offset)
{
    return scanned(wal)->base + (offset - WAL_SEGMENT_HEAD);
}

static void damage_add_of(struct wal *wal, uint32_t file, uint64_t from, uint64_t upto,
                          uint64_t offset)
{
    struct wal_recovery *rec = &wal->rec;

    if (rec->n_damage == DAMAGE_MAX) {
        rec->damage[DAMAGE_MAX - 1].upto.v = upto;
        return;
    }
    *WAL_PUSH(wal, rec->damage, rec->n_damage, rec->cap_damage) = (struct wal_damage){
        .from = {from},
        .upto = {upto},
        .file = file,
        .offset = offset,
    };
}

static void damage_add(struct wal *wal, uint64_t from, uint64_t upto, uint64_t offset)
{
    damage_add_of(wal, scanned(wal)->file, from, upto, offset);
}

/* Keeps for reuse, or queues for removal, each file that holds no segment numbered
 * `lowest` or higher. A file that lost both its header and its records may have held the
 * log's true last segment, one after the newest that was found. Such a file is not
 * removed until that segment number is no longer needed, so that every restart reports
 * the corruption again. */
static void idle_sort(struct wal *wal, uint64_t lowest)
{
    struct wal_recovery *rec = &wal->rec;

    for (uint32_t i = 0; i < rec->n_found; i++) {
        const struct wal_found *found = &rec->found[i];
        const bool has_incarnation = found->verdict == WAL_HEAD_OK || found->adopted;
        if (has_incarnation && found->head.seq >= lowest) continue;

        uint64_t seq = has_incarnation ? found->head.seq : 0;
        if (seq < found->over) seq = found->over;
        if (has_lost_all(found)) seq = seq_highest(rec) + 1;
        wal_idle_add(wal, (struct wal_idle_file){found->file, found->length, seq});
    }
}

static void lost_files_tell(struct wal *wal)
{
    const struct wal_recovery *rec = &wal->rec;

    for (uint32_t i = 0; i < rec->n_found; i++)
        if (has_lost_all(&rec->found[i]))
            damage_add_of(wal, rec->found[i].file, wal->end, wal->end, 0);
}

static void gap_report(struct wal *wal, uint64_t missing)
{
    shut(wal, WAL_OPEN_GAP);
    snprintf(wal->text, sizeof wal->text,
             "log segment %llu is missing; the log needs segments from %llu on",
             (unsigned long long)missing, (unsigned long long)wal->rec.first);
}

static bool has_lost_note(const struct wal_recovery *rec, uint32_t at)
{
    static const uint8_t none[WAL_NOTE];
    const uint8_t *note = rec->heads + (size_t)at * HEAD_AND_NOTE + WAL_SEGMENT_HEAD;
    const struct wal_found *found = &rec->found[at];

    return found->over == 0 && found->verdict == WAL_HEAD_OK &&
           (has_lost_end(found) || memcmp(note, none, sizeof none) != 0);
}

/* A note in a file's last 64 bytes (the retirement note) may be the only evidence that an
 * old segment was released on purpose. So for each lost or corrupt note, accept one
 * missing segment at the start of the log. */
static void lost_notes_pass(struct wal_recovery *rec, uint64_t highest)
{
    for (uint32_t i = 0; i < rec->n_found; i++)
        if (has_lost_note(rec, i) && rec->first < highest && found_with(rec, rec->first) == NULL)
            rec->first++;
}

/* Returns the LSN at which the segment after segment `seq` starts. If there is no such
 * segment, returns an LSN beyond the capacity of every segment with a valid header. */
static uint64_t base_behind(const struct wal_recovery *rec, uint64_t seq)
{
    const struct wal_found *behind = found_with(rec, seq + 1);
    uint64_t base = WAL_LSN_FIRST;

    if (behind != NULL) return behind->head.base;
    for (uint32_t i = 0; i < rec->n_found; i++) {
        const struct wal_found *found = &rec->found[i];
        const uint64_t end = found->head.base + found->made;
        if (found->verdict == WAL_HEAD_OK && base < end) base = end;
    }
    return base;
}

/* Assigns the missing segment `seq` to an unidentified file with a corrupt header, and
 * reports corruption. Such a file suggests that the segment lost its content, not that a
 * file was deleted. Returns false if there is no such file. */
static bool stand_in(struct wal *wal, uint64_t seq)
{
    struct wal_recovery *rec = &wal->rec;
    const uint64_t base = base_behind(rec, seq);

    for (uint32_t i = 0; i < rec->n_found; i++) {
        struct wal_found *found = &rec->found[i];
        if (found->verdict != WAL_HEAD_BROKEN || found->adopted) continue;
        found->adopted = true;
        found->head = (struct wal_head){.seq = seq, .base = base};
        damage_add_of(wal, found->file, base, base, 0);
        return true;
    }
    return false;
}

/* Looks for missing segments from the newest down, and assigns each to an unidentified
 * file with a corrupt header. If no such file is left but a newer segment has a corrupt
 * header, the log is taken to start after the missing segment. The reason is that each
 * header names the oldest needed segment, so the corrupt header may have said that the
 * missing one was no longer needed. The corrupt segment is kept until the caller has
 * durably recorded the corruption. */
static void missing_fill(struct wal *wal, uint64_t highest)
{
    struct wal_recovery *rec = &wal->rec;
    bool headless = false;

    for (uint64_t seq = highest; seq >= rec->first; seq--) {
        if (found_with(rec, seq) == NULL && !stand_in(wal, seq)) {
            if (headless) rec->first = seq + 1;
            return;
        }
        headless = headless || found_with(rec, seq)->adopted;
    }
}

static uint32_t found_from(const struct wal_recovery *rec, uint64_t first)
{
    uint32_t n = 0;

    for (uint32_t i = 0; i < rec->n_found; i++)
        n += (rec->found[i].verdict == WAL_HEAD_OK || rec->found[i].adopted) &&
             rec->found[i].head.seq >= first;
    return n;
}

/* Builds the log's list of segments from the files found. Returns false and fails the
 * recovery unless every segment from the oldest needed one (wal->rec.first) to `highest`
 * exists exactly once. */
static bool segments_sort(struct wal *wal, uint64_t highest)
{
    struct wal_recovery *rec = &wal->rec;

    lost_notes_pass(rec, highest);
    missing_fill(wal, highest);
    for (uint64_t seq = rec->first; seq <= highest; seq++) {
        const struct wal_found *found = found_with(rec, seq);
        if (found == NULL) {
            gap_report(wal, seq);
            return false;
        }
        const struct wal_segment segment = {
            .seq = seq,
            .base = found->head.base,
            .end = found->head.base,
            .opened = found->adopted ? WAL_NOT_OPENED : found->head.base + found->head.opening,
            .first = found->head.first,
            .length = found->length,
            .made = found->made,
            .file = found->file,
            .chain = found->chain,
            .bound = true,
            .headless = found->adopted,
        };
        const struct wal_segment *before = wal_segment_last(wal);
        if (before != NULL && segment.base < before->base) {
            refuse_file(wal, found, WAL_OPEN_GAP,
                        "starts at a lower log position than the previous segment");
            return false;
        }
        wal_segment_add(wal, &segment);
    }
    if (found_from(rec, rec->first) == wal->n_segments) return true;
    shut(wal, WAL_OPEN_GAP);
    snprintf(wal->text, sizeof wal->text, "two files contain the same log segment");
    return false;
}

static void scan_begin(struct wal *wal)
{
    struct wal_recovery *rec = &wal->rec;
    uint64_t highest = seq_highest(rec);

    if (highest == 0 && rec->first == 1) {
        idle_sort(wal, 1);
        lost_files_tell(wal);
        open_now(wal);
        return;
    }
    /* Segment rec->first, the oldest needed one, must exist. Extend the range to include
     * it, so that segments_sort() reports the segment if it is missing. */
    if (highest < rec->first) highest = rec->first;
    if (!segments_sort(wal, highest)) return;

    idle_sort(wal, rec->first);
    wal->seq_next = highest + 1;
    wal->first_written = rec->head_first;
    wal->second_written = wal->second_durable = rec->head_second;
    wal->phase = WAL_SCANNING;
    rec->at = 0;
    /* A segment is started only after all earlier segments are durable, so everything
     * before the last segment's first LSN is known to be durable. */
    const uint64_t base = wal_segment_last(wal)->base;
    if (rec->watermark < base) rec->watermark = base;
    scan_segment(wal);
}

/* Prepares recovery to scan the records of the segment wal->segments[wal->rec.at]. */
static void scan_segment(struct wal *wal)
{
    struct wal_recovery *rec = &wal->rec;
    const struct wal_segment *segment = scanned(wal);

    rec->limit = records_upto(segment->length, segment->made);
    if (!scans_last(wal)) {
        const uint64_t end = wal_offset_of(segment, segment[1].base);
        if (rec->limit > end) rec->limit = end;
    }
    rec->pos = WAL_SEGMENT_HEAD;
    rec->io_from = rec->io_upto = rec->io_retry_upto = 0;
    rec->chain_known = !segment->headless;
    rec->chain = segment->chain;
    rec->last_lsn = segment->base;
    rec->in_problem = false;
    if (segment->headless && (scans_last(wal) || segment[1].base > segment->base))
        damage_add(wal, segment->base, segment->base, 0);
}

/* Checks whether the WAL_STATE and WAL_BASE records at the start of a scanned segment are
 * intact. Those records repeat every group's state. If they are corrupt, the copies in
 * older segments are still needed, so this segment does not allow older segments to be
 * retired. */
static void opening_judge(struct wal *wal, struct wal_segment *segment)
{
    const struct wal_recovery *rec = &wal->rec;

    if (segment->opened > segment->end) segment->opened = WAL_NOT_OPENED;
    for (size_t i = rec->n_damage; i > 0 && rec->damage[i - 1].upto.v >= segment->base; i--)
        if (rec->damage[i - 1].from.v < segment->opened) segment->opened = WAL_NOT_OPENED;
}

/* Returns true if the last segment's file was truncated and that may have removed
 * records. No record is lost if the remaining file still contains the position after the
 * last valid record, and nothing was written there. */
static bool end_is_lost(const struct wal *wal, const struct wal_segment *last)
{
    const uint64_t room_upto = last->made - WAL_NOTE;
    const uint64_t next_upto = wal_offset_of(last, last->end) + WAL_RECORD_HEAD;

    return last->length < room_upto && next_upto <= room_upto &&
           (wal->rec.torn || next_upto > last->length);
}

/* Handles a truncated last segment, whose real end is unknown. Reports the segment's
 * whole remaining capacity as corrupt and starts the next segment's LSNs after that
 * range. Every restart then finds the gap again, until no group needs this segment. */
static void end_lost(struct wal *wal, struct wal_segment *last)
{
    const uint64_t upto = last->base + (last->made - WAL_NOTE - WAL_SEGMENT_HEAD);

    damage_add(wal, last->end, upto, wal_offset_of(last, last->end));
    last->end = upto;
    wal->rec.torn = false;
}

/* Ends the scan. The end of the last segment becomes the end of the log. */
static void scan_finish(struct wal *wal)
{
    struct wal_segment *last = wal_segment_last(wal);
    struct wal_recovery *rec = &wal->rec;

    rec->again_upto = least(wal_offset_of(last, last->end), last->length);
    if (end_is_lost(wal, last)) end_lost(wal, last);
    opening_judge(wal, last);
    wal->end = last->end;
    lost_files_tell(wal);
    /* Keep appending to this segment only if it is intact and of normal size. Complete
     * old records may follow an incomplete or corrupt record, and new records written
     * before them could make them valid again. */
    wal->sealed = rec->torn || last->opened == WAL_NOT_OPENED ||
                  last->length != wal->config.segment_bytes;
    for (size_t i = 0; i < rec->n_damage; i++)
        if (rec->damage[i].upto.v >= last->base) wal->sealed = true;
    again_begin(wal);
}

static void segment_end(struct wal *wal)
{
    struct wal_recovery *rec = &wal->rec;
    struct wal_segment *segment = scanned(wal);

    if (scans_last(wal)) {
        if (rec->surveyed && segment->end < rec->watermark) {
            damage_add(wal, segment->end, rec->watermark, wal_offset_of(segment, segment->end));
            segment->end = rec->watermark;
        }
        scan_finish(wal);
        return;
    }
    const uint64_t end = segment[1].base;
    if (segment->end < end)
        damage_add(wal, segment->end, end, wal_offset_of(segment, segment->end));
    segment->end = end;
    opening_judge(wal, segment);
    rec->at++;
    scan_segment(wal);
}

/* Returns true if the invalid bytes at the end of the log contain the expected LSN, and
 * so look like a partly written record. */
static bool looks_torn(const uint8_t *at, uint64_t lsn)
{
    return load_u64le(at + 16) == lsn;
}

/* Decides whether an invalid record in the last segment is corruption or an incomplete
 * write from a crash (a torn tail). Each record stores a watermark: the LSN that was
 * durable when the record was written. A later record's watermark beyond the invalid
 * record proves that the invalid record was durable, so the scan resumes there and
 * reports corruption. Otherwise the log ends there. */
static void survey_end(struct wal *wal)
{
    struct wal_recovery *rec = &wal->rec;
    const uint64_t lsn = lsn_at(wal, rec->survey_from);

    rec->surveying = false;
    if (wal->config.bug_tail_damage_is_torn) rec->watermark = least(rec->watermark, lsn);
    if (rec->watermark > lsn) {
        rec->surveyed = true;
        rec->pos = rec->survey_from;
        rec->torn = false;
        return;
    }
    rec->torn = rec->torn || rec->seen_behind;
    scan_finish(wal);
}

static void survey_begin(struct wal *wal, const uint8_t *at, uint64_t size)
{
    struct wal_recovery *rec = &wal->rec;
    const uint64_t pos = rec->pos;

    rec->surveying = true;
    rec->seen_behind = false;
    rec->survey_from = pos;
    rec->torn = looks_torn(at, lsn_at(wal, pos));
    /* A range that cannot be read may well have been durable. Treat the log as durable up
     * to the end of that range, so that the range counts as corruption and not as an
     * incomplete write from a crash. */
    if (pos < rec->io_upto && pos + size > rec->io_from) {
        const uint64_t upto = lsn_at(wal, rec->io_upto);
        if (rec->watermark < upto) rec->watermark = upto;
    }
}

static void record_emit(struct wal *wal, const struct wal_seen *seen)
{
    struct wal_recovery *rec = &wal->rec;
    struct wal_segment *segment = scanned(wal);
    const uint64_t lsn = lsn_at(wal, rec->pos);

    if (lsn > segment->end) {
        damage_add(wal, segment->end, lsn, wal_offset_of(segment, segment->end));
    } else if (rec->chain_known && rec->chain != seen->chain) {
        /* Each record stores part of the previous record's checksum (`chain`). A mismatch
         * shows that this record originally followed a different record. */
        damage_add(wal, rec->last_lsn, lsn, rec->pos);
    }
    if (rec->watermark < seen->watermark) rec->watermark = seen->watermark;
    segment->end = lsn + seen->size;
    segment->chain = seen->chain_next;
    wal_record_note(wal, segment, &seen->record, lsn);
    if (seen->record.kind != WAL_MARK)
        *WAL_PUSH(wal, rec->records, rec->n_records, rec->cap_records) = seen->record;
    rec->chain_known = true;
    rec->chain = seen->chain_next;
    rec->last_lsn = lsn;
    rec->in_problem = false;
}

/* Examines one position after an invalid record in the last segment. If a valid record
 * header is there, notes its watermark: the LSN that was durable when that record was
 * written. */
static void survey_place(struct wal_recovery *rec, enum wal_verdict verdict,
                         const struct wal_seen *seen)
{
    if (verdict == WAL_RECORD_BROKEN) {
        rec->pos += 8;
        return;
    }
    rec->seen_behind = true;
    if (rec->watermark < seen->watermark) rec->watermark = seen->watermark;
    rec->pos += seen->size;
}

/* Processes one position of a segment. A valid record is returned to the caller, and
 * corrupt bytes are skipped. An invalid record in the last segment starts a look-ahead
 * (survey) that decides between corruption and an incomplete write from a crash. */
static void scan_place(struct wal *wal, struct bytes in, enum wal_verdict verdict,
                       const struct wal_seen *seen)
{
    struct wal_recovery *rec = &wal->rec;
    const bool chained = verdict != WAL_RECORD_OK || !rec->chain_known || rec->in_problem ||
                         rec->chain == seen->chain;

    if (verdict == WAL_RECORD_OK && chained) {
        record_emit(wal, seen);
        rec->pos += seen->size;
        return;
    }
    /* An invalid record in the last segment may be an incomplete write from a crash.
     * Search the rest of the segment for evidence that the record was durable, unless an
     * earlier search already proved that the log was durable beyond this position. */
    if (scans_last(wal) && !rec->in_problem &&
        (!rec->surveyed || lsn_at(wal, rec->pos) >= rec->watermark)) {
        survey_begin(wal, in.at, verdict == WAL_RECORD_BODY ? seen->size : WAL_RECORD_HEAD);
        return;
    }
    if (verdict == WAL_RECORD_OK)
        record_emit(wal, seen);
    else
        rec->in_problem = true;
    rec->pos += verdict == WAL_RECORD_BROKEN ? 8 : seen->size;
}

/* Decodes the record at the scan position. The record must have this segment's number and
 * the expected LSN. */
static enum wal_verdict record_at(struct wal *wal, struct bytes in, struct wal_seen *out)
{
    const struct wal_recovery *rec = &wal->rec;
    const uint64_t room = rec->limit - rec->pos, seq = scanned(wal)->seq;
    const enum wal_verdict verdict = wal_record_get(in, room, seq, lsn_at(wal, rec->pos), out);
    struct wal_stand any;
    uint64_t size;

    if (!wal->config.bug_any_life || verdict != WAL_RECORD_BROKEN ||
        !wal_record_probe(in, room, seq, &any, &size))
        return verdict;
    const enum wal_verdict of_any = wal_record_get(in, room, any.seq, any.lsn, out);
    out->chain = rec->chain;
    return of_any;
}

/* Parses the records in the `got` bytes that were just read. */
static void scan_window(struct wal *wal, const struct wal_op *op, uint64_t got)
{
    struct wal_recovery *rec = &wal->rec;

    if (got < op->length && rec->limit > rec->window + got) rec->limit = rec->window + got;
    while (rec->pos + WAL_RECORD_HEAD <= rec->limit) {
        const uint64_t in = rec->pos - rec->window;
        if (in + WAL_RECORD_HEAD > got) return;

        const struct bytes bytes = {op->into + in, got - in};
        /* Most startups search the unused rest of the last segment, so this must be fast. */
        if (rec->surveying && !wal->config.bug_any_life) {
            const uint64_t skipped = wal_record_skip(bytes, lsn_at(wal, rec->pos));
            rec->pos += skipped;
            if (skipped > 0) continue;
        }
        struct wal_seen seen;
        const enum wal_verdict verdict = record_at(wal, bytes, &seen);
        if (verdict == WAL_RECORD_SHORT && !rec->surveying) {
            rec->want = seen.size;
            return;
        }
        if (rec->surveying)
            survey_place(rec, verdict, &seen);
        else
            scan_place(wal, bytes, verdict, &seen);
    }
}

/* Advances the scan until the scan needs another read or has finished. */
static void scan_next(struct wal *wal)
{
    struct wal_recovery *rec = &wal->rec;

    while (wal->phase == WAL_SCANNING) {
        if (rec->pos + WAL_RECORD_HEAD <= rec->limit) {
            read_give(wal, WAL_JOB_SCAN, scanned(wal)->file, rec->limit);
            return;
        }
        if (rec->surveying)
            survey_end(wal);
        else
            segment_end(wal);
    }
}

static void on_scan(struct wal *wal, const struct wal_op *op, int error, uint64_t got)
{
    if (read_usable(wal, op, error, &got)) scan_window(wal, op, got);
    scan_next(wal);
}

/* ---- rewriting the records that may not be durable ---- */

static void again_next(struct wal *wal)
{
    struct wal_recovery *rec = &wal->rec;
    const struct wal_segment *last = wal_segment_last(wal);

    if (rec->pos < rec->again_upto) {
        read_give(wal, WAL_JOB_AGAIN_READ, last->file, rec->again_upto);
    } else {
        struct wal_op *op = wal_op_give(wal, WAL_JOB_AGAIN_SYNC, 0);
        op->kind = WAL_OP_SYNC;
        op->file = last->file;
        rec->left++;
    }
}

/* Rewrites and syncs retirement notes. Such a note, in a file's last 64 bytes, records
 * that a segment is no longer needed. A note is skipped if a segment header already
 * records the same fact. After a process crash, a note may exist only in the page cache.
 * If the log then reused the file, a power failure could lose both the note and the old
 * segment, and the segment would appear to be missing. */
static void notes_again(struct wal *wal)
{
    struct wal_recovery *rec = &wal->rec;

    for (uint32_t i = 0; i < rec->n_found; i++) {
        const struct wal_found *found = &rec->found[i];
        if (found->over < rec->head_first) continue;

        struct wal_op *op = wal_op_give(wal, WAL_JOB_AGAIN_WRITE, 0);
        op->kind = WAL_OP_WRITE;
        op->file = found->file;
        op->offset = found->length - WAL_NOTE;
        op->length = WAL_NOTE;
        op->data = (struct bytes){rec->heads + (size_t)i * HEAD_AND_NOTE + WAL_SEGMENT_HEAD,
                                  WAL_NOTE};
        op = wal_op_give(wal, WAL_JOB_AGAIN_SYNC, 0);
        op->kind = WAL_OP_SYNC;
        op->file = found->file;
        rec->left += 2;
    }
}

static void again_begin(struct wal *wal)
{
    struct wal_recovery *rec = &wal->rec;
    const struct wal_segment *last = wal_segment_last(wal);

    wal->phase = WAL_AGAIN;
    rec->left = 0;
    notes_again(wal);
    rec->pos = rec->watermark > last->base ? wal_offset_of(last, rec->watermark) : 0;
    if (rec->pos < rec->again_upto)
        again_next(wal);
    else if (rec->left == 0)
        open_now(wal);
}

static void on_again(struct wal *wal, const struct wal_flying *done, int error, uint64_t got)
{
    struct wal_recovery *rec = &wal->rec;
    const struct wal_op read = done->op;

    if (done->job == WAL_JOB_AGAIN_READ) {
        if (error != 0 || got == 0) {
            wal_fail(wal, &read, error);
            return;
        }
        struct wal_op *op = wal_op_give(wal, WAL_JOB_AGAIN_WRITE, 0);
        op->kind = WAL_OP_WRITE;
        op->file = read.file;
        op->offset = read.offset;
        op->length = got;
        op->data = (struct bytes){read.into, got};
        rec->left++;
        rec->pos += got;
        again_next(wal);
        return;
    }
    check(rec->left > 0);
    if (--rec->left == 0 && rec->pos >= rec->again_upto) open_now(wal);
}

/* Returns whether a read failed for lack of a resource or a permission. Such an error
 * says nothing about the file, so the unread records must not be treated as corrupt. */
static bool is_environment_error(int error)
{
    return file_error_is_transient(error) || error == EACCES || error == EPERM || error == EROFS;
}

void wal_recover_done(struct wal *wal, const struct wal_flying *done, int error, uint64_t got)
{
    if (wal->phase != WAL_SHUT && done->op.kind == WAL_OP_READ && is_environment_error(error)) {
        refuse_read(wal, &done->op, error);
        return;
    }
    switch (wal->phase) {
    case WAL_HEADS: on_head_read(wal, done, error); break;
    case WAL_PROBING: on_probe(wal, &done->op, error, got); break;
    case WAL_SCANNING: on_scan(wal, &done->op, error, got); break;
    case WAL_AGAIN: on_again(wal, done, error, got); break;
    case WAL_SHUT: /* Recovery has already failed; ignore the remaining reads. */
    case WAL_NEW:
    case WAL_OPEN: break;
    }
    /* If this operation ended recovery's search of files with invalid headers
     * (WAL_PROBING), issue the first read of the next phase, which scans the segments. */
    if (wal->phase == WAL_SCANNING && wal->n_flying == 0) scan_next(wal);
}
