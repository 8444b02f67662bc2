/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the MODE multi reference model. oracle.h defines the terms. */
#include "sim/checkers/multi/oracle.h"

#include "crdt/array_insert.h"
#include "crdt/lifetime.h"
#include "sim/exemption.h"

static const uint32_t NO_PART = UINT32_MAX;
enum { CLAIMS_MAX = 256 };

struct recorded_entry {
    struct oracle_write write;
    bool is_lost;
};

struct recorded_change {
    struct oracle_change change;
    uint32_t entry;
    /* The value or counter row to which this change belongs, as an index in `oracle.changes`. For a
     * TTL change, this is the SET or the first increment whose TTL changes. For an increment, this
     * is the first increment of the same row. */
    uint32_t part;
    struct lifetime_write ttl; /* The write's TTL section, or zeros. */
};

struct key_changes {
    uint32_t indexes[ORACLE_CHANGES_MAX];
    uint32_t n;
};

struct oracle {
    struct mem *mem;
    bool is_lww;
    uint64_t writers[ORACLE_WRITERS_MAX];
    uint32_t n_writers;
    struct recorded_entry *entries;
    uint32_t n_entries, entries_cap;
    struct recorded_change *changes;
    uint32_t n_changes, changes_cap;
    struct key_changes *keys;
    uint32_t n_keys, keys_cap;
};

struct oracle *oracle_new(struct mem *mem, bool lww)
{
    struct oracle *o = mem_alloc_zeroed(mem, sizeof *o);

    o->mem = mem;
    o->is_lww = lww;
    return o;
}

/* ---- recording writes ---- */

uint32_t oracle_writer_index(struct oracle *o, uint64_t writer)
{
    for (uint32_t i = 0; i < o->n_writers; i++)
        if (o->writers[i] == writer) return i;
    check(o->n_writers < ORACLE_WRITERS_MAX);
    o->writers[o->n_writers] = writer;
    return o->n_writers++;
}

uint64_t oracle_writer_id(const struct oracle *o, uint32_t writer)
{
    return o->writers[writer];
}

uint32_t oracle_record_entry(struct oracle *o, const struct oracle_write *write)
{
    struct oracle_vector *dependencies = mem_alloc(o->mem, sizeof *dependencies);

    *dependencies = *write->dependencies;
    o->entries = array_insert_gap(o->mem, o->entries, &o->n_entries, &o->entries_cap, o->n_entries,
                                  sizeof *o->entries);
    struct recorded_entry *e = &o->entries[o->n_entries - 1];
    *e = (struct recorded_entry){.write = *write};
    e->write.dependencies = dependencies;
    return o->n_entries - 1;
}

void oracle_set_lost(struct oracle *o, uint32_t entry, bool lost)
{
    o->entries[entry].is_lost = lost;
}

bool oracle_is_lost(const struct oracle *o, uint32_t entry)
{
    return o->entries[entry].is_lost;
}

const struct oracle_write *oracle_get_entry(const struct oracle *o, uint32_t entry)
{
    return &o->entries[entry].write;
}

bool oracle_has_seen(const struct oracle *o, const struct oracle_vector *seen, uint32_t entry)
{
    const struct recorded_entry *e = &o->entries[entry];

    return !e->is_lost && seen->n[e->write.writer] >= e->write.first_seq;
}

/* ---- computing a key's value ---- */

/* The inputs for computing one key's value: the key's recorded changes, the version
 * vector `seen` of a replica, and the time. */
struct key_query {
    const struct oracle *o;
    const struct key_changes *key;
    const struct oracle_vector *seen;
    int64_t now_ms;
    /* The parts that expire with their group (crdt/lifetime.h). */
    struct {
        uint32_t part;
        int64_t expiry_ms;
    } members[CLAIMS_MAX];
    uint32_t n_members;
};

static const struct recorded_change *change_at(const struct key_query *q, uint32_t i)
{
    return &q->o->changes[q->key->indexes[i]];
}

static bool is_change_seen(const struct key_query *q, const struct recorded_change *d)
{
    return oracle_has_seen(q->o, q->seen, d->entry);
}

/* Returns whether the replica that made the change `later` had already seen the change
 * `d`. */
