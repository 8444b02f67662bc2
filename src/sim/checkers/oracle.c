/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the MODE multi reference model. oracle.h defines the terms. */
#include "sim/checkers/oracle.h"

#include "crdt/rows.h"

static const uint32_t NOWHERE = UINT32_MAX;

struct entry {
    struct oracle_write write;
    bool lost;
};

struct done {
    struct deed deed;
    uint32_t entry;
    /* The value or counter to which this change belongs, as an index in `oracle.deeds`,
     * the array of recorded changes. For a TTL change, this is the SET or the first
     * increment whose TTL changes. For an increment, this is the first increment of the
     * same row. A row is a run of increments by one writer that share a TTL. */
    uint32_t part;
};

struct key_deeds {
    uint32_t at[ORACLE_DEEDS_MAX];
    uint32_t n;
};

struct oracle {
    struct mem *mem;
    bool lww;
    uint64_t writers[ORACLE_WRITERS_MAX];
    uint32_t n_writers;
    struct entry *entries;
    uint32_t n_entries, entries_cap;
    struct done *deeds;
    uint32_t n_deeds, deeds_cap;
    struct key_deeds *keys;
    uint32_t n_keys, keys_cap;
};

struct oracle *oracle_new(struct mem *mem, bool lww)
{
    struct oracle *o = mem_alloc_zeroed(mem, sizeof *o);

    o->mem = mem;
    o->lww = lww;
    return o;
}

/* ---- recording writes ---- */

uint32_t oracle_writer(struct oracle *o, uint64_t writer)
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

uint32_t oracle_tell(struct oracle *o, const struct oracle_write *write)
{
    struct sight *past = mem_alloc(o->mem, sizeof *past);

    *past = *write->past;
    o->entries = array_insert_gap(o->mem, o->entries, &o->n_entries, &o->entries_cap, o->n_entries,
                                  sizeof *o->entries);
    struct entry *e = &o->entries[o->n_entries - 1];
    *e = (struct entry){.write = *write};
    e->write.past = past;
    return o->n_entries - 1;
}

void oracle_lose(struct oracle *o, uint32_t entry, bool lost)
{
    o->entries[entry].lost = lost;
}

bool oracle_is_lost(const struct oracle *o, uint32_t entry)
{
    return o->entries[entry].lost;
}

const struct oracle_write *oracle_write(const struct oracle *o, uint32_t entry)
{
    return &o->entries[entry].write;
}

bool oracle_sees(const struct oracle *o, const struct sight *seen, uint32_t entry)
{
    const struct entry *e = &o->entries[entry];

    return !e->lost && seen->n[e->write.writer] >= e->write.n;
}

/* ---- computing a key's value ---- */

/* The inputs for computing one key's value: the key's recorded changes, the version
 * vector `seen` of a replica, and the time. */
struct look {
    const struct oracle *o;
    const struct key_deeds *key;
    const struct sight *seen;
    int64_t now_ms;
};

static const struct done *deed_at(const struct look *l, uint32_t i)
{
    return &l->o->deeds[l->key->at[i]];
}

static bool is_seen(const struct look *l, const struct done *d)
{
    return oracle_sees(l->o, l->seen, d->entry);
}

/* Returns whether the replica that made the change `later` had already seen the change
 * `d`. */
static bool knew(const struct look *l, const struct done *later, const struct done *d)
{
    if (later->entry == d->entry) return later > d;
    return oracle_sees(l->o, l->o->entries[later->entry].write.past, d->entry);
}

static struct dot dot_of(const struct look *l, const struct done *d)
{
    const struct oracle_write *w = &l->o->entries[d->entry].write;

    return (struct dot){l->o->writers[w->writer], w->n};
}

