/* SPDX-License-Identifier: Apache-2.0 */
/* Merges concurrent versions of a bitmap or string, using each version's history of
 * recently changed bit ranges (edits). See edits.h. */
#include "crdt/edits.h"

#include <stdlib.h>

#include "base/hash.h"
#include "base/minmax.h"
#include "crdt/creations.h"
#include "crdt/renewal.h"

enum {
    SERVERS_MAX = 32,
    /* Maximum number of concurrent versions of a value in one merge. There is normally at
     * most one per replica. */
    MERGED_VERSIONS_MAX = 16,
    STRING_BITS_LOG2_MAX = 33, /* A string has fewer than 2^33 bits. */
    HAS_CREATIONS = 128,
};

struct editor {
    uint32_t server;
    /* Timestamps of this server's last change to the bitmap, and of its last change that no longer
     * fits in the limited history. Changes that only set bits do not affect `last_dropped_time`. */
    int64_t last_edit_time, last_dropped_time;
};

struct bitmap_edit {
    uint32_t server;
    /* Identifies the concurrent version of the bitmap whose history contains this change, as an
     * index into `histories` and `values` of struct bitmap_merge. */
    uint32_t version;
    int64_t time;
    struct bit_range bits;
};

struct edit_history {
    uint64_t base;
    struct bytes creations; /* Empty after a SET, for a chunk, and below feature level 6. */
    struct editor editors[SERVERS_MAX];
    uint8_t n_editors;
    struct cursor edits;
};

/* ---- one history ---- */

static bool history_decode_header(struct bytes rule, struct edit_history *h)
{
    if (merge_rule_kind(rule) != MERGE_BITS) return false;
    h->edits = (struct cursor){rule.at + 1, rule.at + rule.len};
    if (!get_u64(&h->edits, &h->base) || !get_u8(&h->edits, &h->n_editors)) return false;
    h->creations = (struct bytes){h->edits.at, 0};
    if (h->n_editors >= HAS_CREATIONS && !get_blob(&h->edits, &h->creations)) return false;
    h->n_editors %= HAS_CREATIONS;
    if (h->n_editors > SERVERS_MAX) return false;
    for (struct editor *e = h->editors; e < h->editors + h->n_editors; e++)
        if (!get_u32(&h->edits, &e->server) || !get_timestamp(&h->edits, &e->last_edit_time) ||
            !get_timestamp(&h->edits, &e->last_dropped_time))
            return false;
    return true;
}

static bool history_next_edit(struct edit_history *h, struct bitmap_edit *out)
{
    uint64_t age, from, n;
    uint8_t i;

    if (!get_u8(&h->edits, &i) || i >= h->n_editors) return false;
    if (!get_varint(&h->edits, &age) || age > (uint64_t)h->editors[i].last_edit_time) return false;
    if (!get_varint(&h->edits, &from) || !get_varint(&h->edits, &n)) return false;
    *out = (struct bitmap_edit){.server = h->editors[i].server,
                                .time = h->editors[i].last_edit_time - (int64_t)age,
                                .bits = {from, n / 2, n % 2}};
    return (from | n / 2) >> STRING_BITS_LOG2_MAX == 0;
}

bool merge_rule_is_valid(struct bytes rule)
{
    struct edit_history h;
    struct bitmap_edit e;

    if (rule_is_origin(rule) || rule_is_renewal(rule)) return true;
    if (merge_rule_kind(rule) != MERGE_BITS)
        return rule.len == 1 && rule.at[0] > MERGE_NONE && rule.at[0] < MERGE_END;
    if (!history_decode_header(rule, &h) || !creations_are_valid(h.creations)) return false;
    for (uint32_t n = 0; cursor_remaining(&h.edits) > 0; n++)
        if (n == EDITS_MAX || !history_next_edit(&h, &e)) return false;
    return true;
}

/* Returns the index of `server` in h->editors, or h->n_editors if the server is not
 * listed. */
static uint8_t editor_index(const struct edit_history *h, uint32_t server)
{
    uint8_t i = 0;

    while (i < h->n_editors && h->editors[i].server != server)
        i++;
    return i;
}

static bool has_seen_edit(const struct edit_history *h, uint32_t server, int64_t time)
{
    const uint8_t i = editor_index(h, server);

    return time == 0 || (i < h->n_editors && h->editors[i].last_edit_time >= time);
}

static bool has_seen_dropped_edits(const struct edit_history *h, const struct edit_history *other)
{
    for (uint8_t i = 0; i < other->n_editors; i++)
        if (!has_seen_edit(h, other->editors[i].server, other->editors[i].last_dropped_time))
            return false;
    return true;
}

