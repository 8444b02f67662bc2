/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the counted B+tree (src/tree) against a sorted array. */
#include "unit.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/check.h"
#include "base/prng.h"
#include "mem_test_alloc.h"
#include "tree/key_tail.h"

/* ---- page storage, which frees a dropped or replaced page only after the call ---- */

enum { PAGES_MAX = 1 << 16, RETIRED_PAGES_MAX = 1 << 12 };

struct page_storage {
    struct buf page[PAGES_MAX];
    bool is_external[PAGES_MAX];
    struct buf retired[RETIRED_PAGES_MAX];
    uint32_t n_retired;
    uint64_t n_pages, written_bytes;
    struct mem *mem;
};

static struct bytes storage_find_page(void *ctx, uint64_t number)
{
    struct page_storage *s = ctx;

    assert_true(number < PAGES_MAX && s->page[number].at != NULL);
    return buf_bytes(&s->page[number]);
}

static void storage_drop_page(void *ctx, uint64_t number)
{
    struct page_storage *s = ctx;

    assert_true(number < PAGES_MAX && s->page[number].at != NULL);
    assert_true(s->n_retired < RETIRED_PAGES_MAX);
    s->retired[s->n_retired++] = s->page[number];
    s->page[number] = buf_new(s->mem);
    s->n_pages--;
}

static void storage_put_page(void *ctx, uint64_t number, struct bytes content, bool is_external)
{
    struct page_storage *s = ctx;

    assert_true(is_external || page_is_valid(content));
    assert_in_range(content.len, 1, 1 << 20); /* The store would return only the length. */

    assert_true(number > 0 && number < PAGES_MAX);
    if (s->page[number].at != NULL) storage_drop_page(ctx, number);
    s->page[number] = buf_new(s->mem);
    buf_put(&s->page[number], content.at, content.len);
    s->is_external[number] = is_external;
    s->n_pages++;
    s->written_bytes += content.len;
}

/* Edits a page in place, and checks that the inverse of the edit restores the page. */
static bool storage_edit_page(void *ctx, uint64_t number, struct bytes page,
                              const struct page_edit *edit)
{
    struct page_storage *s = ctx;

    if (number == 0) return false;
    assert_ptr_equal(storage_find_page(ctx, number).at, page.at);
    assert_int_equal(s->page[number].len, page.len);
    struct buf *now = &s->page[number], old = buf_new(s->mem), undone = buf_new(s->mem);
    buf_put(&old, page.at, page.len);
    buf_reserve(now, edit->new_entry.len + sizeof(uint16_t));
    page_edit_apply(now->at, buf_bytes(now), edit);
    now->len = page_edit_result_size(edit, old.len);
    assert_true(page_is_valid(buf_bytes(now)));

    const struct page_edit inverse = page_edit_inverse(edit, old.at + edit->offset);
    page_edit_apply_to_copy(&undone, buf_bytes(now), &inverse);
    assert_true(bytes_equal(buf_bytes(&undone), buf_bytes(&old)));
    buf_free(&old);
    buf_free(&undone);
    return true;
}

static struct bytes storage_peek_page(void *ctx, uint64_t number)
{
    const struct page_storage *s = ctx;

    return s->is_external[number] ? (struct bytes){NULL, 0} : buf_bytes(&s->page[number]);
}

static void storage_free_retired(struct page_storage *s)
{
    while (s->n_retired > 0)
        buf_free(&s->retired[--s->n_retired]);
}

/* ---- the model ---- */

enum { MODEL_MAX = 20000, KEY_BYTES_MAX = 900 };

struct pair {
    uint8_t key[KEY_BYTES_MAX];
    const uint8_t *long_key; /* Replaces `key`, unless NULL. */
    uint32_t key_len, value_len;
    uint8_t fill; /* Every byte of the value is this byte. */
};

struct model {
    struct pair pairs[MODEL_MAX];
    uint32_t count;
};

static struct bytes key_of(const struct pair *p)
{
    return (struct bytes){p->long_key != NULL ? p->long_key : p->key, p->key_len};
}

static uint32_t model_lower_bound(const struct model *m, struct bytes key)
{
    uint32_t lo = 0, hi = m->count;

    while (lo < hi) {
        const uint32_t mid = (lo + hi) / 2;
        if (bytes_compare(key_of(&m->pairs[mid]), key) < 0)
            lo = mid + 1;
        else
            hi = mid;
    }
    return lo;
}

