/* SPDX-License-Identifier: Apache-2.0 */
/* Implements cells, the per-key CRDT state of MODE multi. cell.h defines the terms. A "part" of a
 * cell is either one written value (a version) or one writer's sum of increments (a counter row).
 * Each write carries an encoded list of the parts that it observed, and struct seen_element is one
 * element of that list. */
#include "crdt/cell.h"

#include "base/hash.h"
#include "base/minmax.h"
#include "crdt/lifetime.h"
#include "crdt/renewal.h"

struct cell cell_new(struct mem *mem, bool lww)
{
    return (struct cell){reg_new(mem, lww), counter_new(mem), expiry_set_new(mem),
                         expiry_set_new(mem)};
}

void cell_free(struct cell *c)
{
    reg_free(&c->reg);
    counter_free(&c->counter);
    expiry_set_free(&c->row_expiries);
    expiry_set_free(&c->lifetime_expiries);
}

/* ---- expiry times of parts ---- */

static inline void update_group_expiries(struct cell *c)
{
    if (UNLIKELY((c->reg.expiries.n | c->row_expiries.n | c->lifetime_expiries.n) != 0 ||
                 c->reg.has_group_expiries))
        lifetime_update_parts(c);
}

int64_t cell_version_expires_at_ms(const struct cell *c, const struct value_version *v)
{
    return v->is_tombstone ? INT64_MIN : reg_expires_at_ms(&c->reg, v->dot);
}

static int64_t row_own_expires_at_ms(const struct cell *c, const struct counter_row *row)
{
    return counter_row_is_fully_reset(row)
               ? INT64_MIN
               : expiry_set_latest_ms(&c->row_expiries, counter_row_dot(row));
}

/* Returns the expiry time of the value version or counter row (one writer's sum of
 * increments) with the id `part`. A row can inherit a TTL from the value or row that the
 * key had when the row began. Unlike cell_part_expires_at_ms(), this function ignores that source
 * and uses only the expiry times stored for the row itself. */
static int64_t part_own_expires_at_ms(const struct cell *c, struct dot part)
{
    const struct value_version *v = reg_find_version(&c->reg, part);
    const struct counter_row *row = counter_find_row(&c->counter, part);
    const int64_t of_version = v != NULL ? cell_version_expires_at_ms(c, v) : INT64_MIN;
    const int64_t of_row = row != NULL ? row_own_expires_at_ms(c, row) : INT64_MIN;

    return of_version > of_row ? of_version : of_row;
}

int64_t cell_row_expires_at_ms(const struct cell *c, const struct counter_row *row)
{
    const int64_t own = row_own_expires_at_ms(c, row);

    if (UNLIKELY(row->group_expiry_ms != 0) && own != INT64_MIN) return row->group_expiry_ms;
    if (LIKELY(row->ttl_source.n == 0) || own == INT64_MIN) return own;
    const int64_t inherited = part_own_expires_at_ms(c, row->ttl_source);
    /* This counter row (one writer's sum of increments) inherited its TTL from the value
     * or row `ttl_source`, whose TTL may have been extended since. The later of the two
     * expiry times applies (G2 in cell.h). */
    return inherited > own ? inherited : own;
}

static bool has_row(const struct cell *c, struct dot since)
{
    return counter_find_row(&c->counter, since) != NULL;
}

/* Removes the expiry times that belong to counter rows (per-writer sums) which no longer
 * exist (G3 in cell.h). */
static void remove_orphan_row_expiries(struct cell *c)
{
    for (uint32_t i = 0; i < c->row_expiries.n;) {
        if (has_row(c, c->row_expiries.at[i].part))
            i++;
        else
            expiry_set_remove_part(&c->row_expiries, c->row_expiries.at[i].part);
    }
}

/* ---- encoding of the parts that a write observed ---- */

enum seen_kind { SEEN_VERSION, SEEN_ROW, SEEN_FLOAT_ROW, SEEN_EXPIRY };
enum { SEEN_ROW_KINDS = 1 << SEEN_ROW | 1 << SEEN_FLOAT_ROW };

/* One decoded element of cell_write.seen, the list of values, counter sums and expiry times that
 * the writing replica had seen. cell_prepare_write() in cell.h describes the encoding. */
struct seen_element {
    enum seen_kind kind;
    struct dot dot;
    /* For a counter row (one writer's sum of increments): the state of the row that the
     * write observed, or for WRITE_ADD the state after the increment. */
    struct increment_sum row;
    /* The encoded rule for combining the written value with concurrent values (rule.h). A WRITE_PUT
     * tags its rule as SEEN_EXPIRY, a kind that WRITE_PUT has no other use for. */
    struct bytes rule;
    int64_t ttl_extended_at_ms; /* See struct cell_write. Encoded with the same tag as `rule`. */
};

static void encode_seen_dot(struct buf *out, const struct cell_write *w, enum seen_kind kind,
                            struct dot d)
{
    const bool is_other_writer = d.writer != w->dot.writer;

    buf_put_varint(out, (is_other_writer ? d.n : w->dot.n - d.n) << 3 | (uint64_t)kind << 1 |
                            is_other_writer);
    if (is_other_writer) buf_put_u64(out, d.writer);
}

static void encode_seen_row(struct buf *out, const struct cell_write *w,
                            const struct increment_sum *t)
{
    const bool has_float = t->sum.floating != 0;

    encode_seen_dot(out, w, has_float ? SEEN_FLOAT_ROW : SEEN_ROW,
                    (struct dot){t->writer, t->since});
    if (w->kind != WRITE_ADD) buf_put_varint(out, t->n - t->since);
    amount_encode(out, t->sum, has_float);
}

static bool decode_seen_dot(struct cursor *in, const struct cell_write *w, struct seen_element *out)
{
    uint64_t head;

    if (!get_varint(in, &head)) return false;
    out->kind = head >> 1 & 3;
    out->dot = (struct dot){w->dot.writer, head >> 3};
    if (head & 1)
        return (w->kind != WRITE_ADD || out->kind == SEEN_EXPIRY) &&
               get_u64(in, &out->dot.writer) && out->dot.n > 0;
    if (out->dot.n >= w->dot.n) return false;
    out->dot.n = w->dot.n - out->dot.n;
    return true;
}