static bool have_same_base(const struct edit_history *a, const struct edit_history *b)
{
    return a->base == b->base && !creations_precede(a->creations, b->creations) &&
           !creations_precede(b->creations, a->creations);
}

static bool bit_ranges_overlap(struct bit_range a, struct bit_range b)
{
    return a.from < b.from + b.n && b.from < a.from + a.n;
}

/* ---- the versions that can be merged ---- */

struct bitmap_merge {
    struct edit_history histories[MERGED_VERSIONS_MAX];
    struct bytes values[MERGED_VERSIONS_MAX];
    struct dot dots[MERGED_VERSIONS_MAX];
    uint32_t n;
    struct buf edits_buf; /* The buffer that holds the array `edits`. */
    struct bitmap_edit *edits;
    uint32_t n_edits;
};

static bool can_merge_history(const struct bitmap_merge *m, const struct edit_history *h)
{
    for (const struct edit_history *x = m->histories; x < m->histories + m->n; x++)
        if (!have_same_base(x, h) || !has_seen_dropped_edits(x, h) || !has_seen_dropped_edits(h, x))
            return false;
    return true;
}

static void append_edit(struct bitmap_merge *m, const struct bitmap_edit *e)
{
    m->edits_buf.len = m->n_edits++ * sizeof *e;
    buf_put(&m->edits_buf, e, sizeof *e);
    m->edits = (struct bitmap_edit *)(void *)m->edits_buf.at;
}

/* Compares two edits for qsort(), by timestamp first. The order is total, so every
 * replica applies the edits in the same order. */
