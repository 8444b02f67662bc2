/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the summaries and comparisons of reshard_content.h. */
#include "sim/checkers/reshard_content.h"

#include <inttypes.h>
#include <stdio.h>

#include "base/hash.h"
#include "data/collection/collection.h"
#include "replication/raft/raft.h"
#include "shard/reshard/reshard.h"

/* The summary of one key, lock or request id. */
struct item_summary {
    uint64_t name_hash, value_hash;
    int64_t expiry_ms;
    uint16_t slot;
    char name[30]; /* The beginning of the name, for failure messages. */
};

struct item_iter {
    struct key_position at;
    uint32_t skip;
    struct bytes key;
    struct item item;
};

static bool item_iter_next(struct shard *s, struct item_iter *x)
{
    const struct key_position from = x->at;

    if (!store_next_key(shard_store(s), from, x->skip, &x->at, &x->key, &x->item)) return false;
    x->skip = x->at.v == from.v ? x->skip + 1 : 1;
    return true;
}

bool reshard_key_has_prefix(struct bytes key, struct bytes prefix)
{
    struct bytes name;

    return prefix.len == 0 || (meta_key_prefix(key, &name) && bytes_equal(name, prefix));
}

bool reshard_find_old_key(struct shard *s, struct bytes prefix, struct log_index index,
                          struct bytes *key)
{
    for (struct item_iter x = {.at = {0}}; item_iter_next(s, &x);) {
        *key = x.key;
        if (x.item.changed_at_index.v <= index.v && reshard_key_has_prefix(x.key, prefix))
            return true;
    }
    return false;
}

bool reshard_find_stray_key(struct shard *s, const struct meta *meta, struct bytes *key)
{
    for (struct item_iter x = {.at = {0}}; item_iter_next(s, &x);) {
        *key = x.key;
        if (!meta_group_owns_key(meta, shard_group(s), x.key)) return true;
    }
    return false;
}

struct log_index reshard_last_marker_index(struct shard *s)
{
    struct item_iter x = {.at = system_kind_start(SYSTEM_RESHARD)};
    struct log_index last = {0};

    while (item_iter_next(s, &x) && x.key.at[0] == SYSTEM_RESHARD)
        if (x.item.changed_at_index.v > last.v) last = x.item.changed_at_index;
    return last;
}

/* ---- reading a replica ---- */

struct content_reader {
    struct shard *shard;
    struct reshard_content *content;
    struct tree_id id; /* The tree that is being read. */
    struct hmap ids;   /* The hashes of the tree ids seen so far. */
    struct buf value;
};

static struct bytes find_page(void *ctx, uint64_t number)
{
    const struct content_reader *r = ctx;

    return store_get_page(shard_store(r->shard), r->id, number);
}

/* Returns a hash of a collection's elements, which does not depend on its tree id. */
static uint64_t hash_collection(struct content_reader *r, const struct item *item)
{
    const struct tree_pages pages = {.find = find_page, .ctx = r};
    struct collection c;
    struct tree_iter walk;
    struct tree_element e;

    collection_open(&c, item->value, &pages, r->value.mem);
    r->id = c.id;
    /* A tree id must be unique, now and later. A shard derives the ids of its own trees from the
     * log index, so such an id must not be ahead of the log. Imported trees have nth >= 2^31 and
     * cannot collide with those ids. */
    if (hmap_put(&r->ids, c.id.entry << 32 | c.id.nth, r) != NULL ||
        (c.id.nth <= INT32_MAX && c.id.entry > shard_raft_status(r->shard).last.v + 1))
        r->content->has_conflicting_tree_id = true;
    uint64_t hash = hash64_seed(c.head, c.ttls.count + (uint64_t)c.ttls.first_expiry_ms);
    for (tree_seek_rank(&walk, &c.tree, 0); tree_next(&walk, &e);) {
        r->value.len = 0;
        if (e.external_page != 0)
            store_read_page(shard_store(r->shard), c.id, e.external_page, &r->value);
        hash = hash64_pair(e.key, e.external_page != 0 ? buf_bytes(&r->value) : e.value, hash);
    }
    tree_iter_close(&walk);
    collection_close(&c);
    return hash;
}

static uint64_t hash_value(struct content_reader *r, struct bytes key, const struct item *item)
{
    if (item_is_tree_type(item->type)) return hash_collection(r, item) + item->type;
    if (item->value.at != NULL || item->value.len == 0) return hash64(item->value);
    r->value.len = 0;
    store_read_value(shard_store(r->shard), key, 0, item->value.len, &r->value);
    return hash64(buf_bytes(&r->value));
}

static struct item_summary *add_summary(struct buf *list, struct bytes name)
{
    struct item_summary *s = (void *)buf_extend(list, sizeof *s);

    *s = (struct item_summary){.name_hash = hash64(name), .slot = key_slot(name)};
    snprintf(s->name, sizeof s->name, "%.*s", (int)name.len, (const char *)name.at);
    return s;
}

/* Adds a system item to the summary. In the value of a lock and of the last fencing token,
 * the token follows one format byte. The source of an ADOPT keeps serving its other keys, so
 * the request ids and tokens from after its seal need not move. */
static void read_system_item(struct reshard_content *c, const struct item_iter *x,
                             struct bytes prefix, struct log_index sealed)
{
    const struct bytes name = {x->key.at + 1, x->key.len - 1};
    const bool moves = prefix.len == 0 || x->item.changed_at_index.v < sealed.v;