/* Decodes the blob of a WRITE_PUT, which holds a merge rule or `ttl_extended_at_ms`. */
static bool decode_put_option(struct cursor *in, struct seen_element *out)
{
    out->ttl_extended_at_ms = 0;
    if (!get_blob(in, &out->rule)) return false;
    if (out->rule.len != 1 + sizeof(uint64_t) || merge_rule_kind(out->rule) != MERGE_NONE)
        return merge_rule_is_valid(out->rule);
    out->ttl_extended_at_ms = (int64_t)load_u64le(out->rule.at + 1);
    return out->ttl_extended_at_ms > 0;
}

/* Decodes the next element of w->seen, the list of values, counter sums and expiry times
 * that the writing replica had seen. Returns false at the end of the input or if the
 * element is malformed. */
static bool decode_seen_element(struct cursor *in, const struct cell_write *w,
                                struct seen_element *out)
{
    uint64_t seq_delta;

    if (!decode_seen_dot(in, w, out)) return false;
    if (w->kind == WRITE_PUT && out->kind == SEEN_EXPIRY) return decode_put_option(in, out);
    if (!(1 << out->kind & SEEN_ROW_KINDS) || w->kind == WRITE_EXPIRY) return true;
    if (w->kind == WRITE_ADD)
        seq_delta = w->dot.n - out->dot.n;
    else if (!get_varint(in, &seq_delta) || seq_delta > UINT64_MAX - out->dot.n)
        return false;
    out->row = (struct increment_sum){
        .writer = out->dot.writer, .since = out->dot.n, .n = out->dot.n + seq_delta};
    return amount_decode(in, out->kind == SEEN_FLOAT_ROW, &out->row.sum);
}

/* Works like write_is_valid(), and decodes the TTL section into `g` if there is one. */
static bool decode_write(const struct cell_write *w, bool lww, struct lifetime_write *g)
{
    static const uint8_t kinds[] = {
        [WRITE_PUT] = 1 << SEEN_VERSION | SEEN_ROW_KINDS | 1 << SEEN_EXPIRY,
        [WRITE_REMOVE] = 1 << SEEN_VERSION | SEEN_ROW_KINDS,
        [WRITE_ADD] = SEEN_ROW_KINDS | 1 << SEEN_VERSION | 1 << SEEN_EXPIRY,
        [WRITE_EXPIRY] = 1 << SEEN_VERSION | 1 << SEEN_ROW | 1 << SEEN_EXPIRY,
    };
    const int allowed_kinds = kinds[w->kind] & (lww ? ~SEEN_ROW_KINDS : ~0);
    struct cursor in = cursor_of(w->seen);
    struct seen_element x;
    uint32_t n = 0;

    for (; cursor_remaining(&in) > 0; n++) {
        if (UNLIKELY(*in.at == LIFETIME_SECTION)) {
            if (!lifetime_decode_write((struct bytes){in.at, cursor_remaining(&in)}, w, g))
                return false;
            break;
        }
        if (!decode_seen_element(&in, w, &x) || !(allowed_kinds >> x.kind & 1)) return false;
        if (w->kind == WRITE_PUT && x.kind == SEEN_EXPIRY &&
            n != (x.ttl_extended_at_ms != 0 ? 1 : 0))
            return false;
        if (w->kind == WRITE_ADD && (SEEN_ROW_KINDS >> x.kind & 1) != (n == 0)) return false;
    }
    if (w->removes_only_seen && w->kind != WRITE_REMOVE) return false;
    if (w->kind == WRITE_ADD) return n >= 1 && n <= CELL_RETAINED_MAX + 2;
    return w->kind != WRITE_EXPIRY || w->seen.len > 0;
}

bool write_is_valid(const struct cell_write *w, bool lww)
{
    struct lifetime_write g;

    return decode_write(w, lww, &g);
}

bool write_find_lifetime(const struct cell_write *w, struct lifetime_write *out)
{
    *out = (struct lifetime_write){0};
    return decode_write(w, false, out) && out->elements.at != NULL;
}

/* ---- preparing a write on its originating replica ---- */

/* Returns true if a value or a writer's counter sum has expired so recently that the write `w` must
 * not replace it. Another replica may have extended the TTL concurrently, and the data then becomes
 * visible again when that extension arrives. */
static bool should_retain_expired(const struct cell_write *w, int64_t expires_at_ms, int64_t now_ms)
{
    return w->retain_expired_from_ms != 0 && w->retain_expired_from_ms <= expires_at_ms &&
           expires_at_ms < now_ms;
}

static bool matches_expiry_filter(const struct cell_write *w, int64_t expires_at_ms)
{
    return w->only_expiring_at_ms == 0 || w->only_expiring_at_ms == expires_at_ms;
}

static void list_replaced_parts(struct buf *seen, const struct cell *c, const struct cell_write *w,
                                const struct version_context *context, int64_t now_ms)
{
    uint32_t retain_budget = w->rule.len > 0 ? CELL_RETAINED_MAX : 0;

    if (w->rule.len > 0) {
        encode_seen_dot(seen, w, SEEN_EXPIRY, w->dot);
        buf_put_blob(seen, w->rule);
    }
    if (w->rule.len > 0 && w->ttl_extended_at_ms > 0) {
        encode_seen_dot(seen, w, SEEN_EXPIRY, w->dot);
        buf_put_varint(seen, 1 + sizeof w->ttl_extended_at_ms);
        buf_put_u8(seen, MERGE_NONE);
        buf_put_u64(seen, (uint64_t)w->ttl_extended_at_ms);
    }
    for (uint32_t i = 0; i < c->reg.n; i++) {
        const struct value_version *v = &c->reg.at[i];
        const int64_t expires_at_ms = cell_version_expires_at_ms(c, v);

        if (retain_budget > 0 && should_retain_expired(w, expires_at_ms, now_ms))
            retain_budget--;
        else if (matches_expiry_filter(w, expires_at_ms) &&
                 (context == NULL || dot_is_in_array(v->dot, context->dots, context->n)))
            encode_seen_dot(seen, w, SEEN_VERSION, v->dot);
    }
    for (uint32_t i = 0; i < c->counter.n && context == NULL; i++) {
        const struct counter_row *row = &c->counter.at[i];

        if (!counter_row_is_fully_reset(row) &&
            matches_expiry_filter(w, cell_row_expires_at_ms(c, row)))
            encode_seen_row(seen, w, &row->total);
    }
}

