/* SPDX-License-Identifier: Apache-2.0 */
/* Runs the searches that prefetch the pages of large collections. See page_probe.h. */
#include "store/memory/page_probe.h"

#include "data/collection/collection.h"

enum {
    /* A prefetch search (probe) uses at most this many leading bytes of a tree key. */
    PROBE_KEY_BYTES = 40,
    PROBES_MAX = 2 * STORE_PREFETCH_BATCH,
    /* The number of pages being prefetched for later probes while one probe searches its page. */
    PAGES_AHEAD = 2,
    /* The highest B+tree level whose pages are prefetched. Higher levels have few pages, which stay
     * in the CPU cache. */
    COLD_LEVEL_MAX = 1,
};

struct page_probe {
    struct probed_tree tree;
    uint64_t number, position; /* The page that is being prefetched. */
    struct bytes name;         /* The field or member to search for. */
    bool then_score;
    uint8_t key_len, key[PROBE_KEY_BYTES];
};

/* A ring buffer. The counters only grow, and first <= prefetched <= end. */
struct page_probes {
    struct page_probe at[PROBES_MAX];
    uint64_t first, prefetched, end;
};

static void set_score_key(struct page_probe *p, const uint8_t *score, struct bytes member)
{
    enum { MEMBER_AT = 1 + SCORE_BYTES, MEMBER_MAX = PROBE_KEY_BYTES - MEMBER_AT };
    const size_t len = member.len < MEMBER_MAX ? member.len : MEMBER_MAX;

    p->key[0] = PART_SCORES;
    memcpy(p->key + 1, score, SCORE_BYTES);
    if (len > 0) memcpy(p->key + MEMBER_AT, member.at, len);
    p->key_len = (uint8_t)(MEMBER_AT + len);
    p->then_score = false;
}

/* Turns a probe that has reached position `at` of a leaf into a search for the member's
 * score. Returns false if the member does not exist. */
static bool switch_to_score_search(struct page_probe *p, const struct page *leaf, uint32_t at)
{
    const struct bytes key = {p->key, p->key_len};
    struct page_entry e;

    if (!page_get_entry(leaf, at, &e) || e.value.len != SCORE_BYTES) return false;
    if (key.len < PROBE_KEY_BYTES && !page_entry_has_key(leaf, &e, key)) return false;
    set_score_key(p, e.value.at, p->name);
    return true;
}

/* Continues the search in the page `content`. Returns true if the probe has to wait for
 * another page, and false if the probe has ended. */
static bool advance_probe(struct store *s, struct page_probe *p, struct bytes content)
{
    while (content.len > 0) {
        const struct page page = page_open(content);
        const uint32_t at = tree_predict_search(&s->collection_cache.data->search_cache, &page,
                                                p->number, (struct bytes){p->key, p->key_len});
        if (page.level == 0) {
            if (!p->then_score || !switch_to_score_search(p, &page, at)) return false;
            p->number = 0;
            content = p->tree.root;
            continue;
        }
        p->number = page_child_number(&page, at);
        if (page.level <= COLD_LEVEL_MAX + 1) {
            p->position = store_page_position(s, p->tree.id, p->number);
            hash_index_prefetch_bucket(&s->index, p->position);
            return true;
        }
        content = store_peek_page(s, p->tree.id, p->number);
    }
    return false;
}

/* Returns the unused probe at the end of the queue, initialized for `tree`. The probe is not queued
 * until start_probe() is called. */
static struct page_probe *probe_new(struct store *s, const struct probed_tree *tree)
{
    struct collection_cache_data *cache = collection_cache_get_or_create(s);

    if (UNLIKELY(cache->probes == NULL))
        cache->probes = mem_alloc_zeroed(s->config.mem, sizeof *cache->probes);
    if (cache->probes->end - cache->probes->first == PROBES_MAX) page_probes_finish(s);
    struct page_probe *p = &cache->probes->at[cache->probes->end % PROBES_MAX];
    p->tree = *tree;
    p->number = 0;
    return p;
}

static void start_probe(struct store *s, struct page_probe *p)
{
    if (advance_probe(s, p, p->tree.root)) s->collection_cache.data->probes->end++;
}

void page_probe_by_name(struct store *s, const struct probed_tree *tree, struct bytes name,
                        bool then_score)
{
    struct page_probe *p = probe_new(s, tree);

    p->key_len = (uint8_t)tree_key_field_prefix(p->key, sizeof p->key, name).len;
    p->name = name;
    p->then_score = then_score;
    start_probe(s, p);
}

void page_probe_by_score(struct store *s, const struct probed_tree *tree, double score,
                         struct bytes member)
{
    struct page_probe *p = probe_new(s, tree);
    uint8_t encoded[SCORE_BYTES];

    score_encode(encoded, score);
    set_score_key(p, encoded, member);
    start_probe(s, p);
}

void page_probes_finish(struct store *s)
{
    struct page_probes *q = s->collection_cache.data->probes;

    while (q != NULL && q->first < q->end) {
        while (q->prefetched < q->end && q->prefetched <= q->first + PAGES_AHEAD)
            hash_index_prefetch_page(&s->index, q->at[q->prefetched++ % PROBES_MAX].position);
        struct page_probe *p = &q->at[q->first++ % PROBES_MAX];
        if (advance_probe(s, p, store_peek_page(s, p->tree.id, p->number)))
            q->at[q->end++ % PROBES_MAX] = *p;
    }
}

void page_probes_free(struct store *s)
{
    struct page_probes *q = s->collection_cache.data->probes;

    if (q != NULL) mem_free(s->config.mem, q, sizeof *q);
}
