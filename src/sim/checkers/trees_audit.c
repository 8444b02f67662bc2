/* SPDX-License-Identifier: Apache-2.0 */
/* Audits the collection trees in every replica's store. See trees_audit.h. */
#include "sim/checkers/trees_audit.h"

#include <inttypes.h>

#include "base/hash.h"
#include "context/context.h"
#include "data/collection/hash_order.h"
#include "shard/reshard/reshard.h"
#include "shard/shard_state.h"
#include "sim/checkers/reshard_check.h"
#include "sim/exemption.h"

enum { TREE_ID_KEY_BYTES = PAGE_KEY_BYTES - sizeof(uint64_t) };

/* The state of one consistency check of the collections in one replica's store. */
struct tree_audit {
    struct world *world;
    const struct machine *machine;
    struct shard *shard;
    struct tree_id id; /* The tree that is being visited. */
    /* The storage pages that are reachable from some Redis key, as hashes of the pages'
     * storage keys. */
    struct hmap reached_pages;
    /* The deleted trees whose pages are waiting to be freed, as hashes of the tree
     * ids. */
    struct hmap deleted_trees;
    uint64_t digest;
    struct hmap *states; /* The digests of all earlier audits. */
};

[[noreturn]] static void fail_audit(const struct tree_audit *a, const char *what)
{
    world_fail(a->world, "%s, group %" PRIu32 " at %" PRIu64 ": %s", a->machine->name,
               shard_group(a->shard).v, shard_applied_index(a->shard).v, what);
}

static struct bytes find_and_mark_page(void *ctx, uint64_t number)
{
    struct tree_audit *a = ctx;
    uint8_t key[PAGE_KEY_BYTES];

    page_key_encode(key, a->id, number);
    hmap_put(&a->reached_pages, hash64((struct bytes){key, sizeof key}), a);
    return store_get_page(shard_store(a->shard), a->id, number);
}

/* Returns whether the store's expiry index has an entry that is due no later than the
 * earliest field TTL of a hash. A TTL enters the index only when the write commits, so
 * this returns true for any store with uncommitted changes. */
static bool is_field_ttl_indexed(struct store *store, const struct field_ttl_summary *ttls)
{
    struct wall_time next;

    if (ttls->count == 0 || store_has_staged(store)) return true;
    return store_next_expiry_time(store, &next) && next.ms <= ttls->first_expiry_ms;
}

static void check_digest_matches_earlier(const struct tree_audit *a, uint64_t state,
                                         uint64_t digest, const char *what)
{
    /* NOLINT: the map stores pointers, so the hash is cast to a pointer that is never
     * dereferenced. */
    void *own = (void *)(uintptr_t)(digest | 1);
    const void *other = hmap_put(a->states, state, own);

    if (other != NULL && other != own) fail_audit(a, what);
}

/* Compares a MODE paxos collection with all others that had the same key and ballot. The
 * pages of the trees may differ. */
static void check_paxos_version(struct tree_audit *a, struct bytes key, const struct item *item,
                                const struct collection *c)
{
    uint64_t n = collection_count(c, item->type) + c->ttls.count;
    uint64_t digest = hash64_seed(c->head, (uint64_t)item->expires_at_ms + item->type);
    struct tree_iter walk;
    struct tree_element e;

    for (tree_seek_rank(&walk, &c->tree, 0); n > 0 && tree_next(&walk, &e); n--)
        digest = hash64_pair(e.key, e.value, digest);
    tree_iter_close(&walk);
    check_digest_matches_earlier(a, hash64_pair(key, item->meta, shard_group(a->shard).v), digest,
                                 "a collection had different elements under the same ballot (E8)");
}