static int compare_edits_by_time(const void *left, const void *right)
{
    const struct bitmap_edit *a = left, *b = right;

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
static void init_bitmap_merge(struct bitmap_merge *m, struct bitmap_versions versions)
{
    struct bitmap_edit e;

    m->n = m->n_edits = 0;
    m->edits_buf = buf_new(versions.mem);
    m->edits = NULL;
    for (uint32_t i = versions.n; i-- > 0 && m->n < MERGED_VERSIONS_MAX;) {
        struct edit_history *h = &m->histories[m->n];
        const bool can_merge = history_decode_header(versions.at[i]->rule, h) &&
                               can_merge_history(m, h);

        if (!can_merge && m->n == 0) break;
        if (!can_merge) continue;
        while (history_next_edit(h, &e)) {
            e.version = m->n;
            append_edit(m, &e);
        }
        m->dots[m->n] = versions.at[i]->dot;
        m->values[m->n++] = versions.at[i]->value;
    }
    if (m->n > 1 && m->n_edits > 1) qsort(m->edits, m->n_edits, sizeof e, compare_edits_by_time);
}

static bool is_seen_by_all(const struct bitmap_merge *m, const struct bitmap_edit *e)
{
    for (uint32_t i = 0; i < m->n; i++)
        if (!has_seen_edit(&m->histories[i], e->server, e->time)) return false;
    return true;
}

/* Drops from `m` the edits (changed bit ranges) that all versions of the bitmap have
 * seen. The merge starts with the bitwise OR of the versions, which cannot undo a change
 * that every version already has. */
static void keep_concurrent_edits(struct bitmap_merge *m)
{
    uint32_t n = 0;

    for (uint32_t i = 0; i < m->n_edits; i++)
        if (!is_seen_by_all(m, &m->edits[i])) m->edits[n++] = m->edits[i];
    m->n_edits = n;
}

static void copy_bits(uint8_t *to, struct bytes from, struct bit_range bits)
{
    const uint64_t end = min_u64(bits.from + bits.n, (uint64_t)from.len * 8);

    for (uint64_t bit = bits.from; bit < end;) {
        const uint64_t i = bit / 8, n_full_bytes = bit % 8 == 0 ? (end - bit) / 8 : 0;
        const unsigned mask = 0x80u >> bit % 8;

        if (n_full_bytes > 0)
            memcpy(to + i, from.at + i, n_full_bytes);
        else
            to[i] = (uint8_t)((to[i] & ~mask) | (from.at[i] & mask));
        bit += n_full_bytes > 0 ? n_full_bytes * 8 : 1;
    }
}

void edits_merge_versions(struct buf *out, struct bitmap_versions versions)
{
    struct bitmap_merge m;
    size_t len = 0;

    init_bitmap_merge(&m, versions);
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
    buf_free(&m.edits_buf);
}

static bool edits_conflict(const struct bitmap_merge *m, const struct bitmap_edit *a,
                           const struct bitmap_edit *b)
{
    return bit_ranges_overlap(a->bits, b->bits) && !(a->bits.only_sets && b->bits.only_sets) &&
           !has_seen_edit(&m->histories[a->version], b->server, b->time) &&
           !has_seen_edit(&m->histories[b->version], a->server, a->time);
}

bool edits_merge_is_lossless(struct bitmap_versions versions)
{
    struct bitmap_merge m;

    init_bitmap_merge(&m, versions);
    keep_concurrent_edits(&m);
    bool exact = m.n == versions.n;
    for (uint32_t i = 0; exact && i < m.n_edits; i++)
        for (uint32_t k = 0; exact && k < i; k++)
            exact = !edits_conflict(&m, &m.edits[i], &m.edits[k]);
    buf_free(&m.edits_buf);
    return exact;
}

bool edits_can_merge_all(struct bitmap_versions versions)
{
    struct bitmap_merge m;

    init_bitmap_merge(&m, versions);
    buf_free(&m.edits_buf);
    return m.n == versions.n;
}

bool edits_have_same_base(struct bytes a, struct bytes b)
{
    struct edit_history x, y;

    return history_decode_header(a, &x) && history_decode_header(b, &y) && have_same_base(&x, &y);
}

bool edits_have_creations_of(struct bytes rule, struct bytes other)
{
    struct edit_history x, y;

    return history_decode_header(rule, &x) && history_decode_header(other, &y) &&
           creations_include(x.creations, y.creations);
}

bool edits_history_has_write(struct bytes rule, const struct value_version *v)
{
    struct edit_history h;

    return history_decode_header(rule, &h) &&
           has_seen_edit(&h, (uint32_t)(v->dot.writer >> 32), v->time);
}

/* ---- the history of a new version ---- */

/* A bitmap's edit history `h` has two timestamps per server: those of the server's last
 * change and of its last change that was dropped from the history. Raises both to the
 * values in `to`, adding the server to.server if necessary. Returns false if the history
 * has no space for another server. */
static bool advance_editor_times(struct edit_history *h, struct editor to)
{
    const uint8_t i = editor_index(h, to.server);

    if (i == SERVERS_MAX) return false;
    if (i == h->n_editors) h->editors[h->n_editors++] = to;
    h->editors[i].last_edit_time = max_i64(h->editors[i].last_edit_time, to.last_edit_time);
    h->editors[i].last_dropped_time = max_i64(h->editors[i].last_dropped_time,
                                              to.last_dropped_time);
    return true;
}

/* Adds `e` as the newest edit of the bitmap, and removes any earlier edit of the same bit
 * range by the same server. */
static void add_edit(struct bitmap_merge *m, struct bitmap_edit e)
{
    uint32_t n = 0;

    for (uint32_t i = 0; i < m->n_edits; i++) {
        const struct bitmap_edit old = m->edits[i];

        /* The history is limited, and a change that only sets bits (`only_sets`) may be
         * dropped from the history before older changes are. If `e` overlaps an older
         * change that clears bits, a merge of concurrent bitmaps would then replay only
         * the older change and could undo `e`. Clear `only_sets` to prevent that. */
        if (!old.bits.only_sets && bit_ranges_overlap(old.bits, e.bits)) e.bits.only_sets = false;
        if (old.server != e.server || old.bits.from != e.bits.from || old.bits.n != e.bits.n)
            m->edits[n++] = old;
    }
    m->n_edits = n;
    append_edit(m, &e);
}

static bool is_same_edit(const struct bitmap_edit *a, const struct bitmap_edit *b)
{
    return a->time == b->time && a->server == b->server && a->bits.from == b->bits.from &&
           a->bits.n == b->bits.n;
}

/* Shortens a bitmap's edit history to its size limit. Moves the newest edits that fit to
 * the end of m->edits, and returns the index of the first of them. Records in `h` the
 * timestamp of each server's last dropped edit. Dropped edits that only set bits are not
 * recorded, because a merge keeps set bits anyway. */
static uint32_t drop_oldest_edits(struct bitmap_merge *m, struct edit_history *h)
{
    uint32_t first = m->n_edits, sets = 0, others = 0;

    for (uint32_t i = m->n_edits; i-- > 0;) {
        const struct bitmap_edit e = m->edits[i];

        if (first < m->n_edits && is_same_edit(&e, &m->edits[first])) continue;
        if (e.bits.only_sets ? sets++ < EDITS_SET_ONLY_MAX
                             : others++ < EDITS_MAX - EDITS_SET_ONLY_MAX)
            m->edits[--first] = e;
        else if (!e.bits.only_sets)
            (void)advance_editor_times(h, (struct editor){e.server, e.time, e.time});
    }
    return first;
}

static void encode_history(struct buf *out, struct bitmap_merge *m, struct edit_history *h)
{
    const uint32_t first = drop_oldest_edits(m, h);

    buf_put_u8(out, MERGE_BITS);
    buf_put_u64(out, h->base);
    buf_put_u8(out, h->n_editors | (h->creations.len > 0 ? HAS_CREATIONS : 0));
    if (h->creations.len > 0) buf_put_blob(out, h->creations);
    for (uint8_t i = 0; i < h->n_editors; i++) {
        buf_put_u32(out, h->editors[i].server);
        buf_put_u64(out, (uint64_t)h->editors[i].last_edit_time);
        buf_put_u64(out, (uint64_t)h->editors[i].last_dropped_time);
    }
    for (const struct bitmap_edit *e = m->edits + first; e < m->edits + m->n_edits; e++) {
        const uint8_t i = editor_index(h, e->server);

        buf_put_u8(out, i);
        buf_put_varint(out, (uint64_t)(h->editors[i].last_edit_time - e->time));
        buf_put_varint(out, e->bits.from);
        buf_put_varint(out, e->bits.n * 2 + e->bits.only_sets);
    }
}

static uint64_t base_version_hash(const struct bitmap_merge *m, struct bitmap_versions versions)
{
    uint8_t writer[sizeof(uint64_t)];

    if (m->n > 0) return m->histories[0].base;
    if (versions.n == 0) return 0;
    const struct dot set = versions.at[versions.n - 1]->dot;
    store_u64le(writer, set.writer);
    return hash64_seed((struct bytes){writer, sizeof writer}, set.n);
}

/* Adds the vector of a write that finds no key. An expired string is not deleted, because a
 * concurrent TTL extension can bring it back. So the write takes over that string's vector. */
static void add_creation_vector(struct creations *c, const struct edit_replica *replica)
{
    struct edit_history expired;

    for (uint32_t i = 0; i < replica->reg->n; i++) {
        const struct value_version *v = &replica->reg->at[i];

        if (v->is_tombstone || !history_decode_header(v->rule, &expired) || expired.base != 0)
            continue;
        creations_add_encoded(c, expired.creations, true);
        return;
    }
    creations_add_vector(c, replica->seen);
}

/* Appends the creations of a string that descends from no SET, after the write `dot`. A version
 * from below feature level 6 counts as the creation of its string. */
static void encode_creations(struct buf *out, const struct bitmap_merge *m, struct dot dot,
                             const struct edit_replica *replica)
{
    struct creations c;

    c.n = 0;
    if (replica != NULL && m->n == 0) {
        creations_add_dot(&c, replica->seen, dot);
        add_creation_vector(&c, replica);
    }
    for (uint32_t i = 0; i < m->n; i++) {
        creations_add_encoded(&c, m->histories[i].creations, false);
        if (replica != NULL && m->histories[i].creations.len == 0)
            creations_add_dot(&c, replica->seen, m->dots[i]);
    }
    creations_encode(out, &c);
}

void edits_encode_merge_rule(struct buf *rule, struct bitmap_versions versions,
                             const struct value_version *next, const struct bit_range *ranges,
                             uint32_t n_ranges, const struct edit_replica *replica)
{
    const uint32_t server = (uint32_t)(next->dot.writer >> 32);
    struct buf creations = buf_new(versions.mem);
    struct bitmap_merge m;

    check(n_ranges > 0);
    init_bitmap_merge(&m, versions);
    struct edit_history h = {.base = base_version_hash(&m, versions)};
    bool fits = advance_editor_times(&h, (struct editor){server, next->time, 0});
    for (uint32_t i = 0; i < m.n; i++)
        for (uint8_t k = 0; k < m.histories[i].n_editors; k++)
            fits = fits && advance_editor_times(&h, m.histories[i].editors[k]);
    for (uint32_t i = 0; i < n_ranges; i++)
        add_edit(&m, (struct bitmap_edit){.server = server, .time = next->time, .bits = ranges[i]});
    if (h.base == 0) encode_creations(&creations, &m, next->dot, replica);
    h.creations = buf_bytes(&creations);
    if (fits) encode_history(rule, &m, &h);
    buf_free(&creations);
    buf_free(&m.edits_buf);
}