static bool model_has(const struct model *m, struct bytes key)
{
    const uint32_t at = model_lower_bound(m, key);

    return at < m->count && bytes_equal(key_of(&m->pairs[at]), key);
}

static void model_remove_range(struct model *m, uint32_t from, uint32_t to)
{
    memmove(&m->pairs[from], &m->pairs[to], (m->count - to) * sizeof m->pairs[0]);
    m->count -= to - from;
}

static void model_put(struct model *m, const struct pair *p)
{
    const uint32_t at = model_lower_bound(m, key_of(p));

    if (!model_has(m, key_of(p))) {
        check(m->count < MODEL_MAX);
        memmove(&m->pairs[at + 1], &m->pairs[at], (m->count - at) * sizeof m->pairs[0]);
        m->count++;
    }
    m->pairs[at] = *p;
}

/* ---- the tree and the model together ---- */

struct fixture {
    struct mem mem;
    struct page_storage *storage;
    struct tree_pages pages;
    struct tree_search_cache search_cache;
    struct tree_cached_path own_path;
    struct model *model;
    struct buf stored; /* The encoded tree, between changes. */
    struct prng prng;
};

static struct fixture *fixture_new(uint64_t seed)
{
    struct fixture *p = calloc(1, sizeof *p);

    p->mem = mem_for_test();
    p->storage = calloc(1, sizeof *p->storage);
    p->storage->mem = &p->mem;
    p->model = calloc(1, sizeof *p->model);
    p->pages = (struct tree_pages){storage_find_page,
                                   storage_put_page,
                                   storage_drop_page,
                                   p->storage,
                                   seed % 2 == 0 ? storage_edit_page : NULL,
                                   seed % 3 != 0 ? &p->search_cache : NULL,
                                   storage_peek_page,
                                   seed % 5 == 0 ? &p->own_path : NULL,
                                   NULL};
    p->stored = buf_new(&p->mem);
    p->prng = prng_seed(seed);
    return p;
}

static struct tree open_tree(struct fixture *p)
{
    struct tree t;

    tree_open(&t, buf_bytes(&p->stored), &p->pages, &p->mem);
    return t;
}

static void save_and_close_tree(struct fixture *p, struct tree *t)
{
    struct buf now = buf_new(&p->mem);

    tree_encode_counts(t, &now);
    buf_put(&now, t->root.at, t->root.len);
    tree_close(t);
    buf_free(&p->stored);
    p->stored = now;
    storage_free_retired(p->storage);
    assert_true(tree_is_valid(buf_bytes(&now)));
}

static void fixture_free(struct fixture *p)
{
    struct tree t = open_tree(p);

    tree_remove_range(&t, (struct bytes){NULL, 0}, (struct bytes){NULL, 0}, UINT64_MAX);
    assert_int_equal(t.count, 0);
    assert_true(tree_is_single_page(&t));
    save_and_close_tree(p, &t);
    assert_int_equal(p->storage->n_pages, 0); /* No page has leaked. */
    buf_free(&p->stored);
    assert_int_equal(p->mem.used, 0);
    free(p->storage);
    free(p->model);
    free(p);
}

static void assert_element(const struct tree_element *e, const struct pair *p)
{
    assert_int_equal(e->value.len, p->value_len);
    for (uint32_t i = 0; i < p->value_len; i++)
        assert_int_equal(e->value.at[i], p->fill);
    assert_int_equal(e->external_page != 0, p->value_len >= TREE_EXTERNAL_BYTES_MIN);
}

static void assert_matches_model(struct fixture *p)
{
    const struct model *m = p->model;
    struct tree t = open_tree(p);
    struct tree_iter w;
    struct tree_element e;

    assert_int_equal(t.count, m->count);
    tree_seek(&w, &t, (struct bytes){NULL, 0});
    for (uint32_t i = 0; i < m->count; i++) {
        assert_true(tree_next(&w, &e));
        assert_true(bytes_equal(e.key, key_of(&m->pairs[i])));
        assert_element(&e, &m->pairs[i]);
    }
    assert_false(tree_next(&w, &e));
    for (uint32_t i = m->count; i > 0; i--) {
        assert_true(tree_prev(&w, &e));
        assert_true(bytes_equal(e.key, key_of(&m->pairs[i - 1])));
    }
    assert_false(tree_prev(&w, &e));
    tree_iter_close(&w);
    tree_close(&t);
}

