/* SPDX-License-Identifier: Apache-2.0 */
/* This file implements the table of channels and patterns. See channel_table.h. */
#include "pubsub/channel_table.h"

#include "base/hash.h"

/* The cost of loading a pattern that is not in the CPU cache, in pattern matching steps. */
enum { PATTERN_VISIT_STEPS = 64 };

struct channel_table channel_table_new(struct mem *mem)
{
    return (struct channel_table){.mem = mem};
}

static uint64_t channel_position(enum subscription_kind kind, struct bytes name)
{
    return channel_table_first_position(kind) | hash64(name) >> 2;
}

struct pubsub_channel *channel_table_find(const struct channel_table *r,
                                          enum subscription_kind kind, struct bytes name)
{
    struct pubsub_channel *c = r->by_position != NULL
                                   ? omap_find(r->by_position, channel_position(kind, name))
                                   : NULL;

    while (c != NULL && !bytes_equal(channel_name(c), name))
        c = c->next;
    return c;
}

uint64_t channel_table_count_subscribers(const struct channel_table *r, enum subscription_kind kind,
                                         struct bytes name, uint64_t *spent)
{
    const struct pubsub_channel *c = channel_table_find(r, kind, name);
    uint64_t n = c != NULL ? c->n_subscribers : 0;

    if (kind != CHANNEL_NAME) return n;
    for (c = r->patterns; c != NULL; c = c->next_pattern)
        if (channel_pattern_matches(c, name, spent)) n += c->n_subscribers;
    return n;
}

uint64_t channel_table_estimate_steps(const struct channel_table *r, size_t name_len)
{
    return glob_estimate_steps(r->n_channels[CHANNEL_PATTERN], r->pattern_bytes, name_len) +
           r->n_channels[CHANNEL_PATTERN] * PATTERN_VISIT_STEPS;
}

static void search_next_pattern(struct pattern_search *search)
{
    search->next = search->next->next_pattern;
    search->is_matching = false;
}

enum glob_result channel_table_next_match(struct channel_table *r, struct bytes name,
                                          struct glob_search *match, uint64_t *spent,
                                          uint64_t budget, const struct pubsub_channel **found)
{
    struct pattern_search *search = &r->search;

    if (!search->has_begun) *search = (struct pattern_search){true, false, r->patterns};
    while (search->next != NULL) {
        if (!search->is_matching) glob_search_begin(match, search->next->glob, name);
        search->is_matching = true;
        const enum glob_result result = glob_search_continue(match, spent, budget);
        if (result == GLOB_UNDECIDED) return result;
        *spent += PATTERN_VISIT_STEPS;
        *found = search->next;
        search_next_pattern(search);
        if (result == GLOB_MATCH) return result;
    }
    search->has_begun = false;
    return GLOB_MISMATCH;
}

struct pubsub_channel *channel_table_add(struct channel_table *r, enum subscription_kind kind,
                                         struct bytes name)
{
    struct pubsub_channel *c = mem_alloc_zeroed(r->mem, sizeof *c + name.len);

    c->kind = kind;
    c->local_subscriptions = hmap_new(r->mem);
    c->len = (uint32_t)name.len;
    if (name.len > 0) memcpy(c->name, name.at, name.len);
    if (r->by_position == NULL) r->by_position = omap_new(r->mem);
    void **first = omap_find_or_insert(r->by_position, channel_position(kind, name));
    c->next = *first;
    *first = c;
    r->n_channels[kind]++;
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

void channel_table_remove(struct channel_table *r, struct pubsub_channel *c)
{
    const uint64_t position = channel_position(c->kind, channel_name(c));
    struct pubsub_channel *first = omap_remove(r->by_position, position);
    struct pubsub_channel **at = &first;

    while (*at != c)
        at = &(*at)->next;
    *at = c->next;
    if (first != NULL) *omap_find_or_insert(r->by_position, position) = first;
    if (omap_count(r->by_position) == 0) {
        omap_free(r->by_position);
        r->by_position = NULL;
    }
    r->n_channels[c->kind]--;
    if (c->kind == CHANNEL_PATTERN) {
        if (r->search.next == c) search_next_pattern(&r->search);
        r->pattern_bytes -= c->len;
        glob_free(c->glob);
        mem_free(r->mem, c->glob, sizeof *c->glob);
        *c->prev_pattern = c->next_pattern;
        if (c->next_pattern != NULL) c->next_pattern->prev_pattern = c->prev_pattern;
    }
    hmap_free(&c->local_subscriptions);
    mem_free(r->mem, c, sizeof *c + c->len);
}

void channel_table_move(struct channel_table *to, struct channel_table *from)
{
    *to = *from;
    if (to->patterns != NULL) to->patterns->prev_pattern = &to->patterns;
    *from = channel_table_new(to->mem);
}

bool channel_table_clear(struct channel_table *r, uint32_t channels_max)
{
    for (uint64_t position = 0; r->by_position != NULL && channels_max > 0; channels_max--)
        channel_table_remove(r, channel_table_seek(r, &position));
    return r->by_position == NULL;
}

struct pubsub_channel *channel_table_seek(const struct channel_table *r, uint64_t *position)
{
    void *first;

    if (r->by_position != NULL && omap_seek(r->by_position, *position, position, &first))
        return first;
    *position = UINT64_MAX;
    return NULL;
}
