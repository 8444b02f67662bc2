/* SPDX-License-Identifier: Apache-2.0 */
/* Implements site_private_extents.h.
 *
 *    id of an ordinary extent  1 bit 0, 63 bits of a hash
 *    id of a private extent    1 bit 1, 4 bits WRITERS_MAX - size of the group, 11 bits of the
 *                              group's hash, 48 bits of a hash
 *    marker of a private one   the u64 id of each holder
 *
 * So the extents of a group are adjacent, and more writers may use an extent with a lower id. */
#include "shard/multi/site_private_extents.h"

#include "base/coroutine.h"
#include "base/hash.h"
#include "base/mutation.h"

enum {
    /* The limit of the chunks of a key or group: this many copies of the string, plus a spare. */
    STORED_COPIES_MAX = 3,
    SPARE_CHUNKS = 512,
    WRITERS_MAX = 16,
    /* A connected replica that lags this far counts as an outage. */
    OUTAGE_LAG_MS = 5000,
    QUEUE_BYTES_MAX = 8 << 20,
    RELEASED_CELLS_PER_ENTRY = 128,
    /* No version uses this id. Its marker keeps the latest group, also across a SET. */
    LATEST_GROUP_ID = 0,
    GROUP_SHIFT = 48,
    GROUP_HASH_BITS = 11,
};

#define PRIVATE_BIT (UINT64_C(1) << 63)
#define IN_GROUP_MASK ((UINT64_C(1) << GROUP_SHIFT) - 1)

/* ---- sets of writers ---- */

struct writer_set {
    uint32_t n;
    uint64_t at[WRITERS_MAX];
};

static bool has_writer(const struct writer_set *set, uint64_t writer)
{
    for (uint32_t i = 0; i < set->n; i++)
        if (set->at[i] == writer) return true;
    return false;
}

static void add_writer(struct writer_set *set, uint64_t writer)
{
    if (writer != 0 && set->n < WRITERS_MAX && !has_writer(set, writer)) set->at[set->n++] = writer;
}

static uint64_t hash_words(uint64_t a, uint64_t b)
{
    uint8_t word[sizeof a];

    store_u64le(word, a);
    return hash64_seed((struct bytes){word, sizeof word}, b);
}

/* Returns the lowest id of the extents of a group, which must not be empty. */
static uint64_t first_id_of(const struct writer_set *group)
{
    const uint64_t size_bits = (uint64_t)(WRITERS_MAX - group->n) << GROUP_HASH_BITS;
    uint64_t hash = 0;

    for (uint32_t i = 0; i < group->n; i++)
        hash ^= hash_words(group->at[i], 0);
    return PRIVATE_BIT | (size_bits | hash >> (64 - GROUP_HASH_BITS)) << GROUP_SHIFT;
}

/* ---- markers ---- */

static struct writer_set load_holders(struct shard *s, struct crdt_collection *b, uint64_t id)
{
    uint8_t field[EXTENT_FIELD_BYTES];
    const struct reg *r =
        &site_collection_load_cell(s->site, b, extent_chunk_name(field, id, EXTENT_MARKER))->reg;
    struct writer_set holders = {0};
    uint64_t writer;

    for (uint32_t i = 0; i < r->n; i++) {
        const struct writer_set earlier = holders;

        holders.n = 0;
        for (struct cursor in = cursor_of(r->at[i].value); get_u64(&in, &writer);)
            if (i == 0 || has_writer(&earlier, writer)) add_writer(&holders, writer);
    }
    return holders;
}

static void write_marker(struct shard *s, struct store_crdt_collection *sb, uint64_t id,
                         const struct writer_set *holders)
{
    uint8_t field[EXTENT_FIELD_BYTES], value[sizeof holders->at] = {0};

    for (uint32_t i = 0; i < holders->n; i++)
        store_u64le(value + i * sizeof(uint64_t), holders->at[i]);
    site_collection_write_cell(s, sb, extent_chunk_name(field, id, EXTENT_MARKER),
                               (struct effect){.kind = EFFECT_PUT,
                                               .type = ITEM_LIST,
                                               .value = {value, holders->n * sizeof(uint64_t)}});
}

uint32_t site_first_unheld_extent(struct shard *s, struct crdt_collection *b, struct bytes list)
{
    for (uint32_t i = 0; i < extents_count(list); i++) {
        const uint64_t id = extents_at(list, i).id;

        if (id < PRIVATE_BIT || IS_MUTANT(s->config.mutant, site_shares_private_extents)) continue;
        const struct writer_set holders = load_holders(s, b, id);
        if (!has_writer(&holders, s->site->stamp.dot.writer)) return i;
    }
    return extents_count(list);
}

/* ---- removing private extents ---- */

/* Returns the number of chunks and markers of the extents from `first` to `last`. */
static uint64_t count_cells(struct crdt_collection *b, uint64_t first, uint64_t last)
{
    return extent_chunk_rank(b, last, EXTENT_MARKER + 1) - extent_chunk_rank(b, first, 0);
}