static bool happened_after(const struct key_query *q, const struct recorded_change *later,
                           const struct recorded_change *d)
{
    if (later->entry == d->entry) return later > d;
    return oracle_has_seen(q->o, q->o->entries[later->entry].write.dependencies, d->entry);
}

static struct dot dot_of_change(const struct key_query *q, const struct recorded_change *d)
{
    const struct oracle_write *w = &q->o->entries[d->entry].write;

    return (struct dot){q->o->writers[w->writer], w->first_seq};
}

static bool is_target_of(const struct key_query *q, const struct oracle_change *by,
                         const struct recorded_change *d)
{
    const struct oracle_write *w = &q->o->entries[d->entry].write;

    if (write_merge_rule(by->write).len > 0 && d->change.kind == ORACLE_PUT)
        return write_has_seen(by->write, dot_of_change(q, d));
    if (by->context == NULL) return true;
    for (uint32_t i = 0; i < by->n_context && d->change.kind == ORACLE_PUT; i++)
        if (by->context[i].writer == q->o->writers[w->writer] && by->context[i].n == w->first_seq)
            return true;
    return false;
}

/* Returns whether the replica with the version vector q->seen has received a SET or DEL that
 * overwrites the change `d`. */
static bool is_overwritten(const struct key_query *q, const struct recorded_change *d)
{
    for (uint32_t i = 0; i < q->key->n; i++) {
        const struct recorded_change *by = change_at(q, i);
        if (by->change.kind != ORACLE_PUT && by->change.kind != ORACLE_REMOVE) continue;
        if (is_change_seen(q, by) && (by->change.context != NULL || happened_after(q, by, d)) &&
            by != d && is_target_of(q, &by->change, d))
            return true;
    }
    return false;
}

bool oracle_is_later(const struct oracle *o, uint32_t entry, uint32_t other)
{
    const struct oracle_write *a = oracle_get_entry(o, entry), *b = oracle_get_entry(o, other);

    if (a->time_us != b->time_us) return a->time_us > b->time_us;
    return o->writers[a->writer] < o->writers[b->writer];
}

/* Returns whether change `a` has a later timestamp than change `b`. Changes in the same
 * log entry are ordered by their position in that entry. */
static bool has_later_timestamp(const struct key_query *q, const struct recorded_change *a,
                                const struct recorded_change *b)
{
    return a->entry == b->entry ? a > b : oracle_is_later(q->o, a->entry, b->entry);
}

static int64_t expiry_or_max_ms(const struct recorded_change *d)
{
    return d->change.expires_at_ms == 0 ? INT64_MAX : d->change.expires_at_ms;
}

/* Returns the expiry time in the last TTL section among the increments of the row `part`. */
static int64_t kept_expiry_ms(const struct key_query *q, uint32_t part)
{
    const struct recorded_change *last = &q->o->changes[part];

    for (uint32_t i = 0; i < q->key->n; i++) {
        const struct recorded_change *d = change_at(q, i);

        if (d->change.kind == ORACLE_ADD && d->part == part && d->ttl.lifetime != 0 &&
            is_change_seen(q, d))
            last = d;
    }
    return expiry_or_max_ms(last);
}

/* Returns the expiry time of one SET value, or of one writer's run of increments. `part`
 * is the index in `oracle.changes` of the SET or of the first increment. Of several
 * concurrent TTL changes, the longest TTL wins. Under last-writer-wins, the latest change
 * wins instead. */
static int64_t own_expiry_ms(const struct key_query *q, uint32_t part)
{
    const struct recorded_change *last = NULL, *first = &q->o->changes[part];

    if (first->change.kind == ORACLE_ADD && first->ttl.lifetime != 0)
        return kept_expiry_ms(q, part);
    for (uint32_t i = 0; i < q->key->n; i++) {
        const struct recorded_change *d = change_at(q, i);
        bool replaced = d->change.kind != ORACLE_SET_EXPIRY || d->part != part ||
                        !is_change_seen(q, d);
        for (uint32_t k = 0; k < q->key->n && !replaced; k++) {
            const struct recorded_change *by = change_at(q, k);
            replaced = by->change.kind == ORACLE_SET_EXPIRY && by->part == part &&
                       is_change_seen(q, by) && happened_after(q, by, d);
        }
        if (replaced) continue;
        if (last == NULL || (q->o->is_lww ? has_later_timestamp(q, d, last)
                                          : expiry_or_max_ms(d) > expiry_or_max_ms(last)))
            last = d;
    }
    return expiry_or_max_ms(last != NULL ? last : first);
}

