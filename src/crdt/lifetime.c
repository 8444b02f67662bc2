/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the lifetimes described in lifetime.h. */
#include "crdt/lifetime.h"

#include "base/minmax.h"

/* The lifetime that stands for the counter rows from below feature level 6, which have no time. */
enum { LIFETIME_OF_OLD_ROWS = LIFETIME_BY_SET };

static uint64_t lifetime_at(int64_t time_us, bool is_by_set, bool is_field)
{
    return (uint64_t)time_us << 2 | (is_field ? LIFETIME_OF_FIELD : 0) | is_by_set;
}

static int64_t begin_ms(uint64_t lifetime)
{
    return (int64_t)(lifetime >> 2) / 1000;
}

static bool is_of_field(uint64_t lifetime)
{
    return (lifetime & LIFETIME_OF_FIELD) != 0;
}

static uint64_t version_lifetime(const struct value_version *v, bool is_field)
{
    return v->lifetime != 0 ? v->lifetime : lifetime_at(v->time, true, is_field);
}

static int64_t until_ms_of(const struct part_expiry *d)
{
    return is_of_field(d->part.n) ? -d->expires_at_ms : d->expires_at_ms;
}

/* Returns the longest cell_part_expires_at_ms() in a lifetime, or INT64_MIN if it has no part. */
static int64_t parts_expire_at_ms(const struct cell *c, uint64_t lifetime)
{
    int64_t last = INT64_MIN;

    for (uint32_t i = 0; i < c->reg.n + c->counter.n; i++) {
        const struct counter_row *row = i < c->reg.n ? NULL : &c->counter.at[i - c->reg.n];

        if (lifetime !=
            (row != NULL ? row->lifetime : version_lifetime(&c->reg.at[i], is_of_field(lifetime))))
            continue;
        const int64_t ms = row != NULL ? cell_row_expires_at_ms(c, row)
                                       : cell_version_expires_at_ms(c, &c->reg.at[i]);
        if (ms > last) last = ms;
    }
    return last;
}

static bool has_part(const struct cell *c, uint64_t lifetime)
{
    return parts_expire_at_ms(c, lifetime) != INT64_MIN;
}

static bool is_delete_mark(const struct part_expiry *d)
{
    return d->expires_at_ms == 0;
}

static bool mark_covers(const struct part_expiry *mark, const struct part_expiry *d)
{
    return is_delete_mark(mark) && d->part.n < mark->part.n &&
           is_of_field(d->part.n) == is_of_field(mark->part.n);
}

static bool began_before_delete(const struct cell *c, const struct part_expiry *d)
{
    for (uint32_t i = 0; i < c->lifetime_expiries.n; i++)
        if (mark_covers(&c->lifetime_expiries.at[i], d)) return true;
    return false;
}

/* An infinite time cannot apply without a part, because the cell could never remove that time. */
static bool applies_without_part(const struct part_expiry *d)
{
    return (d->part.n & LIFETIME_BY_SET) == 0 && until_ms_of(d) != INT64_MAX;
}

bool cell_has_lifetimes(const struct cell *c)
{
    for (uint32_t i = 0; i < c->reg.n; i++)
        if (c->reg.at[i].lifetime != 0) return true;
    for (uint32_t i = 0; i < c->counter.n; i++)
        if (c->counter.at[i].lifetime != 0) return true;
    return c->lifetime_expiries.n > 0;
}

/* ---- groups ---- */

/* The four sources of an expiry time in lifetime.h, from the last to the first. */
enum claim_rank { RANK_KEPT, RANK_WITHOUT_PART, RANK_KEPT_FROM_SET, RANK_STATED };

/* An expiry time that a group may get. */
struct claim {
    uint64_t lifetime;
    enum claim_rank rank;
    int64_t until_ms, time;
    int64_t *group_expiry_ms; /* Where a part stores the result, or NULL. */
};

struct claims {
    bool is_field, last_write_wins;
    struct claim *at; /* Sorted by lifetime. */
    uint32_t n;
};

