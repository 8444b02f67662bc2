/* SPDX-License-Identifier: Apache-2.0 */
/* This file implements the table of channels and patterns. See subscriptions.h. */
#include "pubsub/subscriptions.h"

#include "base/hash.h"

struct subscriptions subscriptions_new(struct mem *mem)
{
    return (struct subscriptions){.mem = mem, .by_hash = hmap_new(mem)};
}

static uint64_t hash_of(enum subscription_kind kind, struct bytes name)
{
    return hash64_seed(name, kind);
}

struct channel *subscriptions_find(const struct subscriptions *r, enum subscription_kind kind,
                                   struct bytes name)
{
    struct channel *c = r->by_hash.count > 0 ? hmap_find(&r->by_hash, hash_of(kind, name)) : NULL;

    while (c != NULL && (c->kind != kind || !bytes_equal(channel_name(c), name)))
        c = c->next;
    return c;
}

uint64_t subscriptions_listeners(const struct subscriptions *r, enum subscription_kind kind,
                                 struct bytes name, uint64_t *spent)
{
    const struct channel *c = subscriptions_find(r, kind, name);
    uint64_t n = c != NULL ? c->n : 0;

    if (kind != CHANNEL_NAME) return n;
    for (c = r->patterns; c != NULL; c = c->next_pattern)
        if (channel_pattern_matches(c, name, spent)) n += c->n;
    return n;
}

uint64_t subscriptions_estimate_steps(const struct subscriptions *r, size_t name_len)
{
    return glob_estimate_steps(r->n[CHANNEL_PATTERN], r->pattern_bytes, name_len);
}

static void search_next_pattern(struct pattern_search *search)
{
    search->next = search->next->next_pattern;
    search->is_matching = false;
}

enum glob_result subscriptions_search(struct subscriptions *r, struct bytes name,
                                      struct glob_search *match, uint64_t *spent, uint64_t budget,
                                      const struct channel **found)
{
    struct pattern_search *search = &r->search;

    if (!search->has_begun) *search = (struct pattern_search){true, false, r->patterns};
    while (search->next != NULL) {
        if (!search->is_matching) glob_search_begin(match, search->next->glob, name);
        search->is_matching = true;
        const enum glob_result result = glob_search_continue(match, spent, budget);
        if (result == GLOB_UNDECIDED) return result;
        *found = search->next;
        search_next_pattern(search);
        if (result == GLOB_MATCH) return result;
    }
    search->has_begun = false;
    return GLOB_MISMATCH;
}

struct channel *subscriptions_add(struct subscriptions *r, enum subscription_kind kind,
                                  struct bytes name)
{
    struct channel *c = mem_alloc_zeroed(r->mem, sizeof *c + name.len);

    c->kind = kind;
    c->here = hmap_new(r->mem);
    c->len = (uint32_t)name.len;
    if (name.len > 0) memcpy(c->name, name.at, name.len);
    c->next = hmap_put(&r->by_hash, hash_of(kind, name), c);
    r->n[kind]++;
    if (kind != CHANNEL_PATTERN) return c;
    r->pattern_bytes += c->len;
    c->glob = mem_alloc(r->mem, sizeof *c->glob);
    *c->glob = glob_compile(r->mem, channel_name(c));
    c->next_pattern = r->patterns;
    c->prev_pattern = &r->patterns;
    if (r->patterns != NULL) r->patterns->prev_pattern = &c->next_pattern;
    r->patterns = c;
    return c;
}

void subscriptions_remove(struct subscriptions *r, struct channel *c)
{
    const uint64_t hash = hash_of(c->kind, channel_name(c));
    struct channel *first = hmap_remove(&r->by_hash, hash);
    struct channel **at = &first;

    while (*at != c)
        at = &(*at)->next;
    *at = c->next;
    if (first != NULL) hmap_put(&r->by_hash, hash, first);
    r->n[c->kind]--;
    if (c->kind == CHANNEL_PATTERN) {
        if (r->search.next == c) search_next_pattern(&r->search);
        r->pattern_bytes -= c->len;
        glob_free(c->glob);
        mem_free(r->mem, c->glob, sizeof *c->glob);
        *c->prev_pattern = c->next_pattern;
        if (c->next_pattern != NULL) c->next_pattern->prev_pattern = c->prev_pattern;
    }
    hmap_free(&c->here);
    mem_free(r->mem, c, sizeof *c + c->len);
}

void subscriptions_move(struct subscriptions *to, struct subscriptions *from)
{
    *to = *from;
    if (to->patterns != NULL) to->patterns->prev_pattern = &to->patterns;
    *from = subscriptions_new(to->mem);
}

bool subscriptions_clear(struct subscriptions *r, uint32_t most)
{
    for (; r->by_hash.count > 0 && most > 0; most--) {
        struct channel *c = NULL;
        if (subscriptions_next(r, &r->cleared, &c))
            subscriptions_remove(r, c);
        else
            /* The iteration has ended but channels remain, because a removal can move
             * entries of the hash table before the current position. Start again. */
            r->cleared = 0;
    }
    if (r->by_hash.count > 0) return false;
    hmap_free(&r->by_hash);
    return true;
}

bool subscriptions_next(const struct subscriptions *r, uint64_t *at, struct channel **c)
{
    uint64_t key;
    void *value;

    if (*c != NULL && (*c)->next != NULL) {
        *c = (*c)->next;
        return true;
    }
    if (!hmap_next(&r->by_hash, at, &key, &value)) return false;
    *c = value;
    return true;
}