/* An increment of a key with a TTL can begin a new counter row (one writer's sum of
 * increments), here with the id `row`. The new row inherits its TTL from one of the key's
 * existing values or rows. Returns the id of that source, with n = 0 if there is none.
 *
 * The source must itself expire at `expires_at_ms`, the key's expiry time. A source that did not
 * inherit its own TTL is preferred, because such a source is older, so more replicas know
 * it. */
static struct dot find_ttl_source(const struct cell *c, struct dot row, int64_t expires_at_ms)
{
    struct dot found = {0, 0};

    for (uint32_t i = 0; i < c->reg.n; i++)
        if (cell_version_expires_at_ms(c, &c->reg.at[i]) == expires_at_ms) return c->reg.at[i].dot;
    for (uint32_t i = 0; i < c->counter.n; i++) {
        const struct counter_row *other = &c->counter.at[i];

        if (dot_equal(counter_row_dot(other), row)) {
            if (other->ttl_source.n > 0) return other->ttl_source;
        } else if (row_own_expires_at_ms(c, other) == expires_at_ms &&
                   (found.n == 0 || other->ttl_source.n == 0)) {
            found = counter_row_dot(other);
        }
    }
    return found;
}

/* Appends to `seen` the extra data for an increment `w` that begins a new counter row
 * (one writer's sum of increments). First come the ids of this writer's recently expired
 * rows, which the new row must not replace because another replica may have extended
 * their TTL (K4 in counter.h). Then comes the id of the value or row from which the new
 * row inherits its TTL. */
static void list_new_row_options(struct buf *seen, const struct cell *c, const struct cell_write *w,
                                 int64_t now_ms)
{
    uint32_t n = 0;

    for (uint32_t i = 0; i < c->counter.n && n < CELL_RETAINED_MAX; i++) {
        const struct counter_row *row = &c->counter.at[i];

        if (row->total.writer != w->dot.writer ||
            !should_retain_expired(w, cell_row_expires_at_ms(c, row), now_ms))
            continue;
        encode_seen_dot(seen, w, SEEN_VERSION, counter_row_dot(row));
        n++;
    }
    if (w->expires_at_ms == 0 || w->ttl != WRITE_TTL_OF_PARTS) return;
    const struct dot ttl_source = find_ttl_source(c, w->dot, w->expires_at_ms);
    if (ttl_source.n > 0) encode_seen_dot(seen, w, SEEN_EXPIRY, ttl_source);
}

/* Returns whether the row has a lifetime, and has kept a TTL that is not the current one. */
NOT_INLINED static bool keeps_outdated_ttl(const struct cell *c, const struct cell_write *w,
                                           const struct counter_row *row)
{
    if (LIKELY((c->reg.expiries.n | c->row_expiries.n | c->lifetime_expiries.n) == 0)) return false;
    if (row->lifetime == 0 || w->ttl != WRITE_KEEPS_TTL) return false;
    if (!w->is_hash_field) return row_own_expires_at_ms(c, row) != cell_row_expires_at_ms(c, row);
    const int64_t kept_ms = expiry_set_latest_field_ttl_ms(&c->row_expiries, counter_row_dot(row));
    return (kept_ms < INT64_MAX ? kept_ms : 0) != cell_field_expiry_ms(c);
}

/* Returns whether the increment gives its row the key's TTL, because the row is new or has kept
 * another TTL. */
static bool prepare_increment(struct buf *seen, const struct cell *c, struct cell_write *w,
                              struct amount more, int64_t now_ms)
{
    const struct dot dot = w->dot;
    struct increment_sum t = {dot.writer, dot.n, dot.n, more};
    struct visible_state visible;
    bool copies_ttl = true;

    /* Add the increment to this writer's existing sum of increments (counter row), unless
     * that row has expired or a SET or DEL has reset all of it. In those cases the
     * increment begins a new row (G2 in cell.h, K3 in counter.h). */
    for (uint32_t i = 0; i < c->counter.n; i++) {
        const struct counter_row *row = &c->counter.at[i];

        if (row->total.writer != dot.writer || now_ms > cell_row_expires_at_ms(c, row)) continue;
        t = counter_next_sum(row, dot, more);
        copies_ttl = t.since == t.n || keeps_outdated_ttl(c, w, row);
    }
    w->expires_at_ms = 0;
    if (copies_ttl && cell_visible_state(c, now_ms, &visible))
        w->expires_at_ms = visible.expires_at_ms;
    encode_seen_row(seen, w, &t);
    if (t.since == t.n && w->retain_expired_from_ms != 0) list_new_row_options(seen, c, w, now_ms);
    return copies_ttl;
}

static void list_part_with_expiries(struct buf *seen, const struct cell_write *w,
                                    enum seen_kind kind, struct dot part,
                                    const struct expiry_set *d)
{
    const struct part_expiry written = {.part = part, .expires_at_ms = w->expires_at_ms};

    encode_seen_dot(seen, w, kind, part);
    for (uint32_t i = 0; i < d->n; i++)
        if (expiries_share_register(&d->at[i], &written))
            encode_seen_dot(seen, w, SEEN_EXPIRY, d->at[i].dot);
}

