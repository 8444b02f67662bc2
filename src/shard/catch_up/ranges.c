/* SPDX-License-Identifier: Apache-2.0 */
/* Range summaries and edits. See ranges.h. */
#include "shard/catch_up/ranges.h"

#include "base/check.h"
#include "base/hash.h"
#include "base/mutation.h"
#include "data/item.h"

enum {
    VARINT_BYTES_MAX = 10,
    UNIT_BYTES = 1024,
    LONGEST_RANGE_BYTES = RANGE_BYTES_MAX + VARINT_BYTES_MAX + RANGE_FRAGMENT_BYTES,
    /* Flag in the first byte of a range summary: the position's `nth` is encoded too. The lower
     * bits hold the number of trailing zero bits of the position's `place`. */
    SUMMARY_HAS_NTH = 64,
    SUMMARY_BYTES_MAX = 1 + 2 * VARINT_BYTES_MAX + 4,
    /* An edit ends when its literal or copied bytes reach these sizes. */
    LITERAL_BYTES = 64 << 10,
    COPY_BYTES = 256 << 10,
    EDIT_BYTES_MAX = LITERAL_BYTES + 2 * LONGEST_RANGE_BYTES + 3 * VARINT_BYTES_MAX + 8,
};

static bool is_before(struct range_position a, struct range_position b)
{
    return a.place < b.place || (a.place == b.place && a.nth < b.nth);
}

static uint32_t range_hash(const struct buf *range, uint64_t seed)
{
    return (uint32_t)hash64_seed(buf_bytes(range), seed);
}

/* ---- fragments and ranges ---- */

/* Returns whether there is another fragment, whose position is then scan->at. The result is also
 * false if the source has paused, which sets scan->is_paused. */
static bool has_fragment(struct fragment_scan *scan)
{
    const struct record_source *source = &scan->source;
    uint64_t place;

    if (scan->has_record || scan->has_ended) return scan->has_record;
    scan->has_record = source->next != NULL && source->next(source->ctx, &place, &scan->rest);
    scan->has_ended = !scan->has_record;
    scan->has_begun = false;
    scan->is_paused = scan->has_record && scan->rest.len == 0;
    scan->has_record &= !scan->is_paused;
    if (scan->is_paused) scan->work += WALK_STEPS;
    /* Positions never decrease, even if the old data is corrupt. */
    if (scan->has_record && place > scan->at.place) scan->at = (struct range_position){place, 0};
    return scan->has_record;
}

static void read_fragment(struct fragment_scan *scan, struct buf *out)
{
    const size_t len = scan->rest.len < RANGE_FRAGMENT_BYTES ? scan->rest.len
                                                             : RANGE_FRAGMENT_BYTES;

    if (!scan->has_begun) buf_put_varint(out, scan->rest.len);
    if (len > 0) {
        buf_put(out, scan->rest.at, len);
        scan->rest = (struct bytes){scan->rest.at + len, scan->rest.len - len};
    }
    scan->last_place = scan->at.place;
    scan->has_begun = true;
    scan->has_record = scan->rest.len > 0;
    scan->at.nth++;
    scan->work += 1 + len / UNIT_BYTES;
}

/* Replaces the contents of `out` with the next range. Returns false at the end, or if the source
 * has paused. The next call then continues that range. */
static bool read_range(struct fragment_scan *scan, uint32_t range_bytes, struct buf *out)
{
    if (!scan->is_paused) out->len = 0;
    while (has_fragment(scan) && out->len < range_bytes)
        read_fragment(scan, out);
    return out->len > 0 && !scan->is_paused;
}

/* Returns the end position for the range that was just read. Any position up to the next fragment
 * would do, so this picks the one with the most trailing zero bits, which has the shortest
 * encoding. */
static struct range_position choose_range_end(struct fragment_scan *scan)
{
    const uint64_t last = scan->last_place;

    if (!has_fragment(scan) || scan->at.place == last) return scan->at;
    const int shift = 63 - __builtin_clzll(last ^ scan->at.place);
    return (struct range_position){scan->at.place >> shift << shift, 0};
}

