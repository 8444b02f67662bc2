/* SPDX-License-Identifier: Apache-2.0 */
/* Prefetches the data for upcoming commands and logged changes (effects) into the CPU
 * cache. Normally that is the key's hash index entry and its in-memory version. For the
 * collection that was looked up last, the key's record is already cached, so the B+tree
 * page that contains the element is prefetched instead. */
#include "data/collection/collection.h"
#include "store/store_state.h"

/* A collection with fewer elements than this stays in the CPU cache, so its pages are not
 * prefetched. */
enum { LARGE = 20000 };
static_assert((int)STORE_EXPECTED <= (int)INDEX_EXPECTED, "the index takes them at once");

struct ahead {
    struct store *s;
    struct collection c;
};

static void expect_place(struct store *s, uint64_t place)
{
    if (s->n_expected == STORE_EXPECTED) store_expected(s);
    s->expected[s->n_expected++] = place;
}

/* Returns the key's record if the key is the collection that was looked up last.
 * Otherwise prefetches the key and returns NULL. */
static const struct node *expect_key(struct store *s, struct bytes key)
{
    const struct node *n = hand_record(&s->at_hand, key);
    bool hidden;

    if (n == NULL) {
        const uint64_t place = key_place_of(key).v;
        if (UNLIKELY(place == s->at_hand.record)) n = newest_find(s, place, key, &hidden);
        if (n == NULL) expect_place(s, place);
    }
    return n != NULL && node_is_of_tree(n) && n->meta_len == 0 ? n : NULL;
}

static struct bytes peek_page(void *ctx, uint64_t number)
{
    const struct ahead *a = ctx;

    return store_peek_page(a->s, a->c.id, number);
}

/* Prefetches the B+tree page that contains one element of the collection `record`.
 * `field` is the element's encoded key in the tree. If `field` is empty, that tree key is
 * derived from `name`, the element's name in the command. */
static void expect_element(struct store *s, const struct node *record, struct bytes field,
                           struct bytes name)
{
    struct hand *hand = hand_open(s);
    struct ahead a;
    const struct tree_pages pages = {
        .peek = peek_page, .ctx = &a, .finger = &hand->finger};
    uint8_t room[sizeof(uint64_t)];

    a.s = s;
    collection_open(&a.c, node_value(record), &pages, s->config.mem);
    if (a.c.tree.count < LARGE || UNLIKELY(s->quarantine != NULL)) return;
    if (field.len == 0) field = part_field_begin(room, sizeof room, name);
    const uint64_t place = place_of_page(s, a.c.id, tree_prefetch(&a.c.tree, field));
    expect_place(s, place);
    if (hand->next_leaf > 0 || hand->n_leaves == STORE_EXPECTED)
        hand->n_leaves = hand->next_leaf = 0;
    hand->leaves[hand->n_leaves++] = place;
}

void prefetch_leaf(struct store *s)
{
    struct hand *hand = s->at_hand.hand;

    /* The first leaf is needed immediately, so stay one leaf ahead. */
    if (hand->next_leaf == 0) hand->next_leaf++;
    if (hand->next_leaf < hand->n_leaves)
        index_prefetch_page(&s->index, hand->leaves[hand->next_leaf++]);
}

void store_prefetch_effect(struct store *s, const struct effect *e)
{
    const struct node *n = expect_key(s, e->key);

    if (n != NULL && e->field.len > 0 && e->field.at[0] == PART_FIELDS)
        expect_element(s, n, e->field, e->field);
}

/* Most hash and set commands name the element directly after the key. Most sorted set
 * commands name it last. */
void store_prefetch_command(struct store *s, struct bytes key, struct bytes next,
                            struct bytes last)
{
    const struct node *n = expect_key(s, key);
    const enum item_type type = n != NULL ? node_type(n) : ITEM_NONE;

    if (next.len > 0 && (type == ITEM_HASH || type == ITEM_SET || type == ITEM_ZSET))
        expect_element(s, n, (struct bytes){NULL, 0}, type == ITEM_ZSET ? last : next);
}

void store_expected(struct store *s)
{
    index_prefetch_nodes(&s->index, s->expected, s->n_expected);
    s->n_expected = 0;
}
