/* SPDX-License-Identifier: Apache-2.0 */
/* Merges concurrent versions of a bitmap or string, using each version's history of
 * recently changed bit ranges (edits). See edits.h. */
#include "crdt/edits.h"

#include <stdlib.h>

#include "base/hash.h"

enum {
    SERVERS_MAX = 32,
    /* Maximum number of concurrent versions of a value in one merge. There is normally at
     * most one per replica. */
    MERGED_MAX = 16,
    BITS_LIMIT = 33, /* A string has fewer than 2^33 bits. */
};

struct editor {
    uint32_t server;
    /* `last` is the timestamp of this server's last change to the bitmap. The bitmap's
     * history of changes has a limited size, and `dropped` is the timestamp of this
     * server's last change that no longer fits. Changes that only set bits do not affect
     * `dropped`. */
    int64_t last, dropped;
};

struct edit {
    uint32_t server;
    /* Identifies the concurrent version of the bitmap whose history contains this change,
     * as an index into merge.histories and merge.values. */
    uint32_t version;
    int64_t time;
    struct bit_range bits;
};

struct history {
    uint64_t base;
    struct editor editors[SERVERS_MAX];
    uint8_t n_editors;
    struct cursor edits;
};

/* ---- one history ---- */

static bool get_time(struct cursor *in, int64_t *out)
{
    uint64_t v;

    if (!get_u64(in, &v) || v > INT64_MAX) return false;
    *out = (int64_t)v;
    return true;
}

static bool history_open(struct bytes rule, struct history *h)
{
    if (rule_kind(rule) != MERGE_BITS) return false;
    h->edits = (struct cursor){rule.at + 1, rule.at + rule.len};
    if (!get_u64(&h->edits, &h->base) || !get_u8(&h->edits, &h->n_editors)) return false;
    if (h->n_editors > SERVERS_MAX) return false;
    for (struct editor *e = h->editors; e < h->editors + h->n_editors; e++)
        if (!get_u32(&h->edits, &e->server) || !get_time(&h->edits, &e->last) ||
            !get_time(&h->edits, &e->dropped))
            return false;
    return true;
}

static bool history_next(struct history *h, struct edit *out)
{
    uint64_t age, from, n;
    uint8_t i;

    if (!get_u8(&h->edits, &i) || i >= h->n_editors) return false;
    if (!get_varint(&h->edits, &age) || age > (uint64_t)h->editors[i].last) return false;
    if (!get_varint(&h->edits, &from) || !get_varint(&h->edits, &n)) return false;
    *out = (struct edit){.server = h->editors[i].server,
                         .time = h->editors[i].last - (int64_t)age,
                         .bits = {from, n / 2, n % 2}};
    return (from | n / 2) >> BITS_LIMIT == 0;
}

bool rule_is_sound(struct bytes rule)
{
    struct history h;
    struct edit e;

    if (rule_kind(rule) != MERGE_BITS)
        return rule.len == 1 && rule.at[0] > MERGE_NONE && rule.at[0] < MERGE_END;
    if (!history_open(rule, &h)) return false;
    for (uint32_t n = 0; cursor_left(&h.edits) > 0; n++)
        if (n == EDITS_MAX || !history_next(&h, &e)) return false;
    return true;
}

/* Returns the index of `server` in h->editors, or h->n_editors if the server is not
 * listed. */
static uint8_t editor_index(const struct history *h, uint32_t server)
{
    uint8_t i = 0;

    while (i < h->n_editors && h->editors[i].server != server)
        i++;
    return i;
}

static bool has_seen(const struct history *h, uint32_t server, int64_t time)
{
    const uint8_t i = editor_index(h, server);

    return time == 0 || (i < h->n_editors && h->editors[i].last >= time);
}

static bool has_seen_dropped(const struct history *h, const struct history *other)
{
    for (uint8_t i = 0; i < other->n_editors; i++)
        if (!has_seen(h, other->editors[i].server, other->editors[i].dropped)) return false;
    return true;
}

static bool overlap(struct bit_range a, struct bit_range b)
{
    return a.from < b.from + b.n && b.from < a.from + a.n;
}

/* ---- the versions that can be merged ---- */

struct merge {
    struct history histories[MERGED_MAX];
    struct bytes values[MERGED_MAX];
    uint32_t n;
    struct buf room; /* The buffer that holds the array `edits`. */
    struct edit *edits;
    uint32_t n_edits;
};

static bool can_join(const struct merge *m, const struct history *h)
{
    for (const struct history *x = m->histories; x < m->histories + m->n; x++)
        if (x->base != h->base || !has_seen_dropped(x, h) || !has_seen_dropped(h, x)) return false;
    return true;
}

static void append_edit(struct merge *m, const struct edit *e)
{
    m->room.len = m->n_edits++ * sizeof *e;
    buf_put(&m->room, e, sizeof *e);
    m->edits = (struct edit *)(void *)m->room.at;
}