static void add_claim(struct claims *all, struct claim claim)
{
    uint32_t i = all->n++;

    for (; i > 0 && all->at[i - 1].lifetime > claim.lifetime; i--)
        all->at[i] = all->at[i - 1];
    all->at[i] = claim;
}

static bool has_expiry(const struct cell *c, uint64_t lifetime)
{
    for (uint32_t i = 0; i < c->lifetime_expiries.n; i++)
        if (c->lifetime_expiries.at[i].part.n == lifetime) return true;
    return false;
}

/* Adds the claim of a part whose expiry times are in `d`, unless the part is a hidden element. */
static void add_part_claim(struct claims *all, struct claim claim, const struct expiry_set *d,
                           struct dot part)
{
    claim.until_ms = expiry_set_latest_ms(d, part);
    if (is_of_field(claim.lifetime) != all->is_field) return;
    if (all->is_field && claim.until_ms != INT64_MAX) return;
    if (all->is_field) claim.until_ms = expiry_set_latest_field_ttl_ms(d, part);
    add_claim(all, claim);
}

static void collect_claims(struct claims *all, const struct cell *c)
{
    for (uint32_t i = 0; i < c->reg.n; i++) {
        struct value_version *v = &c->reg.at[i];
        const uint64_t lifetime = version_lifetime(v, all->is_field);
        const bool is_set = lifetime == lifetime_at(v->time, true, all->is_field);
        const bool is_member = v->lifetime != 0 || has_expiry(c, lifetime);
        const enum claim_rank kept = lifetime & LIFETIME_BY_SET ? RANK_KEPT_FROM_SET : RANK_KEPT;

        if (v->is_tombstone) continue;
        add_part_claim(all,
                       (struct claim){lifetime, is_set ? RANK_STATED : kept, 0, v->time,
                                      is_member ? &v->group_expiry_ms : NULL},
                       &c->reg.expiries, v->dot);
    }
    for (uint32_t i = 0; i < c->counter.n; i++) {
        struct counter_row *row = &c->counter.at[i];

        if (row->lifetime == 0 || counter_row_is_fully_reset(row)) continue;
        add_part_claim(all, (struct claim){row->lifetime, RANK_KEPT, 0, 0, &row->group_expiry_ms},
                       &c->row_expiries, counter_row_dot(row));
    }
    for (uint32_t i = 0; i < c->lifetime_expiries.n; i++) {
        const struct part_expiry *d = &c->lifetime_expiries.at[i];
        const int64_t parts_ms = parts_expire_at_ms(c, d->part.n);
        const bool is_stated = all->is_field ? parts_ms == INT64_MAX : parts_ms != INT64_MIN;

        if (is_of_field(d->part.n) != all->is_field || is_delete_mark(d)) continue;
        if (is_stated || (applies_without_part(d) && !began_before_delete(c, d)))
            add_claim(all, (struct claim){d->part.n, is_stated ? RANK_STATED : RANK_WITHOUT_PART,
                                          until_ms_of(d), d->time, NULL});
    }
}

static bool claim_wins(const struct claims *all, const struct claim *a, const struct claim *b)
{
    if (a->rank != b->rank) return a->rank > b->rank;
    if (all->last_write_wins && a->time != b->time) return a->time > b->time;
    return a->until_ms > b->until_ms;
}

/* Returns the winning claim of the lifetime at index `*i`, and moves `*i` to the next lifetime. */
static const struct claim *next_lifetime_claim(const struct claims *all, uint32_t *i)
{
    const struct claim *best = &all->at[*i];

    while (++*i < all->n && all->at[*i].lifetime == best->lifetime)
        if (claim_wins(all, &all->at[*i], best)) best = &all->at[*i];
    return best;
}

/* Works like claim_wins() if `newer` has the later lifetime. The SET that began that lifetime
 * cannot have been replaced by the older one, so a time that was kept from that SET counts as
 * stated by the SET. */
static bool newer_claim_wins(const struct claims *all, struct claim newer,
                             const struct claim *older)
{
    if (newer.rank == RANK_KEPT_FROM_SET) {
        newer.rank = RANK_STATED;
        newer.time = (int64_t)(newer.lifetime >> 2);
    }
    return claim_wins(all, &newer, older);
}

