/* SPDX-License-Identifier: Apache-2.0 */
/* Implements HRANDFIELD, SRANDMEMBER and ZRANDMEMBER. Elements are picked by random rank
 * (index in the tree), so all are equally likely. */
#include "base/check.h"
#include "base/hmap.h"
#include "base/text.h"
#include "data/collection/elements.h"

static bool element_at(const struct elements *e, uint64_t rank, struct tree_walk *w,
                       struct element *out)
{
    tree_seek_rank(w, &e->c.tree, rank);
    return tree_next(w, out);
}

static void reply_name(struct elements *e, struct reply *reply, const struct element *element)
{
    (void)e;
    reply_bulk(reply, part_member(element->key));
}

/* Performs one step of Floyd's algorithm for sampling without replacement [FLOYD]. Picks
 * a random rank up to `j`, or `j` itself if that rank is already in `drawn`. Every subset
 * is equally likely. */
static uint64_t draw_another(const struct command_call *call, struct hmap *drawn, uint64_t j)
{
    uint64_t rank = prng_below(call->prng, j + 1);

    if (hmap_find(drawn, rank + 1) != NULL) rank = j;
    hmap_put(drawn, rank + 1, drawn);
    return rank;
}

static bool is_past(const struct elements *e, uint64_t rank)
{
    struct tree_walk w;
    struct element element;

    if (e->past == 0) return false;
    check(element_at(e, rank, &w, &element));
    const bool past = elements_is_past(e, element.key);
    tree_walk_end(&w);
    return past;
}

/* Returns the index (rank) of a random element. Picks again while the element is an
 * expired hash field or is in `drawn`, the set of indexes picked earlier. `drawn` is NULL
 * if repeats are allowed. */
static uint64_t draw(const struct elements *e, struct hmap *drawn)
{
    for (;;) {
        const uint64_t rank = prng_below(e->call->prng, elements_count(e) + e->past);
        if (!is_past(e, rank) && (drawn == NULL || hmap_put(drawn, rank + 1, drawn) == NULL))
            return rank;
    }
}

static uint64_t draws_of(const struct elements *e, int64_t n)
{
    const uint64_t count = elements_count(e);

    if (n < 0) return count > 0 ? (uint64_t)-n : 0;
    return (uint64_t)n < count ? (uint64_t)n : count;
}

/* Returns the reason why even the shortest possible reply for the count argument `n`
 * would be too large, or ERROR_NONE. */
static enum error_code draws_refusal(const struct elements *e, int64_t n)
{
    enum { EMPTY_BULK_BYTES = 6, DRAWN_BYTES = 4 * sizeof(struct hmap_cell) };
    const uint64_t draws = draws_of(e, n);

    if (draws > REPLY_BYTES_MAX) return ERROR_REPLY_LONG;
    /* Picking without repeats needs a hash table of the ranks that were drawn. */
    if (n > 0 && draws < elements_count(e) && draws * DRAWN_BYTES > REPLY_BYTES_FREE &&
        !mem_room(e->field.mem, draws * DRAWN_BYTES))
        return ERROR_REPLY_MEMORY;
    return eval_reply_room(e->call, draws * EMPTY_BULK_BYTES);
}

/* Returns whether picking random elements for the count argument `n` would take too long.
 * A pick that hits an expired but still stored hash field has to be repeated, and the
 * expected number of repeats is limited. */
static bool takes_too_long(const struct elements *e, int64_t n)
{
    enum { IN_VAIN_MAX = 50000 };
    const uint64_t draws = draws_of(e, n);

    return draws > 0 && e->past / elements_count(e) > IN_VAIN_MAX / draws;
}

/* Returns whether the reply nests each name with its value or score in an array, as RESP3
 * does. */
static bool has_pairs(const struct elements *e, elements_give *give)
{
    return give != reply_name && e->call->reply->version > 2;
}

