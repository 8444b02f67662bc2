/* SPDX-License-Identifier: Apache-2.0 */
/* Implements HRANDFIELD, SRANDMEMBER and ZRANDMEMBER. Elements are picked by random rank
 * (index in the tree), so all are equally likely. */
#include "base/check.h"
#include "base/hmap.h"
#include "base/text.h"
#include "data/collection/elements.h"

/* Performs one step of Floyd's algorithm for sampling without replacement [FLOYD]. Picks
 * a random rank up to `j`, or `j` itself if that rank is already in `picked`. Every subset
 * is equally likely. */
static uint64_t floyd_pick_rank(const struct command_call *call, struct hmap *picked, uint64_t j)
{
    uint64_t rank = prng_below(call->prng, j + 1);

    if (hmap_find(picked, rank + 1) != NULL) rank = j;
    hmap_put(picked, rank + 1, picked);
    return rank;
}

static bool is_rank_expired(const struct elements *e, uint64_t rank)
{
    struct tree_iter w;

    if (e->n_expired == 0) return false;
    const bool is_expired = elements_is_expired(e, elements_at_rank(e, rank, &w).key);
    tree_iter_close(&w);
    return is_expired;
}

/* Returns the index (rank) of a random element. Picks again while the element is an
 * expired hash field or is in `picked`, the set of indexes picked earlier. `picked` is NULL
 * if repeats are allowed. */
static uint64_t pick_random_rank(const struct elements *e, struct hmap *picked)
{
    for (;;) {
        const uint64_t rank = prng_below(e->call->prng, elements_count(e) + e->n_expired);
        if (!is_rank_expired(e, rank) &&
            (picked == NULL || hmap_put(picked, rank + 1, picked) == NULL))
            return rank;
    }
}

static uint64_t count_picks(const struct elements *e, int64_t n)
{
    const uint64_t count = elements_count(e);

    if (n < 0) return count > 0 ? (uint64_t)-n : 0;
    return (uint64_t)n < count ? (uint64_t)n : count;
}

/* Returns the reason why even the shortest possible reply for the count argument `n`
 * would be too large, or ERROR_NONE. */
static enum error_code check_sample_size(const struct elements *e, int64_t n)
{
    enum { EMPTY_BULK_BYTES = 6, BYTES_PER_PICK = 4 * sizeof(struct hmap_cell) };
    const uint64_t n_picks = count_picks(e, n);

    if (n_picks > REPLY_BYTES_MAX) return ERROR_REPLY_LONG;
    /* Picking without repeats needs a hash table of the ranks that were drawn. */
    if (n > 0 && n_picks < elements_count(e) && n_picks * BYTES_PER_PICK > REPLY_UNCHECKED_BYTES &&
        !mem_has_space(e->field.mem, n_picks * BYTES_PER_PICK))
        return ERROR_REPLY_MEMORY;
    return eval_check_reply_capacity(e->call, n_picks * EMPTY_BULK_BYTES);
}

/* Returns whether picking random elements for the count argument `n` would take too long.
 * A pick that hits an expired but still stored hash field has to be repeated, and the
 * expected number of repeats is limited. */
static bool is_sample_too_slow(const struct elements *e, int64_t n)
{
    enum { RETRIES_MAX = 50000 };
    const uint64_t n_picks = count_picks(e, n);

    return n_picks > 0 && e->n_expired / elements_count(e) > RETRIES_MAX / n_picks;
}

/* Returns whether the reply nests each name with its value or score in an array, as RESP3
 * does. */
static bool should_reply_pairs(const struct elements *e, element_reply_fn *reply_element)
{
    return reply_element != elements_reply_name && e->call->reply->version > 2;
}

/* Begins an array of `n` elements, and returns where the reply starts. */
static size_t begin_sample_reply(const struct elements *e, element_reply_fn *reply_element,
                                 uint64_t n)
{
    const size_t start = e->call->reply->out->len;

    reply_array(
        e->call->reply,
        reply_element != elements_reply_name && !should_reply_pairs(e, reply_element) ? 2 * n : n);
    return start;
}