/* Returns the winning claim of the last group that has a part. Its lifetime is 0 if there is no
 * such group. If `updates_parts` is true, also stores the expiry time of each group in its
 * parts. */
static struct claim resolve_groups(const struct cell *c, bool is_field, bool updates_parts)
{
    struct claim few[8], last = {0};
    const uint32_t cap = c->reg.n + c->counter.n + c->lifetime_expiries.n;
    const bool fits = cap <= sizeof few / sizeof *few;
    struct claims all = {is_field, c->reg.lww && !is_field,
                         fits ? few : mem_alloc(c->reg.mem, cap * sizeof *few), 0};

    collect_claims(&all, c);
    for (uint32_t from = 0, end; from < all.n; from = end) {
        end = from;
        const struct claim *best = next_lifetime_claim(&all, &end);

        if (best->rank == RANK_WITHOUT_PART && !c->reg.lww) continue;
        while (end < all.n && begin_ms(all.at[end].lifetime) <= best->until_ms) {
            const struct claim *next = next_lifetime_claim(&all, &end);

            if (newer_claim_wins(&all, *next, best)) best = next;
        }
        for (uint32_t i = from; i < end; i++) {
            if (all.at[i].group_expiry_ms == NULL) continue;
            if (updates_parts) *all.at[i].group_expiry_ms = best->until_ms;
            last = *best;
        }
    }
    if (!fits) mem_free(c->reg.mem, all.at, cap * sizeof *few);
    return last;
}

void lifetime_update_parts(struct cell *c)
{
    for (uint32_t i = 0; i < c->reg.n; i++)
        c->reg.at[i].group_expiry_ms = 0;
    for (uint32_t i = 0; i < c->counter.n; i++)
        c->counter.at[i].group_expiry_ms = 0;
    c->reg.has_group_expiries = (c->reg.n + c->counter.n > 1 || c->lifetime_expiries.n > 0) &&
                                cell_has_lifetimes(c) &&
                                resolve_groups(c, false, true).lifetime != 0;
}

int64_t lifetime_field_expiry_ms(const struct cell *c)
{
    return cell_has_lifetimes(c) ? resolve_groups(c, true, false).until_ms : 0;
}

static int64_t expiry_needed_until_ms(const struct cell *c, const struct part_expiry *d)
{
    const int64_t own = applies_without_part(d) ? until_ms_of(d) : INT64_MIN;

    return max_i64(max_i64(parts_expire_at_ms(c, d->part.n), own), d->time / 1000);
}

int64_t lifetime_needed_until_ms(const struct cell *c, const struct part_expiry *d)
{
    if (!is_delete_mark(d)) return expiry_needed_until_ms(c, d);
    int64_t last = d->time / 1000;

    for (const struct part_expiry *x = c->lifetime_expiries.at; x < d; x++)
        if (mark_covers(d, x) && applies_without_part(x) && expiry_needed_until_ms(c, x) > last)
            last = expiry_needed_until_ms(c, x);
    return last;
}

/* ---- preparing a write ---- */

/* Returns the lifetime that determines the TTL of the existing key or field. */
static uint64_t current_lifetime(const struct cell *c, const struct visible_state *visible,
                                 bool is_field, int64_t now_ms)
{
    const struct claim best = resolve_groups(c, is_field, false);

    if (best.lifetime != 0 && (is_field || best.until_ms >= now_ms)) return best.lifetime;
    if (visible->value != NULL) return version_lifetime(visible->value, is_field);
    return LIFETIME_OF_OLD_ROWS | (is_field ? LIFETIME_OF_FIELD : 0);
}