static void list_unexpired_parts(struct buf *seen, const struct cell *c, const struct cell_write *w,
                                 int64_t now_ms)
{
    for (uint32_t i = 0; i < c->reg.n; i++) {
        const struct value_version *v = &c->reg.at[i];

        if (now_ms <= cell_version_expires_at_ms(c, v) &&
            matches_expiry_filter(w, cell_version_expires_at_ms(c, v)))
            list_part_with_expiries(seen, w, SEEN_VERSION, v->dot, &c->reg.expiries);
    }
    for (uint32_t i = 0; i < c->counter.n; i++) {
        const struct counter_row *row = &c->counter.at[i];

        if (row->lifetime != 0 && w->ttl != WRITE_TTL_OF_PARTS) continue;
        if (now_ms <= cell_row_expires_at_ms(c, row) &&
            matches_expiry_filter(w, cell_row_expires_at_ms(c, row)))
            list_part_with_expiries(seen, w, SEEN_ROW, counter_row_dot(row), &c->row_expiries);
    }
}

void cell_prepare_write(struct buf *seen, const struct cell *c, struct cell_write *w,
                        struct amount increment, const struct version_context *context,
                        int64_t now_ms)
{
    bool begins_part = w->kind == WRITE_PUT;

    switch (w->kind) {
    case WRITE_PUT:
    case WRITE_REMOVE: list_replaced_parts(seen, c, w, context, now_ms); break;
    case WRITE_ADD: begins_part = prepare_increment(seen, c, w, increment, now_ms); break;
    case WRITE_EXPIRY: list_unexpired_parts(seen, c, w, now_ms); break;
    }
    if (w->ttl != WRITE_TTL_OF_PARTS) lifetime_prepare_write(seen, c, w, begins_part, now_ms);
}

static bool is_partly_reset(const struct counter_row *row)
{
    return row->reset_seq > 0 && !counter_row_is_fully_reset(row);
}

uint32_t cell_count_partial_resets(const struct cell *c)
{
    uint32_t n = 0;

    for (uint32_t i = 0; i < c->counter.n; i++)
        n += is_partly_reset(&c->counter.at[i]);
    return n;
}

void cell_list_partial_resets(struct buf *seen, const struct cell *c, const struct cell_write *w)
{
    for (uint32_t i = 0; i < c->counter.n; i++) {
        const struct counter_row *row = &c->counter.at[i];
        const struct increment_sum reset = {row->total.writer, row->total.since, row->reset_seq,
                                            row->reset_sum};

        if (is_partly_reset(row)) encode_seen_row(seen, w, &reset);
    }
}

/* ---- applying a write on every replica ---- */

uint64_t write_last_reset_seq(const struct cell_write *w, struct dot row)
{
    struct cursor in = cursor_of(w->seen);
    struct seen_element x = {0};

    while (decode_seen_element(&in, w, &x))
        if ((1 << x.kind & SEEN_ROW_KINDS) != 0 && dot_equal(x.dot, row)) return x.row.n;
    return 0;
}

bool write_has_seen(const struct cell_write *w, struct dot part)
{
    struct cursor in = cursor_of(w->seen);
    struct seen_element x;

    while (decode_seen_element(&in, w, &x))
        if (x.kind != SEEN_EXPIRY && dot_equal(x.dot, part)) return true;
    return false;
}

struct dot write_first_seen_version(const struct cell_write *w)
{
    struct cursor in = cursor_of(w->seen);
    struct seen_element x;

    while (decode_seen_element(&in, w, &x))
        if (x.kind == SEEN_VERSION) return x.dot;
    return (struct dot){0, 0};
}

struct dot write_reset_increment(const struct cell_write *w, uint32_t i)
{
    struct cursor in = cursor_of(w->seen);
    struct seen_element x = {0};

    while (decode_seen_element(&in, w, &x))
        if ((1 << x.kind & SEEN_ROW_KINDS) != 0 && i-- == 0)
            return (struct dot){x.row.writer, x.row.n};
    return (struct dot){0, 0};
}

struct bytes write_merge_rule(const struct cell_write *w)
{
    struct cursor in = cursor_of(w->seen);
    struct seen_element x = {0};

    /* If the write has a rule for combining concurrent values, the rule is the first
     * element of w->seen, tagged with the kind SEEN_EXPIRY in the first byte. Checking
     * that byte saves parsing the list for a plain SET, which has no rule. */
    if (w->kind != WRITE_PUT || w->seen.len == 0 || (w->seen.at[0] >> 1 & 3) != SEEN_EXPIRY)
        return (struct bytes){NULL, 0};
    return decode_seen_element(&in, w, &x) ? x.rule : (struct bytes){NULL, 0};
}

int64_t write_ttl_extended_at_ms(const struct cell_write *w)
{
    struct cursor in = cursor_of(w->seen);
    struct seen_element rule, next = {0};

    if (write_merge_rule(w).len == 0 || !decode_seen_element(&in, w, &rule)) return 0;
    return decode_seen_element(&in, w, &next) ? next.ttl_extended_at_ms : 0;
}

uint32_t write_retained_rows(const struct cell_write *w, struct dot retained[CELL_RETAINED_MAX],
                             struct dot *ttl_source)
{
    struct cursor in = cursor_of(w->seen);
    struct seen_element x;
    uint32_t n = 0;

    *ttl_source = (struct dot){0, 0};
    while (decode_seen_element(&in, w, &x)) {
        if (x.kind == SEEN_VERSION && n < CELL_RETAINED_MAX) retained[n++] = x.dot;
        if (x.kind == SEEN_EXPIRY) *ttl_source = x.dot;
    }
    return n;
}

/* Records in `clash` whether `v`, the value or tombstone that the write `w` creates,
 * conflicts with an existing value that the writing replica had not seen. A value that
 * had expired by the time of the write is not a conflict, because the writing replica may
 * have seen and already removed that value. */
static void detect_conflict(const struct cell *c, const struct cell_write *w,
                            const struct value_version *v, struct write_conflict *clash)
{
    for (uint32_t i = 0; i < c->reg.n; i++) {
        const struct value_version *old = &c->reg.at[i];
        const bool is_older = c->reg.lww && version_is_later(old, v);
        const bool are_siblings = !c->reg.lww || (v->rule.len > 0 && old->rule.len > 0);

        if (is_older ? v->is_tombstone && old->is_tombstone
                     : w->time / 1000 > cell_version_expires_at_ms(c, old))
            continue;
        if (dot_equal(old->dot, w->dot) || write_has_seen(w, old->dot) ||
            rule_is_renewal(old->rule))
            continue;
        clash->has_conflict = true;
        if (is_older ? !are_siblings : !are_siblings && clash->loser.dot.n == 0)
            clash->loser = is_older ? *v : *old;
        if (v->is_tombstone && !c->reg.lww) clash->loser = *v;
    }
}

