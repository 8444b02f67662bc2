/* SPDX-License-Identifier: Apache-2.0 */
/* Counts the pages and then the keys of a store, and follows its commits (replica_size.h). */
#include "store/replica_size.h"

#include "base/hash.h"
#include "base/hmap.h"
#include "base/minmax.h"
#include "store/crdt_collections.h"
#include "store/scan.h"
#include "store/store_state.h"

enum count_phase { COUNT_PAGES, COUNT_KEYS, COUNT_COMPLETE };

struct replica_size {
    struct store *store;
    uint64_t bytes;
    enum count_phase phase;
    struct key_position next; /* Where the count continues. */
    /* Maps the hash of a tree's id to the bytes of its pages times 2, plus 1 if the tree belongs to
     * a deleted key. */
    struct hmap trees;
};

/* ---- trees ---- */

struct tree_usage {
    uint64_t bytes;
    bool is_deleted;
};

static uint64_t tree_hash(const uint8_t *page_key)
{
    return hash64((struct bytes){page_key, PAGE_KEY_BYTES - sizeof(uint64_t)});
}

/* Removes a tree from the size, and returns its usage. */
static struct tree_usage take_tree(struct replica_size *z, uint64_t tree)
{
    const uintptr_t packed = (uintptr_t)hmap_remove(&z->trees, tree);
    const struct tree_usage usage = {packed >> 1, (packed & 1) != 0};

    if (!usage.is_deleted) z->bytes -= min_u64(z->bytes, usage.bytes);
    return usage;
}

static void put_tree(struct replica_size *z, uint64_t tree, struct tree_usage usage)
{
    const uintptr_t packed = usage.bytes << 1 | usage.is_deleted;

    if (!usage.is_deleted) z->bytes += usage.bytes;
    if (packed != 0) (void)hmap_put(&z->trees, tree, (void *)packed);
}

/* Sets whether the pages that hold the cells of a collection belong to a deleted key. */
static void mark_cells(struct replica_size *z, const struct item *item, bool is_deleted)
{
    struct store_crdt_collection sb;
    uint8_t page_key[PAGE_KEY_BYTES];

    store_crdt_collection_open_item(&sb, z->store, item);
    const bool has_pages = sb.crdt.cells.c.tree.last_page_number > 0;
    if (has_pages) page_key_encode(page_key, sb.crdt.cells.c.id, 1);
    crdt_collection_close(&sb.crdt);
    if (!has_pages) return;
    const uint64_t tree = tree_hash(page_key);
    put_tree(z, tree, (struct tree_usage){take_tree(z, tree).bytes, is_deleted});
}

/* ---- items ---- */

/* Adds a version of a key or page to the size, or subtracts it. */
static void account_item(struct replica_size *z, uint64_t position, struct bytes key,
                         const struct item *item, bool adds)
{
    if (key_position_kind((struct key_position){position}) == POSITION_PAGE) {
        const uint64_t tree = tree_hash(key.at);
        struct tree_usage usage = take_tree(z, tree);
        usage.bytes += adds ? item->value.len : -min_u64(usage.bytes, item->value.len);
        put_tree(z, tree, usage);
    } else if (item->type != ITEM_TOMBSTONE) {
        const uint64_t bytes = data_size_of_key(key.len, item->value.len);
        z->bytes += adds ? bytes : -min_u64(z->bytes, bytes);
    } else if (meta_is_crdt_collection(item->meta) && item->value.at != NULL) {
        mark_cells(z, item, adds);
    }
}

static bool count_item(void *ctx, struct key_position position, struct bytes key,
                       const struct item *item)
{
    account_item(ctx, position.v, key, item, true);
    return true;
}

static void restart_count(struct replica_size *z)
{
    hmap_free(&z->trees);
    *z = (struct replica_size){.store = z->store,
                               .next = {(uint64_t)POSITION_PAGE << KEY_POSITION_BITS},
                               .trees = hmap_new(z->store->config.mem)};
}

void replica_size_continue_count(struct store *s, uint32_t steps)
{
    if (s->replica_size == NULL) {
        s->replica_size = mem_alloc(s->config.mem, sizeof *s->replica_size);
        *s->replica_size = (struct replica_size){.store = s, .trees = hmap_new(s->config.mem)};
        restart_count(s->replica_size);
    }
    struct replica_size *z = s->replica_size;
    struct store_scan scan = {.from = z->next,
                              .steps = steps,
                              .omits_staged = true,
                              .includes_tombstones = true,
                              .visit = count_item,
                              .ctx = z};

    for (; z->phase != COUNT_COMPLETE && !store_scan(s, &scan); z->phase++)
        scan.from.v = 0;
    z->next = scan.from;
}

struct data_size replica_size_get(const struct store *s)
{
    const struct replica_size *z = s->replica_size;

    if (z == NULL) return (struct data_size){0};
    return (struct data_size){z->bytes, z->phase == COUNT_COMPLETE ? DATA_SIZE_COMPLETE : 0};
}

void replica_size_free(struct store *s)
{
    if (s->replica_size == NULL) return;
    hmap_free(&s->replica_size->trees);
    mem_free(s->config.mem, s->replica_size, sizeof *s->replica_size);
    s->replica_size = NULL;
}

/* ---- commits ---- */

/* Returns whether the count has passed this position. Otherwise the count will see the change. */
static bool is_counted(const struct replica_size *z, uint64_t position)
{
    const enum position_kind kind = key_position_kind((struct key_position){position});
    const enum count_phase phase = kind == POSITION_PAGE ? COUNT_PAGES : COUNT_KEYS;

    return kind != POSITION_SYSTEM &&
           (z->phase > phase || (z->phase == phase && position < z->next.v));
}

/* Subtracts the committed version that `n` replaces. Returns false if that version is corrupt. */
static bool subtract_old_version(struct store *s, const struct node *n)
{
    struct item old;
    bool is_corrupt = false;

    if (data_size_find_committed(s, n, &old, &is_corrupt))
        account_item(s->replica_size, n->position, node_key(n), &old, false);
    return !is_corrupt;
}

void replica_size_on_commit(struct store *s, const struct node *n)
{
    struct item item;

    if (n->kind != NODE_WIPE && !is_counted(s->replica_size, n->position)) return;
    if (n->kind == NODE_WIPE || !subtract_old_version(s, n)) {
        restart_count(s->replica_size);
    } else if (n->kind == NODE_RECORD) {
        node_to_item(n, &item);
        account_item(s->replica_size, n->position, node_key(n), &item, true);
    }
}