/* Compares two edits for qsort(), by timestamp first. The order is total, so every
 * replica applies the edits in the same order. */
static int oldest_first(const void *left, const void *right)
{
    const struct edit *a = left, *b = right;

    if (a->time != b->time) return a->time < b->time ? -1 : 1;
    if (a->server != b->server) return a->server > b->server ? -1 : 1;
    if (a->bits.from != b->bits.from) return a->bits.from < b->bits.from ? -1 : 1;
    if (a->bits.n != b->bits.n) return a->bits.n < b->bits.n ? -1 : 1;
    if (a->version != b->version) return a->version < b->version ? -1 : 1;
    return a->bits.only_sets - b->bits.only_sets;
}

/* Initializes `m` with the latest of the concurrent `versions` of a bitmap and the other
 * versions that can be merged with that version. Collects the edits (changed bit ranges)
 * from their histories. */
static void merge_open(struct merge *m, struct edited versions)
{
    struct edit e;

    m->n = m->n_edits = 0;
    m->room = buf_new(versions.mem);
    m->edits = NULL;
    for (uint32_t i = versions.n; i-- > 0 && m->n < MERGED_MAX;) {
        struct history *h = &m->histories[m->n];
        const bool joins = history_open(versions.at[i]->rule, h) && can_join(m, h);

        if (!joins && m->n == 0) break;
        if (!joins) continue;
        while (history_next(h, &e)) {
            e.version = m->n;
            append_edit(m, &e);
        }
        m->values[m->n++] = versions.at[i]->value;
    }
    if (m->n > 1 && m->n_edits > 1) qsort(m->edits, m->n_edits, sizeof e, oldest_first);
}

static bool is_seen_by_all(const struct merge *m, const struct edit *e)
{
    for (uint32_t i = 0; i < m->n; i++)
        if (!has_seen(&m->histories[i], e->server, e->time)) return false;
    return true;
}

/* Drops from `m` the edits (changed bit ranges) that all versions of the bitmap have
 * seen. The merge starts with the bitwise OR of the versions, which cannot undo a change
 * that every version already has. */
static void keep_concurrent_edits(struct merge *m)
{
    uint32_t n = 0;

    for (uint32_t i = 0; i < m->n_edits; i++)
        if (!is_seen_by_all(m, &m->edits[i])) m->edits[n++] = m->edits[i];
    m->n_edits = n;
}

static void copy_bits(uint8_t *to, struct bytes from, struct bit_range bits)
{
    const uint64_t limit = (uint64_t)from.len * 8;
    const uint64_t end = bits.from + bits.n < limit ? bits.from + bits.n : limit;

    for (uint64_t bit = bits.from; bit < end;) {
        const uint64_t i = bit / 8, whole = bit % 8 == 0 ? (end - bit) / 8 : 0;
        const unsigned mask = 0x80u >> bit % 8;

        if (whole > 0)
            memcpy(to + i, from.at + i, whole);
        else
            to[i] = (uint8_t)((to[i] & ~mask) | (from.at[i] & mask));
        bit += whole > 0 ? whole * 8 : 1;
    }
}

void edits_merge(struct buf *out, struct edited versions)
{
    struct merge m;
    size_t len = 0;

    merge_open(&m, versions);
    keep_concurrent_edits(&m);
    for (uint32_t i = 0; i < m.n; i++)
        if (m.values[i].len > len) len = m.values[i].len;
    if (len > 0) {
        uint8_t *const value = memset(buf_extend(out, len), 0, len);

        for (uint32_t i = 0; i < m.n; i++)
            for (size_t k = 0; k < m.values[i].len; k++)
                value[k] |= m.values[i].at[k];
        for (uint32_t i = 0; i < m.n_edits; i++)
            copy_bits(value, m.values[m.edits[i].version], m.edits[i].bits);
    }
    buf_free(&m.room);
}

static bool edits_conflict(const struct merge *m, const struct edit *a, const struct edit *b)
{
    return overlap(a->bits, b->bits) && !(a->bits.only_sets && b->bits.only_sets) &&
           !has_seen(&m->histories[a->version], b->server, b->time) &&
           !has_seen(&m->histories[b->version], a->server, a->time);
}

bool edits_lose_nothing(struct edited versions)
{
    struct merge m;

    merge_open(&m, versions);
    keep_concurrent_edits(&m);
    bool exact = m.n == versions.n;
    for (uint32_t i = 0; exact && i < m.n_edits; i++)
        for (uint32_t k = 0; exact && k < i; k++)
            exact = !edits_conflict(&m, &m.edits[i], &m.edits[k]);
    buf_free(&m.room);
    return exact;
}

/* ---- the history of a new version ---- */

/* A bitmap's edit history `h` has two timestamps per server: those of the server's last
 * change and of its last change that was dropped from the history. Raises both to the
 * values in `to`, adding the server to.server if necessary. Returns false if the history
 * has no space for another server. */