/* Returns whether a sorted set with two indexes has the same members in both. */
static bool has_equal_indexes(const struct collection *c)
{
    uint64_t difference = 0;
    struct tree_iter walk;
    struct tree_element e;

    for (tree_seek_rank(&walk, &c->tree, 0); tree_next(&walk, &e);) {
        if (e.key.at[0] == PART_SCORES)
            difference += hash64_seed(tree_key_member(e.key), load_u64be(e.key.at + 1));
        else
            difference -= hash64_seed(tree_key_member(e.key), load_u64be(e.value.at));
    }
    tree_iter_close(&walk);
    return difference == 0;
}

static void audit_key(struct tree_audit *a, struct bytes key, const struct item *item)
{
    const struct tree_pages pages = {.find = find_and_mark_page, .ctx = a};
    struct buf last = buf_new(&a->world->mem);
    struct collection c;
    struct tree_iter walk;
    struct tree_element e;
    uint64_t n = 0;

    if (!item_is_tree_type(item->type)) return;
    a->digest = hash64_pair(key, item->value, a->digest + (uint64_t)item->expires_at_ms);
    collection_open(&c, item->value, &pages, last.mem);
    a->id = c.id;
    a->world->report.marks[MARK_chunked_strings] += item->type == ITEM_CHUNKED_STRING;
    for (tree_seek(&walk, &c.tree, buf_bytes(&last)); tree_next(&walk, &e); n++) {
        if (bytes_compare(buf_bytes(&last), e.key) >= 0)
            fail_audit(a, "elements out of order (E4)");
        last.len = 0;
        buf_put(&last, e.key.at, e.key.len);
        a->digest = hash64_pair(
            e.key, e.external_page != 0 ? find_and_mark_page(a, e.external_page) : e.value,
            a->digest);
    }
    if (n != c.tree.count) fail_audit(a, "a tree miscounts its elements (E4)");
    if (item->type == ITEM_HASH && !hash_order_is_valid(item->value))
        fail_audit(a, "the order of a hash does not match its fields (E4)");
    if (c.has_name_index && !has_equal_indexes(&c))
        fail_audit(a, "the two indexes of a sorted set differ (E4)");
    if (!is_field_ttl_indexed(shard_store(a->shard), &c.ttls))
        fail_audit(a, "the TTL of a field is missing from the expiry index (E7)");
    tree_iter_close(&walk);
    if (shard_has_capability(a->shard, CAPABILITY_QUORUM_WRITES))
        check_paxos_version(a, key, item, &c);
    collection_close(&c);
    buf_free(&last);
}

static void audit_system_item(struct tree_audit *a, struct bytes key, const struct item *item)
{
    (void)item;
    if (key.at[0] == SYSTEM_DELETED_TREE)
        hmap_put(&a->deleted_trees, hash64((struct bytes){key.at + 1, TREE_ID_KEY_BYTES}), a);
}

static void audit_page(struct tree_audit *a, struct bytes key, const struct item *item)
{
    const bool reached = hmap_find(&a->reached_pages, hash64(key)) != NULL;
    const bool is_deleted = hmap_find(&a->deleted_trees,
                                      hash64((struct bytes){key.at, TREE_ID_KEY_BYTES})) != NULL;

    if (!reached && !is_deleted) fail_audit(a, "a page is leaked (E5)");
    if (reached && is_deleted) fail_audit(a, "the tree of a live key is listed for sweeping (E5)");
    a->world->report.marks[MARK_pages_dead] += is_deleted;
    a->world->report.marks[MARK_out_of_line_values] += item->type == ITEM_EXTERNAL_VALUE;
}

static void visit_items_of_kind(struct tree_audit *a, enum position_kind kind,
                                void (*visit)(struct tree_audit *a, struct bytes key,
                                              const struct item *item))
{
    struct key_position from = {(uint64_t)kind << KEY_POSITION_BITS}, at;
    struct bytes key;
    struct item item;

    for (uint32_t skip = 0; store_next_key(shard_store(a->shard), from, skip, &at, &key, &item);
         from = at) {
        skip = at.v == from.v ? skip + 1 : 1;
        visit(a, key, &item);
    }
}

/* Checks the collections of one replica. Returns true if the pages of all deleted
 * collections have been freed. */