/* Resets the counter increments that the write `w` (a SET or DEL) observed. `seen` is the
 * observed state of one writer's sum of increments (counter row).
 *
 * A row is identified by the id of the log entry that began the row. A transaction that
 * increments, deletes and increments again therefore begins two rows with the same id. If
 * that transaction is replayed after later increments by the same writer, the cell holds
 * the second row, to which the delete must not apply. The reset is skipped in that
 * case. */
static void reset_seen_increments(struct cell *c, const struct cell_write *w,
                                  const struct increment_sum *seen)
{
    const struct counter_row *row = counter_find_row(&c->counter,
                                                     (struct dot){seen->writer, seen->since});

    if (row == NULL || (seen->writer == w->dot.writer && row->total.n > w->dot.n)) return;
    counter_apply_reset(&c->counter, seen, 1);
}

/* Removes the values, and resets the counter increments, that the replica which made the
 * write `w` had seen.
 *
 * A last-writer-wins register normally skips this step, because timestamps decide which
 * value survives. There are two exceptions. A delete that no client requested
 * (w->removes_only_seen) turns the seen values into tombstones. A write with a rule for combining
 * concurrent values (`has_rule`) removes the seen values that also have a rule. */
static void remove_seen_parts(struct cell *c, const struct cell_write *w, bool has_rule)
{
    struct cursor in = cursor_of(w->seen);
    struct seen_element x = {0};

    if (c->reg.lww && !w->removes_only_seen && !has_rule) return;
    while (decode_seen_element(&in, w, &x)) {
        if (1 << x.kind & SEEN_ROW_KINDS) reset_seen_increments(c, w, &x.row);
        if (x.kind != SEEN_VERSION) continue;
        const struct value_version *old = c->reg.lww ? reg_find_version(&c->reg, x.dot) : NULL;
        if (old != NULL && w->removes_only_seen)
            reg_make_tombstone(&c->reg, x.dot);
        else if (old == NULL || old->rule.len > 0)
            reg_remove_versions(&c->reg, &x.dot, 1);
    }
}

/* Returns the expiry time that the write gives to its new part, or 0. */
static int64_t new_part_expiry_ms(const struct cell_write *w, const struct lifetime_write *g)
{
    return g->field_ttl_ms != 0 ? expiry_from_field_ttl(g->field_ttl_ms) : w->expires_at_ms;
}

static void apply_put_or_remove(struct cell *c, const struct cell_write *w,
                                const struct lifetime_write *g, struct write_conflict *clash)
{
    const bool is_put = w->kind == WRITE_PUT;
    struct value_version v = {.dot = w->dot, .time = w->time, .is_tombstone = !is_put};

    if (is_put) v.value = w->value;
    if (is_put) v.lifetime = g->lifetime;
    v.has_extents = g->has_extents;
    v.rule = write_merge_rule(w);
    remove_seen_parts(c, w, v.rule.len > 0);
    if (w->removes_only_seen) return;
    if (clash != NULL) detect_conflict(c, w, &v, clash);
    if (is_put || c->reg.lww) reg_apply_write(&c->reg, &v, NULL, 0);
    if (!is_put || new_part_expiry_ms(w, g) == 0) return;
    const struct part_expiry d = {w->dot, w->dot, w->time, new_part_expiry_ms(w, g)};
    reg_set_expiry(&c->reg, &d, NULL, 0);
}

static void set_row_expiry(struct cell *c, const struct part_expiry *d, const struct dot *replaced,
                           uint32_t n_replaced)
{
    if (has_row(c, d->part)) expiry_set_put(&c->row_expiries, d, replaced, n_replaced);
}

/* Replaces the TTL that a row has kept. Only the row's writer sets that TTL, so there is at most
 * one. */
NOT_INLINED static void update_kept_ttl(struct cell *c, const struct cell_write *w,
                                        const struct lifetime_write *g, struct dot row)
{
    struct part_expiry d = {row, w->dot, w->time,
                            w->expires_at_ms != 0 ? w->expires_at_ms : INT64_MAX};
    struct dot old = w->dot;

    if ((g->lifetime & LIFETIME_OF_FIELD) != 0)
        d.expires_at_ms = expiry_from_field_ttl(g->field_ttl_ms);
    for (uint32_t i = 0; i < c->row_expiries.n; i++)
        if (expiries_share_register(&c->row_expiries.at[i], &d)) old = c->row_expiries.at[i].dot;
    set_row_expiry(c, &d, &old, 1);
}

static void apply_increment(struct cell *c, const struct cell_write *w,
                            const struct lifetime_write *g)
{
    struct cursor in = cursor_of(w->seen);
    struct dot retained[CELL_RETAINED_MAX], ttl_source = {0, 0};
    struct seen_element x = {0};

    if (!decode_seen_element(&in, w, &x)) return;
    const uint32_t n_retained = cursor_remaining(&in) > 0
                                    ? write_retained_rows(w, retained, &ttl_source)
                                    : 0;
    const bool begins_row = x.row.since == x.row.n;
    /* A counter row (one writer's sum of increments) has the id of the log entry that
     * began the row. A transaction that increments, deletes and increments again
     * therefore begins two rows with the same id. Drop any expiry times of the first row,
     * so that they do not apply to the second. */
    if (begins_row) expiry_set_remove_part(&c->row_expiries, x.dot);
    struct counter_row *row = counter_apply_increment(&c->counter, &x.row, retained, n_retained);
    if (row != NULL) row->float_result = w->value;
    if (row != NULL && begins_row) row->ttl_source = ttl_source;
    if (row != NULL && begins_row) row->lifetime = g->lifetime;
    remove_orphan_row_expiries(c);
    if (!begins_row && g->lifetime != 0) update_kept_ttl(c, w, g, x.dot);
    if (!begins_row || new_part_expiry_ms(w, g) == 0) return;
    const struct part_expiry d = {x.dot, w->dot, w->time, new_part_expiry_ms(w, g)};
    set_row_expiry(c, &d, NULL, 0);
}