/* Returns whether the increment `d` is no longer part of the counter's value because its
 * row was replaced. A row is a run of increments by one writer (replica incarnation).
 * When a writer begins a new row, the write lists the older rows to keep, and the
 * writer's other rows are replaced. */
static bool is_row_replaced(const struct key_query *q, const struct recorded_change *d)
{
    const uint32_t writer = q->o->entries[d->entry].write.writer;

    for (uint32_t i = 0; i < q->key->n; i++) {
        const struct recorded_change *other = change_at(q, i);
        if (other->change.kind == ORACLE_ADD && other->part > d->part &&
            other->part == q->key->indexes[i] && is_change_seen(q, other) &&
            q->o->entries[other->entry].write.writer == writer &&
            !write_has_seen(other->change.write, dot_of_change(q, &q->o->changes[d->part])))
            return true;
    }
    return false;
}

/* Stores in `out` the key's SETs and increments that the replica has seen and that no
 * other change supersedes, in timestamp order. Returns their number. TTLs are ignored. */
static uint32_t collect_effective_changes(const struct key_query *q,
                                          const struct recorded_change **out)
{
    const struct recorded_change *last = NULL;
    uint32_t n = 0;

    for (uint32_t i = 0; i < q->key->n; i++) {
        const struct recorded_change *d = change_at(q, i);
        if (!is_change_seen(q, d) || d->change.kind == ORACLE_SET_EXPIRY) continue;
        if (q->o->is_lww) {
            if (last == NULL || has_later_timestamp(q, d, last)) last = d;
            continue;
        }
        if (d->change.kind == ORACLE_REMOVE || is_overwritten(q, d)) continue;
        if (d->change.kind == ORACLE_ADD && is_row_replaced(q, d)) continue;
        uint32_t at = n++;
        for (; at > 0 && has_later_timestamp(q, out[at - 1], d); at--)
            out[at] = out[at - 1];
        out[at] = d;
    }
    if (last != NULL && last->change.kind == ORACLE_PUT) out[n++] = last;
    return n;
}

static uint32_t part_of_change(const struct key_query *q, const struct recorded_change *d)
{
    return d->change.kind == ORACLE_ADD ? d->part : (uint32_t)(d - q->o->changes);
}

/* An expiry time that competes for a group, with the number of its source in crdt/lifetime.h. */
struct ttl_claim {
    uint64_t lifetime;
    int source;
    int64_t expiry_ms, time_us;
    uint32_t part; /* NO_PART for the expiry time of a lifetime. */
    bool is_member;
};

struct ttl_claims {
    struct ttl_claim at[CLAIMS_MAX];
    uint32_t n;
};

static void add_claim(struct ttl_claims *all, struct ttl_claim c)
{
    check(all->n < CLAIMS_MAX);
    uint32_t i = all->n++;
    for (; i > 0 && all->at[i - 1].lifetime > c.lifetime; i--)
        all->at[i] = all->at[i - 1];
    all->at[i] = c;
}

static int64_t time_of_change(const struct key_query *q, const struct recorded_change *d)
{
    return q->o->entries[d->entry].write.time_us;
}

static void add_part_claim(const struct key_query *q, struct ttl_claims *all, uint32_t part)
{
    const struct recorded_change *d = &q->o->changes[part];
    const uint64_t own = (uint64_t)time_of_change(q, d) << 2 | LIFETIME_BY_SET;
    const uint64_t lifetime = d->ttl.lifetime != 0 ? d->ttl.lifetime : own;
    const bool is_row = d->change.kind == ORACLE_ADD;
    const int source = is_row || !(lifetime & LIFETIME_BY_SET) ? 4 : lifetime == own ? 1 : 2;

    for (uint32_t i = 0; i < all->n; i++)
        if (all->at[i].part == part) return;
    if (is_row && d->ttl.lifetime == 0) return;
    add_claim(all,
              (struct ttl_claim){lifetime, source, own_expiry_ms(q, part),
                                 is_row ? 0 : time_of_change(q, d), part, d->ttl.lifetime != 0});
}