/* An extent to release. In the queue, this struct follows the extent's key. */
struct release {
    uint64_t id;
    uint32_t key_len;
    /* The removal has begun, so this step need not read the string cell, which may be large. */
    bool is_unused;
};

/* Follows E2, if this writer holds the extent and no version uses it. Returns true, and writes
 * nothing, if the unused extent has no other holder. */
static bool release_hold(struct shard *s, struct store_crdt_collection *sb, struct release r)
{
    const struct writer_set holders = load_holders(s, &sb->crdt, r.id);
    const uint64_t self = site_next_writer(s);
    struct writer_set others = {0};

    for (uint32_t i = 0; i < holders.n; i++)
        if (holders.at[i] != self) add_writer(&others, holders.at[i]);
    if (others.n > 0 && others.n == holders.n) return false;
    if (!r.is_unused &&
        extent_is_used(&sb->crdt, r.id, s->site->is_lww, causal_writers(s->site->causal)))
        return false;
    if (others.n > 0) write_marker(s, sb, r.id, &others);
    return others.n == 0;
}

/* Removes the first cell that the extent has. The marker is thus removed last. */
static void remove_first_cell(struct shard *s, struct store_crdt_collection *sb, uint64_t id,
                              struct buf *scratch)
{
    struct encoded_cell bytes;
    struct cell_name name;

    check(crdt_collection_cell_at_rank(&sb->crdt, extent_chunk_rank(&sb->crdt, id, 0), scratch,
                                       &name, &bytes));
    site_collection_clean_element(s, sb, name);
    coroutine_charge(s->config.mem, WORK_ELEMENT);
}

static void queue_release(struct shard *s, struct bytes key, struct release r)
{
    struct buf *queue = &s->site->extents_to_release;

    if (queue->len >= QUEUE_BYTES_MAX) return;
    r.key_len = (uint32_t)key.len;
    buf_put(queue, key.at, key.len);
    buf_put(queue, &r, sizeof r);
}

/* Takes the newest extent from the queue, and appends its key to `key`. */
static struct release take_release(struct buf *queue, struct buf *key)
{
    struct release r;

    memcpy(&r, queue->at + queue->len - sizeof r, sizeof r);
    queue->len -= r.key_len + sizeof r;
    buf_put(key, queue->at + queue->len, r.key_len);
    if (queue->len == 0) buf_free(queue);
    return r;
}

void site_queue_replaced_extents(struct shard *s, struct store_crdt_collection *sb,
                                 const struct cell *next)
{
    struct buf ids = buf_new(sb->crdt.mem);
    uint64_t id;

    extents_list_replaced(&sb->crdt, next, causal_writers(s->site->causal), &ids);
    for (struct cursor in = cursor_of(buf_bytes(&ids)); get_u64(&in, &id);)
        if (id >= PRIVATE_BIT) queue_release(s, sb->key, (struct release){.id = id});
    if (!cell_counts_as_key(next) && count_cells(&sb->crdt, LATEST_GROUP_ID, LATEST_GROUP_ID) > 0)
        queue_release(s, sb->key, (struct release){.id = LATEST_GROUP_ID});
    buf_free(&ids);
}

void site_on_merged_chunk(struct shard *s, struct bytes key, struct cell_name name)
{
    const uint64_t id = extent_chunk_id(name);

    if (extent_chunk_number(name) == EXTENT_MARKER && (id >= PRIVATE_BIT || id == LATEST_GROUP_ID))
        queue_release(s, key, (struct release){.id = id});
}

/* Returns whether this writer belongs to the latest group of a deleted string. */
static bool may_remove_latest_group(struct shard *s, struct crdt_collection *b)
{
    const struct writer_set latest = load_holders(s, b, LATEST_GROUP_ID);

    return b->string != STRING_VALUE && (latest.n == 0 || has_writer(&latest, site_next_writer(s)));
}

/* Follows E2 and E3, and queues the extent again if the log entry cannot remove all its cells. */
static void release_in_steps(struct shard *s, struct store_crdt_collection *sb, struct release r)
{
    const uint64_t count = count_cells(&sb->crdt, r.id, r.id);
    uint64_t n = 0;

    if (count == 0 ||
        !(r.id == LATEST_GROUP_ID ? may_remove_latest_group(s, &sb->crdt) : release_hold(s, sb, r)))
        return;
    struct buf scratch = buf_new(mem_temporary(s->config.mem));
    for (; n < count && site_may_log_element(s, n, RELEASED_CELLS_PER_ENTRY); n++)
        remove_first_cell(s, sb, r.id, &scratch);
    if (n < count) queue_release(s, sb->key, (struct release){.id = r.id, .is_unused = true});
    buf_free(&scratch);
}

void site_release_queued_extent(struct shard *s)
{
    struct buf key = buf_new(mem_temporary(s->config.mem));
    const struct release r = take_release(&s->site->extents_to_release, &key);
    struct store_crdt_collection sb;
    struct item item;

    if (store_find(s->store, buf_bytes(&key), &item) && meta_is_crdt_collection(item.meta)) {
        site_collection_open(s, &sb, buf_bytes(&key), s->next_entry.index);
        release_in_steps(s, &sb, r);
        site_collection_close(&sb, s->site->is_stamped);
    }
    buf_free(&key);
}