static bool audit_replica(const struct machine *m, struct shard *s, struct hmap *states)
{
    /* Collections of MODE multi have another layout, which sites_elements.c checks. */
    if (shard_is_leaderless(s) && !shard_has_capability(s, CAPABILITY_QUORUM_WRITES)) return true;
    /* No client can read a half-built or half-applied entry. */
    if (s->steps.is_suspended || shard_has_partial_entry(s)) return false;
    struct tree_audit a = {.world = m->world,
                           .machine = m,
                           .shard = s,
                           .states = states,
                           .reached_pages = hmap_new(states->mem),
                           .deleted_trees = hmap_new(states->mem)};

    visit_items_of_kind(&a, POSITION_KEY, audit_key);
    visit_items_of_kind(&a, POSITION_SYSTEM, audit_system_item);
    visit_items_of_kind(&a, POSITION_PAGE, audit_page);
    /* After a forced failover, the new epoch uses the indexes of lost entries again. */
    const uint64_t state = (uint64_t)term_epoch(s->applied_term) << 48 |
                           (uint64_t)shard_group(s).v << 32 | shard_applied_index(s).v;
    if (!store_has_staged(shard_store(s)) && !shard_has_capability(s, CAPABILITY_QUORUM_WRITES))
        check_digest_matches_earlier(
            &a, state, a.digest, "another replica had different collections at this index (E6)");
    const bool is_swept = a.deleted_trees.count == 0;
    hmap_free(&a.reached_pages);
    hmap_free(&a.deleted_trees);
    return is_swept;
}

void trees_audit_replica(const struct machine *m, struct shard *s)
{
    struct hmap states = hmap_new(&m->world->mem);

    (void)audit_replica(m, s, &states);
    hmap_free(&states);
}

/* Returns the earliest expiry time of the item and its fields, or 0 if there is none. */
static int64_t first_expiry_ms(struct mem *mem, const struct item *item)
{
    const struct tree_pages no_pages = {0};
    int64_t ms = item->expires_at_ms;
    struct collection c;

    if (item->type != ITEM_HASH) return ms;
    collection_open(&c, item->value, &no_pages, mem);
    if (c.ttls.count > 0 && (ms == 0 || c.ttls.first_expiry_ms < ms)) ms = c.ttls.first_expiry_ms;
    collection_close(&c);
    return ms;
}

/* Returns whether the replica has `key`, whose short TTL is yet to expire. If all servers
 * restart and no two wall clocks agree, the cluster time can go back by an hour or more. A
 * key that expires that much later does not count. */
static bool awaits_expiry(const struct machine *m, struct shard *s, struct bytes key)
{
    enum { SHORT_TTL_MS_MAX = 10000 };
    struct item item;

    return store_find(shard_store(s), key, &item) &&
           ((m->world->plan->traits & PLAN_CLOCK_SKEW) == 0 ||
            first_expiry_ms(&m->world->mem, &item) <=
                m->process->server->wall.ms + SHORT_TTL_MS_MAX);
}

bool trees_audit_cluster(struct world *w, struct hmap *states, struct bytes expiring_key)
{
    bool is_swept = true;

    for (uint32_t i = 0; i < w->plan->machines; i++) {
        const struct machine *m = &w->machines[i];
        struct shard *s;

        if (m->process == NULL) continue;
        if (EXEMPT(unreadable_store, m->has_flipped_byte)) {
            is_swept = false;
            continue;
        }
        for (uint32_t at = 0; (s = server_next_replica(m->process->server, &at)) != NULL;) {
            /* A shard that a resharding has replaced counts as cleaned up. It has deleted all its
             * pages, although it still lists deleted trees. */
            const bool is_former = shard_reshard_final_index(s).v != 0;
            is_swept &= !reshard_is_importing(w, s) && (audit_replica(m, s, states) || is_former) &&
                        !awaits_expiry(m, s, expiring_key);
        }
    }
    return is_swept;
}