/* ---- summaries ---- */

static void encode_summary(struct buf *out, struct range_position previous,
                           struct range_position end, uint32_t hash)
{
    const int shift = end.place == 0 ? 0 : __builtin_ctzll(end.place);

    buf_put_u8(out, (uint8_t)(shift | (end.nth > 0 ? SUMMARY_HAS_NTH : 0)));
    buf_put_varint(out, (end.place >> shift) - (previous.place >> shift));
    if (end.nth > 0) buf_put_varint(out, end.nth);
    buf_put_u32(out, hash);
}

enum parse_result { PARSED, INCOMPLETE, MALFORMED };

/* Reads the summary after the range that ends at *end. Changes nothing on failure. */
static enum parse_result parse_summary(struct cursor *in, struct range_position *end,
                                       uint32_t *hash)
{
    struct cursor c = *in;
    struct range_position next = {0};
    uint64_t delta;
    uint8_t head;

    if (!get_u8(&c, &head)) return INCOMPLETE;
    if (head >= 2 * SUMMARY_HAS_NTH) return MALFORMED;
    if (!get_varint(&c, &delta) || ((head & SUMMARY_HAS_NTH) != 0 && !get_varint(&c, &next.nth)) ||
        !get_u32(&c, hash))
        return cursor_remaining(in) < SUMMARY_BYTES_MAX ? INCOMPLETE : MALFORMED;

    const int shift = head % SUMMARY_HAS_NTH;
    if (delta > (UINT64_MAX >> shift) - (end->place >> shift)) return MALFORMED;
    next.place = ((end->place >> shift) + delta) << shift;
    if (!is_before(*end, next)) return MALFORMED;
    *end = next;
    *in = c;
    return PARSED;
}

struct range_summarizer range_summarizer_new(struct mem *mem, struct record_source old,
                                             uint32_t range_bytes, uint64_t seed)
{
    check(range_bytes > 0 && range_bytes <= RANGE_BYTES_MAX);
    return (struct range_summarizer){
        .scan.source = old, .range_bytes = range_bytes, .seed = seed, .range = buf_new(mem)};
}

uint64_t range_summarize(struct range_summarizer *z, uint64_t units, struct buf *out)
{
    const uint64_t before = z->scan.work;

    while (!z->is_done && z->scan.work - before < units) {
        if (!read_range(&z->scan, z->range_bytes, &z->range)) {
            z->is_done = !z->scan.is_paused;
            continue;
        }
        const struct range_position end = choose_range_end(&z->scan);
        encode_summary(out, z->end, end, range_hash(&z->range, z->seed));
        z->end = end;
    }
    return z->scan.work - before;
}

bool range_check_summaries(struct cursor *in, bool is_complete, struct range_position *end)
{
    enum parse_result result = PARSED;
    uint32_t hash;

    while (result == PARSED)
        result = parse_summary(in, end, &hash);
    return result == INCOMPLETE && !(is_complete && cursor_remaining(in) > 0);
}

/* ---- encoding edits ---- */

struct range_encoder range_encoder_new(struct mem *mem, struct record_source source, uint64_t seed)
{
    return (struct range_encoder){.scan.source = source,
                                  .seed = seed,
                                  .checksum = ~seed,
                                  .range = buf_new(mem),
                                  .literal = buf_new(mem)};
}

void range_encoder_free(struct range_encoder *e)
{
    buf_free(&e->range);
    buf_free(&e->literal);
}

static void flush_edit(struct range_encoder *e, struct buf *out)
{
    e->checksum = hash64_seed(buf_bytes(&e->literal), e->checksum);
    buf_put_varint(out, e->skip);
    buf_put_varint(out, e->copy);
    buf_put_blob(out, buf_bytes(&e->literal));
    buf_put_u64(out, e->checksum);
    e->skip = e->copy = e->copy_bytes = 0;
    e->literal.len = 0;
}