/* Compares the tree with the model for `key`, which need not exist: the lookup, the rank,
 * the element at that rank, and the preceding element. */
static void assert_lookup_matches_model(struct fixture *p, struct bytes key)
{
    const struct model *m = p->model;
    const uint32_t at = model_lower_bound(m, key);
    struct tree t = open_tree(p);
    struct tree_iter w;
    struct tree_element e;

    assert_int_equal(tree_rank(&t, key), at);
    assert_int_equal(tree_find(&t, key, &e), model_has(m, key));
    assert_int_equal(tree_contains(&t, key), model_has(m, key));
    if (model_has(m, key)) assert_element(&e, &m->pairs[at]);
    tree_seek_rank(&w, &t, at);
    assert_int_equal(tree_next(&w, &e), at < m->count);
    if (at < m->count) assert_true(bytes_equal(e.key, key_of(&m->pairs[at])));
    tree_iter_close(&w);
    tree_seek(&w, &t, key);
    assert_int_equal(tree_prev(&w, &e), at > 0);
    if (at > 0) assert_true(bytes_equal(e.key, key_of(&m->pairs[at - 1])));
    tree_iter_close(&w);
    tree_close(&t);
}

static void put_pair(struct fixture *p, const struct pair *pair)
{
    static uint8_t value[8000];
    struct tree t = open_tree(p);

    memset(value, pair->fill, pair->value_len);
    const bool existed = tree_put(&t, key_of(pair), (struct bytes){value, pair->value_len});
    assert_int_equal(existed, model_has(p->model, key_of(pair)));
    save_and_close_tree(p, &t);
    model_put(p->model, pair);
}

static void remove_range(struct fixture *p, struct bytes from, struct bytes to, uint64_t count_max)
{
    struct model *m = p->model;
    const uint32_t first = model_lower_bound(m, from);
    const uint32_t end = to.len > 0 ? model_lower_bound(m, to) : m->count;
    uint64_t n = end > first ? end - first : 0;
    struct tree t = open_tree(p);

    if (n > count_max) n = count_max;
    assert_int_equal(tree_remove_range(&t, from, to, count_max), n);
    save_and_close_tree(p, &t);
    model_remove_range(m, first, first + (uint32_t)n);
}

/* ---- random keys, shaped like those of collections or unusual ---- */

enum { KIND_LONG = 4, LONG_KEYS = 200 };

/* Keys that are around the length of a long key, or that end around the end of a segment. A key
 * consists of the letter 'm', except for its first byte and one other. */
static struct buf long_keys[LONG_KEYS];

static void make_long_keys(struct mem *mem, uint64_t seed)
{
    enum { START = PAGE_LONG_KEY_BYTES, SEGMENT_END = START + KEY_TAIL_SEGMENT_BYTES };
    static const uint32_t bounds[] = {8,     START,      START,       START,
                                      START, START + 50, SEGMENT_END, SEGMENT_END + 5000};
    struct prng prng = prng_seed(seed);

    for (struct buf *key = long_keys; key < long_keys + LONG_KEYS; key++) {
        const size_t len = bounds[prng_below(&prng, 8)] - 2 + prng_below(&prng, 6);

        *key = buf_new(mem);
        memset(buf_extend(key, len), 'm', len);
        key->at[len - 1 - prng_below(&prng, 3)] = (uint8_t)('k' + prng_below(&prng, 5));
        key->at[0] = (uint8_t)"lmmmmn"[prng_below(&prng, 6)];
    }
}

static struct pair random_pair(struct fixture *p, uint32_t kind, uint64_t range)
{
    const uint64_t n = prng_below(&p->prng, range);
    struct pair pair = {.fill = (uint8_t)n};