static void apply_expiry_change(struct cell *c, const struct cell_write *w,
                                struct write_conflict *clash)
{
    const int64_t ms = w->expires_at_ms != 0 ? w->expires_at_ms : INT64_MAX;
    struct part_expiry d = {.dot = w->dot, .time = w->time, .expires_at_ms = ms};
    struct cursor in = cursor_of(w->seen);
    struct seen_element x;
    bool is_row = false, found = false;

    while (decode_seen_element(&in, w, &x)) {
        const bool is_replaced_expiry = x.kind == SEEN_EXPIRY;

        if (!is_replaced_expiry) {
            d.part = x.dot;
            is_row = x.kind == SEEN_ROW;
            found = found || part_own_expires_at_ms(c, x.dot) > INT64_MIN;
        }
        if (is_row)
            set_row_expiry(c, &d, &x.dot, is_replaced_expiry);
        else
            reg_set_expiry(&c->reg, &d, &x.dot, is_replaced_expiry);
    }
    if (clash != NULL) clash->has_conflict = !found && cell_counts_as_key(c);
}

bool cell_apply_write(struct cell *c, const struct cell_write *w, struct write_conflict *conflict)
{
    struct lifetime_write g = {0};

    if (!decode_write(w, c->reg.lww, &g)) return false;

    if (conflict != NULL) *conflict = (struct write_conflict){0};
    switch (w->kind) {
    case WRITE_PUT:
    case WRITE_REMOVE: apply_put_or_remove(c, w, &g, conflict); break;
    case WRITE_ADD: apply_increment(c, w, &g); break;
    case WRITE_EXPIRY: apply_expiry_change(c, w, conflict); break;
    }
    if (UNLIKELY(g.elements.len > 0) && lifetime_apply_write(c, w, &g) && conflict != NULL)
        conflict->has_conflict = false;
    update_group_expiries(c);
    return true;
}

void cell_merge(struct cell *out, const struct cell *a, const struct version_vector *seen_a,
                const struct cell *b, const struct version_vector *seen_b)
{
    reg_merge(&out->reg, &a->reg, seen_a, &b->reg, seen_b);
    counter_merge(&out->counter, &a->counter, seen_a, &b->counter, seen_b);
    expiry_set_merge(&out->row_expiries, &a->row_expiries, seen_a, &b->row_expiries, seen_b);
    remove_orphan_row_expiries(out);
    expiry_set_merge(&out->lifetime_expiries, &a->lifetime_expiries, seen_a, &b->lifetime_expiries,
                     seen_b);
    lifetime_update_parts(out);
}

/* ---- reading ---- */

bool cell_visible_state(const struct cell *c, int64_t now_ms, struct visible_state *out)
{
    int64_t last = INT64_MIN;

    *out = (struct visible_state){.value = reg_visible_version(&c->reg, now_ms)};
    for (uint32_t i = 0; i < c->reg.n; i++)
        last = max_i64(last, cell_version_expires_at_ms(c, &c->reg.at[i]));
    for (uint32_t i = 0; i < c->counter.n; i++) {
        const int64_t expires_at_ms = cell_row_expires_at_ms(c, &c->counter.at[i]);
        if (expires_at_ms > last) last = expires_at_ms;
        if (now_ms > expires_at_ms) continue;
        out->sum = amount_add(out->sum, counter_row_sum(&c->counter.at[i]));
        out->has_increments = true;
    }
    if (now_ms > last) return false;
    out->expires_at_ms = last < INT64_MAX ? last : 0;
    return true;
}

int64_t cell_part_expires_at_ms(const struct cell *c, struct dot part)
{
    const struct counter_row *row = counter_find_row(&c->counter, part);

    return row != NULL && !counter_row_is_fully_reset(row) ? cell_row_expires_at_ms(c, row)
                                                           : part_own_expires_at_ms(c, part);
}

int64_t cell_field_expiry_ms(const struct cell *c)
{
    if (LIKELY(c->reg.expiries.n + c->row_expiries.n + c->lifetime_expiries.n == 0)) return 0;
    int64_t last = lifetime_field_expiry_ms(c);
    const bool has_group = last != 0;

    for (uint32_t i = 0; i < c->reg.n; i++) {
        if (has_group && c->reg.at[i].lifetime != 0) continue;
        const int64_t ms = expiry_set_latest_field_ttl_ms(&c->reg.expiries, c->reg.at[i].dot);
        if (cell_version_expires_at_ms(c, &c->reg.at[i]) == INT64_MAX && ms > last) last = ms;
    }
    for (uint32_t i = 0; i < c->counter.n; i++) {
        const struct counter_row *row = &c->counter.at[i];
        if (has_group && row->lifetime != 0) continue;
        const int64_t ms = expiry_set_latest_field_ttl_ms(&c->row_expiries, counter_row_dot(row));
        if (cell_row_expires_at_ms(c, row) == INT64_MAX && ms > last) last = ms;
    }
    return last < INT64_MAX ? last : 0;
}

bool cell_counts_as_key(const struct cell *c)
{
    for (uint32_t i = 0; i < c->reg.n; i++)
        if (!c->reg.at[i].is_tombstone) return true;
    for (uint32_t i = 0; i < c->counter.n; i++)
        if (!counter_row_is_fully_reset(&c->counter.at[i])) return true;
    return false;
}

/* ---- removing tombstones and expired parts ---- */

/* Returns the last millisecond in which the value version `v` must be kept: its expiry
 * time or the timestamp of its write, whichever is later. Even an expired version or a
 * tombstone is needed while writes with older timestamps can still arrive, because the
 * version must override them. */
static int64_t version_needed_until_ms(const struct cell *c, const struct value_version *v)
{
    return max_i64(cell_version_expires_at_ms(c, v), v->time / 1000);
}