static void move_range_to_literal(struct range_encoder *e)
{
    buf_put(&e->literal, e->range.at, e->range.len);
    e->range.len = 0;
}

/* Compares the sender's data in the current range with the receiver's hash. The receiver is told to
 * skip differing ranges only when a matching range follows. So a receiver with no matching data
 * need not scan its data a second time. */
static void compare_range(struct range_encoder *e, struct buf *out)
{
    const bool is_same = e->range.len > 0 && !MUTATED(e->bug_resent) &&
                         (range_hash(&e->range, e->seed) == e->hash || MUTATED(e->bug_same));

    e->state = RANGE_AWAITED;
    e->scan.work++;
    if (!is_same) {
        move_range_to_literal(e);
        e->differing++;
        return;
    }
    if (e->literal.len > 0 || (e->differing > 0 && e->copy > 0)) flush_edit(e, out);
    e->skip += e->differing;
    e->differing = 0;
    e->copy++;
    e->copy_bytes += e->range.len;
    e->checksum = hash64_seed(buf_bytes(&e->range), e->checksum);
    e->range.len = 0;
}

/* Moves one fragment into the current range, or ends that range or the whole stream. */
static void encode_next_fragment(struct range_encoder *e, struct buf *out)
{
    const bool has_more = has_fragment(&e->scan);

    if (e->scan.is_paused) return;
    if (has_more && (e->state == RANGE_NONE_LEFT || is_before(e->scan.at, e->end))) {
        read_fragment(&e->scan, e->state == RANGE_COMPARED ? &e->range : &e->literal);
        if (e->range.len <= LONGEST_RANGE_BYTES) return;
        move_range_to_literal(e);
        e->state = RANGE_DIFFERS;
    } else if (has_more || e->range.len > 0) {
        compare_range(e, out);
    } else {
        flush_edit(e, out);
        e->is_done = true;
    }
}

static void omit_record(struct range_encoder *e)
{
    const bool has_more = has_fragment(&e->scan);

    if (e->scan.is_paused) return;
    e->n_to_omit = has_more ? e->n_to_omit - 1 : 0;
    e->scan.has_record = false;
    e->scan.work += 1 + e->scan.rest.len / UNIT_BYTES;
}

uint64_t range_encode_edits(struct range_encoder *e, struct cursor *summaries, bool is_complete,
                            uint64_t units, struct buf *out)
{
    const uint64_t before = e->scan.work;

    while (!e->is_done && e->scan.work - before < units) {
        if (e->n_to_omit > 0) {
            omit_record(e);
            continue;
        }
        if (e->state == RANGE_AWAITED) {
            const bool has_range = parse_summary(summaries, &e->end, &e->hash) == PARSED;
            if (!has_range && !is_complete) break;
            e->state = has_range ? RANGE_COMPARED : RANGE_NONE_LEFT;
        }
        encode_next_fragment(e, out);
        if (e->literal.len >= LITERAL_BYTES || e->copy_bytes >= COPY_BYTES) flush_edit(e, out);
    }
    return e->scan.work - before;
}

/* ---- applying edits ---- */

struct range_edit {
    uint64_t skip, copy, checksum;
    struct bytes literal;
};

static enum parse_result parse_edit(struct cursor *in, struct range_edit *out)
{
    const size_t left = cursor_remaining(in);

    if (!get_varint(in, &out->skip) || !get_varint(in, &out->copy) ||
        !get_blob(in, &out->literal) || !get_u64(in, &out->checksum))
        return left < EDIT_BYTES_MAX ? INCOMPLETE : MALFORMED;
    if (out->copy > UINT64_MAX - out->skip) return MALFORMED;
    return left - cursor_remaining(in) <= EDIT_BYTES_MAX ? PARSED : MALFORMED;
}

struct range_decoder range_decoder_new(struct mem *mem, struct record_source old,
                                       uint32_t range_bytes, uint64_t seed,
                                       uint64_t record_bytes_max)
{
    return (struct range_decoder){.scan.source = old,
                                  .range_bytes = range_bytes,
                                  .checksum = ~seed,
                                  .record_bytes_max = record_bytes_max,
                                  .range = buf_new(mem),
                                  .out.buf = buf_new(mem)};
}