    switch (kind) {
    case 0: /* A list position. */
        store_u64be(pair.key, (UINT64_C(1) << 63) + n);
        pair.key_len = 8;
        break;
    case 1: /* A hash followed by a field name. */
        store_u64be(pair.key, n * UINT64_C(0x9e3779b97f4a7c15));
        pair.key_len = 4 + (uint32_t)snprintf((char *)pair.key + 4, KEY_BYTES_MAX - 4, "f%u",
                                              (unsigned)n);
        break;
    case 2: /* Short keys that are prefixes of each other. */
        while (pair.key_len < KEY_BYTES_MAX && prng_below(&p->prng, 5) > 0)
            pair.key[pair.key_len++] = (uint8_t)("\0a\xff"[prng_below(&p->prng, 3)]);
        break;
    case KIND_LONG:
        pair.long_key = long_keys[n].at;
        pair.key_len = (uint32_t)long_keys[n].len;
        break;
    default: /* Keys with long common prefixes. */
        pair.key_len = n % 7 == 0 ? KEY_BYTES_MAX : 40;
        memset(pair.key, 'x', pair.key_len);
        store_u32be(pair.key + pair.key_len - 4, (uint32_t)n);
    }
    switch (prng_below(&p->prng, 40)) {
    case 0: pair.value_len = (uint32_t)prng_below(&p->prng, 8000); break;
    case 1:
    case 2: pair.value_len = (uint32_t)prng_below(&p->prng, 1000); break;
    default: pair.value_len = (uint32_t)prng_below(&p->prng, 20);
    }
    return pair;
}

/* Stores the path to `key` in the search cache. */
static void prefetch_path(const struct fixture *p, const struct tree *t, struct bytes key)
{
    struct page page = page_open(t->root);
    struct tree_cached_path path = {0};

    while (page.level > 0) {
        const uint32_t at = page_find_child(&page, key, PAGE_NO_GUESS);
        *tree_cached_position(&path, page.level) = (uint16_t)at;
        path.leaf_number = page_child_number(&page, at);
        page = page_open(storage_find_page(p->pages.ctx, path.leaf_number));
    }
    path.positions[0] = (uint16_t)page_seek(&page, key, PAGE_NO_GUESS);
    tree_add_prediction(p->pages.search_cache, key, &path);
}

/* Looks up the key `prefetched` and prefetches `next` in its place. A key is prefetched several
 * changes before its lookup, so the key's page may have been split or removed by then. */
static void lookup_and_prefetch(struct fixture *p, struct pair *prefetched, struct pair next)
{
    struct tree t = open_tree(p);

    assert_lookup_matches_model(p, key_of(prefetched));
    *prefetched = next;
    if (p->pages.search_cache != NULL) prefetch_path(p, &t, key_of(prefetched));
    tree_close(&t);
}

static void run_random_changes(uint64_t seed, uint32_t kind, uint32_t steps, uint64_t range)
{
    enum { AHEAD = 24 };
    struct fixture *p = fixture_new(seed);
    struct pair ahead[AHEAD] = {0};

    for (uint32_t i = 0; i < steps; i++) {
        /* The tree alternates between growing and shrinking. */
        const bool grows = i / (steps / 4) % 2 == 0;
        const struct pair pair = random_pair(p, kind, range);
        const uint64_t choice = prng_below(&p->prng, 100);

        if (choice < (grows ? 80 : 20)) {
            put_pair(p, &pair);
        } else if (choice < 97) {
            struct tree t = open_tree(p);
            const bool existed = model_has(p->model, key_of(&pair));
            assert_int_equal(tree_remove(&t, key_of(&pair)), existed);
            save_and_close_tree(p, &t);
            const uint32_t at = model_lower_bound(p->model, key_of(&pair));
            if (existed) model_remove_range(p->model, at, at + 1);
        } else {
            const struct pair to = random_pair(p, kind, range);
            remove_range(p, key_of(&pair), key_of(&to), prng_below(&p->prng, grows ? 30 : 3000));
        }
        assert_lookup_matches_model(p, key_of(&pair));
        lookup_and_prefetch(p, &ahead[i % AHEAD], random_pair(p, kind, range));
        if (i % 512 == 0) assert_matches_model(p);
    }
    assert_matches_model(p);
    fixture_free(p);
}

static void random_changes_match_sorted_array(void **state)
{
    (void)state;
    for (uint32_t kind = 0; kind < 4; kind++) {
        run_random_changes(kind, kind, 3000, 50);
        run_random_changes(10 + kind, kind, unit_is_quick() ? 4000 : 12000, 10000);
    }
}