    if (x->key.at[0] == SYSTEM_DEDUP && moves) (void)add_summary(&c->requests, name);
    if (x->key.at[0] == SYSTEM_FENCING_TOKEN && moves)
        c->fencing_token = load_u64le(x->item.value.at + 1);
    if (x->key.at[0] == SYSTEM_LOCK && reshard_key_has_prefix(name, prefix))
        add_summary(&c->locks, name)->value_hash = load_u64le(x->item.value.at + 1);
}

struct reshard_content reshard_content_new(struct mem *mem, const struct meta_shard *shard)
{
    return (struct reshard_content){.group = shard->group,
                                    .slot_first = shard->slot_first,
                                    .slot_last = shard->slot_last,
                                    .keys = buf_new(mem),
                                    .locks = buf_new(mem),
                                    .requests = buf_new(mem)};
}

void reshard_content_read(struct reshard_content *c, struct shard *s, struct bytes prefix)
{
    struct content_reader r = {
        .shard = s, .content = c, .ids = hmap_new(c->keys.mem), .value = buf_new(c->keys.mem)};
    struct shard_seal seal;

    if (!shard_reshard_find_seal(s, &seal)) seal.index.v = UINT64_MAX;
    c->keys.len = c->locks.len = c->requests.len = c->fencing_token = 0;
    c->has_conflicting_tree_id = false;
    for (struct item_iter x = {.at = {0}}; item_iter_next(s, &x);) {
        if (!reshard_key_has_prefix(x.key, prefix)) continue;
        struct item_summary *key = add_summary(&c->keys, x.key);
        key->expiry_ms = x.item.expires_at_ms;
        key->value_hash = hash_value(&r, x.key, &x.item);
    }
    for (struct item_iter x = {.at = system_kind_start(0)}; item_iter_next(s, &x);)
        read_system_item(c, &x, prefix, seal.index);
    hmap_free(&r.ids);
    buf_free(&r.value);
}

/* ---- comparing ---- */

static const struct item_summary *summary_at(const struct buf *list, size_t i)
{
    const struct item_summary *all = (const void *)list->at;

    return i < list->len / sizeof *all ? &all[i] : NULL;
}

static const struct item_summary *find_summary_by_name(const struct buf *list,
                                                       const struct item_summary *wanted)
{
    const struct item_summary *s;

    for (size_t i = 0; (s = summary_at(list, i)) != NULL; i++)
        if (s->name_hash == wanted->name_hash) return s;
    return NULL;
}

static const struct reshard_content *shard_owning_slot(struct reshard_contents shards,
                                                       uint16_t slot)
{
    uint32_t i = 0;

    while (slot < shards.at[i]->slot_first || slot > shards.at[i]->slot_last)
        check(++i < shards.n);
    return shards.at[i];
}

/* Checks that the shards `others` hold every key of `shard`. If `locks` is set, checks the locks
 * instead of the keys. */
static void check_items_included(struct world *w, const struct reshard_content *shard,
                                 struct reshard_contents others, bool locks)
{
    const struct item_summary *s;

    for (size_t i = 0; (s = summary_at(locks ? &shard->locks : &shard->keys, i)); i++) {
        const struct reshard_content *other = shard_owning_slot(others, s->slot);
        const struct item_summary *copy = find_summary_by_name(locks ? &other->locks : &other->keys,
                                                               s);
        const char *problem = NULL;
        if (s->slot < shard->slot_first || s->slot > shard->slot_last)
            problem = "is in the wrong shard, and is compared with";
        else if (copy == NULL)
            problem = "is missing from";
        else if (copy->value_hash != s->value_hash)
            problem = "has another value in";
        else if (copy->expiry_ms != s->expiry_ms)
            problem = "has another expiry time in";
        if (problem != NULL)
            world_fail(w, "at the cutover, the %s %s of group %u %s group %u (%s)",
                       locks ? "lock" : "key", s->name, shard->group.v, problem, other->group.v,
                       locks ? "RS5" : "RS2");
    }
}

/* Checks that a destination has the request ids and the last fencing token of a source. */
static void check_ids_and_token_inherited(struct world *w, const struct reshard_content *source,
                                          const struct reshard_content *destination, bool has_locks)
{
    const struct item_summary *s;

    if (!reshard_content_overlaps(source, destination)) return;
    for (size_t i = 0; (s = summary_at(&source->requests, i)) != NULL; i++)
        if (find_summary_by_name(&destination->requests, s) == NULL)
            world_fail(w, "at the cutover, group %u lacks the request id %s of group %u (RS5)",
                       destination->group.v, s->name, source->group.v);
    if (has_locks && destination->fencing_token < source->fencing_token)
        world_fail(w,
                   "at the cutover, the last fencing token is %" PRIu64 " in group %u, but %" PRIu64
                   " in its source %u (RS5)",
                   destination->fencing_token, destination->group.v, source->fencing_token,
                   source->group.v);
}

void reshard_content_compare(struct world *w, struct reshard_contents sources,
                             struct reshard_contents destinations, bool has_locks)
{
    for (uint32_t i = 0; i < destinations.n; i++) {
        if (destinations.at[i]->has_conflicting_tree_id)
            world_fail(w, "at the cutover, a tree id in group %u is not unique (RS2)",
                       destinations.at[i]->group.v);
        check_items_included(w, destinations.at[i], sources, false);
        if (has_locks) check_items_included(w, destinations.at[i], sources, true);
    }
    for (uint32_t i = 0; i < sources.n; i++) {
        check_items_included(w, sources.at[i], destinations, false);
        if (has_locks) check_items_included(w, sources.at[i], destinations, true);
        for (uint32_t k = 0; k < destinations.n; k++)
            check_ids_and_token_inherited(w, sources.at[i], destinations.at[k], has_locks);
    }
}