/* Returns whether a change after the key's `i`-th has replaced that change's expiry time for
 * `lifetime`. */
static bool is_expiry_replaced(const struct key_query *q, uint32_t i, uint64_t lifetime)
{
    for (uint32_t k = i + 1; k < q->key->n; k++) {
        struct cursor in = cursor_of(change_at(q, k)->ttl.elements);
        struct dot dot;
        uint64_t other;

        while (is_change_seen(q, change_at(q, k)) && lifetime_next_element(&in, &other, &dot))
            if (other == lifetime && dot_equal(dot.n != 0 ? dot : dot_of_change(q, change_at(q, k)),
                                               dot_of_change(q, change_at(q, i))))
                return true;
    }
    return false;
}

/* Returns whether a delete mark covers `lifetime`. */
static bool began_before_delete(const struct key_query *q, uint64_t lifetime)
{
    for (uint32_t i = 0; i < q->key->n; i++) {
        const struct recorded_change *d = change_at(q, i);
        struct cursor in = cursor_of(d->ttl.elements);
        struct dot dot;
        uint64_t mark;

        if (d->change.kind != ORACLE_PUT || !is_change_seen(q, d)) continue;
        while (lifetime_next_element(&in, &mark, &dot))
            if (dot.n == 0 && lifetime < mark && !is_expiry_replaced(q, i, mark)) return true;
    }
    return false;
}

static void add_expiry_claims(const struct key_query *q, struct ttl_claims *all, uint32_t i)
{
    const struct recorded_change *d = change_at(q, i);
    struct ttl_claim c = {
        .expiry_ms = expiry_or_max_ms(d), .time_us = time_of_change(q, d), .part = NO_PART};
    struct dot dot;

    for (struct cursor in = cursor_of(d->ttl.elements);
         lifetime_next_element(&in, &c.lifetime, &dot);) {
        if (dot.n != 0 || is_expiry_replaced(q, i, c.lifetime)) continue;
        c.source = 3;
        for (struct ttl_claim *x = all->at; all->n > 0 && x < all->at + all->n; x++) {
            if (x->lifetime != c.lifetime || x->part == NO_PART) continue;
            x->is_member = true;
            c.source = 1;
        }
        if (c.source == 1 || (!(c.lifetime & LIFETIME_BY_SET) && c.expiry_ms != INT64_MAX &&
                              !began_before_delete(q, c.lifetime)))
            add_claim(all, c);
    }
}

static bool claim_wins(const struct key_query *q, const struct ttl_claim *a,
                       const struct ttl_claim *b)
{
    if (a->source != b->source) return a->source < b->source;
    if (q->o->is_lww && a->time_us != b->time_us) return a->time_us > b->time_us;
    return a->expiry_ms > b->expiry_ms;
}

static void find_group_members(struct key_query *q)
{
    const struct recorded_change *changes[ORACLE_CHANGES_MAX];
    struct ttl_claims all;
    bool has_ttl = false;

    for (uint32_t i = 0; i < q->key->n; i++)
        has_ttl = has_ttl || change_at(q, i)->change.expires_at_ms != 0;
    all.n = 0;
    for (uint32_t i = has_ttl ? collect_effective_changes(q, changes) : 0; i-- > 0;)
        add_part_claim(q, &all, part_of_change(q, changes[i]));
    for (uint32_t i = 0; has_ttl && i < q->key->n; i++)
        if (change_at(q, i)->change.kind == ORACLE_SET_EXPIRY && is_change_seen(q, change_at(q, i)))
            add_expiry_claims(q, &all, i);
    for (const struct ttl_claim *first = all.at, *end = all.at;
         all.n > 0 && first < all.at + all.n;) {
        const struct ttl_claim *best = NULL;

        while (end < all.at + all.n &&
               (best == NULL || (int64_t)(end->lifetime >> 2) / 1000 <= best->expiry_ms)) {
            const struct ttl_claim *own = end;

            for (; end < all.at + all.n && end->lifetime == own->lifetime; end++)
                if (claim_wins(q, end, own)) own = end;
            if (best == NULL && own->source == 3 && !q->o->is_lww) break;
            struct ttl_claim newer = *own;
            if (newer.source == 2) newer.source = 1;
            if (best == NULL || claim_wins(q, &newer, best)) best = own;
        }
        if (best == NULL) first = end;
        for (; first < end; first++) {
            q->members[q->n_members].part = first->part;
            q->members[q->n_members].expiry_ms = best->expiry_ms;
            q->n_members += first->is_member;
        }
    }
}