static bool raise_editor(struct history *h, struct editor to)
{
    const uint8_t i = editor_index(h, to.server);

    if (i == SERVERS_MAX) return false;
    if (i == h->n_editors) h->editors[h->n_editors++] = to;
    if (h->editors[i].last < to.last) h->editors[i].last = to.last;
    if (h->editors[i].dropped < to.dropped) h->editors[i].dropped = to.dropped;
    return true;
}

/* Adds `e` as the newest edit of the bitmap, and removes any earlier edit of the same bit
 * range by the same server. */
static void add_edit(struct merge *m, struct edit e)
{
    uint32_t n = 0;

    for (uint32_t i = 0; i < m->n_edits; i++) {
        const struct edit old = m->edits[i];

        /* The history is limited, and a change that only sets bits (`only_sets`) may be
         * dropped from the history before older changes are. If `e` overlaps an older
         * change that clears bits, a merge of concurrent bitmaps would then replay only
         * the older change and could undo `e`. Clear `only_sets` to prevent that. */
        if (!old.bits.only_sets && overlap(old.bits, e.bits)) e.bits.only_sets = false;
        if (old.server != e.server || old.bits.from != e.bits.from || old.bits.n != e.bits.n)
            m->edits[n++] = old;
    }
    m->n_edits = n;
    append_edit(m, &e);
}

static bool is_same_edit(const struct edit *a, const struct edit *b)
{
    return a->time == b->time && a->server == b->server && a->bits.from == b->bits.from &&
           a->bits.n == b->bits.n;
}

/* Shortens a bitmap's edit history to its size limit. Moves the newest edits that fit to
 * the end of m->edits, and returns the index of the first of them. Records in `h` the
 * timestamp of each server's last dropped edit. Dropped edits that only set bits are not
 * recorded, because a merge keeps set bits anyway. */
static uint32_t drop_oldest(struct merge *m, struct history *h)
{
    uint32_t first = m->n_edits, sets = 0, others = 0;

    for (uint32_t i = m->n_edits; i-- > 0;) {
        const struct edit e = m->edits[i];

        if (first < m->n_edits && is_same_edit(&e, &m->edits[first])) continue;
        if (e.bits.only_sets ? sets++ < EDITS_SETS_MAX : others++ < EDITS_MAX - EDITS_SETS_MAX)
            m->edits[--first] = e;
        else if (!e.bits.only_sets)
            (void)raise_editor(h, (struct editor){e.server, e.time, e.time});
    }
    return first;
}

static void put_history(struct buf *out, struct merge *m, struct history *h)
{
    const uint32_t first = drop_oldest(m, h);

    buf_put_u8(out, MERGE_BITS);
    buf_put_u64(out, h->base);
    buf_put_u8(out, h->n_editors);
    for (uint8_t i = 0; i < h->n_editors; i++) {
        buf_put_u32(out, h->editors[i].server);
        buf_put_u64(out, (uint64_t)h->editors[i].last);
        buf_put_u64(out, (uint64_t)h->editors[i].dropped);
    }
    for (const struct edit *e = m->edits + first; e < m->edits + m->n_edits; e++) {
        const uint8_t i = editor_index(h, e->server);

        buf_put_u8(out, i);
        buf_put_varint(out, (uint64_t)(h->editors[i].last - e->time));
        buf_put_varint(out, e->bits.from);
        buf_put_varint(out, e->bits.n * 2 + e->bits.only_sets);
    }
}

static uint64_t base_of(const struct merge *m, struct edited versions)
{
    uint8_t writer[sizeof(uint64_t)];

    if (m->n > 0) return m->histories[0].base;
    if (versions.n == 0) return 0;
    const struct dot set = versions.at[versions.n - 1]->dot;
    store_u64le(writer, set.writer);
    return hash64_seed((struct bytes){writer, sizeof writer}, set.n);
}

void edits_put_rule(struct buf *rule, struct edited versions, const struct version *next,
                    const struct bit_range *ranges, uint32_t n_ranges)
{
    const uint32_t server = (uint32_t)(next->dot.writer >> 32);
    struct merge m;

    check(n_ranges > 0);
    merge_open(&m, versions);
    struct history h = {.base = base_of(&m, versions)};
    bool fits = raise_editor(&h, (struct editor){server, next->time, 0});
    for (uint32_t i = 0; i < m.n; i++)
        for (uint8_t k = 0; k < m.histories[i].n_editors; k++)
            fits = fits && raise_editor(&h, m.histories[i].editors[k]);
    for (uint32_t i = 0; i < n_ranges; i++)
        add_edit(&m, (struct edit){.server = server, .time = next->time, .bits = ranges[i]});
    if (fits) put_history(rule, &m, &h);
    buf_free(&m.room);
}