/* Begins an array of `n` elements, and returns where the reply starts. */
static size_t begin_reply(const struct elements *e, elements_give *give, uint64_t n)
{
    const size_t start = e->call->reply->out->len;

    reply_array(e->call->reply, give != reply_name && !has_pairs(e, give) ? 2 * n : n);
    return start;
}

/* Appends an element to the reply. If the reply would become too large, replaces the
 * reply from offset `start` with an error and returns false. */
static bool add_to_reply(struct elements *e, elements_give *give, size_t start,
                         const struct element *element)
{
    if (!elements_room(e, start, element->key.len + element->value.len)) return false;
    if (has_pairs(e, give)) reply_array(e->call->reply, 2);
    give(e, e->call->reply, element);
    return true;
}

static void reply_drawn(struct elements *e, elements_give *give, uint64_t n, bool again)
{
    const struct command_call *call = e->call;
    const uint64_t count = elements_count(e);
    const size_t start = begin_reply(e, give, n);
    struct hmap drawn = hmap_new(scratch_mem(call));
    bool fits = true;

    for (uint64_t i = 0; i < n && fits; i++) {
        struct tree_walk w;
        struct element element;
        const uint64_t rank = again         ? draw(e, NULL)
                              : e->past > 0 ? draw(e, &drawn)
                                            : draw_another(call, &drawn, count - n + i);

        check(element_at(e, rank, &w, &element));
        fits = add_to_reply(e, give, start, &element);
        tree_walk_end(&w);
    }
    hmap_free(&drawn);
}

/* As in Redis, a count that covers the whole collection returns the elements in order. */
static void reply_all(struct elements *e, elements_give *give)
{
    const size_t start = begin_reply(e, give, elements_count(e));
    struct ordered_walk w;
    struct element element;

    ordered_walk_begin(&w, &e->c, e->type, 0);
    for (uint64_t left = elements_count(e); left > 0;) {
        check(ordered_walk_next(&w, &element));
        if (elements_is_past(e, element.key)) continue;
        if (!add_to_reply(e, give, start, &element)) break;
        left--;
    }
    ordered_walk_end(&w);
}

static void reply_one(struct elements *e)
{
    struct tree_walk w;
    struct element element;

    check(element_at(e, draw(e, NULL), &w, &element));
    reply_name(e, e->call->reply, &element);
    tree_walk_end(&w);
}

static enum error_code count_read(const struct command_call *call, const char *with, int64_t *n)
{
    if (call->n_args == 2) return ERROR_NONE;
    if (call->n_args > 3 && with == NULL) return ERROR_SYNTAX;
    if (!parse_i64(call->args[2], n)) return ERROR_NOT_INT;
    if (*n == INT64_MIN) return ERROR_RANGE_SIGNED;
    if (call->n_args == 3) return ERROR_NONE;
    if (call->n_args > 4 || !bytes_equal_nocase(call->args[3], with)) return ERROR_SYNTAX;
    return *n < -INT64_MAX / 2 || *n > INT64_MAX / 2 ? ERROR_RANGE : ERROR_NONE;
}

void elements_random(const struct command_call *call, enum item_type type, const char *with,
                     elements_give *give)
{
    struct elements e;
    int64_t n = 1;
    const enum error_code o = count_read(call, with, &n);

    if (o != ERROR_NONE) eval_refuse(call, o);
    if (o != ERROR_NONE || !elements_open(&e, call, call->args[1], type)) return;
    const uint64_t count = elements_count(&e);
    const enum error_code too_large = draws_refusal(&e, n);
    if (call->n_args < 4) give = reply_name;
    if (call->n_args == 2 && count == 0)
        reply_null(call->reply);
    else if (takes_too_long(&e, n))
        eval_refuse(call, ERROR_FIELDS_PAST);
    else if (call->n_args == 2)
        reply_one(&e);
    else if (too_large != ERROR_NONE)
        eval_refuse(call, too_large);
    else if (n > 0 && (uint64_t)n >= count)
        reply_all(&e, give);
    else
        reply_drawn(&e, give, draws_of(&e, n), n < 0);
    elements_close(&e);
}