static void list_live_lifetimes(struct buf *seen, const struct cell *c, bool is_field,
                                int64_t now_ms)
{
    for (uint64_t last = 0;;) {
        uint64_t next = UINT64_MAX;

        for (uint32_t i = 0; i < c->reg.n; i++) {
            const uint64_t g = version_lifetime(&c->reg.at[i], is_field);

            if (g > last && g < next && now_ms <= cell_version_expires_at_ms(c, &c->reg.at[i]))
                next = g;
        }
        for (const struct counter_row *row = c->counter.at;
             c->counter.n > 0 && row < c->counter.at + c->counter.n; row++) {
            const uint64_t g = row->lifetime != 0 ? row->lifetime : lifetime_at(0, true, is_field);

            if (g > last && g < next && now_ms <= cell_row_expires_at_ms(c, row)) next = g;
        }
        if (next == UINT64_MAX) return;
        buf_put_varint(seen, last = next);
        buf_put_varint(seen, 0);
    }
}

/* Lists the expiry times that a write replaces. Unless it `replaces_all`, the write keeps the times
 * that have ended, because parts that depend on them may exist here or may still arrive. */
static void list_replaced_expiries(struct buf *seen, const struct cell *c, bool replaces_all,
                                   int64_t now_ms)
{
    uint32_t n_without_part = 0;

    for (uint32_t i = 0; i < c->lifetime_expiries.n; i++) {
        const struct part_expiry *d = &c->lifetime_expiries.at[i];
        const int64_t parts_ms = parts_expire_at_ms(c, d->part.n);

        if (!replaces_all && until_ms_of(d) < now_ms && parts_ms < now_ms &&
            (parts_ms != INT64_MIN || n_without_part++ < CELL_RETAINED_MAX))
            continue;
        buf_put_varint(seen, d->part.n);
        buf_put_varint(seen, d->dot.n);
        buf_put_u64(seen, d->dot.writer);
    }
}

static void begin_section(struct buf *seen, uint64_t lifetime, int64_t field_ttl_ms)
{
    buf_put_u8(seen, LIFETIME_SECTION);
    buf_put_varint(seen, lifetime);
    buf_put_varint(seen, (uint64_t)field_ttl_ms);
}

static void prepare_kept_ttl(struct buf *seen, const struct cell *c, const struct cell_write *w,
                             int64_t now_ms)
{
    const bool is_field = w->is_hash_field;
    const uint64_t flag = w->has_extents ? VERSION_HAS_EXTENTS : 0;
    struct visible_state visible;

    if (cell_visible_state(c, now_ms, &visible)) {
        begin_section(seen, current_lifetime(c, &visible, is_field, now_ms) | flag,
                      is_field ? cell_field_expiry_ms(c) : 0);
        return;
    }
    const int64_t time = !is_field && w->time / 1000 < now_ms ? now_ms * 1000 : w->time;
    begin_section(seen, lifetime_at(time, false, is_field) | flag, 0);
    list_replaced_expiries(seen, c, is_field, now_ms);
    for (uint32_t i = 0; i < c->reg.n; i++) {
        if (!c->reg.at[i].is_tombstone) continue;
        buf_put_varint(seen, lifetime_at(c->reg.at[i].time, false, is_field));
        buf_put_varint(seen, 0);
    }
}

void lifetime_prepare_write(struct buf *seen, const struct cell *c, const struct cell_write *w,
                            bool begins_part, int64_t now_ms)
{
    if (w->ttl == WRITE_KEEPS_TTL) {
        if (begins_part) prepare_kept_ttl(seen, c, w, now_ms);
    } else if (w->kind == WRITE_EXPIRY) {
        begin_section(seen, 0, 0);
        list_replaced_expiries(seen, c, w->is_hash_field, now_ms);
        list_live_lifetimes(seen, c, w->is_hash_field, now_ms);
    } else {
        const bool has_ttl = begins_part && w->expires_at_ms != 0;

        begin_section(seen, has_ttl ? lifetime_at(w->time, true, false) : 0, 0);
        if (w->ttl == WRITE_REPLACES_TTL) list_replaced_expiries(seen, c, true, now_ms);
    }
}

/* ---- applying a write ---- */

bool lifetime_next_element(struct cursor *in, uint64_t *lifetime, struct dot *dot)
{
    return get_varint(in, lifetime) && *lifetime != 0 && get_varint(in, &dot->n) &&
           (dot->n == 0 || get_u64(in, &dot->writer));
}