int64_t cell_next_cleanup_ms(const struct cell *c, int64_t now_ms)
{
    int64_t earliest_ms = INT64_MAX;

    for (uint32_t i = 0; i < c->reg.n; i++)
        earliest_ms = min_i64(earliest_ms, version_needed_until_ms(c, &c->reg.at[i]));
    for (uint32_t i = 0; i < c->counter.n; i++)
        earliest_ms = min_i64(earliest_ms, cell_row_expires_at_ms(c, &c->counter.at[i]));
    for (uint32_t i = 0; i < c->lifetime_expiries.n; i++)
        earliest_ms = min_i64(earliest_ms,
                              lifetime_needed_until_ms(c, &c->lifetime_expiries.at[i]));
    if (earliest_ms == INT64_MAX) return 0;
    return earliest_ms > now_ms ? earliest_ms : now_ms;
}

/* Returns whether a version has expired with its group, but is still needed. That version would
 * come back if the rest of the group were removed. */
static bool has_needed_expired_group(const struct cell *c, int64_t stable_ms)
{
    for (uint32_t i = 0; c->reg.has_group_expiries && i < c->reg.n; i++) {
        const struct value_version *v = &c->reg.at[i];

        if (v->group_expiry_ms != 0 && v->group_expiry_ms < stable_ms &&
            v->time / 1000 >= stable_ms)
            return true;
    }
    return false;
}

void cell_remove_garbage(struct cell *c, int64_t stable_ms)
{
    struct expiry_set *of_lifetimes = &c->lifetime_expiries;
    uint32_t n_needed = 0;

    if (has_needed_expired_group(c, stable_ms)) return;
    for (uint32_t i = 0; i < of_lifetimes->n; i++)
        if (lifetime_needed_until_ms(c, &of_lifetimes->at[i]) >= stable_ms)
            of_lifetimes->at[n_needed++] = of_lifetimes->at[i];
    of_lifetimes->n = n_needed;
    for (uint32_t i = c->reg.n; i-- > 0;) {
        const struct dot dot = c->reg.at[i].dot;

        if (version_needed_until_ms(c, &c->reg.at[i]) < stable_ms)
            reg_remove_versions(&c->reg, &dot, 1);
    }
    for (uint32_t i = c->counter.n; i-- > 0;) {
        const struct increment_sum all = c->counter.at[i].total;

        if (cell_row_expires_at_ms(c, &c->counter.at[i]) >= stable_ms) continue;
        counter_apply_reset(&c->counter, &all, 1);
        counter_remove_reset_row(&c->counter, (struct dot){all.writer, all.n});
    }
    remove_orphan_row_expiries(c);
    update_group_expiries(c);
}

bool cell_is_empty(const struct cell *c)
{
    return c->reg.n == 0 && c->counter.n == 0 && c->lifetime_expiries.n == 0;
}

/* ---- digest ---- */

static uint64_t hash_words(const uint64_t *words, size_t n, uint64_t seed)
{
    return hash64_seed((struct bytes){(const uint8_t *)words, n * sizeof *words}, seed);
}

static uint64_t hash_expiries(const struct expiry_set *d, struct dot part, uint64_t seed)
{
    for (uint32_t i = 0; i < d->n; i++) {
        const struct part_expiry *expiry = &d->at[i];
        if (!dot_equal(expiry->part, part)) continue;
        const uint64_t words[] = {expiry->dot.writer, expiry->dot.n, (uint64_t)expiry->time,
                                  (uint64_t)expiry->expires_at_ms};
        seed = hash_words(words, 4, seed);
    }
    return seed;
}

static uint64_t hash_amount(struct amount a, uint64_t seed)
{
    uint64_t words[3] = {(uint64_t)a.integer, (uint64_t)(a.integer >> 64)};

    memcpy(&words[2], &a.floating, sizeof a.floating);
    return hash_words(words, 3, seed);
}

/* Hashes the expiry time that a part of a lifetime really has. */
static uint64_t hash_lifetime(uint64_t lifetime, int64_t expires_at_ms, uint64_t seed)
{
    const uint64_t words[] = {lifetime, (uint64_t)expires_at_ms};

    return lifetime != 0 ? hash_words(words, 2, seed) : seed;
}

static bool include_in_digest(struct cell_digest_params *d, int64_t expires_at_ms)
{
    if (expires_at_ms < d->from_ms) return false;
    d->has_ttl = d->has_ttl || expires_at_ms < INT64_MAX;
    return true;
}

uint64_t cell_digest(const struct cell *c, struct cell_digest_params *d)
{
    uint64_t h = 0;

    for (uint32_t i = 0; i < c->reg.n; i++) {
        const struct value_version *v = &c->reg.at[i];
        if (!include_in_digest(d, cell_version_expires_at_ms(c, v))) continue;
        const uint64_t words[] = {v->dot.writer, v->dot.n, (uint64_t)v->time,
                                  d->hash_value(d->ctx, v->value)};
        h = hash_expiries(&c->reg.expiries, v->dot, hash_words(words, 4, h));
        h = hash_lifetime(v->lifetime, cell_version_expires_at_ms(c, v), h);
    }
    for (uint32_t i = 0; i < c->counter.n; i++) {
        const struct counter_row *row = &c->counter.at[i];
        if (!include_in_digest(d, cell_row_expires_at_ms(c, row))) continue;
        const uint64_t words[] = {row->total.writer, row->total.since, row->total.n,
                                  row->reset_seq};
        h = hash_amount(row->reset_sum, hash_amount(row->total.sum, hash_words(words, 4, h)));
        h = hash_expiries(&c->row_expiries, counter_row_dot(row), h);
        h = hash_lifetime(row->lifetime, cell_row_expires_at_ms(c, row), h);
    }
    return h;
}

/* ---- exact results of floating-point increments ---- */

/* Returns a hash that identifies the counter's value at `now_ms`. That value is the
 * latest unexpired SET plus each writer's unexpired sum of increments, so the hash covers
 * the write ids of all of these. */