/* Returns the expiry time of the SET value or counter row whose first change has the
 * index `part` in `oracle.changes`. A row is a run of increments by one writer. A row may
 * have inherited its TTL from another value or row, and then lives at least as long as
 * that value or row. Unlike own_expiry_ms(), this function includes such inherited TTLs. */
static int64_t effective_expiry_ms(const struct key_query *q, uint32_t part)
{
    const struct recorded_change *all[ORACLE_CHANGES_MAX], *d = &q->o->changes[part];
    struct dot retained[CELL_RETAINED_MAX], ttl_source = {0, 0};

    for (uint32_t i = 0; i < q->n_members; i++)
        if (q->members[i].part == part) return q->members[i].expiry_ms;
    int64_t last = own_expiry_ms(q, part);
    if (d->change.kind == ORACLE_ADD)
        (void)write_retained_rows(d->change.write, retained, &ttl_source);
    const uint32_t n = ttl_source.n != 0 ? collect_effective_changes(q, all) : 0;
    for (uint32_t i = 0; i < n; i++) {
        const uint32_t other = part_of_change(q, all[i]);

        if (dot_equal(dot_of_change(q, &q->o->changes[other]), ttl_source) &&
            own_expiry_ms(q, other) > last)
            last = own_expiry_ms(q, other);
    }
    return last;
}

static bool is_part_unexpired(const struct key_query *q, uint32_t part)
{
    return effective_expiry_ms(q, part) >= q->now_ms;
}

static struct key_query make_key_query(const struct oracle *o, uint32_t key,
                                       const struct oracle_vector *seen, int64_t now_ms)
{
    static const struct key_changes none = {.n = 0};
    struct key_query q = {
        .o = o, .key = key < o->n_keys ? &o->keys[key] : &none, .seen = seen, .now_ms = now_ms};

    find_group_members(&q);
    return q;
}

bool oracle_compute_item(const struct oracle *o, uint32_t key, const struct oracle_vector *seen,
                         int64_t now_ms, struct oracle_item *out)
{
    const struct key_query q = make_key_query(o, key, seen, now_ms);
    const struct recorded_change *all[ORACLE_CHANGES_MAX];
    const uint32_t n = collect_effective_changes(&q, all);
    int64_t last = INT64_MIN;

    out->n = 0;
    out->has_increments = false;
    out->sum = 0;
    for (uint32_t i = 0; i < n; i++) {
        const int64_t expiry_ms = effective_expiry_ms(&q, part_of_change(&q, all[i]));
        if (expiry_ms < now_ms) continue;
        if (expiry_ms > last) last = expiry_ms;
        if (all[i]->change.kind == ORACLE_ADD) {
            out->has_increments = true;
            out->sum += all[i]->change.amount;
        } else {
            out->values[out->n++] = all[i]->change.value;
        }
    }
    out->expires_at_ms = last == INT64_MAX ? 0 : last;
    return out->n > 0 || out->has_increments;
}

/* ---- recording changes to keys ---- */

static void append_change(struct oracle *o, const struct oracle_change *change, uint32_t part)
{
    const uint32_t number = o->n_changes;

    o->changes = array_insert_gap(o->mem, o->changes, &o->n_changes, &o->changes_cap, number,
                                  sizeof *o->changes);
    o->changes[number] = (struct recorded_change){
        .change = *change, .entry = o->n_entries - 1, .part = part == NO_PART ? number : part};
    (void)write_find_lifetime(change->write, &o->changes[number].ttl);
    struct key_changes *key = &o->keys[change->key];
    check(key->n < ORACLE_CHANGES_MAX);
    key->indexes[key->n++] = number;
}