static void assert_same_pages(const struct fixture *a, const struct fixture *b, uint64_t last)
{
    assert_true(bytes_equal(buf_bytes(&a->stored), buf_bytes(&b->stored)));
    for (uint64_t i = 1; i <= last; i++)
        assert_true(bytes_equal(buf_bytes(&a->storage->page[i]), buf_bytes(&b->storage->page[i])));
}

/* Replicas have different predictions, and must still store the same bytes. */
static void predictions_do_not_change_pages(void **state)
{
    enum { AHEAD = 8, STEPS = 3000 };

    (void)state;
    for (uint32_t kind = 0; kind < 4; kind++) {
        struct fixture *p = fixture_new(2), *plain = fixture_new(3);
        struct pair ahead[AHEAD] = {0};

        for (uint32_t i = 0; i < STEPS; i++) {
            struct pair *pair = &ahead[i % AHEAD];

            put_pair(p, pair);
            put_pair(plain, pair);
            if (i % 200 == 199) {
                remove_range(p, key_of(pair), BYTES_OF(""), 150);
                remove_range(plain, key_of(pair), BYTES_OF(""), 150);
            }
            struct tree t = open_tree(p);
            *pair = random_pair(p, kind, 400);
            prefetch_path(p, &t, key_of(pair));
            assert_same_pages(p, plain, t.last_page_number);
            tree_close(&t);
        }
        assert_matches_model(p);
        fixture_free(p);
        fixture_free(plain);
    }
}

/* Searches for the end of `pair`'s key, and compares the result with a search of the model. */
static void assert_key_end_matches_model(struct fixture *p, const struct pair *pair, size_t skip)
{
    const struct bytes end = {pair->key + skip, pair->key_len - skip};
    const struct pair *first = p->model->pairs, *const after = first + p->model->count;
    struct tree t = open_tree(p);
    uint8_t start[KEY_BYTES_MAX];

    while (first < after &&
           (first->key_len != pair->key_len || memcmp(first->key + skip, end.at, end.len) != 0))
        first++;
    assert_int_equal(tree_find_by_key_end(&t, start, skip, end), first < after);
    assert_true(first == after || memcmp(start, first->key, skip) == 0);
    tree_close(&t);
}

static void search_by_key_end_finds_first_match(void **state)
{
    (void)state;
    for (uint32_t seed = 0; seed < 40; seed++) {
        struct fixture *p = fixture_new(seed);

        for (uint32_t i = 0; i < 100; i++) {
            const struct pair pair = random_pair(p, seed % 4, 5 + 4 * seed);

            assert_key_end_matches_model(p, &pair, prng_below(&p->prng, pair.key_len + 1));
            put_pair(p, &pair);
            assert_key_end_matches_model(p, &pair, prng_below(&p->prng, pair.key_len + 1));
        }
        fixture_free(p);
    }
}

/* A guess may be any position, including one of another page. */
static void page_search_ignores_wrong_guesses(void **state)
{
    (void)state;
    for (uint32_t kind = 0; kind < 4; kind++) {
        struct fixture *p = fixture_new(kind);

        for (uint32_t i = 0; i < 600; i++) {
            const struct pair pair = random_pair(p, kind, 300);
            const struct bytes key = key_of(&pair);
            struct tree t = open_tree(p);
            const struct page root = page_open(t.root);
            const struct page_match match = page_search(&root, key, PAGE_NO_GUESS);

            for (uint32_t guess = 0; guess < root.n + 2; guess++) {
                assert_int_equal(page_search(&root, key, guess).position, match.position);
                assert_int_equal(page_search(&root, key, guess).is_equal, match.is_equal);
                if (root.level == 0) continue;
                assert_int_equal(page_find_child(&root, key, guess),
                                 match.position - (!match.is_equal && match.position > 0));
            }
            tree_close(&t);
            put_pair(p, &pair);
        }
        fixture_free(p);
    }
}

/* Passes the model's elements to tree_put_all(), in batches of random
 * length. */