static bool is_meant(const struct look *l, const struct deed *by, const struct done *d)
{
    const struct oracle_write *w = &l->o->entries[d->entry].write;

    if (write_merge_rule(by->write).len > 0 && d->deed.kind == DEED_PUT)
        return write_has_seen(by->write, dot_of(l, d));
    if (by->context == NULL) return true;
    for (uint32_t i = 0; i < by->n_context && d->deed.kind == DEED_PUT; i++)
        if (by->context[i].writer == l->o->writers[w->writer] && by->context[i].n == w->n)
            return true;
    return false;
}

/* Returns whether the replica with the version vector l->seen has received a SET or DEL
 * that overwrites the recorded change `d`. */
static bool is_past(const struct look *l, const struct done *d)
{
    for (uint32_t i = 0; i < l->key->n; i++) {
        const struct done *by = deed_at(l, i);
        if (by->deed.kind != DEED_PUT && by->deed.kind != DEED_REMOVE) continue;
        if (is_seen(l, by) && (by->deed.context != NULL || knew(l, by, d)) && by != d &&
            is_meant(l, &by->deed, d))
            return true;
    }
    return false;
}

bool oracle_is_later(const struct oracle *o, uint32_t entry, uint32_t other)
{
    const struct oracle_write *a = oracle_write(o, entry), *b = oracle_write(o, other);

    if (a->time_us != b->time_us) return a->time_us > b->time_us;
    return o->writers[a->writer] < o->writers[b->writer];
}

/* Returns whether change `a` has a later timestamp than change `b`. Changes in the same
 * log entry are ordered by their position in that entry. */
static bool is_later(const struct look *l, const struct done *a, const struct done *b)
{
    return a->entry == b->entry ? a > b : oracle_is_later(l->o, a->entry, b->entry);
}

static int64_t last_ms(const struct done *d)
{
    return d->deed.deadline_ms == 0 ? INT64_MAX : d->deed.deadline_ms;
}

/* Returns the expiry time of one SET value, or of one writer's run of increments. `part`
 * is the index in `oracle.deeds` of the SET or of the first increment. Of several
 * concurrent TTL changes, the longest TTL wins. Under last-writer-wins, the latest change
 * wins instead. */
static int64_t own_until(const struct look *l, uint32_t part)
{
    const struct done *last = NULL;

    for (uint32_t i = 0; i < l->key->n; i++) {
        const struct done *d = deed_at(l, i);
        bool replaced = d->deed.kind != DEED_DEADLINE || d->part != part || !is_seen(l, d);
        for (uint32_t k = 0; k < l->key->n && !replaced; k++) {
            const struct done *by = deed_at(l, k);
            replaced = by->deed.kind == DEED_DEADLINE && by->part == part && is_seen(l, by) &&
                       knew(l, by, d);
        }
        if (replaced) continue;
        if (last == NULL || (l->o->lww ? is_later(l, d, last) : last_ms(d) > last_ms(last)))
            last = d;
    }
    return last_ms(last != NULL ? last : &l->o->deeds[part]);
}

/* Returns whether the increment `d` is no longer part of the counter's value because its
 * row was replaced. A row is a run of increments by one writer (replica incarnation).
 * When a writer begins a new row, the write lists the older rows to keep, and the
 * writer's other rows are replaced. */
static bool is_old_row(const struct look *l, const struct done *d)
{
    const uint32_t writer = l->o->entries[d->entry].write.writer;

    for (uint32_t i = 0; i < l->key->n; i++) {
        const struct done *other = deed_at(l, i);
        if (other->deed.kind == DEED_ADD && other->part > d->part && other->part == l->key->at[i] &&
            is_seen(l, other) && l->o->entries[other->entry].write.writer == writer &&
            !write_has_seen(other->deed.write, dot_of(l, &l->o->deeds[d->part])))
            return true;
    }
    return false;
}

/* Stores in `out` the key's SETs and increments that the replica has seen and that no
 * other change supersedes, in timestamp order. Returns their number. TTLs are ignored. */