/* Returns the row to which the next increment by `writer` is added, as the index of the
 * row's first increment in `oracle.changes`. A row is a run of increments by one writer
 * (replica incarnation). The result is the writer's newest row that is neither
 * overwritten nor expired, or NO_PART if there is none. */
static uint32_t find_current_row(const struct key_query *q, uint32_t writer)
{
    const struct recorded_change *all[ORACLE_CHANGES_MAX];
    const uint32_t n = collect_effective_changes(q, all);
    uint32_t row = NO_PART;

    for (uint32_t i = 0; i < n; i++)
        if (all[i]->change.kind == ORACLE_ADD && (row == NO_PART || all[i]->part > row) &&
            q->o->entries[all[i]->entry].write.writer == writer &&
            is_part_unexpired(q, all[i]->part))
            row = all[i]->part;
    return row;
}

bool oracle_has_dropped_live_row(const struct oracle *o, int64_t from_ms)
{
    const struct recorded_change *all[ORACLE_CHANGES_MAX], *add = &o->changes[o->n_changes - 1];
    const struct oracle_write *w = &o->entries[add->entry].write;
    const struct key_query before = make_key_query(o, add->change.key, w->dependencies, 0);
    struct oracle_vector seen = *w->dependencies;
    struct dot retained[CELL_RETAINED_MAX], ttl_source;

    seen.n[w->writer] = (uint16_t)w->first_seq;
    const struct key_query after = make_key_query(o, add->change.key, &seen, 0);
    if (add->part != o->n_changes - 1) return false;
    if (EXEMPT(too_many_counter_rows,
               write_retained_rows(add->change.write, retained, &ttl_source) == CELL_RETAINED_MAX))
        return false;
    const uint32_t n = collect_effective_changes(&before, all);
    for (uint32_t i = 0; i < n; i++)
        if (all[i]->change.kind == ORACLE_ADD && is_row_replaced(&after, all[i]) &&
            !is_overwritten(&after, all[i]) &&
            effective_expiry_ms(&before, all[i]->part) >= from_ms)
            return true;
    return false;
}

/* Applies the TTL change `change` in the model. A MODE multi key can hold several
 * concurrent values and several counter rows (runs of increments by one writer), each
 * with its own TTL. Records the change for each of those that has not expired, and
 * returns false if there is none. */
static bool record_expiry_changes(struct oracle *o, const struct key_query *q,
                                  const struct oracle_change *change)
{
    const struct recorded_change *all[ORACLE_CHANGES_MAX];
    uint32_t parts[ORACLE_CHANGES_MAX], n_parts = 0;
    const uint32_t n = collect_effective_changes(q, all);

    for (uint32_t i = 0; i < n; i++) {
        const uint32_t part = part_of_change(q, all[i]);
        bool should_skip = !is_part_unexpired(q, part);
        for (uint32_t k = 0; k < n_parts && !should_skip; k++)
            should_skip = parts[k] == part;
        if (!should_skip) parts[n_parts++] = part;
    }
    for (uint32_t i = 0; i < n_parts; i++)
        append_change(o, change, parts[i]);
    return n_parts > 0;
}

bool oracle_record_change(struct oracle *o, const struct oracle_change *change, int64_t now_ms)
{
    const struct oracle_write *w = &o->entries[o->n_entries - 1].write;
    struct oracle_vector seen = *w->dependencies;

    while (o->n_keys <= change->key) {
        o->keys = array_insert_gap(o->mem, o->keys, &o->n_keys, &o->keys_cap, o->n_keys,
                                   sizeof *o->keys);
        o->keys[o->n_keys - 1].n = 0;
    }
    /* The change also depends on the earlier changes in the same log entry, so add that
     * entry to the version vector. */
    seen.n[w->writer] = (uint16_t)w->first_seq;
    const struct key_query q = make_key_query(o, change->key, &seen, now_ms);
    if (change->kind == ORACLE_SET_EXPIRY) return record_expiry_changes(o, &q, change);
    append_change(o, change,
                  change->kind == ORACLE_ADD ? find_current_row(&q, w->writer) : NO_PART);
    return true;
}