static void put_batches(struct fixture *p)
{
    struct buf all = buf_new(&p->mem);

    for (uint32_t i = 0; i < p->model->count; i++) {
        const struct pair *pair = &p->model->pairs[i];

        buf_put_blob(&all, key_of(pair));
        buf_put_varint(&all, pair->value_len);
        memset(buf_extend(&all, pair->value_len), pair->fill, pair->value_len);
        if (i + 1 < p->model->count && prng_below(&p->prng, 150) > 0) continue;
        struct tree t = open_tree(p);
        tree_put_all(&t, buf_bytes(&all));
        save_and_close_tree(p, &t);
        all.len = 0;
    }
    buf_free(&all);
}

/* Marks each element from a random rank on with the probability `percent`, and removes the
 * marked elements. The bitmap may extend past the last element. */
static void remove_marked(struct fixture *p, uint64_t percent)
{
    struct model *m = p->model;
    const uint32_t rank = (uint32_t)prng_below(&p->prng, m->count + 1);
    uint8_t marks[100] = {0};
    uint32_t n_retained = rank;
    struct tree t = open_tree(p);

    for (uint32_t bit = 0; bit < 8 * sizeof marks; bit++)
        if (prng_below(&p->prng, 100) < percent) marks[bit / 8] |= (uint8_t)(1 << bit % 8);
    tree_remove_marked(&t, rank, (struct bytes){marks, sizeof marks});
    save_and_close_tree(p, &t);
    for (uint32_t bit = 0; rank + bit < m->count; bit++)
        if (bit >= 8 * sizeof marks || (marks[bit / 8] >> bit % 8 & 1) == 0)
            m->pairs[n_retained++] = m->pairs[rank + bit];
    m->count = n_retained;
}

static void batch_puts_and_removals_match_sorted_array(void **state)
{
    static const uint64_t percents[] = {2, 50, 97, 100};

    (void)state;
    for (uint32_t seed = 0; seed < 8; seed++) {
        struct fixture *p = fixture_new(seed);

        for (uint32_t round = 0; round < 3; round++) {
            /* After the first round, most new keys lie between existing keys. */
            for (uint32_t i = 0; i < 1500; i++) {
                const struct pair pair = random_pair(p, seed % 4, 5000 * (round + 1));
                model_put(p->model, &pair);
            }
            put_batches(p);
            assert_matches_model(p);
            for (uint32_t i = 0; i < 4; i++) {
                remove_marked(p, percents[i]);
                assert_matches_model(p);
            }
            for (uint32_t i = 0; i < p->model->count; i++)
                assert_lookup_matches_model(p, key_of(&p->model->pairs[i]));
        }
        fixture_free(p);
    }
}

static void sorted_batch_is_written_per_page_not_per_element(void **state)
{
    enum { N = 15000 };
    struct fixture *p = fixture_new(2);

    (void)state;
    for (uint32_t i = 0; i < N; i++) {
        struct pair pair = {.key_len = 8, .value_len = 8};
        store_u64be(pair.key, i);
        model_put(p->model, &pair);
    }
    put_batches(p);
    assert_matches_model(p);
    /* Inserting one element at a time writes about 500 bytes per element. */
    assert_true(p->storage->written_bytes < 120 * N);
    fixture_free(p);
}

static void queue_workload_fills_and_frees_pages(void **state)
{
    (void)state;
    struct fixture *p = fixture_new(1);
    struct pair pair = {.key_len = 8, .value_len = 16, .fill = 7};

    for (uint64_t i = 0; i < 10000; i++) {
        store_u64be(pair.key, (UINT64_C(1) << 63) + i);
        put_pair(p, &pair);
    }
    assert_true(p->storage->n_pages < 10000 * 21 / TREE_DENSE_PAGE_MAX * 11 / 10 + 5);
    remove_range(p, (struct bytes){NULL, 0}, (struct bytes){NULL, 0}, 9900);
    assert_matches_model(p);
    assert_true(p->storage->n_pages <= 100 * 21 / TREE_DENSE_PAGE_MAX + 2);
    fixture_free(p);
}

/* With very long keys, pages exceed 64 KB and interior pages hold few keys. The tree must
 * still have few levels. */