static uint32_t what_counts(const struct look *l, const struct done **out)
{
    const struct done *last = NULL;
    uint32_t n = 0;

    for (uint32_t i = 0; i < l->key->n; i++) {
        const struct done *d = deed_at(l, i);
        if (!is_seen(l, d) || d->deed.kind == DEED_DEADLINE) continue;
        if (l->o->lww) {
            if (last == NULL || is_later(l, d, last)) last = d;
            continue;
        }
        if (d->deed.kind == DEED_REMOVE || is_past(l, d)) continue;
        if (d->deed.kind == DEED_ADD && is_old_row(l, d)) continue;
        uint32_t at = n++;
        for (; at > 0 && is_later(l, out[at - 1], d); at--)
            out[at] = out[at - 1];
        out[at] = d;
    }
    if (last != NULL && last->deed.kind == DEED_PUT) out[n++] = last;
    return n;
}

static uint32_t part_of(const struct look *l, const struct done *d)
{
    return d->deed.kind == DEED_ADD ? d->part : (uint32_t)(d - l->o->deeds);
}

/* Returns the expiry time of the SET value or counter row whose first change has the
 * index `part` in `oracle.deeds`. A row is a run of increments by one writer. A row may
 * have inherited its TTL from another value or row, and then lives at least as long as
 * that value or row. Unlike own_until(), this function includes such inherited TTLs. */
static int64_t until(const struct look *l, uint32_t part)
{
    const struct done *all[ORACLE_DEEDS_MAX], *d = &l->o->deeds[part];
    struct dot kept[CELL_RETAINED_MAX], follows = {0, 0};
    int64_t last = own_until(l, part);

    if (d->deed.kind == DEED_ADD) (void)write_retained_rows(d->deed.write, kept, &follows);
    const uint32_t n = follows.n != 0 ? what_counts(l, all) : 0;
    for (uint32_t i = 0; i < n; i++) {
        const uint32_t other = part_of(l, all[i]);

        if (dot_equal(dot_of(l, &l->o->deeds[other]), follows) && own_until(l, other) > last)
            last = own_until(l, other);
    }
    return last;
}

static bool is_alive(const struct look *l, uint32_t part)
{
    return until(l, part) >= l->now_ms;
}

static struct look look_at(const struct oracle *o, uint32_t key, const struct sight *seen,
                           int64_t now_ms)
{
    static const struct key_deeds none = {.n = 0};

    return (struct look){o, key < o->n_keys ? &o->keys[key] : &none, seen, now_ms};
}

bool oracle_item(const struct oracle *o, uint32_t key, const struct sight *seen, int64_t now_ms,
                 struct oracle_item *out)
{
    const struct look l = look_at(o, key, seen, now_ms);
    const struct done *all[ORACLE_DEEDS_MAX];
    const uint32_t n = what_counts(&l, all);
    int64_t last = INT64_MIN;

    out->n = 0;
    out->counts = false;
    out->sum = 0;
    for (uint32_t i = 0; i < n; i++) {
        const int64_t ends = until(&l, part_of(&l, all[i]));
        if (ends < now_ms) continue;
        if (ends > last) last = ends;
        if (all[i]->deed.kind == DEED_ADD) {
            out->counts = true;
            out->sum += all[i]->deed.amount;
        } else {
            out->values[out->n++] = all[i]->deed.value;
        }
    }
    out->deadline_ms = last == INT64_MAX ? 0 : last;
    return out->n > 0 || out->counts;
}

/* ---- recording changes to keys ---- */

static void put(struct oracle *o, const struct deed *deed, uint32_t part)
{
    const uint32_t number = o->n_deeds;

    o->deeds = array_insert_gap(o->mem, o->deeds, &o->n_deeds, &o->deeds_cap, number,
                                sizeof *o->deeds);
    o->deeds[number] = (struct done){
        .deed = *deed, .entry = o->n_entries - 1, .part = part == NOWHERE ? number : part};
    struct key_deeds *key = &o->keys[deed->key];
    check(key->n < ORACLE_DEEDS_MAX);
    key->at[key->n++] = number;
}