/* Appends an element to the reply. If the reply would become too large, replaces the
 * reply from offset `start` with an error and returns false. */
static bool add_to_reply(struct elements *e, element_reply_fn *reply_element, size_t start,
                         const struct tree_element *element)
{
    if (!elements_check_reply_space(e, start, element->key.len + element->value.len)) return false;
    if (should_reply_pairs(e, reply_element)) reply_array(e->call->reply, 2);
    reply_element(e, e->call->reply, element);
    return true;
}

static void reply_random_sample(struct elements *e, element_reply_fn *reply_element, uint64_t n,
                                bool allow_repeats)
{
    const struct command_call *call = e->call;
    const uint64_t count = elements_count(e);
    const size_t start = begin_sample_reply(e, reply_element, n);
    struct hmap picked = hmap_new(eval_scratch_allocator(call));
    bool fits = true;

    for (uint64_t i = 0; i < n && fits; i++) {
        struct tree_iter w;
        const uint64_t rank = allow_repeats      ? pick_random_rank(e, NULL)
                              : e->n_expired > 0 ? pick_random_rank(e, &picked)
                                                 : floyd_pick_rank(call, &picked, count - n + i);
        const struct tree_element element = elements_at_rank(e, rank, &w);

        fits = add_to_reply(e, reply_element, start, &element);
        tree_iter_close(&w);
    }
    hmap_free(&picked);
}

/* As in Redis, a count that covers the whole collection returns the elements in order. */
static void reply_all_elements(struct elements *e, element_reply_fn *reply_element)
{
    const size_t start = begin_sample_reply(e, reply_element, elements_count(e));
    struct ordered_walk w;
    struct tree_element element;

    ordered_walk_begin(&w, &e->c, e->type, 0);
    for (uint64_t left = elements_count(e); left > 0;) {
        check(ordered_walk_next(&w, &element));
        if (elements_is_expired(e, element.key)) continue;
        if (!add_to_reply(e, reply_element, start, &element)) break;
        left--;
    }
    ordered_walk_end(&w);
}

static void reply_random_element(struct elements *e)
{
    struct tree_iter w;

    reply_bulk(e->call->reply,
               tree_key_member(elements_at_rank(e, pick_random_rank(e, NULL), &w).key));
    tree_iter_close(&w);
}

static enum error_code parse_sample_count(const struct command_call *call, const char *with_option,
                                          int64_t *n)
{
    if (call->n_args == 2) return ERROR_NONE;
    if (call->n_args > 3 && with_option == NULL) return ERROR_SYNTAX;
    if (!parse_i64(call->args[2], n)) return ERROR_NOT_INT;
    if (*n == INT64_MIN) return ERROR_RANGE_SIGNED;
    if (call->n_args == 3) return ERROR_NONE;
    if (call->n_args > 4 || !bytes_equal_nocase(call->args[3], with_option)) return ERROR_SYNTAX;
    return *n < -INT64_MAX / 2 || *n > INT64_MAX / 2 ? ERROR_RANGE : ERROR_NONE;
}

void elements_reply_random(const struct command_call *call, enum item_type type,
                           const char *with_option, element_reply_fn *reply_element)
{
    struct elements e;
    int64_t n = 1;

    if (!eval_require_ok(call, parse_sample_count(call, with_option, &n))) return;
    if (!elements_open(&e, call, call->args[1], type)) return;
    const uint64_t count = elements_count(&e);
    const enum error_code too_large = check_sample_size(&e, n);
    if (call->n_args < 4) reply_element = elements_reply_name;
    if (call->n_args == 2 && count == 0)
        reply_null(call->reply);
    else if (is_sample_too_slow(&e, n))
        eval_reply_error(call, ERROR_FIELDS_PAST);
    else if (call->n_args == 2)
        reply_random_element(&e);
    else if (too_large != ERROR_NONE)
        eval_reply_error(call, too_large);
    else if (n > 0 && (uint64_t)n >= count)
        reply_all_elements(&e, reply_element);
    else
        reply_random_sample(&e, reply_element, count_picks(&e, n), n < 0);
    elements_close(&e);
}