static void long_ascending_keys_keep_tree_shallow(void **state)
{
    (void)state;
    enum { LONG = 40000, KEYS = 200 };
    static uint8_t key_bytes[LONG];
    const struct bytes key = {key_bytes, LONG};
    struct fixture *p = fixture_new(1);

    for (uint32_t i = 0; i < KEYS; i++) {
        struct tree t = open_tree(p);
        key_bytes[0] = (uint8_t)(i / 2);
        key_bytes[LONG - 1] = (uint8_t)i;
        assert_false(tree_put(&t, key, BYTES_OF("v")));
        assert_int_equal(tree_rank(&t, key), i);
        assert_in_range(t.root.at[0], 0, 8);
        save_and_close_tree(p, &t);
    }
    fixture_free(p);
}

static void long_keys_match_sorted_array(void **state)
{
    struct mem mem = mem_for_test();

    (void)state;
    for (uint64_t seed = 0; seed < (unit_is_quick() ? 1 : 3); seed++) {
        struct fixture *p = fixture_new(seed);

        make_long_keys(&mem, seed);
        run_random_changes(seed, KIND_LONG, 1000, LONG_KEYS);
        for (uint32_t i = 0; i < LONG_KEYS; i++) {
            const struct pair pair = random_pair(p, KIND_LONG, LONG_KEYS);
            model_put(p->model, &pair);
        }
        put_batches(p);
        remove_marked(p, 50);
        assert_matches_model(p);
        fixture_free(p);
        for (uint32_t i = 0; i < LONG_KEYS; i++)
            buf_free(&long_keys[i]);
    }
}

/* The keys differ only in their last bytes. A search must still read about one key, and a new value
 * must not store the key again. */
static void shared_prefix_is_read_about_once(void **state)
{
    enum { LEN = 2 << 20, KEYS = 32 };
    static uint8_t key_bytes[LEN];
    const struct bytes key = {key_bytes, LEN};
    struct fixture *p = fixture_new(1);
    struct tree t = open_tree(p);
    uint64_t work = 0;

    (void)state;
    for (uint32_t i = 0; i < KEYS; i++) {
        key_bytes[LEN - 1] = (uint8_t)(i * 7 % KEYS);
        assert_false(tree_put(&t, key, BYTES_OF("")));
    }
    t.work = &work;
    for (uint32_t i = 0; i < KEYS; i++) {
        key_bytes[LEN - 1] = (uint8_t)i;
        assert_int_equal(tree_rank(&t, key), i);
    }
    assert_in_range(work, 0, (uint64_t)KEYS * 3 * LEN);
    p->storage->written_bytes = 0;
    assert_true(tree_put(&t, key, BYTES_OF("new")));
    assert_in_range(p->storage->written_bytes, 0, 2 * PAGE_LONG_KEY_BYTES);
    save_and_close_tree(p, &t);
    fixture_free(p);
}

static void truncated_tree_is_invalid(void **state)
{
    (void)state;
    struct fixture *p = fixture_new(1);

    for (uint32_t i = 0; i < 30; i++) {
        const struct pair pair = random_pair(p, 1, 1000);
        put_pair(p, &pair);
    }
    struct bytes encoded = buf_bytes(&p->stored);
    for (size_t len = 0; len < encoded.len; len++) {
        /* Copy the prefix, so that the sanitizer detects a read past the end. */
        uint8_t *part = malloc(len + 1);
        memcpy(part, encoded.at, len);
        const bool is_valid = tree_is_valid((struct bytes){part, len});
        assert_true(!is_valid || len > 2);
        free(part);
    }
    assert_false(tree_is_valid((struct bytes){encoded.at, encoded.len - 1}));
    assert_false(tree_is_valid((struct bytes){NULL, 0}));
    fixture_free(p);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(random_changes_match_sorted_array),
        cmocka_unit_test(predictions_do_not_change_pages),
        cmocka_unit_test(search_by_key_end_finds_first_match),
        cmocka_unit_test(page_search_ignores_wrong_guesses),
        cmocka_unit_test(batch_puts_and_removals_match_sorted_array),
        cmocka_unit_test(sorted_batch_is_written_per_page_not_per_element),
        cmocka_unit_test(queue_workload_fills_and_frees_pages),
        cmocka_unit_test(long_ascending_keys_keep_tree_shallow),
        cmocka_unit_test(long_keys_match_sorted_array),
        cmocka_unit_test(shared_prefix_is_read_about_once),
        cmocka_unit_test(truncated_tree_is_invalid),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