/* Returns the row to which the next increment by `writer` is added, as the index of the
 * row's first increment in `oracle.deeds`. A row is a run of increments by one writer
 * (replica incarnation). The result is the writer's newest row that is neither
 * overwritten nor expired, or NOWHERE if there is none. */
static uint32_t row_of(const struct look *l, uint32_t writer)
{
    const struct done *all[ORACLE_DEEDS_MAX];
    const uint32_t n = what_counts(l, all);
    uint32_t row = NOWHERE;

    for (uint32_t i = 0; i < n; i++)
        if (all[i]->deed.kind == DEED_ADD && (row == NOWHERE || all[i]->part > row) &&
            l->o->entries[all[i]->entry].write.writer == writer && is_alive(l, all[i]->part))
            row = all[i]->part;
    return row;
}

bool oracle_dropped_row(const struct oracle *o, int64_t from_ms)
{
    const struct done *all[ORACLE_DEEDS_MAX], *add = &o->deeds[o->n_deeds - 1];
    const struct oracle_write *w = &o->entries[add->entry].write;
    const struct look before = look_at(o, add->deed.key, w->past, 0);
    struct sight seen = *w->past;
    struct dot kept[CELL_RETAINED_MAX], follows;

    seen.n[w->writer] = (uint16_t)w->n;
    const struct look after = look_at(o, add->deed.key, &seen, 0);
    if (add->part != o->n_deeds - 1) return false;
    if (write_retained_rows(add->deed.write, kept, &follows) == CELL_RETAINED_MAX) return false;
    const uint32_t n = what_counts(&before, all);
    for (uint32_t i = 0; i < n; i++)
        if (all[i]->deed.kind == DEED_ADD && is_old_row(&after, all[i]) &&
            !is_past(&after, all[i]) && until(&before, all[i]->part) >= from_ms)
            return true;
    return false;
}

/* Applies the TTL change `deed` in the model. A MODE multi key can hold several
 * concurrent values and several counter rows (runs of increments by one writer), each
 * with its own TTL. Records the change for each of those that has not expired, and
 * returns false if there is none. */
static bool put_deadlines(struct oracle *o, const struct look *l, const struct deed *deed)
{
    const struct done *all[ORACLE_DEEDS_MAX];
    uint32_t parts[ORACLE_DEEDS_MAX], n_parts = 0;
    const uint32_t n = what_counts(l, all);

    for (uint32_t i = 0; i < n; i++) {
        const uint32_t part = part_of(l, all[i]);
        bool known = !is_alive(l, part);
        for (uint32_t k = 0; k < n_parts && !known; k++)
            known = parts[k] == part;
        if (!known) parts[n_parts++] = part;
    }
    for (uint32_t i = 0; i < n_parts; i++)
        put(o, deed, parts[i]);
    return n_parts > 0;
}

bool oracle_deed(struct oracle *o, const struct deed *deed, int64_t now_ms)
{
    const struct oracle_write *w = &o->entries[o->n_entries - 1].write;
    struct sight seen = *w->past;

    while (o->n_keys <= deed->key) {
        o->keys = array_insert_gap(o->mem, o->keys, &o->n_keys, &o->keys_cap, o->n_keys,
                                   sizeof *o->keys);
        o->keys[o->n_keys - 1].n = 0;
    }
    /* The change also depends on the earlier changes in the same log entry, so add that
     * entry to the version vector. */
    seen.n[w->writer] = (uint16_t)w->n;
    const struct look l = look_at(o, deed->key, &seen, now_ms);
    if (deed->kind == DEED_DEADLINE) return put_deadlines(o, &l, deed);
    put(o, deed, deed->kind == DEED_ADD ? row_of(&l, w->writer) : NOWHERE);
    return true;
}