static uint64_t hash_counter_state(const struct cell *c, int64_t now_ms)
{
    const struct value_version *base = reg_visible_version(&c->reg, now_ms);
    uint64_t h = base != NULL ? base->dot.writer ^ base->dot.n : 0;

    for (uint32_t i = 0; i < c->counter.n; i++) {
        const struct counter_row *row = &c->counter.at[i];
        const uint64_t words[] = {row->total.writer, row->total.n, row->reset_seq};

        if (now_ms <= cell_row_expires_at_ms(c, row)) h = hash_words(words, 3, h);
    }
    return h;
}

void cell_encode_float_result(struct buf *out, const struct cell *c, int64_t now_ms,
                              struct bytes result)
{
    buf_put_u64(out, hash_counter_state(c, now_ms));
    buf_put(out, result.at, result.len);
}

struct bytes cell_float_result(const struct cell *c, int64_t now_ms)
{
    for (uint32_t i = 0; i < c->counter.n; i++) {
        struct cursor in = cursor_of(c->counter.at[i].float_result);
        uint64_t hash;

        if (get_u64(&in, &hash) && hash == hash_counter_state(c, now_ms))
            return (struct bytes){in.at, cursor_remaining(&in)};
    }
    return (struct bytes){NULL, 0};
}

/* ---- encoding ---- */

static bool has_several_rows(const struct cell *c, uint64_t writer)
{
    const struct counter_row *newest = counter_newest_row(&c->counter, writer);

    return newest > c->counter.at && newest[-1].total.writer == writer;
}

static void encode_counter_with_expiries(struct buf *out, const struct cell *c,
                                         struct writer_table *w)
{
    counter_encode(out, &c->counter, w);
    buf_put_varint(out, c->row_expiries.n);
    for (uint32_t i = 0; i < c->row_expiries.n; i++) {
        const struct dot part = c->row_expiries.at[i].part;

        buf_put_varint(out, writer_table_intern(w, part.writer));
        if (has_several_rows(c, part.writer)) buf_put_varint(out, part.n);
        part_expiry_encode(out, &c->row_expiries.at[i], w);
    }
}

struct bytes cell_encode(struct buf *meta, struct buf *scratch, const struct cell *c,
                         struct writer_table *w)
{
    const size_t before = meta->len;

    scratch->len = 0;
    if (UNLIKELY(c->lifetime_expiries.n > 0)) {
        lifetime_encode_expiries(c->counter.n == 0 && c->reg.n == 1 ? meta : scratch, c, w);
        if (c->counter.n + c->reg.n == 0) return buf_bytes(scratch);
    }
    if (LIKELY(c->counter.n == 0 && c->reg.n <= 1)) return reg_encode(meta, scratch, &c->reg, w);

    for (uint32_t i = 0; i < c->reg.n; i++)
        check(c->reg.at[i].value.at != NULL || c->reg.at[i].value.len == 0);
    encode_counter_with_expiries(scratch, c, w);
    if (c->reg.n == 1) {
        const struct bytes value = reg_encode(meta, scratch, &c->reg, w);
        buf_put_blob(scratch, (struct bytes){meta->at + before, meta->len - before});
        buf_put(scratch, value.at, value.len);
        meta->len = before;
    } else {
        buf_put_blob(scratch, (struct bytes){0});
        /* The register has no version or several, so reg_encode() appends any values to
         * `scratch` and leaves `meta` unchanged. */
        reg_encode(meta, scratch, &c->reg, w);
    }
    return buf_bytes(scratch);
}

static bool decode_row_expiries(struct cursor *in, const struct writer_table *w, struct cell *out)
{
    uint64_t count, writer_index, writer;

    if (!get_varint(in, &count)) return false;
    for (; count > 0; count--) {
        if (!get_varint(in, &writer_index) || !writer_table_get(w, writer_index, &writer))
            return false;
        const struct counter_row *row = counter_newest_row(&out->counter, writer);
        if (row == NULL) return false;
        struct dot part = counter_row_dot(row);
        if (has_several_rows(out, writer) && (!get_varint(in, &part.n) || !has_row(out, part)))
            return false;
        if (!expiry_set_decode_one(in, part, w, &out->row_expiries)) return false;
    }
    return true;
}

static bool decode_multi_part_cell(struct bytes value, const struct writer_table *w,
                                   struct cell *out)
{
    struct cursor in = cursor_of(value);
    struct bytes meta;

    if (!counter_decode(&in, w, &out->counter) || !decode_row_expiries(&in, w, out)) return false;
    if (!get_blob(&in, &meta)) return false;
    if (!reg_decode(meta, (struct bytes){in.at, cursor_remaining(&in)}, w, &out->reg)) return false;
    return out->counter.n > 0 ? !out->reg.lww : out->reg.n > 1;
}

static bool decode_with_lifetime_expiries(struct bytes meta, struct bytes value,
                                          const struct writer_table *w, struct cell *out)
{
    if (meta.len > 0)
        return lifetime_decode_expiries(&meta, w, out) && meta.len > 0 &&
               reg_decode(meta, value, w, &out->reg);
    return lifetime_decode_expiries(&value, w, out) &&
           (value.len > 0 ? decode_multi_part_cell(value, w, out)
                          : reg_decode(meta, value, w, &out->reg));
}

bool cell_decode(struct bytes meta, struct bytes value, const struct writer_table *w,
                 struct cell *out)
{
    bool is_valid;

    out->counter.n = out->row_expiries.n = out->lifetime_expiries.n = 0;
    out->reg.has_group_expiries = false;
    if (UNLIKELY(lifetime_has_encoded_expiries(meta.len > 0 ? meta : value)))
        is_valid = decode_with_lifetime_expiries(meta, value, w, out);
    else if (LIKELY(meta.len > 0 || value.len == 0))
        return reg_decode(meta, value, w, &out->reg);
    else
        is_valid = decode_multi_part_cell(value, w, out);
    if (is_valid) {
        update_group_expiries(out);
        return true;
    }
    out->reg.n = out->reg.expiries.n = out->counter.n = out->row_expiries.n = 0;
    out->lifetime_expiries.n = 0;
    return false;
}