static bool is_valid_expiry(uint64_t lifetime, int64_t stored_ms)
{
    return lifetime != 0 && stored_ms != INT64_MIN &&
           (stored_ms == 0 || is_of_field(lifetime) == expiry_is_field_ttl(stored_ms));
}

/* Returns the time that the write `w` stores for the lifetimes that it names. */
static int64_t stored_expiry_ms(const struct cell_write *w)
{
    if (w->kind == WRITE_PUT) return 0;
    return w->expires_at_ms != 0 ? w->expires_at_ms : INT64_MAX;
}

bool lifetime_decode_write(struct bytes section, const struct cell_write *w,
                           struct lifetime_write *out)
{
    struct cursor in = {section.at + 1, section.at + section.len};
    uint64_t field_ttl_ms, lifetime;
    struct dot dot;

    if (!get_varint(&in, &out->lifetime) || !get_varint(&in, &field_ttl_ms)) return false;
    if (field_ttl_ms > (is_of_field(out->lifetime) ? INT64_MAX : 0)) return false;
    out->field_ttl_ms = (int64_t)field_ttl_ms;
    out->section_len = section.len;
    out->has_extents = (out->lifetime & VERSION_HAS_EXTENTS) != 0;
    out->lifetime &= ~VERSION_HAS_EXTENTS;
    if (out->has_extents && (w->kind != WRITE_PUT || out->lifetime == 0)) return false;
    out->elements = (struct bytes){in.at, cursor_remaining(&in)};
    while (cursor_remaining(&in) > 0) {
        if (!lifetime_next_element(&in, &lifetime, &dot)) return false;
        if (dot.n != 0 || w->kind == WRITE_PUT) continue;
        if (w->kind != WRITE_EXPIRY || !is_valid_expiry(lifetime, stored_expiry_ms(w)))
            return false;
    }
    return true;
}

bool lifetime_apply_write(struct cell *c, const struct cell_write *w,
                          const struct lifetime_write *g)
{
    struct expiry_set *set = &c->lifetime_expiries;
    struct part_expiry d = {.dot = w->dot, .time = w->time, .expires_at_ms = stored_expiry_ms(w)};
    bool has_found_part = false;
    struct dot replaced;

    for (struct cursor in = cursor_of(g->elements);
         lifetime_next_element(&in, &d.part.n, &replaced);) {
        uint32_t n = 0;

        if (replaced.n == 0) {
            expiry_set_put(set, &d, NULL, 0);
            has_found_part = has_found_part || (!is_delete_mark(&d) && has_part(c, d.part.n));
            continue;
        }
        for (uint32_t i = 0; i < set->n; i++)
            if (set->at[i].part.n != d.part.n || !dot_equal(set->at[i].dot, replaced))
                set->at[n++] = set->at[i];
        set->n = n;
    }
    return has_found_part;
}

/* ---- encoding ---- */

void lifetime_encode_expiries(struct buf *out, const struct cell *c, struct writer_table *w)
{
    buf_put_u8(out, 128);
    buf_put_u8(out, 0);
    buf_put_varint(out, c->lifetime_expiries.n);
    for (uint32_t i = 0; i < c->lifetime_expiries.n; i++) {
        buf_put_varint(out, c->lifetime_expiries.at[i].part.n);
        part_expiry_encode(out, &c->lifetime_expiries.at[i], w);
    }
}

bool lifetime_decode_expiries(struct bytes *stored, const struct writer_table *w, struct cell *out)
{
    struct expiry_set *set = &out->lifetime_expiries;
    struct cursor in = {stored->at + 2, stored->at + stored->len};
    struct dot part = {0, 0};
    uint64_t count;

    if (!get_varint(&in, &count) || count == 0) return false;
    for (; count > 0; count--)
        if (!get_varint(&in, &part.n) || !expiry_set_decode_one(&in, part, w, set) ||
            !is_valid_expiry(part.n, set->at[set->n - 1].expires_at_ms))
            return false;
    *stored = (struct bytes){in.at, cursor_remaining(&in)};
    return true;
}