void range_decoder_free(struct range_decoder *d)
{
    buf_free(&d->range);
    buf_free(&d->out.buf);
}

static struct cursor verified_output(const struct range_decoder *d)
{
    struct bytes out = byte_queue_bytes(&d->out);

    out.len -= d->unverified_bytes;
    return cursor_of(out);
}

static enum parse_result parse_record(const struct range_decoder *d, struct cursor *in,
                                      struct bytes *record)
{
    uint64_t len;

    if (!get_varint(in, &len))
        return cursor_remaining(in) < VARINT_BYTES_MAX ? INCOMPLETE : MALFORMED;
    if (len == 0 || len > d->record_bytes_max) return MALFORMED;
    return get_bytes(in, (size_t)len, record) ? PARSED : INCOMPLETE;
}

static enum parse_result peek_record(const struct range_decoder *d)
{
    struct cursor in = verified_output(d);
    struct bytes record;

    return parse_record(d, &in, &record);
}

bool range_has_record(const struct range_decoder *d)
{
    return !d->has_failed && peek_record(d) == PARSED;
}

bool range_take_record(struct range_decoder *d, struct bytes *record)
{
    struct cursor in = verified_output(d);
    const size_t left = cursor_remaining(&in);

    if (d->has_failed || parse_record(d, &in, record) != PARSED) return false;
    byte_queue_remove(&d->out, left - cursor_remaining(&in));
    return true;
}

bool range_can_apply_edits(const struct range_decoder *d, struct bytes edits, uint64_t output_bytes)
{
    struct cursor in = cursor_of(edits);
    struct range_edit edit;

    if (d->has_failed) return false;
    if (byte_queue_len(&d->out) >= output_bytes && range_has_record(d)) return false;
    return parse_edit(&in, &edit) != INCOMPLETE;
}

/* Skips or copies the edit's next range. Returns false if the edit is invalid. */
static bool apply_range(struct range_decoder *d, const struct range_edit *edit)
{
    if (d->unverified_bytes >= COPY_BYTES) return false;
    if (!read_range(&d->scan, d->range_bytes, &d->range)) return d->scan.is_paused;
    if (d->ranges_done++ < edit->skip) return true;
    d->checksum = hash64_seed(buf_bytes(&d->range), d->checksum);
    buf_put(&d->out.buf, d->range.at, d->range.len);
    d->unverified_bytes += d->range.len;
    return true;
}

/* Appends the edit's literal bytes. Returns false if the checksum does not match. */
static bool end_edit(struct range_decoder *d, const struct range_edit *edit)
{
    d->checksum = hash64_seed(edit->literal, d->checksum);
    if (d->checksum != edit->checksum) return false;
    buf_put(&d->out.buf, edit->literal.at, edit->literal.len);
    d->scan.work += 1 + edit->literal.len / UNIT_BYTES / 16;
    d->reused_bytes += d->unverified_bytes;
    d->unverified_bytes = 0;
    d->ranges_done = 0;
    return true;
}

uint64_t range_apply_edits(struct range_decoder *d, struct cursor *edits, uint64_t units,
                           uint64_t output_bytes)
{
    const uint64_t before = d->scan.work;

    byte_queue_compact(&d->out);
    while (d->scan.work - before < units &&
           range_can_apply_edits(d, (struct bytes){edits->at, cursor_remaining(edits)},
                                 output_bytes)) {
        struct cursor in = *edits;
        struct range_edit edit;

        if (parse_edit(&in, &edit) != PARSED || peek_record(d) == MALFORMED) {
            d->has_failed = true;
        } else if (d->ranges_done < edit.skip + edit.copy) {
            d->has_failed = !apply_range(d, &edit);
        } else {
            d->has_failed = !end_edit(d, &edit);
            *edits = in;
        }
    }
    return d->scan.work - before;
}
