/* SPDX-License-Identifier: Apache-2.0 */
/* Runs the searches that prefetch the pages of large collections. See page_probe.h. */
#include "store/memory/page_probe.h"

#include "data/collection/collection.h"

enum {
    /* A probe searches for at most this many bytes from the start of a tree key. */
    PROBE_KEY_BYTES = 40,
    PROBES_MAX = 2 * STORE_EXPECTED,
    /* The number of pages that the CPU loads while a probe searches its page. */
    PAGES_AHEAD = 2,
    /* There are few pages above this level, so they stay in the CPU cache. */
    COLD_LEVEL_MAX = 1,
};

struct probe {
    struct probed_tree tree;
    uint64_t number, place; /* The page that the probe waits for. */
    struct bytes name;      /* The argument of page_probe_name(). */
    bool then_score;
    uint8_t key_len, key[PROBE_KEY_BYTES];
};

/* A ring buffer. The counters only grow, and first <= prefetched <= end. */
struct page_probes {
    struct probe at[PROBES_MAX];
    uint64_t first, prefetched, end;
};

static void set_score_key(struct probe *p, const uint8_t *score, struct bytes member)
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
static bool turn_to_score(struct probe *p, const struct page *leaf, uint32_t at)
{
    const struct bytes key = {p->key, p->key_len};
    struct entry e;

    if (!page_entry(leaf, at, &e) || e.value.len != SCORE_BYTES) return false;
    if (key.len < PROBE_KEY_BYTES && !page_is_at(leaf, &e, key)) return false;
    set_score_key(p, e.value.at, p->name);
    return true;
}

/* Continues the search in the page `content`. Returns true if the probe has to wait for
 * another page, and false if the probe has ended. */
static bool advance(struct store *s, struct probe *p, struct bytes content)
{
    while (content.len > 0) {
        const struct page page = page_open(content);
        const uint32_t at = tree_finger_expect(&s->at_hand.hand->finger, &page, p->number,
                                               (struct bytes){p->key, p->key_len});
        if (page.level == 0) {
            if (!p->then_score || !turn_to_score(p, &page, at)) return false;
            p->number = 0;
            content = p->tree.root;
            continue;
        }
        p->number = page_below_number(&page, at);
        if (page.level <= COLD_LEVEL_MAX + 1) {
            p->place = place_of_page(s, p->tree.id, p->number);
            index_prefetch(&s->index, p->place);
            return true;
        }
        content = store_peek_page(s, p->tree.id, p->number);
    }
    return false;
}

/* Returns a new probe at the end of the queue. start() adds the probe to the queue. */
static struct probe *probe_new(struct store *s, const struct probed_tree *tree)
{
    struct hand *hand = hand_open(s);

    if (UNLIKELY(hand->probes == NULL))
        hand->probes = mem_zero(s->config.mem, sizeof *hand->probes);
    if (hand->probes->end - hand->probes->first == PROBES_MAX) page_probes_finish(s);
    struct probe *p = &hand->probes->at[hand->probes->end % PROBES_MAX];
    p->tree = *tree;
    p->number = 0;
    return p;
}

static void start(struct store *s, struct probe *p)
{
    if (advance(s, p, p->tree.root)) s->at_hand.hand->probes->end++;
}

void page_probe_name(struct store *s, const struct probed_tree *tree, struct bytes name,
                     bool then_score)
{
    struct probe *p = probe_new(s, tree);

    p->key_len = (uint8_t)part_field_begin(p->key, sizeof p->key, name).len;
    p->name = name;
    p->then_score = then_score;
    start(s, p);
}

void page_probe_score(struct store *s, const struct probed_tree *tree, double score,
                      struct bytes member)
{
    struct probe *p = probe_new(s, tree);
    uint8_t encoded[SCORE_BYTES];

    score_store(encoded, score);
    set_score_key(p, encoded, member);
    start(s, p);
}

void page_probes_finish(struct store *s)
{
    struct page_probes *q = s->at_hand.hand->probes;

    while (q != NULL && q->first < q->end) {
        while (q->prefetched < q->end && q->prefetched <= q->first + PAGES_AHEAD)
            index_prefetch_page(&s->index, q->at[q->prefetched++ % PROBES_MAX].place);
        struct probe *p = &q->at[q->first++ % PROBES_MAX];
        if (advance(s, p, store_peek_page(s, p->tree.id, p->number)))
            q->at[q->end++ % PROBES_MAX] = *p;
    }
}

void page_probes_free(struct store *s)
{
    struct page_probes *q = s->at_hand.hand->probes;

    if (q != NULL) mem_free(s->config.mem, q, sizeof *q);
}