static uint64_t unique_hash(const struct site *site)
{
    return hash_words(hash_words(site->stamp.dot.writer, site->stamp.dot.n), site->n_changes);
}

static uint64_t chunks_max(struct extent_request request)
{
    return STORED_COPIES_MAX * request.string_bytes / EXTENT_CHUNK_BYTES + SPARE_CHUNKS;
}

/* Releases the extents of a group that has too many chunks. Returns false if that is still so
 * afterwards. */
static bool release_in_group(struct shard *s, struct store_crdt_collection *sb,
                             const struct writer_set *group, struct extent_request request)
{
    struct crdt_collection *b = &sb->crdt;
    const uint64_t first = first_id_of(group), last = first | IN_GROUP_MASK;
    struct encoded_cell bytes;
    struct cell_name name;

    if (count_cells(b, first, last) <= chunks_max(request)) return true;
    struct buf scratch = buf_new(mem_temporary(s->config.mem));
    for (uint64_t rank = extent_chunk_rank(b, first, 0);
         rank < extent_chunk_rank(b, last, EXTENT_MARKER + 1);) {
        check(crdt_collection_cell_at_rank(b, rank, &scratch, &name, &bytes));
        const uint64_t id = extent_chunk_id(name);

        if (release_hold(s, sb, (struct release){.id = id}))
            for (uint64_t n = count_cells(b, id, id); n > 0; n--)
                remove_first_cell(s, sb, id, &scratch);
        rank = extent_chunk_rank(b, id, EXTENT_MARKER + 1);
        coroutine_charge(s->config.mem, WORK_ELEMENT);
    }
    buf_free(&scratch);
    return count_cells(b, first, last) <= chunks_max(request);
}

/* ---- creating extents ---- */

static bool has_outage(const struct shard *s)
{
    struct causal_peer_status peer;

    for (uint32_t i = 0; causal_get_peer_status(s->site->causal, i, s->now, &peer); i++)
        if (!peer.is_connected || peer.lag_ns > OUTAGE_LAG_MS * NS_PER_MS) return true;
    return false;
}

static struct writer_set choose_group(struct shard *s, struct store_crdt_collection *sb,
                                      struct extent_request request)
{
    const struct writer_set latest = load_holders(s, &sb->crdt, LATEST_GROUP_ID);
    struct writer_set group = {1, {s->site->stamp.dot.writer}};

    add_writer(&group, request.previous_writer);
    for (uint32_t i = 0; i < latest.n; i++)
        add_writer(&group, latest.at[i]);
    bool is_new = group.n != latest.n;
    if (!release_in_group(s, sb, &group, request) && group.n > 1) {
        group.n = 1;
        is_new = true;
        (void)release_in_group(s, sb, &group, request);
    }
    if (is_new) write_marker(s, sb, LATEST_GROUP_ID, &group);
    return group;
}

/* Writes the marker of an extent whose id comes from `hash`, and returns the id. `first` is the
 * lowest id of the extent's group, or 0 for an ordinary extent. */
static uint64_t create_extent(struct shard *s, struct store_crdt_collection *sb, uint64_t first,
                              uint64_t hash, const struct writer_set *holders)
{
    for (;; hash++) {
        const uint64_t id = first | (hash & (first == 0 ? ~PRIVATE_BIT : IN_GROUP_MASK));

        if (id == LATEST_GROUP_ID || count_cells(&sb->crdt, id, id) > 0) continue;
        write_marker(s, sb, id, holders);
        return id;
    }
}

uint64_t site_create_extent(struct shard *s, struct store_crdt_collection *sb,
                            struct extent_request request)
{
    if (extents_count_chunks(&sb->crdt) <= chunks_max(request) && !has_outage(s))
        return create_extent(s, sb, 0, unique_hash(s->site), &(struct writer_set){0});
    const struct writer_set group = choose_group(s, sb, request);
    return create_extent(s, sb, first_id_of(&group), unique_hash(s->site), &group);
}

/* The extent gets the holders of the list's last private extent. By E1, those include every writer
 * that can create the extent concurrently. */
uint64_t site_create_shared_extent(struct shard *s, struct store_crdt_collection *sb,
                                   struct bytes list, struct dot version)
{
    /* A transaction's versions all have one dot, but other replicas see only the last version. */
    const uint64_t hash = dot_equal(version, s->site->stamp.dot)
                              ? unique_hash(s->site)
                              : hash_words(hash_words(version.writer, version.n), UINT64_MAX);

    for (uint32_t i = extents_count(list); i-- > 0;) {
        const uint64_t id = extents_at(list, i).id;

        if (id < PRIVATE_BIT) continue;
        const struct writer_set holders = load_holders(s, &sb->crdt, id);
        return create_extent(s, sb, id & ~IN_GROUP_MASK, hash, &holders);
    }
    return create_extent(s, sb, 0, hash, &(struct writer_set){0});
}
